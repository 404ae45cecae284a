//! Records when nodes and agents start and exit. Reads each member's process from the cluster's state file, and checks whether it is alive.

use std::path::PathBuf;
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_judge::history::{Recorder, What};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cluster::{Cluster, ProcessId, Role};

const EVERY: Duration = Duration::from_millis(200);

/// A member and the process that it had at the previous poll.
struct Incarnation {
    name: String,
    role: Role,
    process: Option<ProcessId>,
}

/// Polls all members until `stopped` is set.
pub(super) async fn watch_all(
    directory: PathBuf,
    recorder: Recorder,
    mut stopped: watch::Receiver<bool>,
) {
    let mut incarnations: Vec<Incarnation> = Vec::new();
    while !*stopped.borrow() {
        // The state file may be in the middle of being replaced. The next poll tries again.
        if let Ok(cluster) = Cluster::open(&directory) {
            for member in cluster.members() {
                let process = member.process.filter(|process| process.is_alive());
                let place = incarnations
                    .iter()
                    .position(|incarnation| incarnation.name == member.name);
                let place = place.unwrap_or_else(|| {
                    incarnations.push(Incarnation {
                        name: member.name.clone(),
                        role: member.role,
                        process: None,
                    });
                    incarnations.len() - 1
                });
                let events = incarnations[place].update(process);
                events.into_iter().for_each(|what| recorder.note(what));
            }
        }
        tokio::select! {
            () = sleep(EVERY) => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }
}

impl Incarnation {
    /// Stores the member's current process, and returns the exit and start events that the change implies.
    fn update(&mut self, process: Option<ProcessId>) -> Vec<What> {
        let before = std::mem::replace(&mut self.process, process);
        if before == process {
            return Vec::new();
        }
        let number: u32 = self.name[1..].parse().unwrap_or_default();
        let node = NodeId(number.into());
        let (up, down) = match self.role {
            Role::Node => (What::NodeUp { node }, What::NodeDown { node }),
            Role::Agent => (
                What::AgentUp { host: number },
                What::AgentDown { host: number },
            ),
        };
        let ended = before.map(|_| down);
        ended.into_iter().chain(process.map(|_| up)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_records_an_exit_and_then_a_start() {
        let mut incarnation = Incarnation {
            name: "n2".into(),
            role: Role::Node,
            process: None,
        };
        let process = |pid| Some(ProcessId { pid, started: 1 });
        let node = NodeId(2);
        assert_eq!(incarnation.update(process(7)), [What::NodeUp { node }]);
        assert_eq!(incarnation.update(process(7)), []);
        assert_eq!(
            incarnation.update(process(8)),
            [What::NodeDown { node }, What::NodeUp { node }]
        );
        assert_eq!(incarnation.update(None), [What::NodeDown { node }]);
    }
}
