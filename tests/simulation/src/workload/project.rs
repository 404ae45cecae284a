//! The submissions of one project: a database on a sticky volume, a migration job, a web service that waits for that job, and an
//! optional worker.

use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde_json::{Value, json};

use super::{DATABASE, VOLUME};

pub(crate) const PROJECT: &str = "shop";
/// The name of the job and of its container.
pub(crate) const JOB: &str = "migrate";
/// The label of the web container that names the image of the job which must succeed first.
pub(crate) const NEEDS_LABEL: &str = "needs";
const NETWORK: &str = "shop_default";

/// The parts of the project's Compose file that a user edits.
#[derive(Default)]
pub(crate) struct ComposeFile {
    database_tag: u32,
    job_ms: u32,
    job_fails: bool,
    web_tag: u32,
    extra_replicas: u32,
    has_worker: bool,
}

impl ComposeFile {
    /// Draws the next input of `ApplyProject`: a `down`, a rollback, or an `up` with or without an edit.
    pub(crate) fn draw_submission(&mut self, rng: &mut SmallRng) -> Value {
        match rng.random_range(0..14) {
            0 => return json!({"name": PROJECT, "action": "down"}),
            1 | 2 => return json!({"name": PROJECT, "action": "rollback"}),
            3..=6 => {
                self.job_ms = rng.random_range(500..15_000);
                self.job_fails = rng.random_ratio(1, 6);
            }
            7 => self.database_tag += 1,
            8 => self.web_tag += 1,
            9 => self.extra_replicas = rng.random_range(0..3),
            10 => self.has_worker = !self.has_worker,
            _ => {}
        }
        self.up()
    }

    /// An `up` that must be applied if there are no faults.
    pub(crate) fn into_working_up(self) -> Value {
        Self {
            job_fails: false,
            ..self
        }
        .up()
    }

    fn up(&self) -> Value {
        let job_image = format!("job:{}:{}", self.job_ms, u8::from(self.job_fails));
        let mut job = service(JOB, json!({"image": job_image}));
        job["awaited"] = "completed".into();
        job["dependsOn"] = json!([{"name": DATABASE, "condition": "healthy", "isRequired": true}]);
        let image = format!("run:{}", self.web_tag);
        let mut web = service(
            "web",
            json!({"image": image, "dockerLabels": {NEEDS_LABEL: job_image}}),
        );
        web["replicas"] = (1 + self.extra_replicas).into();
        web["dependsOn"] = json!([
            {"name": DATABASE, "condition": "started", "isRequired": true, "restarts": true},
            {"name": JOB, "condition": "completed", "isRequired": true},
        ]);
        let mut services = vec![self.database(), job, web];
        services.extend(
            self.has_worker
                .then(|| service("worker", json!({"image": "run"}))),
        );
        json!({
            "name": PROJECT, "action": "up", "removeOrphans": true,
            "specification": {"services": services, "networks": {NETWORK: {}}},
        })
    }

    /// The container and the volume have the names that I21 watches.
    fn database(&self) -> Value {
        let container = json!({
            "image": format!("deaf:{}", self.database_tag), "stopTimeout": 3,
            "mountPoints": [{"sourceVolume": VOLUME, "containerPath": "/data"}],
        });
        let sticky =
            json!({"scope": "shared", "autoprovision": true, "labels": {"quorate.sticky": "true"}});
        let mut database = service(DATABASE, container);
        database["definition"]["volumes"] =
            json!([{"name": VOLUME, "dockerVolumeConfiguration": sticky}]);
        database["stopsFirst"] = true.into();
        database["awaited"] = "healthy".into();
        database
    }
}

fn service(name: &str, mut container: Value) -> Value {
    let family = format!("{PROJECT}-{name}");
    container["name"] = name.into();
    container["memory"] = 8.into();
    container["dockerLabels"]["quorate.profile"] = "{}".into();
    container["healthCheck"] = json!({"command": ["CMD", "well"]});
    json!({
        "name": name, "family": family, "replicas": 1, "setsReplicas": true, "networks": {NETWORK: [name]},
        "definition": {"family": family, "networkMode": "awsvpc", "containerDefinitions": [container]},
    })
}
