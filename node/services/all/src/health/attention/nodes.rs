//! Attention items for nodes, based on what each node reports about its health, disk, certificate and backups.

use quorate_proto::peer::{BackupStatus, StatusReply};

use super::{Condition, Item, SubjectKind, expiry, span};

/// A disk is reported when less than a tenth of it is free, unless at least this many bytes are free.
const DISK_FREE_ENOUGH: u64 = 20 << 30;
/// A backup is overdue after two intervals plus this time, which allows for writing it.
const BACKUP_GRACE_MS: u64 = 300_000;

/// How long the deletion of logs is reported.
const EVICTION_SHOWN_MS: u64 = 86_400_000;

/// One member of the control plane.
#[derive(Clone, Debug, Default)]
pub struct NodeReport {
    /// Its id.
    pub id: u64,
    /// Where other nodes reach it.
    pub peer_address: String,
    /// `None` if it does not answer.
    pub status: Option<StatusReply>,
    /// The problems that make the node unfit to lead.
    pub issues: Vec<String>,
    /// Whether it is a voter, and not a learner.
    pub votes: bool,
}

pub(super) fn two_voters(nodes: &[NodeReport]) -> Option<Item> {
    let detail = "Only two nodes vote, so the control plane stops if either node fails. Add a third node: quorate token create --role node";
    (nodes.iter().filter(|it| it.votes).count() == 2).then(|| {
        Item::new(
            SubjectKind::Node,
            "control plane",
            Condition::warning("Two voters", detail),
        )
    })
}

pub(super) fn items(node: &NodeReport) -> Vec<Item> {
    let item = |kind, condition| Item::new(kind, format!("node {}", node.id), condition);
    let Some(status) = &node.status else {
        let detail = format!(
            "The node does not answer at {}. Start it, or replace it.",
            node.peer_address
        );
        return vec![item(
            SubjectKind::Node,
            Condition::problem("Unreachable", detail),
        )];
    };
    let issues = (!node.issues.is_empty()).then(|| {
        Condition::warning(
            "Degraded",
            format!("The node has a {}.", node.issues.join(" and a ")),
        )
    });
    let validity = status
        .certificate
        .as_ref()
        .map(|it| (it.not_before_s, it.not_after_s));
    let certificate =
        validity.and_then(|validity| expiry(validity, (status.wall_ms / 1000).cast_signed()));
    let certificate = certificate.map(|it| Condition {
        detail: it.detail + " Replace the file in tls-cert.",
        ..it
    });
    let of_node = [issues, disk(status), evicted_logs(status), certificate]
        .into_iter()
        .flatten();
    let backup = status.backup.as_ref().and_then(|it| backup(it, status));
    let of_node = of_node.map(|condition| item(SubjectKind::Node, condition));
    of_node
        .chain(backup.map(|it| item(SubjectKind::Backup, it)))
        .collect()
}

fn disk(status: &StatusReply) -> Option<Condition> {
    let (free, total) = (status.disk_free_bytes, status.disk_total_bytes);
    (free < DISK_FREE_ENOUGH.min(total / 10)).then(|| {
        let (free, total) = (free >> 20, total >> 20);
        let detail = format!("The disk of its data directory has {free} of {total} MiB free. A node stops when this disk is full, so free some space.");
        Condition::warning("Disk filling", detail)
    })
}

fn evicted_logs(status: &StatusReply) -> Option<Condition> {
    let at_ms = u64::try_from(status.logs_evicted_at_ms)
        .ok()
        .filter(|at| *at > 0)?;
    (status.wall_ms.saturating_sub(at_ms) < EVICTION_SHOWN_MS).then(|| {
        Condition::problem(
            "Logs deleted",
            "Within the last day, the node deleted the oldest logs of its largest group before their retention had ended. \
             Raise the node setting logs-mib, free disk space, or shorten that group's retention.",
        )
    })
}

fn backup(backup: &BackupStatus, node: &StatusReply) -> Option<Condition> {
    let directory = &backup.directory;
    if !backup.error.is_empty() {
        let detail = format!("The last backup to {directory} failed: {}", backup.error);
        return Some(Condition::problem("Failed", detail));
    }
    let current_at_ms = Some(backup.checked_at_ms).filter(|at| *at > 0);
    let age_ms = node
        .wall_ms
        .saturating_sub(current_at_ms.unwrap_or(node.started_at_ms));
    // Older releases do not say their interval.
    let is_old = backup.every_ms > 0
        && age_ms
            > backup
                .every_ms
                .saturating_mul(2)
                .saturating_add(BACKUP_GRACE_MS);
    is_old.then(|| {
        Condition::warning(
            "Old",
            format!("No backup was written to {directory} for {}.", span(age_ms)),
        )
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::peer::Validity;

    use super::*;

    #[test]
    fn each_fault_of_a_node_is_one_item() {
        const DAY_MS: u64 = 86_400_000;
        let statuses = |change: fn(&mut StatusReply)| {
            let mut status = StatusReply {
                wall_ms: 100 * DAY_MS,
                disk_free_bytes: 5 << 30,
                disk_total_bytes: 10 << 30,
                certificate: Some(Validity {
                    not_before_s: 0,
                    not_after_s: 365 * 86_400,
                }),
                backup: Some(BackupStatus {
                    checked_at_ms: 99 * DAY_MS,
                    every_ms: DAY_MS,
                    ..BackupStatus::default()
                }),
                ..StatusReply::default()
            };
            change(&mut status);
            let node = NodeReport {
                status: Some(status),
                ..NodeReport::default()
            };
            Vec::from_iter(items(&node).iter().map(|item| item.condition.status))
        };
        assert_eq!(statuses(|_| {}), [""; 0]);
        assert_eq!(
            statuses(|it| it.disk_free_bytes = 1 << 29),
            ["Disk filling"]
        );
        assert_eq!(
            statuses(|it| it.logs_evicted_at_ms = it.wall_ms.cast_signed()),
            ["Logs deleted"]
        );
        assert_eq!(statuses(|it| it.logs_evicted_at_ms = 1), [""; 0]);
        assert_eq!(statuses(|it| it.wall_ms = 102 * DAY_MS), ["Old"]);
        assert_eq!(
            statuses(|it| it.wall_ms = 350 * DAY_MS),
            ["Expiring", "Old"]
        );
        assert_eq!(statuses(|it| it.wall_ms = 366 * DAY_MS), ["Expired", "Old"]);
        assert_eq!(
            statuses(|it| it.backup.get_or_insert_default().error = "full".into()),
            ["Failed"]
        );
        assert_eq!(
            items(&NodeReport::default())[0].condition.status,
            "Unreachable"
        );
    }
}
