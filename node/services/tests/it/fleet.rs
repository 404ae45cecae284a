//! Rolls and managed scaling, with the leader's decisions applied in process.

use quorate_core::ids::StoreId;
use quorate_core::state::InstanceStatus;
use quorate_proto::agent::HookReport;

use super::*;
use super::{items, text};
use quorate_controllers::machines::{self, GroupLimits, Machines, ProviderCall};
use quorate_controllers::rolls::Rolls;
use quorate_controllers::{Controller as _, Observations, OutsideCall};
use quorate_services::fleet::hooks;

const LIMITS: GroupLimits = GroupLimits {
    min: 0,
    max: 3,
    join_timeout_ms: 600_000,
    scale_in_after_ms: 900_000,
};

impl TestApi {
    /// An instance that fits eight tasks of `web`, with the hooks `patch` and `update`.
    fn machine(&mut self, id: InstanceId, zone: &str) {
        let attributes = [
            ("ecs.availability-zone", zone),
            ("quorate.hook.patch", ""),
            ("quorate.hook.update", ""),
        ];
        self.apply(Command::RegisterInstance(Box::new(NewInstance {
            resources: Resources {
                cpu_units: 1024,
                memory_mib: 1024,
                ..Resources::default()
            },
            attributes: attributes
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            ..quorate_core::samples::instance(id.as_u128())
        })))
        .unwrap();
    }

    /// Advances the clock, and applies the controllers' commands until none is left. Each command is proposed twice, as a deposed
    /// leader might do.
    fn upkeep(&mut self, after_s: u64, limits: GroupLimits) -> Vec<ProviderCall> {
        self.skip_ms(after_s * 1000);
        for _ in 0..20 {
            self.wait(0);
            let (cx, mut mint) = (
                self.context(find("ecs", "RunTask").unwrap()),
                self.mint.clone(),
            );
            let mut decisions = Machines([("lab".to_owned(), limits)].into()).reconcile(
                &cx,
                Observations::default(),
                &mut mint,
            );
            decisions.commands.extend(
                Rolls
                    .reconcile(&cx, Observations::default(), &mut mint)
                    .commands,
            );
            if decisions.commands.is_empty() {
                self.snapshot();
                let to_provider = |call| match call {
                    OutsideCall::Provider(call) => call,
                    _ => panic!("only the provider is called"),
                };
                return decisions.calls.into_iter().map(to_provider).collect();
            }
            for command in decisions.commands {
                self.apply(command.clone()).unwrap();
                assert!(self.apply(command).is_err());
            }
        }
        panic!("the decisions come to no end");
    }

    pub(super) fn end_hook(&mut self, number: u128, error: &str) {
        let instance = InstanceId::from_u128(number);
        let id = hooks::exchange(&self.state, instance, None, self.state.now())
            .0
            .unwrap()
            .id;
        let report = HookReport {
            id,
            has_ended: true,
            error: error.into(),
            output: "printed".into(),
        };
        self.apply(
            hooks::exchange(&self.state, instance, Some(report), self.state.now())
                .1
                .unwrap(),
        )
        .unwrap();
    }

    /// Returns the roll's status, and for each instance the last digit of its id and its phase.
    fn roll(&mut self, after_s: u64) -> String {
        self.upkeep(after_s, LIMITS);
        let roll = self.own_ok("DescribeInstanceRoll", json!({}))["roll"].take();
        let each = items(&roll["instances"]).iter().map(|one| {
            format!(
                " {}:{}",
                text(&one["containerInstanceArn"]).chars().last().unwrap(),
                text(&one["phase"])
            )
        });
        text(&roll["status"]).to_owned() + &each.collect::<String>()
    }

    /// Records the cluster's only node as supporting `state_version`.
    pub(super) fn record_node(&mut self, state_version: StateVersion) {
        self.apply(Command::RecordNode {
            node: NodeId(1),
            store: StoreId::from_u128(1),
            peer_address: "a:1".into(),
            api_address: "a:2".into(),
            version: String::new(),
            state_version,
        })
        .unwrap();
    }

