//! ListVolumes and ReleaseVolume, Quorate's own: which instance holds each sticky volume, and lifting that tie.

use bytes::Bytes;
use quorate_core::state::Task;
use quorate_core::{Command, Reply};
use serde::Deserialize;
use serde_json::{Value, json};

use super::exception::Exception;
use super::input::{Input, check_length};
use super::{Intent, Outcome, Scene, clusters, render};

/// ECS: characters of a volume's name.
const NAME_MAX: usize = 255;

#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeRequest {
    cluster: Option<String>,
    name: String,
}

pub(super) fn list(scene: &Scene<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: VolumeRequest = input.read()?;
    let cluster = &clusters::existing(scene, request.cluster.as_deref())?.name;
    let mut volumes: Vec<Value> = Vec::new();
    for instance in scene.state.instances_in(cluster) {
        for (name, volume) in &instance.sticky_volumes {
            let mounts_it = |task: &&Task| {
                let definition = scene.state.definition(&task.definition);
                definition.is_some_and(|one| one.spec.sticky_volumes.contains(name))
            };
            let tasks = scene.state.live_tasks_on(&instance.id).filter(mounts_it);
            volumes.push(json!({
                "name": name,
                "containerInstanceArn": scene.realm.instance(cluster, instance.id),
                "hostname": instance.hostname,
                "instanceStatus": instance.status.as_str(),
                "agentConnected": instance.connected,
                "tiedAt": volume.tied_at.as_epoch_seconds(),
                "taskArns": tasks.map(|task| scene.realm.task(cluster, task.id)).collect::<Vec<_>>(),
            }));
        }
    }
    volumes.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    Ok(render::body(&json!({ "volumes": volumes })))
}

pub(super) fn release(scene: &Scene<'_>, input: Input) -> Result<Intent, Exception> {
    let request: VolumeRequest = input.read()?;
    check_length("A volume name", &request.name, NAME_MAX)?;
    let cluster = clusters::existing(scene, request.cluster.as_deref())?;
    Ok(Intent::Change(Command::ReleaseVolume {
        cluster: cluster.name.clone(),
        name: request.name,
    }))
}

pub(super) fn released(scene: &Scene<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instances(ids) = &outcome.reply else {
        return Err(outcome.strange());
    };
    let instance = ids.first().and_then(|id| scene.state.instance(id));
    let arn = instance.map(|one| scene.realm.instance(&one.cluster, one.id));
    Ok(render::body(&json!({ "containerInstanceArn": arn })))
}
