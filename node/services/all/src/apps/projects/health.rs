//! The state of a whole project, which the CLI, the console and `quorate status` all show.

use quorate_operations::project::{Health, Service, ServiceState, Stage, Status, Version};
use quorate_services_base::condition::{Condition, span};
use quorate_services_base::context::Context;

use super::definition::{FILE_TAG, normalized};
use super::merge::{self, members};
use super::row::Project;
use super::{describe, tag};

/// A version that takes longer than this is reported by `quorate status`.
const SLOW_MS: u64 = 1_800_000;

fn lacks_tasks(service: &ServiceState) -> bool {
    service.stage == Stage::Failed || !service.is_job && service.stage <= Stage::Pending
}

pub(super) fn of(
    project: &Project,
    services: &[ServiceState],
    is_port_unreachable: bool,
) -> Health {
    match project.versions.first().map(|it| it.status) {
        Some(Status::Applying) => Health::Applying,
        Some(Status::Failed) => Health::Failed,
        _ if project.is_down() => Health::Down,
        _ if is_port_unreachable || services.iter().any(lacks_tasks) => Health::Degraded,
        _ if services.iter().any(|it| !it.drift.is_empty()) => Health::Changed,
        _ => Health::Applied,
    }
}

/// The members that the file sets, and that have another value in the definition which the service runs. The next `up` restores them.
pub(super) fn drift(cx: &Context<'_>, project: &Project, service: &Service) -> Vec<String> {
    let is_applied = project
        .versions
        .first()
        .is_some_and(|it| it.status == Status::Applied);
    let Some(running) = project
        .running(cx.state, &service.family)
        .filter(|_| is_applied)
    else {
        return Vec::new();
    };
    // A copy of a revision may have kept its tags, so the tag alone does not show that `up` has deployed it.
    let deployed = project
        .work
        .members
        .get(&service.name)
        .and_then(|it| cx.state.revision(it.deployment?));
    if deployed.map_or(tag(&running.tags, FILE_TAG).is_some(), |it| {
        it.spec.definition == running.id
    }) {
        return Vec::new();
    }
    let now = members(running.parsed());
    let wanted = members(&normalized(cx, &service.definition).unwrap_or_default());
    let changed = wanted.iter().filter(|(path, value)| {
        path[0] != "volumes" && !merge::is_pin(path) && now.get(*path) != Some(value)
    });
    changed.map(|(path, _)| merge::name(path)).collect()
}

/// Names a service of the applied version that no longer exists. A service that exists reports its own problems.
fn deleted_service(cx: &Context<'_>, project: &Project) -> Option<Condition> {
    let specification = describe::newest(cx.state, project);
    let mut absent = specification
        .services
        .iter()
        .filter(|it| project.service(cx.state, &it.family).is_none());
    let service =
        absent.find(|it| !it.is_job() && lacks_tasks(&describe::service(cx, project, it, true)))?;
    let what = format!(
        "Its service {} was deleted. Run `quorate up` to deploy it again.",
        service.family
    );
    Some(Condition::problem("DEGRADED", what))
}

/// What `quorate status` reports about a project. The person who submitted its newest version may not have waited for the result.
pub(crate) fn problem(cx: &Context<'_>, project: &Project) -> Option<Condition> {
    let version = project.versions.first()?;
    let age_ms = ((cx.now.as_epoch_seconds() - version.submitted_at) * 1000.0) as u64;
    let Version { number, reason, .. } = version;
    match version.status {
        Status::Failed => Some(Condition::warning(
            "FAILED",
            format!(
                "Version {number} was not applied: {}. Run `quorate up` again, or `quorate rollback -p {}`.",
                reason
                    .trim_end_matches('.')
                    .trim_end_matches(". Run the command again"),
                project.written_name
            ),
        )),
        Status::Applying if age_ms > SLOW_MS => Some(Condition::warning(
            "APPLYING",
            format!(
                "Version {number} is not applied after {}. See `quorate ps -p {}`.",
                span(age_ms),
                project.written_name
            ),
        )),
        Status::Applied => deleted_service(cx, project),
        Status::Applying | Status::Superseded => None,
    }
}
