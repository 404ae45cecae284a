//! A project with a stateful service: conversions, scaling, replacement and removal.

use super::*;

fn replicated(count: u32) -> Value {
    let mut db = with(
        database("db", "shop_data", "/data"),
        "replicas",
        count.into(),
    );
    db["setsReplicas"] = true.into();
    db["definition"]["containerDefinitions"][0]["dockerLabels"] =
        json!({"quorate.stateful": "true", "quorate.stateful.route-check": "80/primary"});
    up("/shop", &[db])
}

impl Site {
    fn of_three() -> Self {
        let mut site = Self::new();
        (2..=3).for_each(|number| join(&mut site.api, number));
        site
    }

    /// One member of each replica's description, once the tasks have had time to start and stop.
    fn replicas(&mut self, member: &str) -> Vec<Value> {
        (0..8).for_each(|_| self.round());
        let all = self
            .api
            .own_ok("DescribeReplicas", json!({"service": "shop-db"}));
        items(&all["replicas"])
            .iter()
            .map(|it| it[member].clone())
            .collect()
    }
}

#[test]
fn a_conversion_keeps_the_data_or_is_refused() {
    let mut site = Site::of_three();
    let single = up("/shop", &[database("db", "shop_data", "/data")]);
    let copy = |site: &Site| {
        site.api
            .state
            .current_copy(&"default".parse().unwrap(), "shop_data")
            .unwrap()
    };
    site.apply(&single);
    let original = copy(&site);
    site.assert_stops(
        &replicated(3),
        "only while the service shop-db has one task",
    );
    site.apply(&down());
    site.assert_stops(&replicated(3), "must first run with one replica");
    site.apply(&single);
    site.apply(&replicated(1));
    site.apply(&replicated(3));
    let machines = site.replicas("instance");
    site.assert_stops(&replicated(33), "at most 32 replicas");
    site.apply(&replicated(1));
    assert_eq!(
        site.replicas("status"),
        ["HEALTHY", "SCALED_IN", "SCALED_IN"]
    );
    assert_eq!(site.replicas("instance"), machines);
    site.assert_stops(&single, "newer data in: shop_data.1, shop_data.2");
    site.apply(&down());
    site.assert_stops(&single, "newer data in: shop_data.1, shop_data.2");
    for name in ["shop_data.1", "shop_data.2"] {
        site.api.own_ok("ReleaseVolume", json!({"name": name}));
    }
    site.apply(&single);
    assert_eq!(copy(&site), original);
}

#[test]
fn only_a_replica_whose_machine_is_gone_is_replaced() {
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    let tasks = site.replicas("task");
    let replace = |site: &mut Site, index: u32| {
        site.api.own(
            "ReplaceReplica",
            json!({"service": "shop-db", "index": index}),
        )
    };
    assert!(
        replace(&mut site, 2)
            .unwrap_err()
            .message()
            .contains("is connected")
    );
    assert!(
        replace(&mut site, 99)
            .unwrap_err()
            .message()
            .contains("nothing to replace")
    );
    let holder = site
        .api
        .state
        .replica_holder(site.service("db").unwrap(), 2)
        .unwrap();
    let (instance, session) = (holder.id, holder.session);
    site.api
        .apply(Command::Disconnect { instance, session })
        .unwrap();
    join(&mut site.api, 4);
    assert_eq!(
        site.replicas("status"),
        ["HEALTHY", "HEALTHY", "UNREACHABLE"]
    );
    let why = site
        .api
        .own_ok("DescribePlacement", json!({"service": "shop-db"}));
    assert!(
        why.to_string()
            .contains("quorate service replace-replica shop-db 2"),
        "{why}"
    );
    let recovery = site.api.own(
        "RecoverVolume",
        json!({"name": "shop_data.2", "backup": "abc"}),
    );
    assert!(
        recovery
            .unwrap_err()
            .message()
            .contains("replace-replica shop-db 2")
    );
    replace(&mut site, 2).unwrap();
    assert_eq!(site.replicas("status"), ["HEALTHY"; 3]);
    assert_eq!(site.replicas("task")[..2], tasks[..2]);
    assert!(site.api.state.instance(&instance).unwrap().volume_copies[0].superseded_in > 0);
}

#[test]
fn down_with_volumes_deletes_the_volumes_of_every_replica() {
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    let plan = site.apply(&with(down(), "deleteVolumes", json!(["shop_data"])));
    assert!(lines(&plan).contains(&"remove volume shop_data.2".to_owned()));
    assert!(
        site.api
            .state
            .instances()
            .all(|it| it.sticky_volumes.is_empty())
    );
}

#[test]
fn a_configured_schedule_applies_to_the_replicas_that_get_no_traffic() {
    use quorate_services::volumes::{rows::Volume, users::Users};
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    site.api.own_ok(
        "ConfigureVolumeBackups",
        json!({"name": "shop_data", "settings": {"schedule": "daily"}}),
    );
    let cluster = "default".parse().unwrap();
    for (primary, expected) in [(0, [false, true, true]), (2, [true, true, false])] {
        let passing = vec![
            site.api
                .state
                .replica_task(site.service("db").unwrap(), primary)
                .unwrap()
                .id,
        ];
        for one in site.api.state.clone().instances() {
            site.api
                .apply(Command::ReportRoutes {
                    instance: one.id,
                    session: one.session,
                    passing: passing.clone(),
                })
                .unwrap();
        }
        let state = &site.api.state;
        let is_scheduled = |name| {
            Users::of(state, &cluster)
                .policy(name, &Volume::record(state, &cluster, name).unwrap().data)
                .unwrap()
                .due_at(&Volume::default(), state.now())
                .is_some()
        };
        assert_eq!(
            ["shop_data", "shop_data.1", "shop_data.2"].map(is_scheduled),
            expected
        );
    }
}

