//! DescribeTasks, ListTasks and StopTask. The operations that start tasks are in `launch`.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_length, check_list};
use quorate_aws::paging::{Order, Page, Paging};
use quorate_core::ids::{DefinitionId, InstanceId, ServiceKey, TaskId};
use quorate_core::state::{Cluster, DesiredStatus, StopCode, Task, TaskStatus, WaitingTask};
use quorate_core::{Command, Millis, Reply, State};
use quorate_services_base::context::{Context, Intent, Outcome};
use serde::{Deserialize, Serialize, Serializer};

use super::render::task::TaskJson;
use super::render::{self, Failure};
use super::{clusters, instances, services};

/// ECS's limit on the number of tasks in one DescribeTasks.
pub const DESCRIBED_MAX: usize = 100;
/// ECS's limit on the length of a reason.
const REASON_MAX: usize = 1024;
/// The default `stoppedReason`. Clients match on this text.
const REASON_DEFAULT: &str = "Task stopped by user";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Describe {
    cluster: Option<String>,
    tasks: Vec<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct TasksAnswer<'a> {
    pub(crate) tasks: Vec<TaskJson<'a>>,
    pub(crate) failures: Vec<Failure>,
}

/// Handles DescribeTasks.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let describe: Describe = input.read()?;
    check_list("Tasks", &describe.tasks, DESCRIBED_MAX)?;
    let cluster = clusters::existing(cx, describe.cluster.as_deref())?;
    let with_tags = describe.include.iter().any(|field| field == "TAGS");
    let mut answer = TasksAnswer {
        tasks: Vec::with_capacity(describe.tasks.len()),
        failures: Vec::new(),
    };
    for text in &describe.tasks {
        match find(cx, cluster, text)? {
            Some(id) => {
                let task = TaskJson::find(cx.state, cx.arn_scope, id, with_tags);
                answer.tasks.extend(task);
            }
            None => answer.failures.push(Failure::missing_in(
                cx.arn_scope,
                &cluster.name,
                "task",
                text,
            )),
        }
    }
    Ok(render::body(&answer))
}

/// Finds a placed or waiting task of `cluster` by id or ARN. An ARN of another cluster is an error. Text that is neither an id
/// nor an ARN gives `None`.
pub fn find(cx: &Context<'_>, cluster: &Cluster, text: &str) -> Result<Option<TaskId>, Exception> {
    let Ok(named) = cx.arn_scope.parse_task(text) else {
        return Ok(None);
    };
    cx.check_cluster(named.cluster.as_ref(), cluster)?;
    let of = cx.state.cluster_of_task(&named.id);
    Ok((of == Some(&cluster.name)).then_some(named.id))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stop {
    cluster: Option<String>,
    task: String,
    reason: Option<String>,
}

/// Handles StopTask, which is idempotent and works in any status.
pub fn stop(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let stop: Stop = input.read()?;
    let reason = stop.reason.filter(|reason| !reason.is_empty());
    let reason = reason.unwrap_or_else(|| REASON_DEFAULT.to_owned());
    check_length("The reason", &reason, REASON_MAX)?;
    let cluster = clusters::existing(cx, stop.cluster.as_deref())?;
    let task = find(cx, cluster, &stop.task)?.ok_or_else(Exception::task_not_found)?;
    Ok(Intent::Change(Command::StopTask {
        task,
        code: StopCode::UserInitiated,
        reason,
    }))
}

#[derive(Serialize)]
struct Stopped<'a> {
    task: TaskJson<'a>,
}

/// Renders the response of StopTask.
pub fn stopped(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Tasks(ids) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let shown = ids
        .first()
        .and_then(|id| TaskJson::find(cx.state, cx.arn_scope, *id, true));
    // The task may have been removed between two attempts of the same call.
    let task = shown.ok_or_else(Exception::task_not_found)?;
    Ok(render::body(&Stopped { task }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    cluster: Option<String>,
    container_instance: Option<String>,
    family: Option<String>,
    started_by: Option<String>,
    service_name: Option<String>,
    desired_status: Option<String>,
    launch_type: Option<String>,
    daemon_name: Option<String>,
}

impl Filter {
    /// As in ECS, `startedBy` cannot be combined with other filters. The exception is the desired status, which clients send with it.
    fn check(&self) -> Result<(), Exception> {
        let others = [
            &self.container_instance,
            &self.family,
            &self.service_name,
            &self.launch_type,
            &self.daemon_name,
        ];
        if self.started_by.is_some() && others.iter().any(|other| other.is_some()) {
            return Err(Exception::invalid_parameter(
                "startedBy must be the only filter.",
            ));
        }
        Ok(())
    }

    /// Whether the task matches the filters. PENDING is a valid filter, but no task ever has it as its desired status.
    fn wants(&self, task: &Row<'_>) -> bool {
        let desired = self
            .desired_status
            .as_deref()
            .unwrap_or(DesiredStatus::Running.as_str());
        let is = |wanted: &Option<String>, have: &str| {
            wanted.as_deref().is_none_or(|wanted| wanted == have)
        };
        task.desired.as_str() == desired
            && is(&self.family, task.definition.family.as_str())
            && is(&self.started_by, task.started_by)
            && is(&self.launch_type, task.launch_type)
            // ECS's daemon resources are not supported, so no task belongs to one.
            && self.daemon_name.is_none()
    }

    fn page<'a>(
        &self,
        paging: &Paging,
        tasks: impl Iterator<Item = Row<'a>>,
    ) -> Result<Page<Row<'a>>, Exception> {
        let wanted = tasks.filter(|task| self.wants(task));
        paging.page::<_, TaskId>(Order::Ascending, wanted, |task| task.id)
    }
}

