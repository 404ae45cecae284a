//! Versions that stop what an earlier version started: changes of the mode, lower counts, queued jobs and `down`.

use quorate_core::state::ServiceStatus;

use super::*;

/// A stateful database. Without `count`, the file sets no number of replicas.
fn stateful_db(count: Option<u32>) -> Value {
    let mut db = database("db", "shop_data", "/data");
    db["replicas"] = count.unwrap_or(1).into();
    db["setsReplicas"] = count.is_some().into();
    db["definition"]["containerDefinitions"][0]["dockerLabels"] =
        json!({"quorate.stateful": "true", "quorate.stateful.route-check": "80/primary"});
    db
}

fn three_replicas() -> Site {
    let mut site = Site::new();
    (2..=3).for_each(|number| join(&mut site.api, number));
    site.apply(&up("/shop", &[stateful_db(Some(3))]));
    (0..8).for_each(|_| site.round());
    site
}

fn depending(service: Value, on: &str, condition: &str) -> Value {
    with(
        service,
        "dependsOn",
        json!([{"name": on, "condition": condition, "isRequired": true}]),
    )
}

#[test]
fn a_refused_change_of_mode_deletes_nothing() {
    let mut site = three_replicas();
    let global = with(stateful_db(None), "replicas", Value::Null);
    site.assert_stops(&up("/shop", &[global]), "DAEMON");
}

#[test]
fn a_valid_change_of_mode_creates_the_service_again() {
    let mut site = Site::new();
    site.apply(&up("/shop", &[plain("web")]));
    for replicas in [Value::Null, json!(1)] {
        let plan = site.apply(&up("/shop", &[with(plain("web"), "replicas", replicas)]));
        assert!(lines(&plan).contains(&"create service shop-web".to_owned()));
    }
}

#[test]
fn a_file_without_a_number_leaves_out_no_replica() {
    let mut site = three_replicas();
    let file = up("/shop", &[stateful_db(None)]);
    site.apply(&file);
    assert_eq!(site.service("db").unwrap().spec.desired_count, 3);
    site.apply(&up("/shop", &[stateful_db(Some(0))]));
    site.assert_stops(&file, "--scale db=3");
    site.apply(&down());
    site.assert_stops(&file, "shop_data.1, shop_data.2");
    site.apply(&up("/shop", &[stateful_db(Some(3))]));
}

#[test]
fn a_count_that_leaves_out_the_primary_is_a_risk() {
    let mut site = three_replicas();
    let db = site.service("db").unwrap();
    let primary = site.api.state.replica_task(db, 1).unwrap().id;
    for one in site.api.state.clone().instances() {
        let report = Command::ReportRoutes {
            instance: one.id,
            session: one.session,
            passing: vec![primary],
        };
        site.api.apply(report).unwrap();
    }
    site.assert_stops(
        &up("/shop", &[stateful_db(Some(1))]),
        "would stop replica 1",
    );
    for count in [0, 2] {
        assert!(
            site.plan(&up("/shop", &[stateful_db(Some(count))]))
                .risks
                .is_empty()
        );
    }
}

#[test]
fn down_stops_dependents_first() {
    let mut site = Site::new();
    let job = with(
        depending(plain("migrate"), "db", "started"),
        "awaited",
        json!("completed"),
    );
    let web = depending(plain("web"), "migrate", "completed");
    site.apply(&up("/shop", &[plain("db"), job, web]));
    site.submit(&down());
    for _ in 0..80 {
        site.round();
        let has = |name: &str, status: ServiceStatus| {
            site.api
                .state
                .services()
                .any(|it| it.key.name.as_str() == name && it.status == status)
        };
        let has_web =
            has("shop-web", ServiceStatus::Active) || has("shop-web", ServiceStatus::Draining);
        assert!(!has_web || has("shop-db", ServiceStatus::Active));
    }
    assert_eq!(site.project().versions[0].status, Status::Applied);
}

#[test]
fn a_queued_job_does_not_block_its_correction() {
    let mut site = Site::new();
    let providers = json!({"cluster": "default", "capacityProviders": ["FARGATE"], "defaultCapacityProviderStrategy": [{"capacityProvider": "FARGATE"}]});
    site.api.ok("PutClusterCapacityProviders", providers);
    let job = with(plain("migrate"), "awaited", json!("completed"));
    let mut unplaceable = job.clone();
    unplaceable["definition"]["containerDefinitions"][0]["memoryReservation"] =
        json!((1 << 30) + 1);
    let web = depending(plain("web"), "migrate", "completed");
    site.submit(&up("/shop", &[unplaceable, web.clone()]));
    (0..8).for_each(|_| site.round());
    assert!(
        site.api
            .state
            .waiting_tasks()
            .any(|it| it.stopped.is_none())
    );
    let plan = site.apply(&up("/shop", &[job, web]));
    assert!(lines(&plan).contains(&"stop task shop-migrate".to_owned()));
}
