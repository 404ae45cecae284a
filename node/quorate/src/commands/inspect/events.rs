//! `quorate events`: prints past events, or follows new events with `--watch`. Each event is one line.

use serde::Deserialize;
use std::io::{ErrorKind, Write};

use clap::{Args, ValueEnum};
use quorate_client::{ClientError, EventQuery, Events, ToldEvent};
use quorate_operations::ecs;

use crate::commands::ClientArgs;
use crate::failure::Failure;
use crate::render::{Format, short};
use crate::response::Typed;

#[derive(Args, Debug)]
pub(crate) struct EventsArgs {
    /// Keep printing new events until interrupted. Switches to another node if a node fails
    #[arg(long)]
    watch: bool,
    /// Start after this cursor, which is the "point" field of --output json [default: all retained events; with --watch, only new events]
    #[arg(long, value_name = "INDEX.PLACE")]
    after: Option<String>,
    /// Show only events of the cluster with this name or ARN
    #[arg(long)]
    cluster: Option<String>,
    /// Show only events of this type
    #[arg(long = "type", value_enum, value_name = "TYPE")]
    kind: Option<Kind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Tasks: status, health, protection
    Task,
    /// Container instances and their free resources
    Instance,
    /// Service events, such as placement failures
    Service,
    /// Deployments of services
    Deployment,
    /// Rolls and managed scaling
    Fleet,
}

impl Kind {
    /// The type's name, both in the event stream and in `--type`.
    fn name(self) -> String {
        let value = self.to_possible_value().expect("no type is hidden");
        value.get_name().to_owned()
    }
}

pub(crate) async fn run(args: &EventsArgs, client_args: &ClientArgs) -> Result<(), Failure> {
    let kept = || (!args.watch).then(|| "kept".to_owned());
    let mut events = client_args.access.client()?.events(EventQuery {
        after: args.after.clone().or_else(kept),
        cluster: args.cluster.clone(),
        kind: args.kind.map(Kind::name),
        follows: args.watch,
    });
    loop {
        let received = match events.next().await {
            Ok(Some(received)) => received,
            Ok(None) => return Ok(()),
            Err(error) => return Err(stream_failure(error, &events)),
        };
        let line = match client_args.output {
            Format::Table => line(&received.kind, &received.event.typed()?),
            Format::Json => json_line(received),
        };
        if !write(&line)? {
            return Ok(());
        }
    }
}

/// Converts a stream error into a failure that tells the user whether events were missed, or where to resume.
fn stream_failure(error: ClientError, events: &Events) -> Failure {
    let is_gone = error.code() == Some("EventsGoneException");
    let is_passing = error.is_passing();
    let failure = Failure::from(error);
    if is_gone {
        return failure.next("list the resources again, then watch without --after");
    }
    match events
        .point()
        .filter(|point| is_passing && *point != "kept")
    {
        Some(point) => failure.next(format!(
            "`quorate events --after {point}` resumes from here"
        )),
        None => failure,
    }
}

/// Writes and flushes a line, since a reader may be waiting for it. Returns whether the pipe is still open.
fn write(line: &str) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    let written = writeln!(out, "{}", crate::escape::value(line)).and_then(|()| out.flush());
    match written {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Renders the event as JSON, with the cursor for resuming after it.
fn json_line(received: ToldEvent) -> String {
    let mut event = received.event;
    event["point"] = received.point.into();
    event.to_string()
}

/// An event in EventBridge's format.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Event {
    time: String,
    resources: Vec<String>,
    detail: Detail,
}

/// The members that a line shows, of every kind of event.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Detail {
    updated_at: Option<String>,
    created_at: Option<String>,
    version: u64,
    last_status: String,
    desired_status: String,
    health_status: String,
    group: String,
    container_instance_arn: String,
    stopped_reason: String,
    attributes: Vec<ecs::Attribute>,
    status: String,
    agent_connected: Option<bool>,
    remaining_resources: Vec<ecs::Resource>,
    deployment_id: String,
    event_name: String,
    reason: String,
}

/// Renders an event's time, type, resource and new state.
fn line(kind: &str, event: &Event) -> String {
    let detail = &event.detail;
    let at = detail
        .updated_at
        .as_ref()
        .or(detail.created_at.as_ref())
        .unwrap_or(&event.time);
    let resource = event.resources.first().map_or("", String::as_str);
    // ARNs end in KIND/CLUSTER/NAME.
    let which = resource
        .split_once('/')
        .map_or(resource, |(_, which)| which);
    let now = match kind {
        "task" => of_task(detail),
        "instance" => of_instance(detail),
        "deployment" => format!("{} {}", detail.deployment_id, of_action(detail)),
        _ => of_action(detail),
    };
    format!("{at}  {kind:<10}  {which}  {now}")
}

