//! Records an agent's findings during a volume job: damaged and intact backups, skipped files, and verification results.

use quorate_core::Millis;
use quorate_services::records::Record;
use quorate_services::volumes::rows::{AgentStep, Job, JobPhase, Volume};

const DAMAGE: &str = "some of its data is missing or damaged";

/// Marks backups as damaged or intact. `rows` are in the order of the job's volumes.
pub(crate) fn record(job: &mut Job, step: &AgentStep, rows: &mut [Record<Volume>], now: Millis) {
    for (row, found) in rows.iter_mut().zip(&step.findings) {
        for backup in &mut row.data.backups {
            if found.damaged.contains(&backup.id) {
                backup.damage = Some(DAMAGE.to_owned());
            } else if found.intact.contains(&backup.id) {
                backup.damage = None;
            }
        }
        job.skipped.0.extend(found.skipped_paths.iter().cloned());
        job.skipped.1 = job.skipped.1.saturating_add(found.skipped_count);
    }
    let Some(result) = step
        .result
        .as_ref()
        .filter(|_| job.phase() == Some(JobPhase::Verifying))
    else {
        return;
    };
    let failure = result.as_ref().err();
    let row = &mut rows[0].data;
    // A step that failed before it opened a repository has no findings.
    if step.findings.is_empty() {
        row.backups
            .iter_mut()
            .filter(|it| Some(&it.id) == job.backup.as_ref())
            .for_each(|it| it.damage = failure.cloned());
    } else if job.options.verifies_all {
        row.verify_failure = failure
            .filter(|_| step.findings[0].damaged.is_empty())
            .cloned();
        row.verified_at = if failure.is_none() {
            Some(now)
        } else {
            row.verified_at
        };
    }
}
