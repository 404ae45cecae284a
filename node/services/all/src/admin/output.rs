//! DescribeTaskOutput, a Quorate extension: returns the last output of failed containers, and the settings that a task's machine
//! could not apply. ECS has no such call. There, the output is available only if the task definition configures logging.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_core::state::{Container, Task};
use quorate_operations::admin;
use quorate_operations::admin::DescribeTaskOutput;
use quorate_resources::without_nulls;
use quorate_services_base::context::Context;
use quorate_services_ecs::ecs::clusters;
use quorate_services_ecs::ecs::render::{self, Failure};
use quorate_services_ecs::ecs::tasks::{DESCRIBED_MAX, find};

/// Agents report output only for containers that exited with a non-zero code, and cut it to 20 lines and 1 KiB. The output is kept
/// as long as the stopped task.
pub(crate) fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let asked: DescribeTaskOutput = input.read()?;
    check_list("Tasks", &asked.tasks, DESCRIBED_MAX)?;
    let cluster = clusters::existing(cx, asked.cluster.as_deref())?;
    let mut answer = admin::TaskOutputList::default();
    for text in &asked.tasks {
        let id = find(cx, cluster, text)?;
        match id {
            // A task that is waiting for capacity has no output.
            Some(id) => answer
                .tasks
                .extend(cx.state.task(&id).map(|task| output(cx, task))),
            None => {
                let (arn_scope, name) = (cx.arn_scope, &cluster.name);
                let missing = Failure::missing_in(arn_scope, name, "task", text);
                answer.failures.push(without_nulls(&missing));
            }
        }
    }
    Ok(render::body(&answer))
}

fn output(cx: &Context<'_>, task: &Task) -> admin::TaskOutput {
    admin::TaskOutput {
        not_applied: settings_not_applied(cx, task),
        task_arn: cx.arn_scope.task(&task.cluster, task.id),
        containers: task.containers.iter().map(container_output).collect(),
    }
}

/// The settings of the task's definition for which its instance lacks the capability.
fn settings_not_applied(cx: &Context<'_>, task: &Task) -> Vec<String> {
    let Some(definition) = cx.state.definition(&task.definition) else {
        return Vec::new();
    };
    let instance = cx.state.instance(&task.instance);
    let has_attribute =
        |name: &str| instance.is_some_and(|instance| instance.attribute(name).is_some());
    let settings = definition.not_applied(cx.state.table(), has_attribute);
    settings.into_iter().map(str::to_owned).collect()
}

fn container_output(container: &Container) -> admin::ContainerOutput {
    admin::ContainerOutput {
        name: container.name.clone(),
        exit_code: container.exit_code,
        last_output: container.last_output.to_string(),
    }
}
