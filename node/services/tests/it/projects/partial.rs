//! Versions that deploy only some services, and rollbacks to those versions.

use quorate_core::state::{FoundCopy, VolumeReport};

use super::*;

#[test]
fn up_of_one_service_leaves_the_others() {
    let mut site = Site::new();
    site.apply(&up("/shop", &["a", "b", "c"].map(plain)));
    let edited = up(
        "/shop",
        &["a", "b"].map(|it| service(it, &json!({"user": "1"}))),
    );
    assert_eq!(
        lines(&site.apply(&with(edited.clone(), "only", json!(["a"])))),
        ["update task definition shop-a", "update service shop-a"]
    );
    assert!(site.service("c").is_some());
    assert!(lines(&site.apply(&edited)).contains(&"update service shop-b".to_owned()));
}

#[test]
fn a_rollback_to_a_version_of_one_service_keeps_what_a_failed_version_before_it_changed() {
    let mut site = Site::new();
    site.apply(&up(
        "/shop",
        &["deployed", "fixed", "undone", "waiting", "removed"].map(plain),
    ));
    let waiting = with(
        image("waiting", "waiting:2"),
        "dependsOn",
        json!([{"name": "fixed", "condition": "healthy", "isRequired": true}]),
    );
    let file = |fixed: &str| {
        let services = [
            image("deployed", "deployed:2"),
            plain("added"),
            image("fixed", fixed),
            image("undone", "broken"),
            waiting.clone(),
        ];
        up("/shop", &services)
    };
    let images = |site: &Site| {
        ["deployed", "added", "fixed", "undone", "waiting", "removed"].map(|name| {
            site.service(name).map_or(Value::Null, |_| {
                site.definition(name)["containerDefinitions"][0]["image"].clone()
            })
        })
    };
    site.submit(&file("broken"));
    site.settle();
    assert_eq!(site.project().versions[0].status, Status::Failed);
    site.apply(&with(file("fixed:3"), "only", json!(["fixed"])));
    let expected = json!([
        "deployed:2",
        "added:1",
        "fixed:3",
        "undone:1",
        "waiting:1",
        null
    ]);
    assert_eq!(json!(images(&site)), expected);

    // The failed version leaves the kept history, and each rollback is the base of the next version.
    for number in 4..8 {
        site.apply(&with(
            file(&format!("fixed:{number}")),
            "only",
            json!(["fixed"]),
        ));
        let plan = site.apply(&json!({"name": "shop", "action": "rollback"}));
        assert_eq!(json!(images(&site)), expected);
        assert_eq!(
            lines(&plan),
            [
                "update task definition shop-fixed",
                "update service shop-fixed"
            ]
        );
        let note = "does not change these services: added, deployed, removed, undone, waiting.";
        assert!(plan.drift[0].contains(note), "{:?}", plan.drift);
    }

    let plan = site.apply(&json!({"name": "shop", "action": "rollback", "toVersion": 1}));
    assert!(plan.drift.iter().all(|it| !it.contains("This rollback")));
    assert_eq!(
        json!(images(&site)),
        json!([
            "deployed:1",
            null,
            "fixed:1",
            "undone:1",
            "waiting:1",
            "removed:1"
        ])
    );
}

#[test]
fn a_version_that_repairs_the_only_failed_service_is_restored_whole() {
    let mut site = Site::new();
    let file = |image: &str| {
        up(
            "/shop",
            &[plain("a"), service("b", &json!({"image": image}))],
        )
    };
    site.apply(&file("b:1"));
    site.submit(&file("broken"));
    site.settle();
    site.apply(&with(file("b:3"), "only", json!(["b"])));
    site.apply(&up(
        "/shop",
        &[
            service("a", &json!({"image": "a:4"})),
            plain("b"),
            plain("c"),
        ],
    ));
    let plan = site.apply(&json!({"name": "shop", "action": "rollback"}));
    assert_eq!(plan.drift, [""; 0]);
    assert_eq!(
        ["a", "b"].map(|it| site.definition(it)["containerDefinitions"][0]["image"].clone()),
        ["a:1", "b:3"]
    );
    assert!(site.service("c").is_none());
}

