//! When and how a volume is backed up, and which backups are kept. Labels and `quorate volume configure` have the same settings.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use quorate_aws::exception::Exception;
use quorate_core::Millis;
use quorate_resources::copy_mark::PAUSE_LIMIT_REACHED;
use quorate_resources::task_definition::STICKY_LABEL;
use quorate_resources::task_definition::{self, TaskDefinition};
use quorate_services_base::schedule_expression::Expression;
use serde::{Deserialize, Serialize};

use super::rows::{Backup, Volume};

/// The destination that always exists.
pub const BLOB_STORE: &str = "cluster";
const LABEL_PREFIX: &str = "quorate.backup";
const VALUE_MAX_BYTES: usize = 2000;
const DAY_MS: u64 = 86_400_000;
/// The node setting that the failure names when a backup does not fit on a disk.
const RESERVE_SETTING: &str = "blob-reserve-mib";
/// The delay before a failed backup is retried, so that it does not wait until the next day.
const RETRY_MS: u64 = 3_600_000;

/// Volumes that are backed up together have one value of each of these settings.
pub(super) const SHARED_SETTINGS: [&str; 3] = ["destination", "keep", "keep-daily"];
/// The settings that run commands in a task.
pub const COMMAND_SETTINGS: [&str; 3] = ["before", "after", "container"];
const OFF: &str = "off";

pub(super) type Settings = BTreeMap<String, String>;

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    None,
    #[default]
    Pause,
    Stop,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct BackupPolicy {
    /// The backup schedule. `off` also declares that the volume needs no backup.
    pub(super) schedule: Option<String>,
    keep: usize,
    keep_daily: usize,
    pub destination: String,
    pub consistency: Consistency,
    /// The longest time for which a backup may pause containers, in seconds.
    pub(super) pause_limit: u64,
    pub(super) before: Option<String>,
    pub(super) after: Option<String>,
    pub(super) container: Option<String>,
    /// How often the backups are read back.
    verify: String,
    /// Whether nobody has chosen the schedule.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_default_schedule: bool,
}

impl Default for BackupPolicy {
    fn default() -> Self {
        Self {
            schedule: None,
            keep: 7,
            keep_daily: 0,
            destination: BLOB_STORE.to_owned(),
            consistency: Consistency::Pause,
            pause_limit: 20,
            before: None,
            after: None,
            container: None,
            verify: "weekly".to_owned(),
            has_default_schedule: false,
        }
    }
}

fn number(text: &str, range: RangeInclusive<usize>) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|number| range.contains(number))
        .ok_or_else(|| {
            format!(
                "expected a number from {} to {}",
                range.start(),
                range.end()
            )
        })
}

/// The first time of a schedule after `last`; `None` if the schedule is off.
pub(super) fn next_time(schedule: &str, last: Millis) -> Option<Millis> {
    expression(schedule).ok()?.first_from(last.plus_ms(1), last)
}

pub(super) fn expression(text: &str) -> Result<Expression, String> {
    match text {
        "hourly" => Expression::parse("rate(1 hour)", None),
        "daily" => Expression::parse("rate(1 day)", None),
        "weekly" => Expression::parse("rate(7 days)", None),
        _ if text.starts_with("rate(") || text.starts_with("cron(") => {
            Expression::parse(text, None)
        }
        _ => Err(
            "expected off, hourly, daily, weekly, rate(15 minutes) or cron(0 3 * * ? *)".to_owned(),
        ),
    }
}

impl BackupPolicy {
    pub(super) fn parse(settings: &Settings) -> Result<Self, Exception> {
        let mut policy = Self::default();
        for (key, value) in settings {
            policy.set(key, value).map_err(|why| {
                Exception::invalid_parameter(format!(
                    "Invalid backup setting {key:.64}={value:.64}: {why}."
                ))
            })?;
        }
        if policy.consistency == Consistency::Stop && policy.after.is_some() {
            return Err(Exception::invalid_parameter(
                "With consistency=stop, no container is left to run the command `after`.",
            ));
        }
        Ok(policy)
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let owned = value.to_owned();
        match key {
            _ if !(1..=VALUE_MAX_BYTES).contains(&value.len()) => return Err(format!("expected 1 to {VALUE_MAX_BYTES} bytes")),
            "verify" if value == OFF => self.verify = owned,
            "verify" => self.verify = expression(value).map(|_| owned)?,
            "schedule" if value == OFF => self.schedule = Some(owned),
            "schedule" => self.schedule = Some(expression(value).map(|_| owned)?),
            "keep" => self.keep = number(value, 1..=200)?,
            "keep-daily" => self.keep_daily = number(value, 0..=366)?,
            "destination" => self.destination = owned,
            "consistency" => self.consistency = serde_json::from_value(owned.into()).map_err(|_| "expected pause, stop or none")?,
            "pause-limit" => self.pause_limit = number(value.strip_suffix('s').unwrap_or(value), 1..=600)? as u64,
            "before" => self.before = Some(owned),
            "after" => self.after = Some(owned),
            "container" => self.container = Some(owned),
            _ => return Err("the settings are schedule, keep, keep-daily, destination, verify, consistency, pause-limit, before, after and container".to_owned()),
        }
        Ok(())
    }