    fn with_scaling(scaling: Value, protection: &str) -> Self {
        let mut api = Self::new();
        api.record_node(StateVersion::NEWEST);
        let group = json!({"autoScalingGroupArn": "lab", "managedScaling": scaling, "managedTerminationProtection": protection});
        api.ok(
            "CreateCapacityProvider",
            json!({"name": "lab", "autoScalingGroupProvider": group}),
        );
        api.ok("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": ["lab"], "defaultCapacityProviderStrategy": [{"capacityProvider": "lab"}]}));
        api.register(&web());
        api
    }

    fn finish(&mut self, call: &ProviderCall, result: Result<(), String>) {
        self.apply(machines::finish_call(&self.state, call, result, self.state.now()).unwrap())
            .unwrap();
    }

    /// Carries out the calls, and returns their actions.
    fn provide(&mut self, after_s: u64, limits: GroupLimits) -> String {
        let calls = self.upkeep(after_s, limits);
        for call in &calls {
            self.finish(call, Ok(()));
            if let Some(token) = call.request["token"].as_str() {
                let key = format!("{:0>64}", text(&call.request["machine"]));
                self.own_ok(
                    "UseJoinToken",
                    json!({"token": token, "role": "agent", "key": key}),
                );
                self.machine(
                    security::Machine::find(&self.state, &key).unwrap().instance,
                    "a",
                );
            }
        }
        self.upkeep(0, limits);
        Vec::from_iter(calls.iter().map(|call| text(&call.request["action"]))).join(" ")
    }
}

#[test]
fn a_roll_goes_zone_by_zone_and_keeps_the_service_healthy() {
    let mut api = TestApi::new();
    [(1, "b"), (2, "a"), (3, "b"), (4, "b")]
        .into_iter()
        .for_each(|(number, zone)| api.machine(InstanceId::from_u128(number), zone));
    api.apply(Command::SetDraining {
        instances: vec![InstanceId::from_u128(4)],
        is_draining: true,
    })
    .unwrap();
    api.register(&web());
    api.ok(
        "CreateService",
        json!({"serviceName": "web", "taskDefinition": "web", "desiredCount": 3}),
    );
    let settle = |api: &mut TestApi| {
        for _ in 0..3 {
            api.upkeep(60, LIMITS);
            api.settle_tasks();
        }
        assert_eq!(
            api.state
                .tasks()
                .filter(|task| task.last == TaskStatus::Running)
                .count(),
            3
        );
    };
    settle(&mut api);
    api.own_ok("StartInstanceRoll", json!({"hook": "patch", "atOnce": 2}));
    assert_eq!(
        api.own("StartInstanceRoll", json!({"hook": "patch"}))
            .unwrap_err()
            .kind(),
        Refused::UpdateInProgress
    );
    assert_eq!(api.roll(0), "IN_PROGRESS 2:DRAINING");
    settle(&mut api);
    assert_eq!(api.roll(0), "IN_PROGRESS 2:RUNNING_HOOK");
    api.end_hook(2, "");
    settle(&mut api);
    assert_eq!(api.roll(0), "IN_PROGRESS 1:RUNNING_HOOK 3:RUNNING_HOOK");
    api.end_hook(1, "it exited with 1");
    api.end_hook(3, "");
    assert_eq!(api.roll(0), "FAILED 1:FAILED");
    let is_listed = |api: &mut TestApi| {
        api.own_ok("DescribeAttention", json!({}))
            .to_string()
            .contains("Roll failed")
    };
    assert!(is_listed(&mut api));
    api.own_ok("ResumeInstanceRoll", json!({}));
    assert!(!is_listed(&mut api));
    assert_eq!(api.roll(0), "IN_PROGRESS 1:RUNNING_HOOK 4:RUNNING_HOOK");
    [1, 4]
        .into_iter()
        .for_each(|number| api.end_hook(number, ""));
    assert_eq!(api.roll(0), "COMPLETED");
    assert_eq!(
        Vec::from_iter(
            api.state
                .instances()
                .map(|one| one.status == InstanceStatus::Active)
        ),
        [true, true, true, false]
    );
}

