//! The status of a volume's backups. "Backed up" means that the destination has a recent backup in which no damage is known.

use quorate_core::State;
use quorate_core::ids::ClusterName;
use quorate_core::restoration::Mode;
use quorate_services_base::condition::{Condition, span};
use quorate_services_base::context::Context;
use quorate_services_base::records::Record;

use super::destinations;
use super::ownership::identity;
use super::policy::{BLOB_STORE, BackupPolicy};
use super::repository::{StoredFiles, is_missing};
use super::rows::Volume;
use super::users::Users;

/// How long after its scheduled time a backup counts as overdue.
pub(super) const OVERDUE_MS: u64 = 3_600_000;
/// For a volume without a schedule, the age at which its newest backup counts as overdue.
const UNSCHEDULED_MS: u64 = 7 * 86_400_000;

/// Whether a volume without a current copy is known only from the backups at a destination.
pub(super) fn is_unrestored(
    state: &State,
    cluster: &ClusterName,
    name: &str,
    volume: &Volume,
) -> bool {
    volume.generation == 0
        && volume.history().next().is_some()
        && state
            .volume_copies(cluster, name)
            .all(|(_, copy)| copy.is_partial)
}

pub fn condition(
    cx: &Context<'_>,
    (cluster, users): (&ClusterName, &Users<'_>),
    name: &str,
    record: &Record<Volume>,
) -> Condition {
    let volume = &record.data;
    if cx.state.volume_holder(cluster, name).is_none() {
        return match is_unrestored(cx.state, cluster, name, volume) {
            true => Condition::problem(
                "Not restored",
                format!(
                    "A destination has backups of this volume, and no machine has a copy. Before you deploy its service, run: quorate volume recover {name}"
                ),
            ),
            false => Condition::fine("Released"),
        };
    }
    if name.ends_with(quorate_resources::extensions::COLOCATION_SUFFIX) {
        return Condition::fine("Backups off");
    }
    let warning = volume.warning.as_ref().map(|warning| {
        Condition::warning(
            "Check backups",
            format!("{warning} If this is intended, run: quorate volume acknowledge {name}"),
        )
    });
    let problem = match users.policy(name, volume) {
        Ok(_) if users.stand_in(name).is_some() => {
            return warning.unwrap_or(Condition::fine("See other replicas"));
        }
        Ok(policy) if policy.is_off() => return warning.unwrap_or(Condition::fine("Backups off")),
        Ok(_) if cx.state.mode() == Mode::Drill => {
            return of_files(cx.state, name, record).unwrap_or(Condition::fine("Backups off"));
        }
        Ok(policy) => {
            let failure = volume
                .failure
                .as_ref()
                .map(|why| Condition::problem("Backup failed", why));
            failure
                .or_else(|| of_files(cx.state, name, record))
                .or(warning)
                .or_else(|| of_age(cx, name, volume, &policy))
        }
        Err(why) => Some(Condition::problem("Backup failed", why.message())),
    };
    problem.unwrap_or(Condition::fine("Backed up"))
}

/// Reports unreachable destinations, and backups that are missing or damaged.
fn of_files(state: &State, name: &str, record: &Record<Volume>) -> Option<Condition> {
    let volume = &record.data;
    let me = identity(state);
    // The destination of the original cluster may have been lost with its site.
    let relevant = || {
        volume
            .history()
            .rev()
            .filter(|it| volume.is_own(&me, it) || it.off_site_copy.is_none())
    };
    let destination = &relevant().next()?.destination;
    if let Some(why) = destinations::failure(state, destination) {
        return Some(Condition::problem(
            "Backup unreachable",
            format!("The destination {destination} cannot be read: {why}"),
        ));
    }
    if let Some(missing) = relevant().find(|it| is_missing(state, record, it)) {
        let backups = format!("the backups that `quorate volume backups {name}` marks as missing");
        return Some(Condition::problem(
            "Backup missing",
            match missing.destination.as_str() {
                BLOB_STORE => format!(
                    "No node has the files of {backups}. Copy their blobs into a node's blob-dir, or make a new backup and forget the missing backups."
                ),
                other => format!(
                    "The destination {other} does not have {backups}. Mount the destination or put the files back. If the files are gone for good, forget those backups."
                ),
            },
        ));
    }
    let repair = format!(
        "Run `quorate volume backup {name}`, which stores the lost data again if the volume still has it. Forget the backups that stay damaged."
    );
    if let Some(damaged) = volume.history().rfind(|it| it.damage.is_some()) {
        return Some(Condition::problem(
            "Backup unreadable",
            format!(
                "Some data of backup {} is missing or damaged. {repair}",
                damaged.id
            ),
        ));
    }
    if relevant().any(|it| it.destination == BLOB_STORE)
        && !StoredFiles::of(record).lost_packs(state).is_empty()
    {
        return Some(Condition::problem(
            "Backup unreadable",
            format!("A file of the volume's backups is damaged or missing on every node. {repair}"),
        ));
    }
    let why = volume.verify_failure.as_ref()?;
    Some(Condition::warning(
        "Not verified",
        format!(
            "The backups could not be read back: {why}. To try again, run: quorate volume verify {name} --all"
        ),
    ))
}

fn of_age(
    cx: &Context<'_>,
    name: &str,
    volume: &Volume,
    policy: &BackupPolicy,
) -> Option<Condition> {
    if policy.schedule.is_some() && policy.next_after(cx.wall).is_none() {
        return Some(Condition::warning(
            "Backup overdue",
            "The volume's backup schedule has no time in the future.",
        ));
    }
    let advice = format!(
        "Run `quorate volume configure {name} schedule=daily`, or accept the risk with schedule=off."
    );
    let Some(last) = volume.history().next_back() else {
        return Some(Condition::warning(
            "No backup",
            match policy.schedule {
                Some(_) => "The volume's first backup is not complete yet.".to_owned(),
                None => format!("If the volume's machine fails, the data is lost. {advice}"),
            },
        ));
    };
    let age_ms = cx.wall.since_ms(last.started_at);
    let detail = match policy.next_after(last.started_at) {
        Some(due) if cx.wall.since_ms(due) > OVERDUE_MS => {
            format!("See: quorate volume backups {name}")
        }
        None if age_ms > UNSCHEDULED_MS => format!("The volume has no backup schedule. {advice}"),
        _ => return None,
    };
    Some(Condition::warning(
        "Backup overdue",
        format!(
            "The volume's newest backup is {} old. {detail}",
            span(age_ms)
        ),
    ))
}