/// The fields of a task that filtering and pagination use.
pub struct Row<'a> {
    pub id: TaskId,
    pub created_at: Millis,
    pub status: TaskStatus,
    pub desired: DesiredStatus,
    pub definition: &'a DefinitionId,
    pub group: &'a str,
    pub started_by: &'a str,
    pub instance: Option<&'a InstanceId>,
    launch_type: &'a str,
}

impl<'a> Row<'a> {
    pub fn of(task: &'a Task) -> Self {
        Self {
            id: task.id,
            desired: task.desired,
            created_at: task.created_at,
            status: task.shown_status(),
            definition: &task.definition,
            group: &task.group,
            instance: Some(&task.instance),
            started_by: &task.started_by,
            launch_type: &task.launch_type,
        }
    }

    pub fn of_waiting(task: &'a WaitingTask) -> Self {
        let wish = &task.new.wish;
        Self {
            id: task.new.id,
            desired: task.desired(),
            created_at: task.created_at,
            status: task.last(),
            definition: &wish.definition,
            group: &wish.group,
            instance: None,
            started_by: &task.new.started_by,
            launch_type: wish.provider.launch_type(),
        }
    }

    /// The tasks of a cluster, placed and waiting, by id.
    fn all(state: &'a State, cluster: &'a Cluster) -> impl Iterator<Item = Self> {
        let waiting = state.waiting_tasks();
        let waiting = waiting.filter(|task| task.new.cluster == cluster.name);
        Self::merged(state.tasks_in(&cluster.name), waiting)
    }

    /// The tasks of a service, placed and waiting, by id.
    pub fn of_service(state: &'a State, service: &'a ServiceKey) -> impl Iterator<Item = Self> {
        let waiting = state.waiting_tasks();
        let waiting = waiting.filter(|task| task.is_of(service));
        Self::merged(state.tasks_of(service), waiting)
    }

    fn merged(
        placed: impl Iterator<Item = &'a Task>,
        waiting: impl Iterator<Item = &'a WaitingTask>,
    ) -> impl Iterator<Item = Self> {
        let mut placed = placed.map(Self::of).peekable();
        let mut waiting = waiting.map(Self::of_waiting).peekable();
        std::iter::from_fn(move || {
            let is_next = waiting
                .peek()
                .is_some_and(|one| placed.peek().is_none_or(|other| one.id < other.id));
            if is_next {
                waiting.next()
            } else {
                placed.next()
            }
        })
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed<'a> {
    task_arns: Vec<Arn<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// Serializes a task's ARN. The ARNs on a page differ only in the id, so they share a prefix.
struct Arn<'a> {
    start: &'a str,
    id: TaskId,
}

impl Serialize for Arn<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{}/{}", self.start, self.id))
    }
}

/// ListTasks, by task id.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let cluster = clusters::existing(cx, filter.cluster.as_deref())?;
    filter.check()?;
    let instance: Option<InstanceId> = filter
        .container_instance
        .as_deref()
        .map(|text| instances::named(cx, cluster, text).map(|instance| instance.id))
        .transpose()?;
    let service = filter
        .service_name
        .as_deref()
        .map(|text| services::named(cx, cluster, text).map(|service| &service.key))
        .transpose()?;
    let page = match (service, &instance) {
        (Some(service), Some(instance)) => {
            let tasks = cx.state.tasks_of(service);
            let tasks = tasks.filter(|task| task.instance == *instance);
            filter.page(&paging, tasks.map(Row::of))?
        }
        (Some(service), None) => filter.page(&paging, Row::of_service(cx.state, service))?,
        (None, Some(instance)) => {
            let tasks = cx
                .state
                .tasks_on(instance)
                .filter(|task| task.cluster == cluster.name);
            filter.page(&paging, tasks.map(Row::of))?
        }
        (None, None) => filter.page(&paging, Row::all(cx.state, cluster))?,
    };
    let any = cx.arn_scope.task(&cluster.name, TaskId::default());
    let (start, _) = any.rsplit_once('/').expect("an ARN ends with the id");
    let arns = page.items.iter().map(|task| Arn { start, id: task.id });
    Ok(render::body(&Listed {
        task_arns: arns.collect(),
        next_token: page.next_token,
    }))
}
