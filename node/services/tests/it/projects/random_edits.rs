//! Mixes edits in two checkouts with `up`, `down`, rollbacks, `deploy`, `expose` and scaling, and checks two properties:
//!
//! - An unchanged `up` changes nothing that the file does not set.
//! - No service silently changes its data.

use proptest::prelude::*;

use super::*;

/// The parts of a Compose file that are edited.
#[derive(Clone, Debug, Default, PartialEq)]
struct File {
    tag: u8,
    replicas: Option<u64>,
    has_port: bool,
    has_domain: bool,
    has_cache: bool,
    /// The volume that the database mounts at `/data`. 2 means none.
    volume: u8,
    is_database_renamed: bool,
}

#[derive(Clone, Debug)]
enum Step {
    /// Changes one part of a checkout's file.
    Edit(usize, u8),
    Up {
        checkout: usize,
        accepts_risks: bool,
        is_interrupted: bool,
    },
    Down,
    RollBack,
    Deploy(u8),
    Expose,
    Scale(u64),
    Autoscale,
}

fn step() -> impl Strategy<Value = Step> {
    let up = (
        0..2_usize,
        prop::bool::weighted(0.2),
        prop::bool::weighted(0.2),
    );
    prop_oneof![
        6 => (0..2_usize, 0..7_u8).prop_map(|(checkout, part)| Step::Edit(checkout, part)),
        8 => up.prop_map(|(checkout, accepts_risks, is_interrupted)| Step::Up { checkout, accepts_risks, is_interrupted }),
        1 => Just(Step::Down),
        1 => Just(Step::RollBack),
        2 => (0..3_u8).prop_map(Step::Deploy),
        2 => Just(Step::Expose),
        1 => (3..5_u64).prop_map(Step::Scale),
        1 => Just(Step::Autoscale),
    ]
}

impl File {
    fn edit(&mut self, part: u8) {
        match part {
            0 => self.tag += 1,
            1 => self.replicas = self.replicas.xor(Some(2)),
            2 => self.has_port ^= true,
            3 => self.has_domain ^= true,
            4 => self.has_cache ^= true,
            5 => self.volume = (self.volume + 1) % 3,
            _ => self.is_database_renamed ^= true,
        }
    }

    fn submission(&self, checkout: usize) -> Value {
        let mut web = service(
            "web",
            &json!({"image": format!("web:{}", self.tag), "portMappings": [{"containerPort": 80}]}),
        );
        web["replicas"] = self.replicas.unwrap_or(1).into();
        web["setsReplicas"] = self.replicas.is_some().into();
        web["ports"] = Value::from_iter(
            self.has_port
                .then(|| json!({"published": 8080, "target": 80, "protocol": "tcp"})),
        );
        web["domains"] = Value::from_iter(
            self.has_domain
                .then(|| json!({"url": "http://file.example", "containerPort": 80})),
        );
        let name = if self.is_database_renamed {
            "store"
        } else {
            "db"
        };
        let db = match self.volume {
            2 => plain("db"),
            number => database(name, &format!("shop_data{number}"), "/data"),
        };
        up(
            &format!("/checkout{checkout}"),
            &Vec::from_iter(
                [web, db]
                    .into_iter()
                    .chain(self.has_cache.then(|| plain("cache"))),
            ),
        )
    }
}

/// What has been set outside the file.
#[derive(Default)]
struct Outside {
    user: Option<String>,
    is_exposed: bool,
    count: Option<u64>,
    is_autoscaled: bool,
}

impl Site {
    /// The name of the database service, and the volume that it mounts.
    fn data(&self) -> Option<(&'static str, Value)> {
        let name = ["db", "store"]
            .into_iter()
            .find(|it| self.service(it).is_some())?;
        Some((name, self.definition(name)["volumes"][0]["name"].clone()))
    }

    fn change_outside(&mut self, step: &Step, outside: &mut Outside) {
        match step {
            Step::Deploy(number) => {
                outside.user = Some(number.to_string());
                self.deploy("web", |it| {
                    *it = with(
                        with(it.take(), "user", json!(number.to_string())),
                        "image",
                        json!("web:hotfix"),
                    );
                });
            }
            Step::Expose => {
                outside.is_exposed = true;
                self.api.own_ok(
                    "ExposeService",
                    json!({"service": "shop-web", "host": "exposed.example"}),
                );
            }
            Step::Scale(count) => {
                outside.count = Some(*count);
                self.api.ok(
                    "UpdateService",
                    json!({"service": "shop-web", "desiredCount": count}),
                );
            }
            _ => {
                outside.is_autoscaled = true;
                let target = json!({"ServiceNamespace": "ecs", "ScalableDimension": "ecs:service:DesiredCount", "ResourceId": "service/default/shop-web", "MinCapacity": 1, "MaxCapacity": 5});
                self.api
                    .call_service("application-autoscaling", "RegisterScalableTarget", target)
                    .unwrap();
                self.change_outside(&Step::Scale(5), outside);
            }
        }
    }