    /// Inherits the off-site backup's schedule. Also inherits its `keep_daily`, unless the volume has its own retention.
    pub(super) fn inherit(&mut self, schedule: String, keep_daily: usize) {
        self.schedule = Some(schedule);
        if (self.keep, self.keep_daily) == (Self::default().keep, 0) {
            self.keep_daily = keep_daily;
        }
    }

    /// Hourly backups, and one for each of the last seven days, so that a mistake can still be undone the next morning.
    pub(super) fn use_default_schedule(&mut self) {
        self.inherit("hourly".to_owned(), 7);
        self.has_default_schedule = true;
    }

    /// All settings for display, including the defaults.
    pub(super) fn shown(&self) -> Settings {
        quorate_resources::object(self)
            .into_iter()
            .filter(|(key, _)| key != "has-default-schedule")
            .map(|(key, value)| {
                (
                    key,
                    value
                        .as_str()
                        .map_or_else(|| value.to_string(), str::to_owned),
                )
            })
            .collect()
    }

    pub(super) fn next_after(&self, last: Millis) -> Option<Millis> {
        next_time(self.schedule.as_ref()?, last)
    }

    /// Whether the operator has said that the volume needs no backup.
    pub(super) fn is_off(&self) -> bool {
        self.schedule.as_deref() == Some(OFF)
    }

    /// Whether it is time to read the backups back. A verification that did not end is repeated after an hour.
    pub fn is_verification_due(&self, volume: &Volume, now: Millis) -> bool {
        volume.verify_from.is_some_and(|last| {
            let retry_at = volume
                .verify_failure
                .as_ref()
                .map(|_| last.plus_ms(RETRY_MS));
            next_time(&self.verify, last).is_some_and(|due| due.min(retry_at.unwrap_or(due)) <= now)
        })
    }

    /// In words, the changes since `old` that can lead to fewer backups or to a shorter history.
    pub(super) fn reductions_from(&self, old: &Self) -> Vec<String> {
        let had_schedule = old.schedule.is_some() && !old.is_off();
        let changes = [
            (
                "schedule",
                self.schedule != old.schedule && (had_schedule || self.is_off()),
            ),
            ("keep", self.keep < old.keep),
            ("keep-daily", self.keep_daily < old.keep_daily),
            (
                "destination",
                self.destination != old.destination && old.destination != BLOB_STORE,
            ),
        ];
        let value = |policy: &Self, key: &str| {
            policy
                .shown()
                .remove(key)
                .unwrap_or_else(|| "none".to_owned())
        };
        changes
            .into_iter()
            .filter(|it| it.1)
            .map(|(key, _)| format!("{key} from {} to {}", value(old, key), value(self, key)))
            .collect()
    }

    /// When the next backup is due. The first backup is due at once, and so is a backup after the clock has moved backwards.
    pub fn due_at(&self, volume: &Volume, now: Millis) -> Option<Millis> {
        let Some(last) = volume
            .attempted_at
            .filter(|at| *at <= now.plus_ms(RETRY_MS))
        else {
            return self.next_after(now).and(Some(now));
        };
        // Nobody has asked for this backup, so it must not freeze a busy program, or fill the nodes' spare space, every hour in vain.
        let would_recur =
            |why: &String| why.contains(PAUSE_LIMIT_REACHED) || why.contains(RESERVE_SETTING);
        if self.has_default_schedule && volume.failure.as_ref().is_some_and(would_recur) {
            return Some(last.plus_ms(DAY_MS));
        }
        let next = self.next_after(last)?;
        Some(if volume.failure.is_some() {
            next.min(last.plus_ms(RETRY_MS))
        } else {
            next
        })
    }

    /// The ids of the expired backups. The policy keeps the last `keep` backups, and the last backup of each of the last
    /// `keep-daily` days that have a backup.
    ///
    /// A missing backup does not count towards these limits, and expires when it would if it were present.
    pub fn expired(
        &self,
        oldest_first: &[Backup],
        is_missing: impl Fn(&Backup) -> bool,
    ) -> Vec<String> {
        // Backups that nobody has asked for must not displace the others.
        let (by_default, others): (Vec<_>, Vec<_>) = oldest_first
            .iter()
            .cloned()
            .partition(|it| self.has_default_schedule && it.is_by_default);
        let of_group = |group: &[Backup]| {
            let if_present = self.surplus(group, |_| false);
            let mut expired = self.surplus(group, &is_missing);
            expired.retain(|id| if_present.contains(id));
            expired
        };
        [of_group(&by_default), of_group(&others)].concat()
    }

