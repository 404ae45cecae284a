//! A unit test harness that feeds a handwritten history to one invariant.

use std::collections::BTreeMap;

use quorate_core::ids::NodeId;
use serde_json::Value;

use super::{Context, Invariant, NodeView, Seen, Violation};
use crate::history::{Call, ContainerNow, Event, NodeSaid, What};

/// The invariant under test, a fake clock, and the violations reported so far.
pub(crate) struct Harness {
    invariant: Box<dyn Invariant>,
    at_us: u64,
    reached: u64,
    calls: Vec<Call>,
    broken: Vec<Violation>,
    looked: u64,
}

impl Harness {
    /// Creates a harness for `invariant`.
    pub(crate) fn new(invariant: impl Invariant + 'static) -> Self {
        Self {
            invariant: Box::new(invariant),
            at_us: 0,
            reached: 0,
            calls: Vec::new(),
            broken: Vec::new(),
            looked: 0,
        }
    }

    /// Records that some node has applied the log up to `index`.
    pub(crate) fn reach(&mut self, index: u64) {
        self.reached = self.reached.max(index);
    }

    fn show(&mut self, seen: &Seen<'_>) {
        let mut context = Context {
            at_us: self.at_us,
            reached: self.reached,
            invariant: "it",
            broken: &mut self.broken,
            looked: &mut self.looked,
        };
        self.invariant.see(seen, &mut context);
    }

    pub(crate) fn event(&mut self, what: What) -> Event {
        self.at_us += 1;
        let event = Event {
            at_us: self.at_us,
            what,
        };
        self.show(&Seen::Event(&event));
        event
    }

    /// Records that a container started, or that it exited if `starts` is false.
    pub(crate) fn container(&mut self, host: u32, id: &str, task: &str, starts: bool) {
        self.event(What::Container {
            host,
            id: id.into(),
            instance: "mi-1".into(),
            task: task.into(),
            name: "main".into(),
            fencing: 1,
            now: match starts {
                true => ContainerNow::Started,
                false => ContainerNow::Ended { code: Some(0) },
            },
        });
    }

    /// Sends a request from client 1 to a node and returns the call's id.
    pub(crate) fn call(&mut self, node: u64, operation: &str, body: Value) -> u64 {
        let number = self.calls.len() as u64;
        let event = self.event(What::Invoke {
            call: number,
            client: 1,
            node: NodeId(node),
            operation: operation.into(),
            intent: format!("w{number}"),
            body,
        });
        self.calls.extend(Call::begun(&event));
        number
    }

    /// Advances the clock.
    pub(crate) fn wait_s(&mut self, seconds: u64) {
        self.at_us += seconds * 1_000_000;
    }

    pub(crate) fn answer(&mut self, call: u64, status: u16, body: Value) {
        self.end_call(call, status, body, None);
    }

    /// Completes a call successfully, with a response at log index `index`.
    pub(crate) fn answer_at(&mut self, call: u64, index: u64, body: Value) {
        self.end_call(call, 200, body, Some(index));
    }

    /// Records a request followed by its successful response.
    pub(crate) fn complete_call(
        &mut self,
        node: u64,
        operation: &str,
        input: Value,
        index: u64,
        output: Value,
    ) {
        let call = self.call(node, operation, input);
        self.answer_at(call, index, output);
    }

    fn end_call(&mut self, call: u64, status: u16, body: Value, index: Option<u64>) {
        self.at_us += 1;
        let place = usize::try_from(call).unwrap();
        self.calls[place].end(self.at_us, status, body, index);
        let call = self.calls[place].clone();
        self.show(&Seen::Answer(&call));
    }

    pub(crate) fn status(&mut self, view: NodeView) {
        self.at_us += 1;
        self.show(&Seen::Status(&view));
    }

    pub(crate) fn end(&mut self) {
        self.show(&Seen::Ended);
    }

    /// Asserts that the invariant made at least one check and found no violation.
    pub(crate) fn assert_kept(&self) {
        assert_eq!(self.broken, []);
        assert!(self.looked > 0, "the invariant made no checks");
    }

    pub(crate) fn assert_broken(&self, how: &str) {
        let found = self.broken.iter().any(|one| one.what.contains(how));
        assert!(found, "{how:?} is not in {:?}", self.broken);
    }
}

/// The status of a healthy node in term 1, with node 1 as the leader.
pub(crate) fn view(node: u64, index: u64) -> NodeView {
    let all = (1..=3).map(|node| (NodeId(node), index));
    NodeView {
        node: NodeId(node),
        incarnation: 1,
        term: 1,
        leader: Some(NodeId(1)),
        is_leader: node == 1,
        voters: Some(3),
        last_index: index,
        committed_index: index,
        applied_index: index,
        snapshot_index: 0,
        matched: match node {
            1 => all.collect(),
            _ => BTreeMap::new(),
        },
    }
}

/// The status of a healthy node in term 1, in the form that real runs record.
pub(crate) fn said(node: u64, index: u64) -> NodeSaid {
    NodeSaid {
        node: NodeId(node),
        asked_us: 0,
        incarnation: 1,
        term: 1,
        is_leader: node == 1,
        last_index: index,
        applied_index: index,
        digest: None,
    }
}