#[test]
fn autoscaling_refuses_a_stateful_service_and_leaves_its_count_alone() {
    let call = |site: &mut Site, operation: &str, mut input: Value| {
        input["ServiceNamespace"] = "ecs".into();
        input["ResourceId"] = "service/default/shop-db".into();
        input["ScalableDimension"] = "ecs:service:DesiredCount".into();
        site.api
            .call_service("application-autoscaling", operation, input)
    };
    let bounds = json!({"MinCapacity": 1, "MaxCapacity": 1});
    let mut site = Site::of_three();
    site.apply(&up("/shop", &[database("db", "shop_data", "/data")]));
    call(&mut site, "RegisterScalableTarget", bounds.clone()).unwrap();
    let action = json!({"ScheduledActionName": "shrink", "Schedule": "rate(1 minute)", "ScalableTargetAction": bounds});
    call(&mut site, "PutScheduledAction", action).unwrap();
    site.apply(&replicated(1));
    site.api.ok(
        "UpdateService",
        json!({"service": "shop-db", "desiredCount": 3}),
    );
    for _ in 0..2 {
        assert_eq!(site.replicas("status"), ["HEALTHY"; 3]);
        let now = site.api.now();
        let evaluation =
            quorate_controllers::autoscaling::Evaluation::of(&site.api.state, now, now).unwrap();
        for command in evaluation.decide(&site.api.state, Vec::new()) {
            site.api.apply(command).unwrap();
        }
        assert_eq!(site.service("db").unwrap().spec.desired_count, 3);
    }
    let listed = call(&mut site, "DescribeScalingActivities", json!({})).unwrap();
    let activities = &listed["ScalingActivities"];
    assert_eq!(items(activities).len(), 1, "{listed}");
    assert_eq!(activities[0]["StatusCode"], "Failed");
    assert!(text(&activities[0]["Cause"]).contains("is stateful"));
    let refusal = call(&mut site, "RegisterScalableTarget", bounds).unwrap_err();
    assert!(
        refusal.message().contains("shop-db is stateful"),
        "{refusal}"
    );
}

#[test]
fn status_reports_a_missing_route_and_a_plan_names_the_replica() {
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    assert_eq!(site.replicas("status"), ["HEALTHY"; 3]);
    let attention = site.api.attention();
    assert!(
        attention.iter().any(|it| it.ends_with(" No route")),
        "{attention:?}"
    );
    let service = site.service("db").unwrap();
    let holder = site.api.state.replica_holder(service, 2).unwrap().id;
    let arn = site.api.arn_scope.instance(&service.key.cluster, holder);
    let attribute = json!({"name": "rack", "value": "2", "targetId": arn});
    site.api
        .ok("PutAttributes", json!({"attributes": [attribute]}));
    let lose = json!({"lose": {"attribute": "rack", "value": "2"}});
    let plan = site.api.own_ok("DescribePlan", lose);
    assert_eq!(plan["moves"][0]["replica"], 2, "{plan}");
}

#[test]
fn a_change_of_the_route_check_is_a_risk_while_a_replica_passes_it() {
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    assert_eq!(site.replicas("status"), ["HEALTHY"; 3]);
    let service = site.service("db").unwrap();
    let primary = site.api.state.replica_task(service, 0).unwrap().id;
    let holder = site.api.state.replica_holder(service, 0).unwrap();
    let report = Command::ReportRoutes {
        instance: holder.id,
        session: holder.session,
        passing: vec![primary],
    };
    site.api.apply(report).unwrap();
    let labelled = |labels: Value| {
        let mut all = replicated(3);
        all["specification"]["services"][0]["definition"]["containerDefinitions"][0]["dockerLabels"] =
            labels;
        all
    };
    let typo = json!({"quorate.stateful": "true", "quorate.stateful.route-check": "80/primry"});
    site.assert_stops(&labelled(typo), "from 80/primary to 80/primry");
    let removed = json!({"quorate.stateful": "true"});
    site.assert_stops(&labelled(removed), "80/primary would be removed");
    site.apply(&replicated(3));
}

#[test]
fn scaling_in_is_applied_once_the_surplus_replicas_have_stopped() {
    let mut site = Site::of_three();
    site.apply(&replicated(3));
    site.apply(&replicated(1));
    let key = &site.service("db").unwrap().key;
    assert_eq!(site.api.state.task_counts_of(key).0, 1);
}

#[test]
fn a_network_with_the_name_of_the_project_is_listed_once() {
    let mut submission = replicated(1);
    submission["specification"]["networks"]["shop"] = json!({});
    let listed = lines(&Site::new().plan(&submission));
    let count = listed
        .iter()
        .filter(|it| *it == "create network shop")
        .count();
    assert_eq!(count, 1, "{listed:?}");
}
