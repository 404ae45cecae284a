//! What shows that a fault had an effect, measured on each of its targets while it still lasts. Whatever was asked for has a proof of its own: a line
//! that was to be late and lossy, and lost nothing, is no bad line.

use super::{API, Evidence, Fault, Injector, Underway, clock, disk, limits, network, process};
use crate::cluster::{Cluster, ClusterError};

impl Injector {
    /// What all targets show of the fault.
    pub(super) fn evidence(
        &self,
        cluster: &Cluster,
        underway: &Underway,
    ) -> Result<Vec<Evidence>, ClusterError> {
        if let Some(count) = underway.before.get(API) {
            let measure = match &underway.fault {
                Fault::TransferLeader => "leads",
                Fault::Drain => "instances drained",
                _ => "tasks stopped",
            };
            return Ok(vec![Evidence {
                target: underway.aim.members.join(", "),
                measure: measure.to_owned(),
                value: *count,
            }]);
        }
        let mut all = Vec::new();
        for member in &underway.aim.members {
            let proofs = self.proofs(cluster, underway, member)?.into_iter();
            all.extend(proofs.map(|(measure, value)| Evidence {
                target: member.clone(),
                measure,
                value,
            }));
        }
        Ok(all)
    }

    /// What one target shows: what was measured, and how much of it.
    fn proofs(
        &self,
        cluster: &Cluster,
        underway: &Underway,
        member: &str,
    ) -> Result<Vec<(String, u64)>, ClusterError> {
        let id = underway.open.id;
        let lasted = u64::try_from(underway.since.elapsed().as_millis())
            .unwrap_or(u64::MAX)
            .max(1);
        let before = underway.before.get(member).copied().unwrap_or_default();
        let is_down = !cluster.member(member)?.is_alive();
        let (measure, value) = match &underway.fault {
            Fault::Kill | Fault::KillMachine | Fault::Stop => {
                ("ms down", if is_down { lasted } else { 0 })
            }
            Fault::PowerCut => ("ms without power", if is_down { lasted } else { 0 }),
            Fault::Pause => (
                "ms paused",
                process::paused_for(cluster, member, before, lasted)?,
            ),
            Fault::Upgrade => (
                "processes replaced",
                process::replaced(cluster, member, before)?,
            ),
            Fault::KillTasks { .. } => ("processes killed", before),
            Fault::Cpu { .. } => ("times throttled", limits::throttled(cluster, id, member)?),
            Fault::Memory { .. } => return Ok(vec![limits::refused(cluster, id, member, before)?]),
            Fault::Partition { .. } => ("packets dropped", network::dropped(cluster, id, member)?),
            Fault::Link { .. } => {
                return network::spoilt(
                    cluster,
                    member,
                    &underway.fault,
                    &self.told_of(id, member),
                );
            }
            Fault::Clock { .. } => ("ms off", clock::off(cluster, member, before)?),
            Fault::DiskFull => ("writes refused", disk::refuses(cluster, member)?),
            Fault::DiskSlow { kib_per_second } => (
                "ms for what a second should take",
                disk::time_to_write(cluster, id, member, *kib_per_second)?,
            ),
            Fault::DiskErrors => (
                "syncs failed",
                disk::injected_syncs(&self.told_of(id, member)),
            ),
            Fault::FsyncDelay { .. } => (
                "syncs delayed",
                disk::injected_syncs(&self.told_of(id, member)),
            ),
            Fault::TransferLeader | Fault::StopTasks { .. } | Fault::Drain | Fault::Wait => {
                return Ok(Vec::new());
            }
        };
        Ok(vec![(measure.to_owned(), value)])
    }
}
