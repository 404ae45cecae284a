//! The submissions that are refused, or that need `acceptRisks`.

use super::*;

impl Site {
    pub(super) fn assert_stops(&mut self, submission: &Value, why: &str) {
        let before = self.api.state.table().revision();
        let error = self
            .api
            .own("ApplyProject", submission.clone())
            .unwrap_err();
        assert!(error.message().contains(why), "{error}");
        assert_eq!(self.api.state.table().revision(), before);
    }
}

#[test]
fn edits_that_hide_data_stop_before_and_after_down() {
    let mut site = Site::new();
    site.apply(&up(
        "/shop",
        &[plain("web"), database("db", "shop_data", "/data")],
    ));
    let inner = json!({"mountPoints": [{"sourceVolume": "shop_data", "containerPath": "/data"}, {"sourceVolume": "shop_wal", "containerPath": "/data/wal"}]});
    for _ in 0..2 {
        for edited in [
            database("db", "shop_other", "/data"),
            database("db", "shop_data", "/moved"),
            plain("db"),
            database("store", "shop_store", "/data"),
            service("db", &inner),
        ] {
            site.assert_stops(
                &up("/shop", &[plain("web"), edited]),
                "stays in the volume shop_data",
            );
        }
        assert_eq!(
            site.plan(&up(
                "/shop",
                &[plain("web"), database("store", "shop_data", "/data")]
            ))
            .risks,
            [""; 0]
        );
        site.apply(&down());
    }
    site.api
        .own_ok("ReleaseVolume", json!({"name": "shop_data"}));
    site.assert_stops(
        &up("/shop", &[database("db", "shop_data", "/data")]),
        "quorate volume restore shop_data",
    );
}

#[test]
fn a_removed_service_that_returns_does_not_hide_the_data_of_its_successor() {
    let mut site = Site::new();
    let old = up(
        "/shop",
        &[plain("web"), database("db", "shop_old", "/data")],
    );
    let new = up(
        "/shop",
        &[plain("web"), database("store", "shop_new", "/data")],
    );
    let why = "stays in the volume shop_new";
    site.apply(&old);
    site.apply(&with(new.clone(), "acceptRisks", json!(true)));
    assert_eq!(site.plan(&new).risks, [""; 0]);
    site.assert_stops(&json!({"name": "shop", "action": "rollback"}), why);
    site.assert_stops(&old, why);
    site.apply(&down());
    site.assert_stops(&old, why);
    assert_eq!(site.plan(&new).risks, [""; 0]);
    site.apply(&with(old.clone(), "acceptRisks", json!(true)));
    assert_eq!(site.plan(&old).risks, [""; 0]);
}

/// Applies a version of `db`, and then a version that starts `store` but fails on another service.
fn after_failed_version(is_db_kept: bool) -> (Site, Value) {
    let mut site = Site::new();
    let db = database("db", "shop_old", "/data");
    let old = up("/shop", &[plain("web"), db.clone()]);
    site.apply(&old);
    let mut services = vec![
        service("web", &json!({"image": "broken"})),
        database("store", "shop_new", "/data"),
    ];
    services.extend(is_db_kept.then_some(db));
    site.submit(&with(up("/shop", &services), "acceptRisks", json!(true)));
    site.settle();
    assert_eq!(site.project().versions[0].status, Status::Failed);
    assert!(site.service("store").is_some());
    (site, old)
}

#[test]
fn a_return_after_a_failed_rename_does_not_hide_the_new_data() {
    let (mut site, old) = after_failed_version(false);
    let why = "stays in the volume shop_new";
    site.assert_stops(&json!({"name": "shop", "action": "rollback"}), why);
    site.assert_stops(&old, why);
    site.apply(&down());
    site.assert_stops(&old, why);
}

#[test]
fn a_service_that_a_failed_version_added_hides_no_data() {
    let (mut site, _) = after_failed_version(true);
    let services = [plain("web"), database("store", "shop_new", "/data")];
    assert_eq!(site.plan(&up("/shop", &services)).risks, [""; 0]);
}

#[test]
fn a_value_in_use_is_not_blanked() {
    let mut site = Site::new();
    let file = |checkout: &str, value: &str, variable: &str| {
        let mut file = up(
            checkout,
            &[service(
                "web",
                &json!({"environment": [{"name": "URL", "value": value}]}),
            )],
        );
        file["specification"]["variables"] = json!({"PASSWORD": variable});
        file
    };
    site.apply(&file("/shop", "db://me:secret@db", "set"));
    site.assert_stops(&file("/shop", "", "set"), "would be blanked");
    site.assert_stops(&file("/shop", "db://me:@db", "blank"), "$PASSWORD");
    site.assert_stops(
        &file("/clone", "db://me:example@db", "defaulted"),
        "$PASSWORD",
    );
    site.apply(&file("/shop", "db://me:example@db", "defaulted"));
}

