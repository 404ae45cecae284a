//! The agent sessions on this node, and the changes that each has yet to process.
//!
//! Wake-ups are summaries, not a queue: each session has one set of changed tasks, which above a limit becomes "everything".

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::Change;
use quorate_core::ids::{InstanceId, TaskId};
use tokio::sync::Notify;

/// The most changed tasks that are remembered for one conversation. Beyond this, checking all tasks of the instance is cheaper.
const TASKS_NOTED: usize = 1000;

/// What changed for one conversation.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PendingChanges {
    /// The changes are unknown: check everything.
    pub(super) everything: bool,
    /// Whether the instance itself changed.
    pub(super) instance: bool,
    /// Whether the members of the control plane changed.
    pub(super) nodes: bool,
    /// The instance's tasks that changed.
    pub(super) tasks: BTreeSet<TaskId>,
}

impl PendingChanges {
    fn note(&mut self, task: TaskId) {
        if self.tasks.len() < TASKS_NOTED {
            self.tasks.insert(task);
        } else {
            self.everything = true;
        }
    }
}

/// The conversations on this node. Clones share the list.
#[derive(Clone, Default)]
pub(super) struct Roster(Arc<Mutex<BTreeMap<InstanceId, Vec<Arc<Mailbox>>>>>);

#[derive(Default)]
struct Mailbox {
    pending_changes: Mutex<PendingChanges>,
    changed: Notify,
}

impl Mailbox {
    fn put(&self, write: impl FnOnce(&mut PendingChanges)) {
        write(&mut self.pending_changes.lock());
        self.changed.notify_one();
    }
}

impl Roster {
    /// Adds a conversation with the agent of `instance`. Dropping the returned value removes it.
    pub(super) fn enter(&self, instance: InstanceId) -> RosterEntry {
        let mailbox = Arc::new(Mailbox::default());
        let mut list = self.0.lock();
        list.entry(instance).or_default().push(Arc::clone(&mailbox));
        metrics::gauge!("quorate_agents_connected").increment(1.0);
        RosterEntry {
            roster: self.clone(),
            instance,
            mailbox,
        }
    }

    /// Notifies each session of its own `changes`. A task's change that the agent itself reported is skipped, because it would wake the session for
    /// nothing.
    pub(super) fn notify(&self, changes: &[Change], needs_delivery: impl Fn(&TaskId) -> bool) {
        let list = self.0.lock();
        let at = |instance: &InstanceId| list.get(instance).into_iter().flatten();
        for change in changes {
            match change {
                Change::Task { task, instance } => {
                    at(instance)
                        .filter(|_| needs_delivery(task))
                        .for_each(|mailbox| {
                            mailbox.put(|pending_changes| pending_changes.note(*task));
                        });
                }
                Change::Instance(instance) => {
                    at(instance).for_each(|mailbox| {
                        mailbox.put(|pending_changes| pending_changes.instance = true);
                    });
                }
                Change::Node(_) => {
                    let all = list.values().flatten();
                    all.for_each(|mailbox| {
                        mailbox.put(|pending_changes| pending_changes.nodes = true);
                    });
                }
                Change::Cluster(_)
                | Change::Definition(_)
                | Change::Service(_)
                | Change::Provider(_)
                | Change::Waiting(_) => {}
            }
        }
    }

    /// Tells all conversations that anything may have changed.
    pub(super) fn notify_all(&self) {
        let list = self.0.lock();
        let all = list.values().flatten();
        all.for_each(|mailbox| mailbox.put(|pending_changes| pending_changes.everything = true));
    }
}

/// A conversation's place in the roster.
pub(super) struct RosterEntry {
    roster: Roster,
    instance: InstanceId,
    mailbox: Arc<Mailbox>,
}

impl RosterEntry {
    /// Waits for changes, and takes all of them. Cancel-safe.
    pub(super) async fn pending_changes(&self) -> PendingChanges {
        loop {
            self.mailbox.changed.notified().await;
            // `notify` holds this lock for a whole log entry, so the end of a task and its replacement are taken together.
            let _list = self.roster.0.lock();
            let pending_changes = std::mem::take(&mut *self.mailbox.pending_changes.lock());
            if pending_changes != PendingChanges::default() {
                return pending_changes;
            }
        }
    }
}

impl Drop for RosterEntry {
    fn drop(&mut self) {
        let mut list = self.roster.0.lock();
        if let Some(mailboxes) = list.get_mut(&self.instance) {
            mailboxes.retain(|mailbox| !Arc::ptr_eq(mailbox, &self.mailbox));
            if mailboxes.is_empty() {
                list.remove(&self.instance);
            }
        }
        metrics::gauge!("quorate_agents_connected").decrement(1.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(number: u128, instance: u128) -> Change {
        Change::Task {
            task: TaskId::from_u128(number),
            instance: InstanceId::from_u128(instance),
        }
    }

    #[tokio::test]
    async fn each_session_gets_only_its_own_changes_and_all_at_once() {
        let roster = Roster::default();
        let mine = roster.enter(InstanceId::from_u128(1));
        let other = roster.enter(InstanceId::from_u128(2));
        roster.notify(&[task(7, 1), task(8, 2)], |_| true);
        let instance = Change::Instance(InstanceId::from_u128(1));
        let needs_delivery = |task: &TaskId| task.as_u128() != 10;
        roster.notify(&[task(9, 1), task(10, 1), instance], needs_delivery);
        let pending_changes = mine.pending_changes().await;
        let tasks: Vec<_> = pending_changes
            .tasks
            .iter()
            .map(|id| id.as_u128())
            .collect();
        assert_eq!(
            (tasks, pending_changes.instance, pending_changes.everything),
            (vec![7, 9], true, false)
        );
        assert_eq!(other.pending_changes().await.tasks.len(), 1);
    }

    #[tokio::test]
    async fn too_much_news_becomes_everything() {
        let roster = Roster::default();
        let mine = roster.enter(InstanceId::from_u128(1));
        let changes: Vec<_> = (0..=TASKS_NOTED as u128).map(|n| task(n, 1)).collect();
        roster.notify(&changes, |_| true);
        assert!(mine.pending_changes().await.everything);
        roster.notify_all();
        assert!(mine.pending_changes().await.everything);
    }

    #[test]
    fn a_removed_node_is_not_listed() {
        let roster = Roster::default();
        let (old, new) = (
            roster.enter(InstanceId::from_u128(1)),
            roster.enter(InstanceId::from_u128(1)),
        );
        drop(old);
        assert_eq!(roster.0.lock().values().flatten().count(), 1);
        drop(new);
        assert!(roster.0.lock().is_empty());
    }
}