fn of_task(detail: &Detail) -> String {
    let (last, desired) = (detail.last_status.clone(), detail.desired_status.clone());
    let mut parts = vec![last.clone()];
    if last != desired {
        parts.push(format!("desired {desired}"));
    }
    if detail.attributes.iter().any(ecs::Attribute::is_lost) {
        parts.push("lost".to_owned());
    }
    let health = detail.health_status.clone();
    if health != "UNKNOWN" {
        parts.push(health);
    }
    parts.push(detail.group.clone());
    let instance = detail.container_instance_arn.clone();
    if !instance.is_empty() {
        parts.push(format!("on {}", short(&instance)));
    }
    parts.push(detail.stopped_reason.clone());
    parts.retain(|part| !part.is_empty());
    format!("v{} {}", detail.version, parts.join(", "))
}

fn of_instance(detail: &Detail) -> String {
    let agent = match detail.agent_connected {
        Some(false) => ", agent disconnected",
        _ => "",
    };
    let left = |name: &str| {
        let resources = detail.remaining_resources.iter();
        let mut named = resources.filter(|one| one.name == name);
        named
            .next()
            .map(|one| one.integer_value.to_string())
            .unwrap_or_default()
    };
    format!(
        "v{} {}{agent}, left: CPU {}, memory {}",
        detail.version,
        detail.status,
        left("CPU"),
        left("MEMORY")
    )
}

fn of_action(detail: &Detail) -> String {
    let (name, reason) = (detail.event_name.clone(), detail.reason.clone());
    match reason.as_str() {
        "" => name,
        reason => format!("{name}: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::response::example;

    fn received(kind: &str, resource: &str, detail: Value) -> ToldEvent {
        ToldEvent {
            point: "17.2".to_owned(),
            kind: kind.to_owned(),
            event: json!({"time": "2026-11-22T12:00:00Z", "resources": [format!("arn:aws:ecs:r:1:{resource}")], "detail": detail}),
        }
    }

    #[test]
    fn an_event_is_a_line() {
        let line = |received: &ToldEvent| line(&received.kind, &example(received.event.clone()));
        let at = "2026-11-22T12:00:00.250Z";
        let stopped = received(
            "task",
            "task/default/0123",
            json!({
                "lastStatus": "RUNNING", "desiredStatus": "STOPPED", "healthStatus": "HEALTHY", "group": "service:web", "version": 4,
                "containerInstanceArn": "arn:aws:ecs:r:1:container-instance/default/ab", "stoppedReason": "as asked", "updatedAt": at,
                "attributes": [{"name": "quorate.lost", "value": "true"}],
            }),
        );
        assert_eq!(
            line(&stopped),
            "2026-11-22T12:00:00.250Z  task        default/0123  v4 RUNNING, desired STOPPED, lost, HEALTHY, service:web, on ab, as asked"
        );
        let instance = received(
            "instance",
            "container-instance/default/ab",
            json!({
                "status": "ACTIVE", "agentConnected": false, "version": 9, "updatedAt": at,
                "remainingResources": [{"name": "CPU", "integerValue": 900}, {"name": "MEMORY", "integerValue": 800}],
            }),
        );
        assert_eq!(
            line(&instance),
            "2026-11-22T12:00:00.250Z  instance    default/ab  v9 ACTIVE, agent disconnected, left: CPU 900, memory 800"
        );
        let steady = received(
            "service",
            "service/default/web",
            json!({"eventName": "SERVICE_STEADY_STATE", "reason": "(service web) has reached a steady state.", "createdAt": at}),
        );
        assert_eq!(
            line(&steady),
            "2026-11-22T12:00:00.250Z  service     default/web  SERVICE_STEADY_STATE: (service web) has reached a steady state."
        );
        let done = received(
            "deployment",
            "service/default/web",
            json!({"eventName": "SERVICE_DEPLOYMENT_COMPLETED", "deploymentId": "ecs-svc/1", "reason": "", "updatedAt": at}),
        );
        assert_eq!(
            line(&done),
            "2026-11-22T12:00:00.250Z  deployment  default/web  ecs-svc/1 SERVICE_DEPLOYMENT_COMPLETED"
        );
        let json: Value = serde_json::from_str(&json_line(done)).expect("JSON");
        assert_eq!(json["point"], "17.2");
    }
}
