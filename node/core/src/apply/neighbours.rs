//! Records which neighbours an instance no longer reaches, and marks the tasks of an unreachable instance as suspected.

use super::Applier;
use crate::command::{Change, Rejection, Reply};
use crate::ids::{InstanceId, SessionId};
use crate::state::Task;

impl Applier<'_> {
    /// Stores the instances that no longer answer the pings of `id`. With these reports, the leader detects a failed machine early.
    pub(super) fn report_neighbours(
        &mut self,
        id: InstanceId,
        session: SessionId,
        silent: &[InstanceId],
    ) -> Result<Reply, Rejection> {
        let mut instance = self.instance_in_session(id, session)?.clone();
        if instance.silent_neighbours != silent {
            instance.silent_neighbours = silent.to_vec();
            self.state.put_instance(instance);
            self.touch(Change::Instance(id));
        }
        Ok(Reply::Done)
    }

    /// Disconnects an instance from which neither the nodes nor its neighbours hear. Its stateless service tasks are marked as lost,
    /// so that they are replaced at once. `suspected_at` records that the loss is only presumed: the tasks may still be running.
    pub(super) fn suspect_tasks(
        &mut self,
        id: InstanceId,
        session: SessionId,
    ) -> Result<Reply, Rejection> {
        self.disconnect(id, session)?;
        let tasks: Vec<Task> = self.state.tasks_to_suspect(&id).cloned().collect();
        for mut task in tasks {
            self.note_loss(&task);
            task.suspected_at = Some(self.now);
            self.set_lost(task, Some(self.now));
        }
        Ok(Reply::Done)
    }
}
