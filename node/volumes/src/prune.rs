//! Deletes forgotten snapshots and unused data. The caller holds the exclusive lock.

use std::collections::BTreeSet;
use std::io;

use quorate_proto::agent::findings::Pruning;
use rustic_core::jiff::Span;
use rustic_core::{FileType, LimitOption, OpenStatus, PruneOptions};

use crate::Repository;

/// As in rustic: an unused pack stays this long, for readers and for backups that hold no lock.
const DELETION_DELAY_HOURS: i64 = 23;

/// Partly used packs are rewritten once this share of the repository is unused. It is also the library's default.
const UNUSED_PERCENT: u64 = 5;

type Open = rustic_core::Repository<OpenStatus>;

impl Repository {
    /// Deletes the snapshots of forgotten jobs, and the data that no other snapshot uses. The findings record a denied or postponed prune.
    pub fn prune(&self) -> io::Result<()> {
        let open = self.open(true)?;
        let outcome = if self.volume.uses_locks
            && !self.checked(self.backend.call(|it| it.may_remove("snapshots")))?
        {
            Pruning::Denied
        } else {
            self.delete_forgotten(&open)?;
            self.repair_index(&open)?;
            match self.delete_unused(&open) {
                Ok(()) => Pruning::Done,
                Err(_) if self.has_met_damage()? => Pruning::Postponed,
                Err(error) => return Err(error),
            }
        };
        self.backend.draft.findings.lock().set_pruning(outcome);
        // The new backup may have stored the data that damaged backups lacked.
        if !self.volume.damaged_snapshots.is_empty() {
            self.check_snapshots(
                &self.check_snapshots(&self.volume.damaged_snapshots, false)?,
                true,
            )?;
        }
        Ok(())
    }

    /// Whether a missing or damaged file explains a failure to prune.
    fn has_met_damage(&self) -> io::Result<bool> {
        for pack in BTreeSet::from_iter(self.backend.take_read_packs()) {
            self.checked(self.backend.inspect(FileType::Pack, &pack))?;
        }
        self.find_incomplete_snapshots()
    }

    fn delete_forgotten(&self, open: &Open) -> io::Result<()> {
        let snapshots = self.retry_after_damage(|| self.checked(open.get_all_snapshots()))?;
        if let Some(id) = self
            .volume
            .kept_snapshots
            .iter()
            .find(|id| snapshots.iter().all(|it| it.id.to_hex().as_str() != *id))
        {
            return Err(io::Error::other(format!(
                "the snapshot {id:.8} is missing; put it back, or delete its backup"
            )));
        }
        let forgotten = snapshots.iter().filter(|it| {
            self.volume
                .forgotten_jobs
                .iter()
                .any(|job| it.tags.contains(job))
        });
        self.checked(open.delete_snapshots(&Vec::from_iter(forgotten.map(|it| it.id))))
    }

    fn delete_unused(&self, open: &Open) -> io::Result<()> {
        // Without a delay, first delete without repacking, because repacking needs free space.
        let (delay_hours, repack_percents): (_, &[u64]) = match self.volume.delays_deletion {
            true => (DELETION_DELAY_HOURS, &[50]),
            false => (0, &[0, 50]),
        };
        // Use a small separate pool: each thread holds a pack in memory, and urgent steps need the global pool.
        let pool = rayon::ThreadPoolBuilder::new()
            .num_threads(2)
            .build()
            .map_err(io::Error::other)?;
        for percent in repack_percents {
            // A fast repack would copy a damaged chunk into a pack whose hash is right.
            let mut options = PruneOptions::default()
                .fast_repack(false)
                .instant_delete(delay_hours == 0)
                .keep_delete(Span::new().hours(delay_hours))
                .max_repack(LimitOption::Percentage(*percent));
            let mut plan = self.checked(open.prune_plan(&options))?;
            // The library counts packs that await deletion as unused space, and would rewrite all partly used packs to make up for them.
            let awaiting_bytes = plan.stats.size_to_delete.keep + plan.stats.size_to_delete.remove;
            if awaiting_bytes > 0 && plan.stats.packs.repack > 0 {
                let allowed_bytes =
                    awaiting_bytes + plan.stats.size_sum().used * UNUSED_PERCENT / 100;
                options.max_unused = self.checked(format!("{allowed_bytes}b").parse())?;
                plan = self.checked(open.prune_plan(&options))?;
            }
            self.checked(pool.install(|| open.prune(&options, plan)))?;
        }
        Ok(())
    }
}
