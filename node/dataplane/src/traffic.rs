//! Counts the responses of each load balancer and target group, and hands the counts to the agent in files. They become CloudWatch metrics.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use quorate_proto::monitoring::{Traffic, UsageReport};
use tokio::time::Instant;

const PREFIX: &str = "traffic.";
const FLUSH_EVERY: Duration = Duration::from_secs(2);
/// File names are reused, so an agent that is down for more than a minute loses the oldest counts.
const FILES: u32 = 30;

/// The counts of one balancer since the last flush, by target group.
#[derive(Default)]
pub(crate) struct Tally(Mutex<Vec<Traffic>>);

impl Tally {
    /// Counts one response. `group` is empty if the proxy generated the response itself.
    pub(crate) fn count(&self, group: &str, status: u16, took: Duration) {
        let (mut groups, seconds) = (self.0.lock(), took.as_secs_f64());
        let place = groups
            .iter()
            .position(|one| one.group == group)
            .unwrap_or_else(|| {
                groups.push(Traffic {
                    group: group.to_owned(),
                    seconds_min: seconds,
                    ..Traffic::default()
                });
                groups.len() - 1
            });
        let traffic = &mut groups[place];
        *traffic.responses.entry(status.into()).or_default() += 1;
        traffic.seconds_sum += seconds;
        if let Some(bin) = quorate_proto::distribution::bin(seconds, 1.0) {
            quorate_proto::distribution::add(&mut traffic.seconds, bin);
        }
        (traffic.seconds_min, traffic.seconds_max) = (
            traffic.seconds_min.min(seconds),
            traffic.seconds_max.max(seconds),
        );
    }
}

/// The tallies of one process.
pub(crate) struct Tallies {
    directory: PathBuf,
    by_balancer: BTreeMap<String, Arc<Tally>>,
    flushed_at: Instant,
    flushes: u32,
}

impl Tallies {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            by_balancer: BTreeMap::new(),
            flushed_at: Instant::now(),
            flushes: 0,
        }
    }

    pub(crate) fn of(&mut self, balancer_arn: &str) -> Arc<Tally> {
        Arc::clone(self.by_balancer.entry(balancer_arn.to_owned()).or_default())
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.flushed_at + FLUSH_EVERY
    }

    /// Writes the counts to a file and resets them. If the write fails, the counts are lost.
    pub(crate) fn flush(&mut self, healthy_targets: impl Fn(&str) -> usize) {
        let mut report = UsageReport::default();
        self.by_balancer.retain(|arn, tally| {
            let is_used = Arc::strong_count(tally) > 1;
            let counted = std::mem::take(&mut *tally.0.lock()).into_iter();
            report.traffic.extend(counted.map(|one| Traffic {
                balancer: arn.clone(),
                healthy_targets: healthy_targets(&one.group) as u32,
                ..one
            }));
            is_used
        });
        self.flushed_at = Instant::now();
        if !report.traffic.is_empty() {
            self.flushes = (self.flushes + 1) % FILES;
            let pid = std::process::id();
            let path = self
                .directory
                .join(format!("{PREFIX}{pid}.{}", self.flushes));
            let _ = quorate_files::write_unsynced(&path, &report.encode_to_vec());
        }
    }
}

/// Reads and removes the counts that data-plane processes have written.
#[must_use]
pub fn take_traffic(directory: &Path) -> Vec<Traffic> {
    let files = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| {
            entry
                .file_name()
                .as_encoded_bytes()
                .starts_with(PREFIX.as_bytes())
        });
    let take = |entry: fs::DirEntry| {
        let (age, bytes) = (
            entry
                .metadata()
                .ok()?
                .modified()
                .ok()?
                .elapsed()
                .unwrap_or_default(),
            fs::read(entry.path()).ok()?,
        );
        fs::remove_file(entry.path()).ok()?;
        Some(
            UsageReport::decode(&bytes[..])
                .ok()?
                .traffic
                .into_iter()
                .map(move |one| Traffic {
                    age_ms: age.as_millis() as u64,
                    ..one
                }),
        )
    };
    files.filter_map(take).flatten().collect()
}
