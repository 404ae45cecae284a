//! ExecuteCommand, which needs a channel into the container that Quorate does not have: it says so, after what ECS itself would refuse. For the same reason nothing
//! is started with `enableExecuteCommand`.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use serde::Deserialize;

use super::{clusters, tasks};
use crate::context::Context;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ExecuteCommandRequest {
    cluster: Option<String>,
    task: String,
    container: Option<String>,
}

/// ExecuteCommand.
pub(crate) fn refuse(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let asked: ExecuteCommandRequest = input.read()?;
    let cluster = clusters::existing(cx, asked.cluster.as_deref())?;
    let id = tasks::find(cx, cluster, &asked.task)?;
    let task = id.and_then(|id| cx.state.task(&id));
    let task = task.ok_or_else(Exception::task_not_found)?;
    if let Some(name) = &asked.container
        && !task.containers.iter().any(|one| one.name == *name)
    {
        return Err(Exception::invalid_parameter(format!(
            "The task has no container {name:?}."
        )));
    }
    Err(Exception::new(
        Kind::UnsupportedFeature,
        "ExecuteCommand is not supported by Quorate yet: use docker exec on the task's container instance.",
    ))
}