#[test]
fn only_the_checkout_that_deployed_a_service_removes_it_unasked() {
    let mut site = Site::new();
    let small = up("/mine", &[plain("web")]);
    site.apply(&small);
    site.apply(&up("/yours", &["web", "cache"].map(plain)));
    site.assert_stops(
        &small,
        "would remove shop-cache, which came from compose.yaml in laptop:/yours",
    );
    assert_eq!(site.plan(&up("/yours", &[plain("web")])).risks, [""; 0]);
    site.apply(&with(small, "removeOrphans", json!(true)));
    site.assert_stops(
        &up("/forum", &[service("web", &json!({"image": "forum"}))]),
        "forum would replace web",
    );
}

#[test]
fn bad_submissions_are_refused_by_name() {
    let mut site = Site::new();
    let file = up("/shop", &[plain("web")]);
    let one = |member: &str, value: Value| up("/shop", &[with(plain("web"), member, value)]);
    for (request, why) in [
        (with(file.clone(), "name", json!("Shop!")), "project's name"),
        (
            with(file.clone(), "only", json!(["db"])),
            "no enabled service db",
        ),
        (with(file.clone(), "toVersion", json!(1)), "toVersion"),
        (with(file, "colour", json!(1)), "colour"),
        (up("/shop", &[]), "no services"),
        (up("/shop", &["web", "web"].map(plain)), "has the name web"),
        (
            one("family", json!("billing")),
            "must start with the project's name",
        ),
        (one("definition", json!(7)), "services.web"),
        (
            one("dependsOn", json!([{"name": "web"}])),
            "after its dependencies",
        ),
        (one("networks", json!({"other": []})), "not declared"),
        (
            json!({"name": "shop", "action": "rollback"}),
            "no earlier version",
        ),
    ] {
        site.assert_stops(&request, why);
    }
}

#[test]
fn a_team_s_namespace_cannot_overlap_a_hosted_zone() {
    for name in ["shop.local", "db.shop.local"] {
        let mut site = Site::new();
        let zone = json!({"Name": name, "CallerReference": "1"});
        site.api
            .call_service("route53", "CreateHostedZone", zone)
            .unwrap();
        site.api.sign_in_as("team", "cluster", Some("default"));
        let error = site
            .api
            .own("ApplyProject", up("/shop", &[plain("web")]))
            .unwrap_err();
        assert!(error.message().contains("overlaps"), "{error}");
    }
}

#[test]
fn a_database_is_not_stopped_for_a_missing_image() {
    let mut site = Site::new();
    let db = || database("db", "shop_data", "/data");
    site.apply(&up("/shop", &[db()]));
    let mut edited = db();
    edited["definition"]["containerDefinitions"][0]["image"] =
        json!("000000000000.dkr.ecr.us-east-1.amazonaws.com/db:177");
    site.assert_stops(&up("/shop", &[edited]), "registry does not have");
}

#[test]
fn a_detached_domain_is_reported() {
    let mut site = Site::new();
    let file = up(
        "/shop",
        &[service(
            "web",
            &json!({"portMappings": [{"containerPort": 80}]}),
        )],
    );
    site.apply(&file);
    site.api.own_ok(
        "ExposeService",
        json!({"service": "shop-web", "host": "shop.example"}),
    );
    let command = "service expose shop-web --cluster default --host 'shop.example'";
    assert!(!site.plan(&file).drift.concat().contains(command));
    site.api.ok(
        "UpdateService",
        json!({"service": "shop-web", "loadBalancers": []}),
    );
    assert!(site.plan(&file).drift.concat().contains(command));
}

#[test]
fn an_outdated_env_file_does_not_drop_a_value() {
    let mut site = Site::new();
    let without = |checkout: &str| up(checkout, &["web", "cache"].map(plain));
    let with_token = |checkout: &str| {
        let web = service(
            "web",
            &json!({"environment": [{"name": "TOKEN", "value": "1"}]}),
        );
        let mut file = up(checkout, &[web, plain("cache")]);
        file["specification"]["envFileKeys"] = json!({"web": ["TOKEN"]});
        file
    };
    let why = "TOKEN: the running service has this value from an env_file in laptop:/mine";
    site.apply(&with_token("/mine"));
    site.assert_stops(&without("/yours"), why);
    site.apply(&with(without("/yours"), "only", json!(["cache"])));
    site.assert_stops(&without("/yours"), why);
    site.apply(&with_token("/yours"));
    site.apply(&without("/mine"));
    site.apply(&with_token("/yours"));
    site.assert_stops(&without("/mine"), "env_file in laptop:/yours");
    site.apply(&with(without("/mine"), "acceptRisks", json!(true)));
    site.apply(&json!({"name": "shop", "action": "rollback"}));
    site.assert_stops(&without("/theirs"), "a rollback restored");

    // The restored version comes from a checkout that never had the variable.
    site.apply(&with_token("/mine"));
    site.apply(&with(without("/yours"), "only", json!(["cache"])));
    site.apply(&without("/mine"));
    site.apply(&json!({"name": "shop", "action": "rollback"}));
    site.assert_stops(&without("/yours"), "a rollback restored");
}