#[test]
fn a_task_that_stays_or_an_agent_that_never_reports_fails_the_roll() {
    let mut api = TestApi::new();
    api.machine(InstanceId::from_u128(1), "a");
    api.register(&web());
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].take();
    api.own_ok(
        "StartInstanceRoll",
        json!({"hook": "patch", "timeoutSeconds": 100}),
    );
    assert_eq!(
        [api.roll(0), api.roll(101)],
        ["IN_PROGRESS 1:DRAINING", "FAILED 1:FAILED"]
    );
    assert!(
        text(&api.own_ok("DescribeInstanceRoll", json!({}))["roll"]["reason"])
            .contains("(family:web), which belongs to no service and has not ended")
    );
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    api.own_ok("ResumeInstanceRoll", json!({}));
    assert_eq!(
        [api.roll(0), api.roll(131)],
        ["IN_PROGRESS 1:RUNNING_HOOK", "FAILED 1:FAILED"]
    );
}

#[test]
fn an_agent_update_needs_the_hook_and_reports_its_status() {
    let mut api = TestApi::with_room();
    api.machine(InstanceId::from_u128(2), "a");
    let [without, with] = [1, 2]
        .map(|number| json!({"containerInstance": InstanceId::from_u128(number).to_string()}));
    assert!(
        api.refused("UpdateContainerAgent", without)
            .1
            .contains("hooks.update")
    );
    api.ok("UpdateContainerAgent", with.clone());
    assert_eq!(
        api.refused("UpdateContainerAgent", with.clone()).0,
        Refused::UpdateInProgress
    );
    api.end_hook(2, "it exited with 100");
    let shown = api.ok(
        "DescribeContainerInstances",
        json!({"containerInstances": [with["containerInstance"]]}),
    )["containerInstances"][0]
        .take();
    assert_eq!(
        [&shown["agentUpdateStatus"], &shown["statusReason"]],
        [
            "FAILED",
            "The update hook failed: it exited with 100. Its output is in hook/output in the agent's data directory."
        ]
    );
}

#[test]
fn machines_follow_the_waiting_tasks_up_to_the_maximum_and_back() {
    let mut api = TestApi::with_scaling(json!({"status": "ENABLED"}), "ENABLED");
    assert_eq!(api.provide(0, LIMITS), "");
    (0..3).for_each(|_| drop(api.ok("RunTask", json!({"taskDefinition": "web", "count": 10}))));
    // The first machine reveals the machine size. The other machines wait until it has warmed up.
    assert_eq!(
        [0, 0, 300, 300].map(|after_s| api.provide(after_s, LIMITS)),
        ["create", "", "create create", ""]
    );
    assert_eq!(api.state.waiting_count(), 6);
    let described = api.ok(
        "DescribeCapacityProviders",
        json!({"capacityProviders": ["lab"]}),
    );
    assert!(
        text(&described["capacityProviders"][0]["updateStatusReason"]).contains("maximum of 3")
    );
    let lowered = GroupLimits { max: 1, ..LIMITS };
    assert_eq!(
        [0, 9000].map(|after_s| api.provide(after_s, lowered)),
        ["", ""],
        "busy machines are protected"
    );

    let waiting = api.state.waiting_tasks().map(|task| task.new.id);
    for id in Vec::from_iter(waiting.chain(api.state.tasks().skip(1).map(|task| task.id))) {
        api.ok("StopTask", json!({"task": id.to_string()}));
    }
    api.upkeep(0, LIMITS);
    api.settle_tasks();
    assert_eq!(
        [0, 800, 100].map(|after_s| api.provide(after_s, LIMITS)),
        ["", "", "destroy destroy"]
    );
    assert_eq!(
        api.state
            .instances()
            .filter(|one| one.status == InstanceStatus::Active)
            .count(),
        1
    );
}

