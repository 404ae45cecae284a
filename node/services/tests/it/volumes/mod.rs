//! Backups and moves of sticky volumes, with the leader's decisions applied in process.

mod restores;
mod retention;
mod two_clusters;

use quorate_controllers::rolls::Rolls;
use quorate_controllers::volume_jobs::VolumeJobs;
use quorate_controllers::volume_schedules::VolumeSchedules;
use quorate_controllers::{Controller as _, Observations};
use quorate_core::restoration::Mode;
use quorate_proto::agent::volume_step::Action;
use quorate_proto::agent::{RepositoryFile, SavedVolume, VolumeStep, VolumeStepReport};
use quorate_resources::blobs::{Blob, Digest};
use quorate_services::records::{Changes, Record};
use quorate_services::volumes::repository::{Location, StoredFiles};
use quorate_services::volumes::steps;

use super::*;

const DAY_MS: u64 = 86_400_000;

/// A service on the volume `data`, and a second instance.
struct Site {
    api: TestApi,
    source: InstanceId,
    target: InstanceId,
    /// The size of the next backup.
    bytes: u64,
}

fn join(api: &mut TestApi, digit: &str) -> InstanceId {
    let (made, key) = (
        api.own_ok("CreateJoinToken", json!({"role": "agent"})),
        digit.repeat(64),
    );
    let token = format!("{}10.0.0.1:6571", text(&made["token"]));
    api.own_ok(
        "UseJoinToken",
        json!({"token": token, "role": "agent", "key": key}),
    );
    let id = security::Machine::find(&api.state, &key).unwrap().instance;
    let attributes = [
        "quorate.capability.volume-copies",
        "quorate.capability.volume-backups",
        "quorate.capability.volumes",
        "quorate.hook.patch",
    ];
    api.apply(Command::RegisterInstance(Box::new(NewInstance {
        resources: Resources {
            cpu_units: 1024,
            memory_mib: 1024,
            ..Resources::default()
        },
        attributes: attributes.map(|name| (name.into(), "".into())).into(),
        ..quorate_core::samples::instance(id.as_u128())
    })))
    .unwrap();
    id
}

fn serve(api: &mut TestApi, name: &str, before: &str) {
    let labels = json!({"quorate.sticky": "true", "quorate.backup.before": before});
    let volume = json!({"name": "data", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true, "labels": labels}});
    let container = json!({"name": "app", "image": "i", "memory": 8, "mountPoints": [{"sourceVolume": "data", "containerPath": "/data"}]});
    api.register(
        &json!({"family": name, "containerDefinitions": [container], "volumes": [volume]}),
    );
    api.ok(
        "CreateService",
        json!({"serviceName": name, "taskDefinition": name, "desiredCount": 1}),
    );
    api.wait(0);
    api.settle_tasks();
}

fn snapshot_of(step: &VolumeStep) -> String {
    format!("{:0>64.64}", hex::encode(&step.job))
}

impl Site {
    fn new() -> Self {
        let mut api = TestApi::new();
        api.record_node(StateVersion::NEWEST);
        let source = join(&mut api, "1");
        serve(&mut api, "db", "dump");
        let site = Self {
            target: join(&mut api, "2"),
            bytes: 0,
            api,
            source,
        };
        assert_eq!(site.writers(), [source]);
        site
    }

    /// Creates a second cluster from this state. With `mode` it is a restored cluster, and without `mode` a clone of the node's disk.
    fn fork(&self, mode: Option<Mode>) -> Self {
        let mut api = TestApi {
            state: self.api.state.clone(),
            mint: IdGenerator::new([8; 32]),
            idle_ms: self.api.idle_ms,
            ..TestApi::new()
        };
        api.history = History::new(HistoryLimits::default());
        api.endpoints = EndpointTable::of(&api.state);
        for command in mode
            .map(|mode| restoration::first_commands(&api.state, mode, api.state.now()))
            .unwrap_or_default()
        {
            api.apply(command).unwrap();
        }
        Self { api, ..*self }
    }

    fn described(&mut self, name: &str) -> Value {
        self.api
            .own_ok("DescribeVolumeBackups", json!({"name": name}))["volumes"][0]
            .take()
    }

    fn configure(&mut self, settings: Value) {
        self.api.own_ok(
            "ConfigureVolumeBackups",
            json!({"name": "data", "settings": settings}),
        );
    }

    fn back_up(&mut self, times: usize) {
        for _ in 0..times {
            self.start("BackUpVolume");
            self.finish();
        }
    }

    /// One pass of the controller that starts scheduled jobs.
    fn run_schedules(&mut self) {
        let mut mint = self.api.mint.clone();
        let step = VolumeSchedules.reconcile(
            &self.api.context(find("ecs", "RunTask").unwrap()),
            Observations::default(),
            &mut mint,
        );
        for command in step.commands {
            self.api.apply(command).unwrap();
        }
    }