#[test]
fn an_unchanged_up_keeps_the_history() {
    let mut site = Site::new();
    for checkout in ["/mine", "/yours"] {
        site.apply(&up(checkout, &[plain("web")]));
        assert_eq!(
            site.project().versions[0].origin.to_string(),
            "laptop:/mine"
        );
    }
}

#[test]
fn the_plan_names_the_counts_that_autoscaling_keeps() {
    let mut site = Site::new();
    let web = with(plain("web"), "setsReplicas", json!(true));
    let scaled = |count: u32| up("/shop", &[with(web.clone(), "replicas", json!(count))]);
    site.apply(&scaled(1));
    assert!(site.plan(&scaled(3)).autoscaled.is_empty());
    let target = json!({"ServiceNamespace": "ecs", "ScalableDimension": "ecs:service:DesiredCount", "ResourceId": "service/default/shop-web", "MinCapacity": 1, "MaxCapacity": 5});
    site.api
        .call_service("application-autoscaling", "RegisterScalableTarget", target)
        .unwrap();
    assert!(site.plan(&scaled(1)).autoscaled.is_empty());
    assert_eq!(site.plan(&scaled(3)).autoscaled["shop-web"], 1);
}

/// Registers an agent of 0.3.0 on the task network, and disconnects it.
fn add_old_agent(site: &mut Site) -> InstanceId {
    let mut old = quorate_core::samples::instance(2);
    old.network = Some(NetworkOffer {
        host: [192, 0, 2, 2].into(),
        settings: NetworkSettings::default(),
    });
    site.api
        .apply(Command::RegisterInstance(Box::new(old)))
        .unwrap();
    let instance = InstanceId::from_u128(2);
    site.api
        .apply(Command::Disconnect {
            instance,
            session: session(2),
        })
        .unwrap();
    instance
}

#[test]
fn no_port_moves_to_another_service_while_an_agent_would_hide_its_clients() {
    let published_by = |name: &str| {
        let container = json!({"dockerLabels": {"quorate.profile": "{}"}, "portMappings": [{"containerPort": 80}]});
        let ports = json!([{"published": 8080, "target": 80, "protocol": "tcp"}]);
        with(service(name, &container), "ports", ports)
    };
    let mut site = Site::new();
    site.apply(&up("a", &[published_by("web"), plain("api")]));
    add_old_agent(&mut site);
    site.assert_stops(
        &up("a", &[plain("web"), published_by("api")]),
        "too old to pass on",
    );
}

#[test]
fn no_port_is_published_while_an_agent_would_hide_its_clients() {
    let mut site = Site::new();
    let instance = add_old_agent(&mut site);
    let container =
        json!({"dockerLabels": {"quorate.profile": "{}"}, "portMappings": [{"containerPort": 80}]});
    let ports = json!([{"published": 8080, "target": 80, "protocol": "tcp"}]);
    let submission = up("a", &[with(service("web", &container), "ports", ports)]);
    let refusal = site
        .api
        .own("ApplyProject", submission.clone())
        .unwrap_err();
    assert!(
        refusal.message().contains("too old to pass on"),
        "{refusal:?}"
    );
    site.api.ok(
        "DeregisterContainerInstance",
        json!({"containerInstance": instance.to_string(), "force": true}),
    );
    site.apply(&submission);
}

#[test]
fn the_data_of_several_replicas_is_not_dropped_for_a_single_replica() {
    let mut site = Site::new();
    let single = with(
        database("db", "shop_data", "/data"),
        "setsReplicas",
        json!(true),
    );
    let mut several = with(single.clone(), "replicas", json!(2));
    several["stopsFirst"] = false.into();
    several["definition"]["volumes"] = json!([{"name": "shop_data"}]);
    site.apply(&up("/shop", &[several]));
    site.assert_stops(&up("/shop", &[single]), "their own data in /data");
}
