//! What the controller does with each kind of submission.

use super::*;

fn with_migration(image: &str) -> Value {
    let job = with(
        service("migrate", &json!({"image": image})),
        "awaited",
        json!("completed"),
    );
    let web = with(
        plain("web"),
        "dependsOn",
        json!([{"name": "migrate", "condition": "completed", "isRequired": true}]),
    );
    up("/shop", &[job, web])
}

fn with_domain(url: &str) -> Value {
    with(
        service("web", &json!({"portMappings": [{"containerPort": 80}]})),
        "domains",
        json!([{"url": url, "containerPort": 80}]),
    )
}

#[test]
fn a_project_is_created_changed_rolled_back_and_removed() {
    let mut site = Site::new();
    let db = database("db", "shop_data", "/data");
    let first = up("/shop", &[db.clone(), plain("web")]);
    assert_eq!(
        lines(&site.apply(&first)).join(", "),
        "create network shop, create name db.shop.local, create name web.shop.local, create volume shop_data, \
         create task definition shop-db, create service shop-db, create task definition shop-web, create service shop-web"
    );
    let again = site.apply(&first);
    assert_eq!((again.version, again.changes), (1, Vec::new()));

    let web = service(
        "web",
        &json!({"image": "web:2", "environment": [{"name": "KEY", "value": "hidden"}]}),
    );
    let plan = site.apply(&up("/shop", &[db, web, plain("cache")]));
    assert_eq!(
        plan.changes[1].details,
        ["web.environment.KEY: added", "web.image: web:1 -> web:2"]
    );

    site.apply(&json!({"name": "shop", "action": "rollback"}));
    assert_eq!(site.project().versions[0].restores, Some(1));
    assert_eq!(site.plan(&first).changes, []);
    assert!(site.service("cache").is_none());

    assert_eq!(
        lines(&site.apply(&down())).last().unwrap(),
        "remove network shop"
    );
    assert_eq!(site.project().volumes[0].name, "shop_data");
    let plan = site.apply(&with(down(), "deleteVolumes", json!(["shop_data"])));
    assert_eq!(lines(&plan), ["remove volume shop_data"]);
    assert!(
        site.api
            .state
            .volume_holder(&ClusterName::default_cluster(), "shop_data")
            .is_none()
    );
    assert_eq!(
        site.api.own_ok("DescribeProjects", json!({}))["projects"],
        json!([])
    );
}

#[test]
fn a_second_version_waits_for_a_running_job() {
    let mut site = Site::new();
    site.holds_jobs = true;
    for image in ["migrate:1", "migrate:2"] {
        site.submit(&with_migration(image));
        (0..10).for_each(|_| site.round());
    }
    assert_eq!(
        Vec::from_iter(site.api.state.tasks().map(Task::must_stop)),
        [false]
    );
    let project = site.project();
    assert!(project.waiting_for.unwrap().contains("shop-migrate"));
    assert_eq!(project.versions[1].status, Status::Superseded);

    site.holds_jobs = false;
    site.settle();
    assert_eq!(
        site.api
            .state
            .tasks()
            .filter(|it| it.service.is_none())
            .count(),
        2
    );
    assert_eq!(site.apply(&with_migration("migrate:2")).changes, []);
}

#[test]
fn a_failed_job_holds_its_dependents_back_and_shows_in_the_status() {
    let mut site = Site::new();
    site.submit(&with_migration("broken"));
    site.settle();
    assert_eq!(
        site.project().versions[0].reason,
        "migrate has not completed: container migrate exited with code 1"
    );
    assert!(site.service("web").is_none());
    assert!(
        site.api
            .own_ok("DescribeAttention", json!({}))
            .to_string()
            .contains("Version 1 was not applied")
    );
}

#[test]
fn a_bad_deploy_after_the_first_up_is_rolled_back() {
    let mut site = Site::new();
    site.apply(&up("/shop", &[database("db", "shop_data", "/data")]));
    site.deploy("db", |it| it["image"] = "broken".into());
    site.settle();
    assert_eq!(
        site.definition("db")["containerDefinitions"][0]["image"],
        "db:1"
    );
}

