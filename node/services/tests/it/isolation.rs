//! Every operation of the registry, called by one team on the resources of another.

use super::schedules::ECS;
use super::text;
use super::*;

/// Appears in team `b`'s resources but in no request, so finding it in a response reveals a leak.
const MARKER: &str = "MARKER-B";

/// The operations that a key for cluster `a` may call on any resource, each group with the reason why that is safe or accepted.
const EXCEPTIONS: [(&str, &[&str]); 7] = [
    ("Its token is the permission", &["FollowSubscriptionLink"]),
    (
        "They concern only the caller",
        &[
            "CreateConsoleLink",
            "DescribeAccess",
            "DescribeHistory",
            "GetCallerIdentity",
            "RevokeConsoleToken",
            "SignOut",
        ],
    ),
    (
        "Capacity providers, and families without an owner, belong to the account",
        &[
            "DescribeCapacityProviders",
            "DescribeTaskDefinition",
            "ListTaskDefinitionFamilies",
            "ListTaskDefinitions",
            "RegisterTaskDefinition",
            "ValidateTaskDefinition",
        ],
    ),
    (
        "Names of clusters, and the nodes with their settings, are no team's",
        &["DescribeSettings", "ListClusters", "ListNodes"],
    ),
    (
        "It leaves out what the caller may not describe",
        &[
            "DescribeAttention",
            "DescribeRepositories",
            "DescribeSchedules",
            "ListRepositorySummaries",
            "ListSchedules",
            "ListSecrets",
        ],
    ),
    (
        "All teams share the addresses of the registry and the balancers",
        &["DescribeLoadBalancing", "GetAuthorizationToken"],
    ),
    (
        "A past state is read with the rights of the present",
        &["ReadPastState"],
    ),
];

/// Sets up two clusters with one instance each. Also returns the request members that name the resources of `b`.
fn teams() -> (TestApi, Value) {
    let mut api = TestApi::today();
    let tags = json!([{"key": "team", "value": MARKER}]);
    api.ok("CreateCluster", json!({"clusterName": "a"}));
    api.ok("CreateCluster", json!({"clusterName": "b", "tags": tags}));
    api.instance(2, "a");
    let instance = format!("{ECS}:container-instance/b/{}", api.instance(3, "b"));
    api.ok("PutAttributes", json!({"cluster": "b", "attributes": [{"name": "team", "value": MARKER, "targetId": instance}]}));
    let task = api.ok(
        "RunTask",
        json!({"cluster": "b", "taskDefinition": "web", "startedBy": MARKER}),
    )["tasks"][0]["taskArn"]
        .take();
    let service = json!({"cluster": "b", "serviceName": "shop", "taskDefinition": "web", "desiredCount": 1, "tags": tags});
    let service = api.ok("CreateService", service)["service"]["serviceArn"].take();
    api.wait(0);
    api.settle_tasks();
    let listed = api.ok(
        "ListServiceDeployments",
        json!({"cluster": "b", "service": "shop"}),
    )["serviceDeployments"][0]
        .take();
    api.call_service(
        "secretsmanager",
        "CreateSecret",
        json!({"Name": "b", "SecretString": MARKER, "Description": MARKER}),
    )
    .unwrap();
    api.sign_in_as("owner", "cluster", Some("b"));
    api.call_service(
        "ecr",
        "CreateRepository",
        json!({"repositoryName": "b/web"}),
    )
    .unwrap();
    let mut schedule = ownership::schedule("b", "web:1");
    schedule["Description"] = MARKER.into();
    api.call_service("scheduler", "CreateSchedule", schedule)
        .unwrap();
    let deployment = &listed["serviceDeploymentArn"];
    let names = json!({
        "clusterName": "b", "clusters": ["b"], "task": task, "tasks": [task], "service": service, "services": [service], "resourceArn": service,
        "containerInstance": instance, "containerInstances": [instance], "containerInstanceArn": instance,
        "attributes": [{"name": "mine", "targetId": instance}], "serviceDeploymentArn": deployment, "serviceDeploymentArns": [deployment],
        "serviceRevisionArns": [listed["targetServiceRevisionArn"]], "taskDefinition": "web", "desiredCount": 0, "status": "DRAINING", "force": true,
        "include": ["TAGS"], "tagKeys": ["team"], "repositoryName": "b/web", "SecretId": "b", "Name": "b",
    });
    (api, names)
}