#[test]
fn target_capacity_keeps_spare_machines_and_a_deleted_provider_loses_all() {
    let mut api = TestApi::with_scaling(
        json!({"status": "ENABLED", "targetCapacity": 50, "instanceWarmupPeriod": 0}),
        "DISABLED",
    );
    let task = api.ok("RunTask", json!({"taskDefinition": "web"}))["tasks"][0].take();
    assert_eq!(
        [0, 0, 9000].map(|after_s| api.provide(after_s, LIMITS)),
        ["create create", "", ""]
    );
    api.apply(Command::SetDraining {
        instances: api.state.instances().take(1).map(|one| one.id).collect(),
        is_draining: true,
    })
    .unwrap();
    api.observe(TestApi::id(&task), TaskStatus::Stopped, Some(0));
    api.ok("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": [], "defaultCapacityProviderStrategy": []}));
    api.ok("DeleteCapacityProvider", json!({"capacityProvider": "lab"}));
    assert_eq!(api.provide(0, LIMITS), "destroy destroy");
}

#[test]
fn a_failed_call_is_repeated_with_backoff_and_a_machine_that_never_joins_is_given_up() {
    let (mut api, one) = (
        TestApi::with_scaling(json!({"status": "ENABLED"}), "DISABLED"),
        GroupLimits {
            min: 1,
            max: 1,
            ..LIMITS
        },
    );
    let create = api.upkeep(0, one).remove(0);
    for _ in 0..5 {
        api.finish(&create, Err("no capacity".into()));
    }
    assert!(api.upkeep(20, one).is_empty());
    assert_eq!(api.upkeep(12, one)[0].request, create.request);
    api.finish(&create, Ok(()));
    let destroy = api.upkeep(600, one).remove(0);
    assert_eq!(
        (text(&destroy.request["action"]), &destroy.key),
        ("destroy", &create.key)
    );
    let late = api.own(
        "UseJoinToken",
        json!({"token": create.request["token"], "role": "agent", "key": "0".repeat(64)}),
    );
    assert!(late.unwrap_err().message().contains("revoked"));
    api.finish(&destroy, Err("no answer".into()));
    assert_eq!(
        [600, 0].map(|after_s| api.provide(after_s, one)),
        ["destroy", "create"],
        "it counts until it is destroyed"
    );
}

#[test]
fn a_machine_whose_agent_is_refused_for_its_age_is_kept() {
    let mut api = TestApi::with_scaling(json!({"status": "ENABLED"}), "DISABLED");
    let one = GroupLimits {
        min: 1,
        max: 1,
        ..LIMITS
    };
    assert_eq!(api.provide(0, one), "create");
    let instance = api.state.instances().next().unwrap().id;
    let mut old = quorate_core::samples::instance(instance.as_u128());
    old.returning = true;
    old.version.agent_version = "0.2.0".into();
    let session = old.session;
    api.apply(Command::RegisterInstance(Box::new(old))).unwrap();
    api.apply(Command::Disconnect { instance, session })
        .unwrap();
    let none = GroupLimits { min: 0, ..one };
    assert_eq!(
        [one, none, none].map(|limits| api.provide(7200, limits)),
        [""; 3]
    );
    let attention = api.own_ok("DescribeAttention", json!({})).to_string();
    assert!(attention.contains("Agent too old"), "{attention}");
}

