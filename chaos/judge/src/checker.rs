//! Checks the history of a real run: feeds its events to every invariant in time order and collects the results in a [`Verdict`].

use std::collections::HashMap;

use quorate_core::ids::NodeId;

use crate::history::{Call, Event, NodeSaid, What};
use crate::invariants::{Context, Invariant, NodeView, Seen, TABLE, Violation};
use crate::verdict::{About, Counts, InvariantResult, Verdict};

/// The most violations kept per invariant. A thousand violations of one invariant usually have a single cause.
const FINDINGS_KEPT: usize = 20;

/// Checks a history against all invariants. Call [`Checker::take`] for each event, then [`Checker::close`].
pub struct Checker {
    entries: Vec<Entry>,
    open: HashMap<u64, Call>,
    /// The highest log index seen in any response or node status, as `(at_us, index)` pairs. Both parts increase.
    reached: Vec<(u64, u64)>,
    about: About,
    counts: Counts,
    last_us: u64,
}

/// An invariant and its result so far.
struct Entry {
    invariant: Box<dyn Invariant>,
    ruling: InvariantResult,
}

impl Default for Checker {
    fn default() -> Self {
        Self::new(0)
    }
}

impl Checker {
    fn new(seed: u64) -> Self {
        let entries = TABLE.iter().map(|row| Entry {
            invariant: (row.make)(seed),
            ruling: InvariantResult {
                name: row.name,
                says: row.says,
                leaves_out: row.leaves_out,
                looked: 0,
                passed_over: 0,
                lacks_hosts: false,
                broken: 0,
                findings: Vec::new(),
            },
        });
        Self {
            entries: entries.collect(),
            open: HashMap::new(),
            reached: Vec::new(),
            about: About::default(),
            counts: Counts::default(),
            last_us: 0,
        }
    }

    /// Processes the next event of the history.
    pub fn take(&mut self, event: Event) {
        if let What::Run { seed, .. } = &event.what {
            *self = Self::new(*seed);
        }
        self.last_us = self.last_us.max(event.at_us);
        self.about.take(&event);
        self.counts.take(&event);
        if let What::Return { .. } = event.what {
            self.take_answer(event);
            return;
        }
        if let Some(call) = Call::begun(&event) {
            self.open.insert(call.id, call);
        } else if let What::Unknown { call } | What::NotSent { call } = &event.what {
            self.open.remove(call);
        }
        self.dispatch(event.at_us, None, &Seen::Event(&event));
        if let What::NodeSaid(status) = &event.what {
            // The node is only required to have the entries that had been observed before its status was requested.
            let before = self
                .reached
                .partition_point(|(at_us, _)| *at_us < status.asked_us);
            let floor = before
                .checked_sub(1)
                .map_or(0, |place| self.reached[place].1);
            self.dispatch(event.at_us, Some(floor), &Seen::Status(&view(status)));
            self.reach(event.at_us, status.applied_index);
        }
    }

    fn take_answer(&mut self, event: Event) {
        let What::Return {
            call,
            status,
            body,
            index,
        } = event.what
        else {
            unreachable!("the caller passes only Return events")
        };
        if let Some(mut call) = self.open.remove(&call) {
            call.end(event.at_us, status, body, index);
            self.counts.take_answer(&call);
            self.dispatch(event.at_us, None, &Seen::Answer(&call));
            self.reach(event.at_us, index.unwrap_or_default());
        }
    }

    fn reach(&mut self, at_us: u64, index: u64) {
        if self.reached.last().is_none_or(|(_, known)| *known < index) {
            self.reached.push((at_us, index));
        }
    }

    fn dispatch(&mut self, at_us: u64, reached: Option<u64>, seen: &Seen<'_>) {
        let newest = self.reached.last().map_or(0, |(_, index)| *index);
        for Entry { invariant, ruling } in &mut self.entries {
            let mut broken: Vec<Violation> = Vec::new();
            let mut context = Context {
                at_us,
                reached: reached.unwrap_or(newest),
                invariant: ruling.name,
                broken: &mut broken,
                looked: &mut ruling.looked,
            };
            invariant.see(seen, &mut context);
            if broken.is_empty() {
                continue;
            }
            ruling.broken += broken.len() as u64;
            ruling.findings.extend(broken);
            ruling.findings.sort_by_key(|one| one.at);
            ruling.findings.truncate(FINDINGS_KEPT);
        }
    }