    fn check_after_up(&mut self, file: &File, submission: &Value, outside: &Outside) {
        let container = self.definition("web")["containerDefinitions"][0].clone();
        assert_eq!(container["image"], format!("web:{}", file.tag));
        assert_eq!(container["user"], json!(outside.user));
        if let Some(count) = outside
            .count
            .or(file.replicas.filter(|_| !outside.is_autoscaled))
        {
            assert_eq!(self.service("web").unwrap().spec.desired_count, count);
        }
        let addresses = Vec::from_iter(self.project().endpoints.into_iter().map(|it| it.address));
        let served = ["exposed.example", "file.example", ":8080"]
            .map(|end| addresses.iter().any(|it| it.ends_with(end)));
        assert_eq!(served, [outside.is_exposed, file.has_domain, file.has_port]);

        let everything = |state: &State| {
            let rows = state
                .table()
                .rows()
                .filter(|it| it.key.kind != "quorate:project" && it.value.expires_at.is_none());
            let services = state
                .services()
                .filter(|it| it.primary().is_some())
                .map(|it| (it.key.clone(), it.updates));
            (
                Vec::from_iter(rows.cloned()),
                Vec::from_iter(services),
                state.definitions().count(),
            )
        };
        let before = everything(&self.api.state);
        assert_eq!(self.apply(submission).changes, []);
        assert_eq!(everything(&self.api.state), before);
    }
}

fn run(steps: &[Step]) {
    let mut site = Site::new();
    let mut files = [File::default(), File::default()];
    let mut outside = Outside::default();
    site.apply(&files[0].submission(0));
    let mut data = site.data();
    for step in steps {
        match *step {
            Step::Edit(checkout, part) => files[checkout].edit(part),
            Step::Up {
                checkout,
                accepts_risks,
                is_interrupted,
            } => {
                let submission = files[checkout].submission(checkout);
                let risks = site.plan(&submission).risks;
                let submitted = site.api.own(
                    "ApplyProject",
                    with(submission.clone(), "acceptRisks", accepts_risks.into()),
                );
                assert_eq!(
                    submitted.is_ok(),
                    accepts_risks || risks.is_empty(),
                    "{submitted:?}"
                );
                if submitted.is_err() {
                    continue;
                }
                data.take_if(|_| risks.iter().any(|it| it.contains("stays in the volume")));
                outside
                    .count
                    .take_if(|_| files[checkout].replicas.is_some() && !outside.is_autoscaled);
                if is_interrupted {
                    (0..3).for_each(|_| site.round());
                    site.submit(&with(
                        submission.clone(),
                        "acceptRisks",
                        accepts_risks.into(),
                    ));
                }
                site.settle();
                site.check_after_up(&files[checkout], &submission, &outside);
            }
            Step::Down => {
                site.apply(&down());
                outside = Outside {
                    is_autoscaled: outside.is_autoscaled,
                    ..Outside::default()
                };
            }
            Step::RollBack => {
                let submitted = site.api.own(
                    "ApplyProject",
                    json!({"name": "shop", "action": "rollback"}),
                );
                outside
                    .count
                    .take_if(|_| submitted.is_ok() && !outside.is_autoscaled);
            }
            _ if site.service("web").is_some() => site.change_outside(step, &mut outside),
            _ => {}
        }
        site.settle();
        if let (Some((old_name, old)), Some((name, new))) = (&data, &site.data()) {
            // A service without a volume has no data to lose, and is no successor of a removed database.
            assert!(
                old == new || old.is_null() || new.is_null() && name != old_name,
                "{old} became {new} in {step:?}"
            );
        }
        data = site.data().or(data);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, max_shrink_time: 20_000, ..ProptestConfig::default() })]

    #[test]
    fn up_keeps_what_the_file_does_not_set_and_never_hides_data(steps in prop::collection::vec(step(), 10..30)) {
        run(&steps);
    }
}
