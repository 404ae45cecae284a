//! Decides which log group and stream a container's output goes to. Agents cannot choose the destination.

use quorate_aws::exception::Exception;
use quorate_core::documents::Document;
use quorate_core::state::{DesiredStatus, Instance, Task};
use quorate_core::{Command, State};
use quorate_proto::monitoring::Source;
use quorate_services_base::records::{Changes, Record};
use quorate_services_identity::iam::task_roles::TaskRoles;
use serde_json::Map;

use super::groups;
use super::rows::{self, Group, NAME_BYTES_MAX, Stream};

const DEFAULT_RETENTION_DAYS: i64 = 7;

/// Where the blocks of one container are stored.
#[derive(Clone, Debug)]
pub struct LogDestination {
    /// The source to write into the blocks' headers.
    pub source: Source,
    /// Says why this is not the group that `awslogs` names.
    pub notice: Option<String>,
}

/// The log group does not exist yet. This command creates it.
pub struct MissingGroup(pub Box<Command>);

/// The service among whose output the task's output is listed. The run of a service's schedule counts for that service.
fn service_of(task: &Task) -> &str {
    let family = task.definition.family.as_str();
    let mut tags = task.tags.iter();
    let is_its_run = tags.any(|it| it.key == "quorate:service" && it.value == family);
    let of_run = if is_its_run { family } else { "" };
    task.service.as_ref().map_or(of_run, |it| it.name.as_str())
}

impl LogDestination {
    /// The destination for output that `instance` attributes to `claimed`. `is_first` marks the container's first block. `unique`
    /// must differ between calls.
    pub fn of(
        roles: TaskRoles<'_>,
        instance: &Instance,
        claimed: &Source,
        is_first: bool,
        unique: &str,
    ) -> Result<Self, MissingGroup> {
        let state = roles.state;
        let known = claimed.task.parse().ok().and_then(|id| state.task(&id));
        let own = known.filter(|task| task.instance == instance.id);
        let cluster = own
            .map_or(&instance.cluster, |task| &task.cluster)
            .to_string();
        // If the task is no longer in the state, keep the agent's labels. If the task belongs to another instance, drop them.
        let is_labelled = own.is_some() || known.is_none();
        let service = own.map_or(claimed.service.as_str(), service_of);
        let label = |text: &str| {
            if is_labelled {
                shortened(text)
            } else {
                String::new()
            }
        };
        let mut source = Source {
            id: rows::derived_id(&[
                &instance.id.to_string(),
                &claimed.task,
                &claimed.container,
                &claimed.stream,
            ]),
            group: format!("/quorate/{cluster}"),
            stream: stream_name(&[
                own.map_or("unknown", |task| task.definition.family.as_str()),
                &claimed.container,
                &claimed.task,
            ]),
            service: label(service),
            task: label(&claimed.task),
            container: label(&claimed.container),
            cluster,
            ..Source::default()
        };
        let (mut notice, mut retention_days) = (None, Some(DEFAULT_RETENTION_DAYS));
        match own.and_then(|task| configured(roles, task, claimed, is_first)) {
            Some(Ok((group, stream))) => {
                (source.group, source.stream, retention_days) = (group, stream, None);
            }
            Some(Err(why)) => {
                notice = Some(format!(
                    "[quorate] This output is in the log group {} instead of awslogs-group: {why}",
                    source.group
                ));
            }
            None => {}
        }
        let Some(group) = Record::<Group>::get(state, &source.group) else {
            let (mut group, mut changes) = (
                groups::new(&source.group, unique, roles.now),
                Changes::default(),
            );
            group.data.retention_days = retention_days;
            changes.put(&group);
            return Err(MissingGroup(Box::new(Command::Transact(Box::new(
                changes.into_transaction(Document::new(&Map::new())),
            )))));
        };
        source.group_id = group.data.id;
        source.generation = group
            .part::<Stream>(state, &source.stream)
            .map_or(0, |stream| stream.generation);
        Ok(Self { source, notice })
    }
}

/// The group and the stream that `awslogs` names, or why they cannot be used. `None` for another driver.
fn configured(
    roles: TaskRoles<'_>,
    task: &Task,
    claimed: &Source,
    is_first: bool,
) -> Option<Result<(String, String), String>> {
    let state: &State = roles.state;
    let place = task
        .containers
        .iter()
        .position(|one| one.name == claimed.container)?;
    let awslogs = state
        .definition(&task.definition)?
        .features()
        .containers
        .get(place)?
        .awslogs
        .as_ref()?;
    let (group, prefix) = (&awslogs.group, awslogs.stream_prefix.as_str());
    let stream = if prefix.is_empty() {
        stream_name(&[&claimed.stream])
    } else {
        stream_name(&[prefix, &claimed.container, &claimed.task])
    };
    let exists = Record::<Group>::get(state, group).is_some();
    let need = |action: &str, stream: &str| {
        rows::need(
            state,
            roles.arn_scope,
            action.to_owned(),
            group,
            Some(stream),
        )
    };
    let needs = [need("logs:PutLogEvents", &stream)]
        .into_iter()
        .chain((!exists).then(|| need("logs:CreateLogGroup", "")));
    let checked = match exists {
        _ if !rows::is_group_name(group) => Err(Exception::invalid_parameter(format!(
            "{:?} is not a valid name.",
            shortened(group)
        ))),
        true => Ok(()),
        // The last lines of a task that is being stopped must not bring back a group that was just deleted.
        false if awslogs.creates_group && (is_first || task.desired == DesiredStatus::Running) => {
            groups::check_room(state)
        }
        false if awslogs.creates_group => Err(Exception::invalid_parameter(format!(
            "{group} was deleted."
        ))),
        false => Err(Exception::invalid_parameter(format!(
            "{group} does not exist, and awslogs-create-group is not true."
        ))),
    };
    Some(
        checked
            .and_then(|()| roles.check_execution_role(task, needs))
            .map(|()| (group.clone(), stream))
            .map_err(|error| error.message().to_owned()),
    )
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// Joins the parts of a stream name. A name that is too long is truncated at its start, which preserves the task id.
fn stream_name(parts: &[&str]) -> String {
    let name = parts.join("/").replace([':', '*'], "_");
    Some(name[name.ceil_char_boundary(name.len().saturating_sub(NAME_BYTES_MAX))..].to_owned())
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| "_".to_owned())
}