fn image(name: &str, image: &str) -> Value {
    service(name, &json!({"image": image}))
}

fn only(submission: Value, name: &str) -> Value {
    with(submission, "only", json!([name]))
}

fn rollback() -> Value {
    json!({"name": "shop", "action": "rollback"})
}

/// A site whose version 3 deployed only `web`, after version 2 had failed to update `worker`. `file` gets the worker's image.
fn with_uncertain_worker(mut site: Site, file: impl Fn(&str) -> Value) -> Site {
    site.apply(&file("worker:1"));
    site.submit(&file("broken"));
    site.settle();
    site.apply(&only(file("broken"), "web"));
    site
}

fn with_port(service: Value) -> Value {
    let mut service = with(
        service,
        "ports",
        json!([{"published": 5432, "target": 5432, "protocol": "tcp"}]),
    );
    service["definition"]["containerDefinitions"][0]["portMappings"] =
        json!([{"containerPort": 5432}]);
    service
}

#[test]
fn a_rollback_does_not_start_a_renamed_service_beside_its_successor() {
    type Named = fn(&str) -> Value;
    let cases: [(Named, &str); 2] = [
        (
            |name| database(name, "shop_data", "/data"),
            "the service shop-pg also uses shop_data",
        ),
        (
            |name| with_port(plain(name)),
            "The service shop-pg publishes the port 5432",
        ),
    ];
    for (db, why) in cases {
        let file = |name: &str, worker: &str| {
            up("/shop", &[db(name), plain("web"), image("worker", worker)])
        };
        let mut site = with_uncertain_worker(Site::new(), |worker| file("db", worker));
        site.apply(&file("pg", "worker:4"));
        site.assert_stops(&rollback(), why);

        site.apply(&with(rollback(), "toVersion", json!(1)));
        assert!(site.service("db").is_some() && site.service("pg").is_none());
    }
}

#[test]
fn a_rollback_to_a_repaired_rename_does_not_start_both_names() {
    let db = |name: &str| database(name, "shop_data", "/data");
    let mut broken = db("pg");
    broken["definition"]["containerDefinitions"][0]["image"] = "broken".into();
    let mut site = Site::new();
    site.apply(&up("/shop", &[db("db"), plain("web")]));
    site.submit(&up("/shop", &[broken, plain("web")]));
    site.settle();
    site.apply(&only(up("/shop", &[db("pg"), plain("web")]), "pg"));
    site.apply(&rollback());
    site.assert_stops(&rollback(), "the service shop-db also uses shop_data");
}

#[test]
fn up_of_one_service_stops_only_for_the_data_of_a_service_that_left_the_file() {
    let writer = |name: &str| {
        let mut service = database(name, "shop_data", "/data");
        service["definition"]["volumes"][0]["dockerVolumeConfiguration"]["labels"]["quorate.writers"] =
            "many".into();
        service
    };
    let mut site = Site::new();
    site.apply(&up("/shop", &["db", "backup"].map(writer)));
    let renamed = only(up("/shop", &["pg", "backup"].map(writer)), "pg");
    site.assert_stops(&renamed, "the service shop-db also uses shop_data");

    let added = only(up("/shop", &["db", "backup", "pg"].map(writer)), "pg");
    let without_backup = only(up("/shop", &[writer("db")]), "db");
    let mut disabled = renamed;
    disabled["specification"]["disabled"] = json!(["shop-db"]);
    for submission in [added, without_backup, disabled] {
        assert_eq!(site.plan(&submission).risks, [""; 0]);
    }
}