#[test]
fn a_revision_that_someone_else_registered_is_never_deployed() {
    let mut site = Site::new();
    let file = up("/shop", &[plain("web")]);
    site.apply(&file);
    let mut forged = with(
        site.definition("web"),
        "tags",
        json!([{"key": "quorate:compose-project", "value": "shop"}]),
    );
    forged["containerDefinitions"][0]["command"] = json!(["steal"]);
    site.api.register(&forged);
    assert_eq!(site.apply(&file).changes, []);
    site.apply(&up("/shop", &[service("web", &json!({"image": "web:2"}))]));
    assert!(!site.definition("web").to_string().contains("steal"));
}

#[test]
fn a_team_runs_its_project_and_another_team_cannot_touch_it() {
    let mut site = Site::new();
    site.api
        .ok("CreateCluster", json!({"clusterName": "other"}));
    let stranger = site.api.sign_in_as("other", "cluster", Some("other"));
    site.api.sign_in_as("team", "cluster", Some("default"));
    let file = up("/shop", &[with_domain("https://shop.example")]);
    site.apply(&file);
    assert_eq!(site.project().endpoints[0].address, "https://shop.example");
    assert_eq!(site.apply(&file).changes, []);
    site.apply(&up("/shop", &[with_domain("https://store.example")]));
    assert_eq!(site.project().endpoints.len(), 1);

    let team = std::mem::replace(&mut site.api.caller, stranger);
    assert_eq!(
        site.api.own_ok("DescribeProjects", json!({}))["projects"],
        json!([])
    );
    let renamed: Value =
        serde_json::from_str(&file.to_string().replace("\"shop", "\"forum")).unwrap();
    for (request, why) in [
        (down(), "Another cluster"),
        (with(file, "cluster", json!("default")), "not authorized"),
        (renamed, "shop.example belongs to another cluster"),
    ] {
        let error = site.api.own("ApplyProject", request).unwrap_err();
        assert!(error.message().contains(why), "{error}");
    }
    for (service, operation, input) in [
        (
            "secretsmanager",
            "CreateSecret",
            json!({"Name": "compose/shop/x"}),
        ),
        (
            "ecr",
            "CreateRepository",
            json!({"repositoryName": "compose-files/shop"}),
        ),
    ] {
        let error = site
            .api
            .call_service(service, operation, input)
            .unwrap_err();
        assert!(
            error.message().contains("reserved for another cluster"),
            "{error}"
        );
    }
    site.api.caller = team;
    site.apply(&down());
    assert_eq!(
        site.api
            .state
            .table()
            .count("elasticloadbalancing:targetgroup"),
        0
    );
}

#[test]
fn a_domain_stays_with_the_old_tasks_when_a_change_of_its_port_fails() {
    let mut site = Site::new();
    site.apply(&up("/shop", &[with_domain("http://shop.example")]));
    let rules = |site: &Site| {
        Vec::from_iter(
            site.api
                .state
                .table()
                .resources("elasticloadbalancing:listener-rule", "")
                .cloned(),
        )
    };
    let before = rules(&site);
    let edited = with_domain("http://shop.example")
        .to_string()
        .replace(":80", ":81")
        .replace("web:1", "broken");
    site.submit(&up("/shop", &[serde_json::from_str(&edited).unwrap()]));
    site.settle();
    assert!(site.project().versions[0].reason.contains("rolled back"));
    assert_eq!(rules(&site), before);
}

#[test]
fn the_controller_has_only_the_submitters_permissions() {
    let mut site = Site::new();
    let administrator = site.api.caller.clone();
    site.api.sign_in_as("ci", "deployer", Some("default"));
    let privileged = up("/shop", &[service("web", &json!({"privileged": true}))]);
    assert_eq!(
        site.api.own("ApplyProject", privileged).unwrap_err().kind(),
        Refused::AccessDenied
    );
    site.submit(&up("/shop", &[plain("web")]));
    site.api.caller = administrator;
    site.api.iam(
        "DeleteUserPolicy",
        json!({"UserName": "ci", "PolicyName": "quorate-preset"}),
    );
    site.settle();
    assert!(site.project().versions[0].reason.contains("not authorized"));
    assert!(site.service("web").is_none());
}

