//! ListVolumes and ReleaseVolume, Quorate's own: which instance holds each sticky volume, and lifting that tie.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_length};
use quorate_core::state::Task;
use quorate_core::{Command, Reply};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::context::{Context, Intent, Outcome};
use crate::ecs::{clusters, render};

/// ECS: characters of a volume's name.
const NAME_MAX: usize = 255;

#[derive(Default, Deserialize)]
#[serde(default)]
struct VolumeRequest {
    cluster: Option<String>,
    name: String,
}

pub(crate) fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: VolumeRequest = input.read()?;
    let cluster = &clusters::existing(cx, request.cluster.as_deref())?.name;
    let mut volumes: Vec<Value> = Vec::new();
    for instance in cx.state.instances_in(cluster) {
        for (name, volume) in &instance.sticky_volumes {
            let mounts_it = |task: &&Task| {
                let definition = cx.state.definition(&task.definition);
                definition.is_some_and(|one| one.spec.sticky_volumes.contains(name))
            };
            let tasks = cx.state.live_tasks_on(&instance.id).filter(mounts_it);
            volumes.push(json!({
                "name": name,
                "containerInstanceArn": cx.arn_scope.instance(cluster, instance.id),
                "hostname": instance.hostname,
                "instanceStatus": instance.status.as_str(),
                "agentConnected": instance.connected,
                "tiedAt": volume.tied_at.as_epoch_seconds(),
                "taskArns": tasks.map(|task| cx.arn_scope.task(cluster, task.id)).collect::<Vec<_>>(),
            }));
        }
    }
    volumes.sort_by(|one, other| one["name"].as_str().cmp(&other["name"].as_str()));
    Ok(render::body(&json!({ "volumes": volumes })))
}

pub(crate) fn release(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: VolumeRequest = input.read()?;
    check_length("A volume name", &request.name, NAME_MAX)?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    Ok(Intent::Change(Command::ReleaseVolume {
        cluster: cluster.name.clone(),
        name: request.name,
    }))
}

pub(crate) fn released(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Instances(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let instance = ids.first().and_then(|id| cx.state.instance(id));
    let arn = instance.map(|one| cx.arn_scope.instance(&one.cluster, one.id));
    Ok(render::body(&json!({ "containerInstanceArn": arn })))
}
