//! Tracks which task changes still have to be reported to the control plane. A few reports can be in flight at once. Further
//! changes are merged into the next report, so memory stays bounded during a long outage.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost::Message as _;
use quorate_proto::agent as wire;

use crate::runtime::TaskId;

/// The maximum number of unacknowledged reports. The node acknowledges the last of them at once, and earlier reports with a heartbeat.
const IN_FLIGHT_MAX: usize = 8;
/// Encoded size at which a report is cut; the remaining tasks go into the next.
const REPORT_BYTES: usize = 1 << 20;

/// The reporting state of one session. Reports are never lost within a session.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    seq: u64,
    /// The last reported state of each task.
    reported: BTreeMap<TaskId, wire::TaskObserved>,
    /// The tasks that may have changed since the last report.
    unreported: BTreeSet<TaskId>,
    /// Reports that are not acknowledged, by number, with the tasks that they say are STOPPED.
    in_flight: VecDeque<(u64, Vec<TaskId>)>,
    /// The tasks that wait for proof of a leader, each with the number of the report whose commit is that proof.
    probes: BTreeMap<TaskId, Option<u64>>,
    /// The node has sent its full set, so the next report must cover all tasks.
    owes_full: bool,
    /// Whether the node's full set has arrived. Nothing is reported before that.
    is_open: bool,
}

impl Reporter {
    /// Resets the state when a session begins or ends. Reports of an earlier session do not count.
    pub(crate) fn reset(&mut self) {
        *self = Self::default();
    }

    /// Enables reporting after the node's full set has arrived. The first report covers all tasks.
    pub(crate) fn open(&mut self) {
        self.is_open = true;
        self.owes_full = true;
    }

    /// Puts the task into the next report even if it has not changed, to learn whether a leader commits that report.
    pub(crate) fn probe(&mut self, task: TaskId) {
        self.probes.entry(task).or_default();
    }

    /// The probed tasks whose report is among those up to `seq`.
    pub(crate) fn take_answered(&mut self, seq: u64) -> Vec<TaskId> {
        let answered = self
            .probes
            .extract_if(.., |_, sent| sent.is_some_and(|it| it <= seq));
        answered.map(|(task, _)| task).collect()
    }

    /// The report to send now, if any. `current` returns the state of the given tasks, or of all tasks for `None`.
    pub(crate) fn next(
        &mut self,
        touched: BTreeSet<TaskId>,
        current: impl FnOnce(Option<&BTreeSet<TaskId>>) -> BTreeMap<TaskId, wire::TaskObserved>,
    ) -> Option<wire::Report> {
        if !self.is_open {
            // The full set will be answered with all tasks.
            return None;
        }
        self.unreported.extend(touched);
        if self.in_flight.len() == IN_FLIGHT_MAX {
            return None;
        }
        let full = std::mem::take(&mut self.owes_full);
        let unreported = std::mem::take(&mut self.unreported);
        let mut tasks = current((!full).then_some(&unreported));
        for gone in unreported.iter().filter(|id| !tasks.contains_key(*id)) {
            self.reported.remove(gone);
        }
        tasks.retain(|id, observed| {
            let is_known = match self.reported.get(id) {
                Some(reported) => reported == observed,
                None => is_as_assigned(observed),
            };
            let has_unsent_probe = self.probes.get(id).is_some_and(Option::is_none);
            full || !is_known || has_unsent_probe
        });
        let mut bytes = 0;
        tasks.retain(|id, observed| {
            let fits = bytes < REPORT_BYTES;
            bytes += observed.encoded_len();
            if !fits {
                self.unreported.insert(*id);
            }
            fits
        });
        if tasks.is_empty() && !full {
            return None;
        }
        self.seq += 1;
        let mut has_probe = false;
        for (_, sent) in self
            .probes
            .iter_mut()
            .filter(|(id, sent)| sent.is_none() && tasks.contains_key(id))
        {
            *sent = Some(self.seq);
            has_probe = true;
        }
        let stopped = tasks.iter().filter(|(_, task)| task.status == "STOPPED");
        let stopped = stopped.map(|(id, _)| *id).collect();
        self.in_flight.push_back((self.seq, stopped));
        let report = wire::Report {
            seq: self.seq,
            tasks: tasks.values().cloned().collect(),
            full: full && self.unreported.is_empty(),
            // The node may then delay its acknowledgement until the next heartbeat.
            goes_on: self.in_flight.len() < IN_FLIGHT_MAX && !has_probe,
        };
        self.reported.extend(tasks);
        Some(report)
    }