#[test]
fn a_service_stays_uncertain_while_failed_versions_fill_the_history() {
    let mut site = Site::new();
    let file =
        |web: &Value, worker: &str| up("/shop", &[image("worker", worker), service("web", web)]);
    site.apply(&file(&json!({}), "worker:1"));
    for number in 2..8 {
        let broken = file(
            &json!({"image": "broken", "user": number.to_string()}),
            "worker:2",
        );
        site.submit(&if number == 2 {
            broken
        } else {
            only(broken, "web")
        });
        site.settle();
    }
    for web in ["web:8", "web:9"] {
        site.apply(&only(file(&json!({"image": web}), "worker:2"), "web"));
    }
    site.apply(&rollback());
    assert_eq!(
        ["web", "worker"].map(|it| site.definition(it)["containerDefinitions"][0]["image"].clone()),
        ["web:8", "worker:2"]
    );
}

#[test]
fn a_rollback_names_the_services_that_it_does_not_remove() {
    let mut site = Site::new();
    site.apply(&only(up("/shop", &[plain("web")]), "web"));
    site.apply(&up("/shop", &["web", "cache"].map(plain)));
    let plan = site.apply(&rollback());
    assert!(
        plan.drift[0].contains("does not change these services: cache."),
        "{:?}",
        plan.drift
    );
}

/// A site with two uploaded contents of a directory. Returns their digests.
fn with_seeds() -> (Site, [String; 2]) {
    let mut site = Site::new();
    let repository = "compose-files/shop";
    site.api
        .call_service(
            "ecr",
            "CreateRepository",
            json!({"repositoryName": repository}),
        )
        .unwrap();
    let digests = ["old", "new"].map(|it| {
        let descriptor = images::push_to(&mut site.api, repository, it, it).unwrap();
        descriptor["digest"].as_str().unwrap().to_owned()
    });
    (site, digests)
}

impl Site {
    /// Reports that the volume `shop_conf` still has the content of its seed.
    fn report_seed(&mut self, digest: &str) {
        let copy = FoundCopy {
            name: "shop_conf".into(),
            generation: 1,
            runtime_name: "shop_conf".into(),
            bytes: None,
            written_at: None,
            mark: None,
            seed: Some(digest.into()),
        };
        let report = VolumeReport {
            assignments_index: self.api.state.applied_index(),
            copies: vec![copy],
            ..VolumeReport::default()
        };
        self.api
            .apply(Command::ReportVolumes {
                instance: InstanceId::from_u128(1),
                session: session(1),
                report: Box::new(report),
            })
            .unwrap();
    }
}

#[test]
fn a_rollback_keeps_the_directories_of_a_service_that_it_leaves_alone() {
    for is_shared in [false, true] {
        let (mut site, [old, new]) = with_seeds();
        let file = |worker: &str, digest: &str| {
            let mounting = |name: &str, image: &str| {
                let mut service = service(
                    name,
                    &json!({"image": image, "mountPoints": [{"sourceVolume": "shop_conf", "containerPath": "/conf"}]}),
                );
                let labels =
                    &mut service["definition"]["volumes"][0]["dockerVolumeConfiguration"]["labels"];
                labels[quorate_operations::project::SOURCE_LABEL] = "./conf".into();
                labels["quorate.writers"] = "many".into();
                service
            };
            let web = if is_shared {
                mounting("web", "web:1")
            } else {
                plain("web")
            };
            let mut file = up("/shop", &[web, mounting("worker", worker)]);
            let image =
                format!("000000000000.dkr.ecr.us-east-1.amazonaws.com/compose-files/shop@{digest}");
            file["specification"]["directories"] = json!({"shop_conf": {"path": "./conf", "fingerprint": digest, "hasSeed": true, "image": image}});
            file
        };
        site.apply(&file("worker:1", &old));
        site.report_seed(&old);
        let mut site = with_uncertain_worker(site, |worker| file(worker, &old));
        site.submit(&file("worker:4", &new));
        site.report_seed(&new);
        site.settle();
        assert_eq!(site.project().versions[0].status, Status::Applied);
        if is_shared {
            site.assert_stops(&rollback(), "would not deploy the service shop-worker");
        } else {
            assert_eq!(site.apply(&rollback()).changes, []);
        }
    }
}
