//! Measures a fault's effect on each target while the fault is still active.
//!
//! Each requested effect is measured separately. For example, a link fault with latency and loss must both delay and drop packets.

use super::{API, ActiveFault, Evidence, Fault, Injector, clock, disk, limits, network, process};
use crate::cluster::{Cluster, ClusterError};

impl Injector {
    /// Measures the fault's effect on all its targets.
    pub(super) fn evidence(
        &self,
        cluster: &Cluster,
        underway: &ActiveFault,
    ) -> Result<Vec<Evidence>, ClusterError> {
        if let Some(count) = underway.before.get(API) {
            let measure = match &underway.fault {
                Fault::TransferLeader => "leadership transfer",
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

    /// Measures the fault's effect on one member. Returns pairs of a label and a value.
    fn proofs(
        &self,
        cluster: &Cluster,
        underway: &ActiveFault,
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
            Fault::Memory { .. } => {
                return Ok(vec![limits::memory_limit_hits(
                    cluster, id, member, before,
                )?]);
            }
            Fault::Partition { .. } => ("packets dropped", network::dropped(cluster, id, member)?),
            Fault::Link { .. } => {
                return network::link_evidence(
                    cluster,
                    member,
                    &underway.fault,
                    &self.helper_file(id, member),
                );
            }
            Fault::Clock { .. } => (
                "ms of clock offset",
                clock::measured_offset(cluster, member, before)?,
            ),
            Fault::DiskFull => ("writes refused", disk::refuses(cluster, member)?),
            Fault::DiskSlow { kib_per_second } => (
                "ms to write one second's quota",
                disk::time_to_write(cluster, id, member, *kib_per_second)?,
            ),
            Fault::DiskErrors => (
                "syncs failed",
                disk::injected_syncs(&self.helper_file(id, member)),
            ),
            Fault::FsyncDelay { .. } => (
                "syncs delayed",
                disk::injected_syncs(&self.helper_file(id, member)),
            ),
            Fault::TransferLeader | Fault::StopTasks { .. } | Fault::Drain | Fault::Wait => {
                return Ok(Vec::new());
            }
        };
        Ok(vec![(measure.to_owned(), value)])
    }
}