/// A dump of all resources of cluster `b` and of the account.
fn of_others(api: &TestApi) -> String {
    let (state, b) = (&api.state, "b".parse().unwrap());
    let tasks: Vec<_> = state.tasks().filter(|task| task.cluster == b).collect();
    let (services, instances): (Vec<_>, Vec<_>) = (
        state.services_in(&b).collect(),
        state.instances_in(&b).collect(),
    );
    format!(
        "{:?} {tasks:?} {services:?} {instances:?} {:?}",
        state.cluster(&b),
        state.table()
    )
}

fn operations() -> impl Iterator<Item = &'static Operation> {
    Service::all().flat_map(Service::operations)
}

#[test]
fn a_key_for_one_cluster_is_denied_every_operation_on_another() {
    let (mut api, mut names) = teams();
    names["cluster"] = "b".into();
    let listed: BTreeSet<_> = EXCEPTIONS
        .iter()
        .flat_map(|(_, names)| *names)
        .copied()
        .collect();
    for access in ["cluster", "deployer", "read-only"] {
        api.sign_in_as(access, access, Some("a"));
        let allowed: BTreeSet<_> = operations()
            .filter(|row| api.allows(&row.action(), &names))
            .map(|row| row.name)
            .collect();
        let denied: Vec<_> = listed.difference(&allowed).copied().collect();
        assert_eq!(
            allowed.difference(&listed).collect::<Vec<_>>(),
            [&""; 0],
            "{access}"
        );
        assert_eq!(
            denied,
            [
                "DescribeLoadBalancing",
                "GetAuthorizationToken",
                "RegisterTaskDefinition"
            ][..3 * usize::from(access == "read-only")],
            "{access}"
        );
    }
}

#[test]
fn naming_the_own_cluster_with_another_s_resources_shows_and_changes_nothing() {
    let (mut api, names) = teams();
    api.sign_in_as("team", "cluster", Some("a"));
    let before = (api.state.clone(), of_others(&api));
    let short = |arn: &Value| json!(text(arn).rsplit('/').next());
    let mut by_id = names.clone();
    for (one, many) in [
        ("task", "tasks"),
        ("service", "services"),
        ("containerInstance", "containerInstances"),
    ] {
        (by_id[one], by_id[many]) = (short(&names[one]), json!([short(&names[one])]));
    }
    let mut answered = 0;
    for row in operations()
        .filter(|row| !matches!(row.handler, Nodes | Upgrade) && row.name != "DeleteCluster")
    {
        // Quorate's own operations refuse members that they do not know, so each is also sent alone.
        let alone = |all: &Value| {
            all.as_object()
                .unwrap()
                .iter()
                .map(|(name, value)| json!({name: value}))
                .collect::<Vec<_>>()
        };
        let singles = [&names, &by_id]
            .into_iter()
            .filter(|_| row.model().is_none())
            .flat_map(alone);
        for mut input in [names.clone(), by_id.clone()].into_iter().chain(singles) {
            input["cluster"] = "a".into();
            if let Ok(answer) = api.answer(row, row.input(input.to_string().as_bytes()).unwrap()) {
                answered += 1;
                assert!(
                    !answer.to_string().contains(MARKER),
                    "{}: {answer}",
                    row.action()
                );
            }
            assert!(
                api.state == before.0 || of_others(&api) == before.1,
                "{} {input}",
                row.action()
            );
        }
    }
    assert!(answered > 50, "{answered}");
}

#[test]
fn a_read_only_key_for_all_clusters_changes_nothing_and_reads_no_secret() {
    let (mut api, mut names) = teams();
    names["cluster"] = "b".into();
    api.sign_in_as("reader", "read-only", None);
    let audited = operations().filter(|row| row.is_audited() && api.allows(&row.action(), &names));
    assert_eq!(
        audited.map(|row| row.name).collect::<Vec<_>>(),
        [
            "FollowSubscriptionLink",
            "CreateTaskSchedule",
            "CreateConsoleLink",
            "SignOut",
            "RevokeConsoleToken"
        ]
    );
    // This operation needs the permissions of the calls that it makes.
    for role in [None, Some(quorate_operations::admin::scheduler_role("b"))] {
        let request = json!({"cluster": "b", "name": "s", "taskDefinition": "web", "expression": "rate(1 day)", "role": role});
        let refusal = api.own("CreateTaskSchedule", request).unwrap_err();
        assert!(refusal.message().contains("not authorized"), "{refusal:?}");
    }
}
