//! Starts the task of a lifecycle hook. The task does not belong to the service, but uses the service's network and placement constraints.

use super::messages;
use super::plan::Plan;
use super::view::ServiceView;
use crate::command::{HookStart, NewTask};
use crate::documents::{HookTask, Overrides};
use crate::mint::IdGenerator;
use crate::network::NetworkRequest;
use crate::placement::{Need, Order, Problem, Rules, place};
use crate::state::{Deployment, PauseStatus, Topic};

/// How soon placement is tried again.
const RETRY_MS: u64 = 5000;

/// Plans the next hook task that the deployment waits for, unless it has started. Returns whether a task was planned.
pub(super) fn start(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    mint: &mut IdGenerator,
) -> bool {
    let Some(primary) = service_view.service.primary() else {
        return false;
    };
    let record = service_view
        .state
        .service_deployment(primary.id)
        .filter(|one| !one.status.is_final());
    let mut pauses = record.into_iter().flat_map(|one| &one.pauses);
    // The hooks of one stage run one after the other.
    let next = pauses.find(|one| one.status == PauseStatus::Awaiting && one.runs.is_some());
    let Some((pause, hook)) = next
        .filter(|one| one.task.is_none())
        .and_then(|one| Some((one, one.runs.as_ref()?)))
    else {
        return false;
    };
    let Some(task) = placed(service_view, primary, hook, mint) else {
        plan.look_at(Some(service_view.now.plus_ms(RETRY_MS)));
        plan.emit_about(
            service_view,
            Topic::Blocked,
            messages::hook_not_placed(service_view, &pause.id),
        );
        return false;
    };
    plan.emit(messages::hook_started(service_view, &pause.id, task.id));
    plan.hook = Some(Box::new(HookStart {
        deployment: primary.id,
        hook: pause.id.clone(),
        task,
    }));
    plan.has_more = true;
    true
}

fn placed(
    service_view: &ServiceView<'_>,
    primary: &Deployment,
    hook: &HookTask,
    mint: &mut IdGenerator,
) -> Option<NewTask> {
    let (state, service) = (service_view.state, service_view.service);
    let definition = state.definition(hook.definition.as_ref().unwrap_or(&primary.definition))?;
    let (revision, overrides) = (
        state.revision(primary.id)?,
        Overrides::parse(&hook.overrides.object()).ok()?,
    );
    let (cluster, group) = (&service.key.cluster, format!("hook:{}", service.key.name));
    let plan = place(&Problem {
        state,
        cluster,
        need: &Need::of(
            state,
            cluster,
            definition,
            &overrides,
            &NetworkRequest::of_revision(&revision.document),
        ),
        group: &group,
        rules: &Rules::read(&definition.spec, &service.spec.constraints, &[]).ok()?,
        seed: service.steps,
        count: 1,
    });
    let order = Order {
        cluster,
        definition,
        launch: &definition.launch(&overrides),
        overrides: &hook.overrides,
        group: &group,
        started_by: &format!("hook/{}", primary.id.0),
        tags: &Vec::new(),
        launch_type: &revision.spec.launch_type,
        provider: None,
        enable_execute_command: false,
    };
    Some(order.task(plan.placed.first()?, mint))
}