    fn writers(&self) -> Vec<InstanceId> {
        self.api
            .state
            .tasks()
            .filter(|task| task.last == TaskStatus::Running)
            .map(|task| task.instance)
            .collect()
    }

    fn start(&mut self, operation: &str) -> Value {
        json!({"id": self.api.own_ok(operation, json!({"name": "data"}))["id"]})
    }

    fn exchange(&self, agent: InstanceId, reports: &[VolumeStepReport]) -> steps::Exchange {
        steps::exchange(
            &self.api.state,
            &self.api.keychain,
            agent,
            reports,
            self.api.state.now(),
        )
    }

    /// Advances the job until an agent has a step to run.
    fn next_step(&mut self) -> Option<(InstanceId, VolumeStep)> {
        for _ in 0..10 {
            self.api.skip_ms(1000);
            self.api.wait(0);
            self.api.settle_tasks();
            let (cx, mut mint) = (
                self.api.context(find("ecs", "RunTask").unwrap()),
                self.api.mint.clone(),
            );
            let decided = [
                VolumeJobs.reconcile(&cx, Observations::default(), &mut mint),
                Rolls.reconcile(&cx, Observations::default(), &mut mint),
            ];
            for command in decided.into_iter().flat_map(|step| step.commands) {
                self.api.apply(command).unwrap();
            }
            self.api.snapshot();
        }
        [self.source, self.target]
            .into_iter()
            .find_map(|agent| Some((agent, self.exchange(agent, &[]).steps.pop()?)))
    }

    fn end_step(&mut self, (agent, step): (InstanceId, VolumeStep), error: &str) {
        let saves = matches!(
            step.action(),
            Action::Copy | Action::BackUp | Action::BackUpStopped
        );
        let report = VolumeStepReport {
            job: step.job.clone(),
            number: step.number,
            has_ended: true,
            error: error.into(),
            saved: step
                .volumes
                .iter()
                .filter(|_| saves)
                .map(|_| SavedVolume {
                    snapshot: snapshot_of(&step),
                    bytes: self.bytes,
                    ..SavedVolume::default()
                })
                .collect(),
            ..VolumeStepReport::default()
        };
        self.api
            .apply(self.exchange(agent, &[report]).command.unwrap())
            .unwrap();
    }

    /// Records a file as if the step's agent had uploaded it.
    fn store(
        &mut self,
        (agent, step): &(InstanceId, VolumeStep),
        path: &str,
        hash: &str,
    ) -> StoredFiles {
        let file = RepositoryFile {
            job: step.job.clone(),
            step: step.number,
            ..RepositoryFile::default()
        };
        let Some(Location::BlobStore(files)) =
            steps::access(&self.api.state, &self.api.keychain, *agent, &file).map(|it| it.location)
        else {
            panic!("the default destination is the blob store");
        };
        let digest: Digest = format!("sha256:{hash}").parse().unwrap();
        let mut changes = Changes::default();
        files
            .record(
                &self.api.state,
                path,
                (&digest, &Blob::default()),
                &mut changes,
            )
            .unwrap();
        self.api.apply(changes.into_command()).unwrap();
        files
    }

    fn set_lost(&mut self, hash: &str, is_lost: bool) {
        let blob = Blob {
            object: Some(hash.to_owned()),
            is_object_missing: is_lost,
            ..Blob::default()
        };
        let mut changes = Changes::default();
        changes.put(&Record::upsert(
            &self.api.state,
            &format!("sha256:{hash}"),
            blob,
        ));
        self.api.apply(changes.into_command()).unwrap();
    }

    fn finish(&mut self) {
        while let Some(step) = self.next_step() {
            self.end_step(step, "");
        }
    }
}

#[test]
fn a_move_that_fails_or_is_cancelled_in_any_step_leaves_the_task_on_the_old_copy() {
    for (failing, is_cancelled) in (0..6).flat_map(|step| [(step, false), (step, true)]) {
        let mut site = Site::new();
        let job = site.start("MoveVolume");
        for _ in 0..failing {
            let step = site.next_step().unwrap();
            site.end_step(step, "");
        }
        let step = site.next_step().unwrap();
        assert_eq!(site.writers().is_empty(), failing >= 4);
        if is_cancelled {
            site.api.own_ok("CancelVolumeJob", job.clone());
        } else {
            site.end_step(step, "no space");
        }
        site.finish();
        assert_eq!(site.writers(), [site.source], "step {failing}");
        assert_eq!(
            site.api.own_ok("DescribeVolumeJob", job)["status"],
            "FAILED"
        );
        site.start("MoveVolume");
        site.finish();
        assert_eq!(site.writers(), [site.target]);
    }
}