#[test]
fn a_machine_whose_runtime_stays_down_is_replaced() {
    let mut api = TestApi::with_scaling(json!({"status": "ENABLED"}), "DISABLED");
    let one = GroupLimits {
        min: 1,
        max: 1,
        ..LIMITS
    };
    assert_eq!(api.provide(0, one), "create");
    let instance = api.state.instances().next().unwrap().id;
    api.apply(Command::SetRuntimeHealth {
        instance,
        session: quorate_core::samples::instance(instance.as_u128()).session,
        error: Some("no engine".into()),
    })
    .unwrap();
    assert_eq!(
        [500, 200, 0].map(|after_s| api.provide(after_s, one)),
        ["", "destroy", "create"]
    );
}

impl TestApi {
    /// An Auto Scaling group `lab`, whose user data names the default cluster.
    fn with_group(sizes: [u64; 2]) -> Self {
        let mut api = Self::new();
        api.record_node(StateVersion::NEWEST);
        // The Base64 of: echo ECS_CLUSTER=default >>ecs.config
        let data = json!({"UserData": "ZWNobyBFQ1NfQ0xVU1RFUj1kZWZhdWx0ID4+ZWNzLmNvbmZpZw=="});
        api.call_service(
            "ec2",
            "CreateLaunchTemplate",
            json!({"LaunchTemplateName": "lab", "LaunchTemplateData": data}),
        )
        .unwrap();
        api.on_group("CreateAutoScalingGroup", json!({"MinSize": sizes[0], "MaxSize": sizes[1], "LaunchTemplate": {"LaunchTemplateName": "lab"}})).unwrap();
        api
    }

    fn on_group(&mut self, operation: &str, mut input: Value) -> Result<Value, Exception> {
        input["AutoScalingGroupName"] = "lab".into();
        self.call_service("autoscaling", operation, input)
    }

    /// The number of the group's instances, or `None` if the group is gone.
    fn group_size(&mut self) -> Option<usize> {
        let groups = self
            .call_service("autoscaling", "DescribeAutoScalingGroups", json!({}))
            .unwrap();
        Some(items(&groups["AutoScalingGroups"].get(0)?["Instances"]).len())
    }
}

#[test]
fn the_sizes_of_a_group_create_and_destroy_machines_within_the_operators_limit() {
    let mut api = TestApi::with_group([2, 9]);
    assert_eq!(api.provide(0, LIMITS), "create create");
    assert_eq!(api.group_size(), Some(2));
    api.on_group("SetDesiredCapacity", json!({"DesiredCapacity": 9}))
        .unwrap();
    assert_eq!(api.provide(1, LIMITS), "create");
    api.on_group(
        "SuspendProcesses",
        json!({"ScalingProcesses": ["Terminate"]}),
    )
    .unwrap();
    api.on_group("SetDesiredCapacity", json!({"DesiredCapacity": 2}))
        .unwrap();
    assert_eq!(api.provide(1, LIMITS), "");
    api.on_group("ResumeProcesses", json!({})).unwrap();
    assert_eq!(api.provide(1, LIMITS), "destroy");
    assert!(api.on_group("DeleteAutoScalingGroup", json!({})).is_err());
    api.on_group("DeleteAutoScalingGroup", json!({"ForceDelete": true}))
        .unwrap();
    assert_eq!(api.provide(1, LIMITS), "destroy destroy");
    assert_eq!(api.group_size(), None);
}

#[test]
fn a_capacity_provider_scales_its_group_up_to_the_groups_maximum() {
    let mut api = TestApi::with_group([0, 1]);
    let group = json!({"autoScalingGroupArn": "lab", "managedScaling": {"status": "ENABLED", "instanceWarmupPeriod": 0}});
    api.ok(
        "CreateCapacityProvider",
        json!({"name": "lab", "autoScalingGroupProvider": group}),
    );
    api.ok("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": ["lab"], "defaultCapacityProviderStrategy": [{"capacityProvider": "lab"}]}));
    api.register(&web());
    assert_eq!(api.provide(1, LIMITS), "");
    api.ok("RunTask", json!({"taskDefinition": "web", "count": 10}));
    assert_eq!(
        [api.provide(1, LIMITS), api.provide(20, LIMITS)],
        ["create", ""]
    );
    assert_eq!((api.group_size(), api.state.tasks().count()), (Some(1), 8));
}