    fn surplus(
        &self,
        oldest_first: &[Backup],
        is_missing: impl Fn(&Backup) -> bool,
    ) -> Vec<String> {
        let (mut expired, mut days, mut newer) = (Vec::new(), Vec::new(), 0);
        for backup in oldest_first.iter().rev().filter(|it| !it.is_pinned) {
            let (day, is_intact) = (
                backup.started_at.0 / DAY_MS,
                backup.damage.is_none() && !is_missing(backup),
            );
            if is_intact && days.len() < self.keep_daily && !days.contains(&day) {
                days.push(day);
            } else if newer >= self.keep {
                expired.push(backup.id.clone());
            }
            newer += usize::from(is_intact);
        }
        expired
    }
}

/// The backup settings in the labels of one entry of a task definition's `volumes`.
pub(super) fn of_labels(volume: &task_definition::Volume) -> Settings {
    volume
        .labels()
        .iter()
        .filter_map(|(key, value)| {
            Some((
                key.strip_prefix(LABEL_PREFIX)?
                    .strip_prefix('.')
                    .unwrap_or(key)
                    .to_owned(),
                value.clone(),
            ))
        })
        .collect()
}

/// Rejects a task definition whose backup labels would have no effect.
pub fn check_labels(definition: &TaskDefinition) -> Result<(), Exception> {
    for volume in &definition.volumes {
        let settings = of_labels(volume);
        if !settings.is_empty() && !volume.has_sticky_label() {
            return Err(Exception::client(format!(
                "Volume '{}' has {LABEL_PREFIX} labels, which need {STICKY_LABEL}=true.",
                volume.name
            )));
        }
        BackupPolicy::parse(&settings).map_err(|why| {
            Exception::invalid_parameter(format!("Volume '{}': {}", volume.name, why.message()))
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_backup_that_would_fail_again_waits_a_day() {
        let mut policy = BackupPolicy::default();
        policy.use_default_schedule();
        for (failure, wait_ms) in [
            (PAUSE_LIMIT_REACHED, DAY_MS),
            (RESERVE_SETTING, DAY_MS),
            ("no leader", RETRY_MS),
        ] {
            let volume = Volume {
                attempted_at: Some(Millis(0)),
                failure: Some(failure.to_owned()),
                ..Volume::default()
            };
            assert_eq!(
                policy.due_at(&volume, Millis(1)),
                Some(Millis(wait_ms)),
                "{failure}"
            );
        }
    }

    const HOUR_MS: u64 = DAY_MS / 24;

    #[test]
    fn the_last_ones_and_the_last_of_each_day_are_kept() {
        let mut all = [0, 1, 25, 26, 240, 241, 242].map(|hour| Backup {
            id: hour.to_string(),
            started_at: Millis(hour * HOUR_MS),
            destination: BLOB_STORE.into(),
            ..Backup::default()
        });
        all[0].is_pinned = true;
        assert_eq!(
            BackupPolicy {
                keep: 2,
                keep_daily: 2,
                ..BackupPolicy::default()
            }
            .expired(&all, |_| false),
            ["240", "25", "1"]
        );
        (all[1].is_pinned, all[2].is_pinned, all[5].damage) = (true, true, Some(String::new()));
        assert_eq!(
            BackupPolicy {
                keep: 2,
                ..BackupPolicy::default()
            }
            .expired(&all, |_| false),
            ["26"]
        );
        let policy = BackupPolicy {
            keep: 2,
            ..BackupPolicy::default()
        };
        assert!(policy.expired(&all, |it| it.id == "240").is_empty());
        let daily = BackupPolicy {
            keep: 1,
            keep_daily: 2,
            ..policy
        };
        assert_eq!(daily.expired(&all, |it| it.id != "242"), ["241", "240"]);
    }

    #[test]
    fn the_first_backup_is_due_at_once_and_a_failed_one_after_an_hour() {
        for (schedule, last, has_failed, due) in [
            ("off", None, false, None),
            ("daily", None, false, Some(9)),
            ("daily", Some(5), false, Some(29)),
            ("daily", Some(5), true, Some(6)),
            ("daily", Some(99), false, Some(9)),
            ("cron(0 3 * * ? *)", Some(3), false, Some(27)),
        ] {
            let at = |hour: u64| Millis(hour * HOUR_MS);
            let volume = Volume {
                attempted_at: last.map(at),
                failure: has_failed.then(String::new),
                ..Volume::default()
            };
            assert_eq!(
                BackupPolicy {
                    schedule: Some(schedule.into()),
                    ..BackupPolicy::default()
                }
                .due_at(&volume, at(9)),
                due.map(at),
                "{schedule} {last:?}"
            );
        }
    }
}