#[test]
fn only_the_agent_of_the_present_step_reaches_the_repository() {
    let mut site = Site::new();
    site.start("MoveVolume");
    let mut actions = Vec::new();
    while let Some((agent, step)) = site.next_step() {
        let admitted = |site: &Site, number, volume| {
            let file = RepositoryFile {
                job: step.job.clone(),
                step: number,
                volume,
                ..RepositoryFile::default()
            };
            Vec::from_iter([site.source, site.target].into_iter().filter(|id| {
                steps::access(&site.api.state, &site.api.keychain, *id, &file).is_some()
            }))
        };
        assert_eq!(admitted(&site, step.number, 0), [agent]);
        assert_eq!(admitted(&site, step.number, 1), []);
        assert_eq!(admitted(&site, step.number - 1, 0), []);
        site.end_step((agent, step.clone()), "");
        assert_eq!(admitted(&site, step.number, 0), []);
        actions.push(step.action().as_str_name());
    }
    assert_eq!(
        actions.join(" "),
        "COPY LOAD COPY LOAD BACK_UP_STOPPED LOAD PRUNE"
    );
}

#[test]
fn another_cluster_sees_neither_the_job_nor_the_backups() {
    let mut site = Site::new();
    let job = site.start("BackUpVolume");
    site.finish();
    site.api
        .ok("CreateCluster", json!({"clusterName": "other"}));
    for (operation, mut request) in [
        ("DescribeVolumeJob", job),
        ("GetVolumePassword", json!({"name": "data"})),
        ("VerifyVolumeBackup", json!({"name": "data"})),
    ] {
        site.api.own_ok(operation, request.clone());
        request["cluster"] = json!("other");
        assert_eq!(
            site.api.own(operation, request).unwrap_err().kind(),
            Refused::ResourceNotFound,
            "{operation}"
        );
    }
}

#[test]
fn another_service_cannot_put_a_command_into_the_writer() {
    let mut site = Site::new();
    serve(&mut site.api, "another", "leak");
    site.start("BackUpVolume");
    assert_eq!(site.next_step().unwrap().1.before.as_deref(), Some("dump"));
}

#[test]
fn a_roll_moves_the_volume_off_each_instance_before_its_hook() {
    let mut site = Site::new();
    site.api.own_ok(
        "StartInstanceRoll",
        json!({"hook": "patch", "moveVolumes": true}),
    );
    for patched in BTreeSet::from([site.source, site.target]) {
        site.finish();
        site.api.skip_ms(60_000);
        site.finish();
        assert!(matches!(site.writers()[..], [writer] if writer != patched));
        site.api.end_hook(patched.as_u128(), "");
    }
    site.finish();
    assert_eq!(
        site.api.own_ok("DescribeInstanceRoll", json!({}))["roll"]["status"],
        "COMPLETED"
    );
}

#[test]
fn pruning_removes_only_the_files_that_were_lost_throughout() {
    for (is_lost_before, is_lost_after, can_return) in [
        (true, true, false),
        (false, true, true),
        (true, false, true),
    ] {
        let mut site = Site::new();
        site.start("BackUpVolume");
        let step = site.next_step().unwrap();
        let hash = "a".repeat(64);
        let path = format!("data/{hash}");
        let files = site.store(&step, &path, &hash);

        site.set_lost(&hash, is_lost_before);
        site.end_step(step, "");
        assert_eq!(site.next_step().unwrap().1.action(), Action::Prune);
        site.set_lost(&hash, is_lost_after);
        site.finish();
        site.set_lost(&hash, false);
        assert_eq!(files.get(&site.api.state, &path).is_some(), can_return);
    }
}

#[test]
fn a_backup_that_is_lost_at_once_does_not_expire_the_one_before() {
    for (is_lost, missing) in [(false, &[false][..]), (true, &[true, false])] {
        let mut site = Site::new();
        site.api.own_ok(
            "ConfigureVolumeBackups",
            json!({"name": "data", "settings": {"keep": "1", "keep-daily": "0"}}),
        );
        site.start("BackUpVolume");
        site.finish();

        site.start("BackUpVolume");
        let step = site.next_step().unwrap();
        let hash = snapshot_of(&step.1);
        site.store(&step, &format!("snapshots/{hash}"), &hash);
        site.set_lost(&hash, is_lost);
        site.finish();

        let list = site
            .api
            .own_ok("DescribeVolumeBackups", json!({"name": "data"}));
        let backups = list["volumes"][0]["backups"].as_array().unwrap();
        assert_eq!(
            Vec::from_iter(backups.iter().map(|it| it["missing"] == true)),
            missing
        );
    }
}