#[test]
fn a_group_keeps_its_machines_without_its_template_and_without_managed_scaling() {
    let mut api = TestApi::with_group([0, 3]);
    let group = json!({"autoScalingGroupArn": "lab", "managedScaling": {"status": "ENABLED"}});
    api.ok(
        "CreateCapacityProvider",
        json!({"name": "lab", "autoScalingGroupProvider": group}),
    );
    api.ok("PutClusterCapacityProviders", json!({"cluster": "default", "capacityProviders": ["lab"], "defaultCapacityProviderStrategy": [{"capacityProvider": "lab"}]}));
    api.register(&web());
    api.ok("RunTask", json!({"taskDefinition": "web"}));
    assert_eq!(api.provide(1, LIMITS), "create");
    api.ok("UpdateCapacityProvider", json!({"name": "lab", "autoScalingGroupProvider": {"managedScaling": {"status": "DISABLED"}}}));
    api.call_service(
        "ec2",
        "DeleteLaunchTemplate",
        json!({"LaunchTemplateName": "lab"}),
    )
    .unwrap();
    assert_eq!(api.provide(7200, LIMITS), "");
    assert!(
        api.state
            .instances()
            .all(|it| it.status == InstanceStatus::Active)
    );
}

#[test]
fn scale_in_protection_keeps_a_busy_machine_until_the_maximum_size_is_zero() {
    let mut api = TestApi::with_group([1, 3]);
    assert_eq!(api.provide(0, LIMITS), "create");
    api.register(&web());
    api.ok("RunTask", json!({"taskDefinition": "web"}));
    let protected =
        json!({"NewInstancesProtectedFromScaleIn": true, "MinSize": 0, "DesiredCapacity": 0});
    for (change, expected) in [
        (protected, InstanceStatus::Active),
        (json!({"MaxSize": 0}), InstanceStatus::Draining),
    ] {
        api.on_group("UpdateAutoScalingGroup", change).unwrap();
        assert_eq!(api.provide(1, LIMITS), "");
        assert_eq!(api.state.instances().next().unwrap().status, expected);
    }
}

/// What `status` says about a group without machines that has this user data.
fn attention_with_user_data(user_data: &str) -> String {
    let mut api = TestApi::with_group([1, 1]);
    let template =
        json!({"LaunchTemplateName": "other", "LaunchTemplateData": {"UserData": user_data}});
    api.call_service("ec2", "CreateLaunchTemplate", template)
        .unwrap();
    let change = json!({"LaunchTemplate": {"LaunchTemplateName": "other"}});
    api.on_group("UpdateAutoScalingGroup", change).unwrap();
    api.own_ok("DescribeAttention", json!({})).to_string()
}

#[test]
fn compressed_user_data_names_the_cluster() {
    // The Base64 of the gzip of: echo ECS_CLUSTER=shop >>ecs.config
    let listed = attention_with_user_data(
        "H4sIAAAAAAACA0tNzshXcHUOjnf2CQ0OcQ2yLc7IL1Cws0tNLtZLzs9Ly0wHADwuuqMiAAAA",
    );
    assert!(listed.contains("--cluster shop"), "{listed}");
    assert!(!listed.contains("not a literal name"), "{listed}");
}

#[test]
fn a_variable_as_the_cluster_in_user_data_is_reported() {
    // The Base64 of: echo ECS_CLUSTER=$NAME >>ecs.config
    let listed = attention_with_user_data("ZWNobyBFQ1NfQ0xVU1RFUj0kTkFNRSA+PmVjcy5jb25maWc=");
    assert!(listed.contains("not a literal name"), "{listed}");
}