    /// Runs the end-of-run checks and returns the verdict.
    #[must_use]
    pub fn close(mut self) -> Verdict {
        self.dispatch(self.last_us, None, &Seen::Ended);
        self.counts.unanswered += self.open.len() as u64;
        let hides_containers = self.about.hides_containers;
        let rulings = self.entries.into_iter().map(|entry| InvariantResult {
            passed_over: entry.invariant.passed_over(),
            lacks_hosts: hides_containers && entry.invariant.looks_at_hosts(),
            ..entry.ruling
        });
        Verdict {
            about: self.about,
            lasted_s: self.last_us as f64 / 1e6,
            counts: self.counts,
            rulings: rulings.collect(),
        }
    }
}

/// Converts a recorded node status for the invariants. Fields that were not recorded get values that cannot cause a violation.
fn view(status: &NodeSaid) -> NodeView {
    NodeView {
        node: status.node,
        incarnation: status.incarnation,
        term: status.term,
        leader: status.is_leader.then_some(status.node),
        is_leader: status.is_leader,
        voters: None,
        last_index: status.last_index,
        committed_index: status.applied_index,
        applied_index: status.applied_index,
        snapshot_index: 0,
        matched: std::collections::BTreeMap::<NodeId, u64>::new(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::history::Phase;

    /// Builds a history in which client 1 calls nodes and receives responses.
    #[derive(Default)]
    struct TestHistory {
        checker: Checker,
        at_us: u64,
    }

    impl TestHistory {
        fn record(&mut self, what: What) {
            self.at_us += 1000;
            let at_us = self.at_us;
            self.checker.take(Event { at_us, what });
        }

        fn call(&mut self, node: u64, operation: &str, body: Value, index: u64, answer: Value) {
            let call = self.at_us;
            self.record(What::Invoke {
                call,
                client: 1,
                node: NodeId(node),
                operation: operation.into(),
                intent: "w1".into(),
                body,
            });
            self.record(What::Return {
                call,
                status: 200,
                body: answer,
                index: Some(index),
            });
        }
    }

    #[test]
    fn the_verdict_counts_calls_and_checks() {
        let mut history = TestHistory::default();
        history.record(What::Run {
            name: "small".into(),
            seed: 7,
            repeat: "quorate-chaos run small --seed 7".into(),
            nodes: 3,
            agents: 1,
            began_at: 0,
            hides_containers: false,
        });
        history.call(
            1,
            "CreateCluster",
            json!({ "clusterName": "c0" }),
            4,
            json!({ "cluster": { "clusterArn": "cluster/c0" } }),
        );
        let phase = Phase::AtRest;
        history.record(What::Phase { phase });
        history.call(2, "ListTasks", json!({}), 5, json!({ "taskArns": [] }));
        let verdict = history.checker.close();
        assert!(verdict.is_kept(), "{verdict}");
        assert_eq!((verdict.counts.calls, verdict.counts.succeeded), (2, 2));
        assert_eq!(verdict.about.name, "small");
        let looked = |name: &str| {
            verdict
                .rulings
                .iter()
                .find(|one| one.name == name)
                .unwrap()
                .looked
        };
        assert_eq!((looked("I2 answers"), looked("I6 twins")), (2, 0));
    }

    #[test]
    fn a_leader_needs_only_the_entries_seen_before_the_poll() {
        let status = |asked_us: u64| {
            What::NodeSaid(NodeSaid {
                node: NodeId(2),
                asked_us,
                incarnation: 1,
                term: 3,
                is_leader: true,
                last_index: 8,
                applied_index: 8,
                digest: None,
            })
        };
        for (asked_us, is_kept) in [(1000, true), (9000, false)] {
            let mut history = TestHistory::default();
            history.call(1, "ListTasks", json!({}), 9, json!({}));
            history.record(status(asked_us));
            assert_eq!(history.checker.close().is_kept(), is_kept);
        }
    }
}
