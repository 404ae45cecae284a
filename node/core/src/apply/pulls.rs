//! Before an old task stops, its instance pulls the images of the deployment that replaces it. This module records the result. A failed
//! pull counts as a failed task of that deployment.

use quorate_resources::sites::PULL_FAILED_EVENT;

use super::Applier;
use crate::command::{NewEvent, PullReport, Rejection, Reply};
use crate::state::SuccessorPull;

/// Later failures of one pull do not count, because each counted failure delays the task starts on all instances.
const COUNTED_MAX: u32 = 3;

impl Applier<'_> {
    pub(super) fn report_pull(&mut self, report: &PullReport) -> Result<Reply, Rejection> {
        self.instance_in_session(report.instance, report.session)?;
        // A repeated or stale report has another number than the count of recorded attempts.
        let is_awaited = |task: &&crate::state::Task| {
            let earlier = task.pull_of(report.deployment, report.instance);
            task.holds_resources() && earlier.map_or(0, |it| it.attempts) == report.attempt
        };
        let Some(mut task) = self.state.task(&report.task).filter(is_awaited).cloned() else {
            return Ok(Reply::Done);
        };
        task.successor_pull = Some(Box::new(SuccessorPull {
            deployment: report.deployment,
            instance: report.instance,
            attempts: report.attempt.saturating_add(1),
            ended_at: self.now,
            error: report.error.clone(),
        }));
        // A pull on another instance belongs to a volume move, which fails by itself.
        let is_counted = report.instance == task.instance && report.attempt < COUNTED_MAX;
        if is_counted
            && let Some(error) = &report.error
            && let Some(mut service) = self.service_of(&task)
        {
            self.add_failure(&mut service, report.deployment);
            if report.attempt == 0 {
                let message = format!(
                    "(service {}) {PULL_FAILED_EVENT} on (container-instance {}), so (task {}) keeps running: {error}",
                    service.key.name, task.instance, task.id
                );
                self.record_event(
                    &mut service,
                    &NewEvent {
                        topic: None,
                        of: None,
                        message,
                    },
                );
            }
            self.put_service(service);
        }
        self.state.put_task(task);
        self.mark_due(&report.task);
        Ok(Reply::Done)
    }
}