    /// Records that the reports up to `seq` are committed. Returns the tasks that they reported as STOPPED.
    pub(crate) fn acknowledge(&mut self, seq: u64) -> Vec<TaskId> {
        let later = self.in_flight.partition_point(|(number, _)| *number <= seq);
        let committed = self.in_flight.drain(..later);
        committed.flat_map(|(_, stopped)| stopped).collect()
    }
}

/// Whether the task has made no progress yet. The control plane assumes this state, so reporting it would waste a Raft log entry.
fn is_as_assigned(observed: &wire::TaskObserved) -> bool {
    let is_nothing = |container: &wire::ContainerObserved| {
        container.status == "PENDING" && container.runtime_id.is_empty()
    };
    observed.status == "PENDING" && observed.containers.iter().all(is_nothing)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn id(digit: &str) -> TaskId {
        TaskId::parse(&digit.repeat(32)).unwrap()
    }

    /// A stand-in for the current state of the requested tasks. Each task is named by a digit.
    fn tasks(
        all: &[(&str, &str)],
    ) -> impl FnOnce(Option<&BTreeSet<TaskId>>) -> BTreeMap<TaskId, wire::TaskObserved> {
        move |asked: Option<&BTreeSet<TaskId>>| {
            let all = all.iter().map(|(digit, status)| {
                let observed = wire::TaskObserved {
                    status: (*status).to_owned(),
                    ..Default::default()
                };
                (id(digit), observed)
            });
            all.filter(|(id, _)| asked.is_none_or(|asked| asked.contains(id)))
                .collect()
        }
    }

    #[test]
    fn reports_go_on_without_acknowledgements_up_to_a_limit() {
        let mut reporter = Reporter::default();
        let touched = || BTreeSet::from([id("a")]);
        let early = reporter.next(touched(), tasks(&[("a", "PENDING")]));
        assert!(early.is_none(), "before the full set nothing is said");
        reporter.open();
        let first = reporter.next(BTreeSet::new(), tasks(&[("a", "PENDING")]));
        let first = first.unwrap();
        assert_eq!((first.seq, first.full, first.tasks.len()), (1, true, 1));
        for seq in 2..=IN_FLIGHT_MAX as u64 {
            let status = if seq % 2 == 0 { "STOPPED" } else { "RUNNING" };
            let next = reporter.next(touched(), tasks(&[("a", status)])).unwrap();
            assert_eq!((next.seq, next.full), (seq, false));
            assert_eq!(next.goes_on, seq < IN_FLIGHT_MAX as u64);
        }
        let beyond = reporter.next(touched(), tasks(&[("a", "RUNNING")]));
        assert!(beyond.is_none(), "as many are under way as may be");

        assert!(reporter.acknowledge(1).is_empty(), "it was PENDING then");
        assert_eq!(reporter.acknowledge(3), [id("a")]);
        let next = reporter.next(BTreeSet::new(), tasks(&[("a", "RUNNING")]));
        let next = next.unwrap();
        assert_eq!((next.seq, next.tasks.len()), (IN_FLIGHT_MAX as u64 + 1, 1));
        let again = reporter.next(touched(), tasks(&[("a", "RUNNING")]));
        assert!(again.is_none(), "nothing new");
    }

    #[test]
    fn a_task_of_which_nothing_has_come_yet_is_not_spoken_of() {
        let mut reporter = Reporter::default();
        let touched = || BTreeSet::from([id("a")]);
        reporter.open();
        reporter.next(BTreeSet::new(), tasks(&[])).unwrap();
        reporter.acknowledge(1);
        let nothing = reporter.next(touched(), tasks(&[("a", "PENDING")]));
        assert!(nothing.is_none());
        let reported = reporter
            .next(touched(), tasks(&[("a", "RUNNING")]))
            .unwrap();
        assert_eq!((reported.full, reported.tasks.len()), (false, 1));
    }

    #[test]
    fn a_task_that_was_gone_and_is_back_is_told_anew() {
        let mut reporter = Reporter::default();
        let touched = || BTreeSet::from([id("a")]);
        let both = [("a", "RUNNING"), ("b", "RUNNING")];
        reporter.open();
        reporter.next(BTreeSet::new(), tasks(&both)).unwrap();
        reporter.acknowledge(1);
        let gone = reporter.next(touched(), tasks(&both[1..]));
        assert!(gone.is_none(), "that it is gone is not said");
        let back = reporter.next(touched(), tasks(&both)).unwrap();
        assert_eq!((back.full, back.tasks.len()), (false, 1));
    }

    #[test]
    fn an_empty_full_report_is_said_too() {
        let mut reporter = Reporter::default();
        reporter.open();
        let report = reporter.next(BTreeSet::new(), tasks(&[]));
        assert!(report.unwrap().full);
    }
}