#[test]
fn the_most_ports_are_published_in_commands_that_fit_a_proposal() {
    let mut site = Site::new();
    let services = [("a", 2000), ("b", 3000)].map(|(name, first)| {
        let ports = (first..first + 256).step_by(2);
        let mappings = Vec::from_iter((1..=128).map(|it| json!({"containerPort": it})));
        let container = json!({"portMappings": mappings, "dockerLabels": {"quorate.options": r#"{"optionalPorts":true}"#}});
        with(service(name, &container), "ports", ports.zip(1..).map(|(it, target)| json!({"published": it, "target": target, "protocol": "tcp"})).collect())
    });
    site.apply(&up("/shop", &services));
    assert_eq!(site.project().endpoints.len(), 256);
}

#[test]
fn a_volume_that_left_the_file_is_not_deleted_with_the_project() {
    let mut site = Site::new();
    let new = database("new", "shop_new", "/data");
    let old = database("old", "shop_old", "/data");
    site.apply(&up("/shop", &[new.clone(), old]));
    let file = up("/shop", &[new, plain("web")]);
    site.apply(&file);
    site.apply(&down());
    site.apply(&with(file, "only", json!(["web"])));
    site.apply(&down());
    let volumes = site.project().volumes;
    assert_eq!(
        Vec::from_iter(volumes.iter().map(|it| (&*it.name, it.is_disposable))),
        [("shop_new", true), ("shop_old", false)]
    );
}

#[test]
fn up_starts_an_ended_replica_and_keeps_the_others() {
    let mut site = Site::new();
    let once = service(
        "work",
        &json!({"dockerLabels": {"quorate.profile": r#"{"restartsMax":0}"#}}),
    );
    let submission = up(
        "a",
        &[with(
            with(once, "replicas", 2.into()),
            "setsReplicas",
            true.into(),
        )],
    );
    site.apply(&submission);
    let live = |site: &Site| {
        BTreeSet::from_iter(
            site.api
                .state
                .live_tasks_on(&InstanceId::from_u128(1))
                .map(|it| it.id),
        )
    };
    let before = live(&site);
    let mut exit = observed(site.api.state.task(before.first().unwrap()).unwrap(), false);
    exit.status = TaskStatus::Stopped;
    exit.stop_code = Some(StopCode::EssentialContainerExited);
    let instance = InstanceId::from_u128(1);
    site.api
        .apply(Command::Observe {
            instance,
            session: session(1),
            tasks: vec![exit],
        })
        .unwrap();
    (0..3).for_each(|_| site.round());
    assert_eq!(live(&site).len(), 1);

    site.apply(&submission);
    assert_eq!(live(&site).len(), 2);
    assert!(live(&site).contains(before.last().unwrap()));
}

#[test]
fn the_guard_of_a_single_replica_changes_only_with_another_member() {
    let web = |image: &str, replicas: u32| {
        let labels = (replicas == 1).then(|| json!({"quorate.require-mounts": "true"}));
        let web = service("web", &json!({"image": image, "dockerLabels": labels}));
        let web = with(web, "setsReplicas", json!(true));
        up("/shop", &[with(web, "replicas", json!(replicas))])
    };
    let mut site = Site::new();
    for (image, replicas, revision, is_guarded) in [
        ("web:1", 1, 1, true),
        ("web:1", 3, 1, true),
        ("web:1", 2, 1, true),
        ("web:2", 2, 2, false),
        ("web:2", 1, 2, false),
        ("web:2", 1, 2, false),
        ("web:3", 1, 3, true),
    ] {
        let plan = site.apply(&web(image, replicas));
        assert_eq!(plan.drift, [""; 0]);
        let deployed = site.service("web").unwrap().primary().unwrap();
        let has_label = site
            .definition("web")
            .to_string()
            .contains("require-mounts");
        assert_eq!(
            (deployed.definition.revision, has_label),
            (revision, is_guarded)
        );
    }
}
