//! Records every state that any node has published, by applied index, and which node published which states.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_core::State;
use quorate_core::ids::{ClusterName, DefinitionId, InstanceId, NodeId, ServiceKey, TaskId};

/// All states published so far. States share structure, so each additional state costs only the memory of its changes.
#[derive(Default)]
pub struct Timeline {
    states: BTreeMap<u64, Arc<State>>,
    /// For each index, the objects that changed since the previous recorded state.
    touched: BTreeMap<u64, Touched>,
    nodes: BTreeMap<NodeId, NodeStates>,
}

/// The states that one node has published.
struct NodeStates {
    incarnation: u32,
    current: Arc<State>,
    shown: Vec<u64>,
}

impl Timeline {
    /// The state at an index, if any node published it.
    #[must_use]
    pub fn state(&self, index: u64) -> Option<&Arc<State>> {
        self.states.get(&index)
    }

    /// The newest state.
    #[must_use]
    pub fn newest(&self) -> Option<&Arc<State>> {
        self.states.last_key_value().map(|(_, state)| state)
    }

    /// The index of the newest state; 0 before the first.
    #[must_use]
    pub fn reached(&self) -> u64 {
        self.states.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// The states with an index in `low..=high`, newest first.
    pub fn between(&self, low: u64, high: u64) -> impl Iterator<Item = &Arc<State>> {
        self.states.range(low..=high).rev().map(|(_, state)| state)
    }

    /// The objects that changed after index `low`, up to and including `high`. The result may include a few other objects.
    #[must_use]
    pub fn touched(&self, low: u64, high: u64) -> Touched {
        let mut all = Touched::default();
        for (_, touched) in self.touched.range(low + 1..=high) {
            all.add(touched);
        }
        all
    }

    /// The latest state that a node published.
    #[must_use]
    pub fn current(&self, node: NodeId) -> Option<&Arc<State>> {
        self.nodes.get(&node).map(|track| &track.current)
    }

    /// The latest state that this incarnation of a node published.
    pub(super) fn last_of(&self, node: NodeId, incarnation: u32) -> Option<&Arc<State>> {
        let track = self
            .nodes
            .get(&node)
            .filter(|track| track.incarnation == incarnation);
        track.map(|track| &track.current)
    }

    /// How many states a node has published.
    pub(super) fn count_of(&self, node: NodeId) -> usize {
        self.nodes.get(&node).map_or(0, |track| track.shown.len())
    }

    /// The indexes that a node has published, starting with the state that was current when `count_of` returned `count`.
    pub(super) fn published_since(&self, node: NodeId, count: usize) -> &[u64] {
        let track = self.nodes.get(&node);
        track.map_or(&[], |track| &track.shown[count.saturating_sub(1)..])
    }

    /// Records that a node published a state.
    pub(super) fn add(&mut self, node: NodeId, incarnation: u32, state: &Arc<State>) {
        let index = state.applied_index();
        self.states
            .entry(index)
            .or_insert_with(|| Arc::clone(state));
        let track = self.nodes.entry(node).or_insert_with(|| NodeStates {
            incarnation,
            current: Arc::clone(state),
            shown: Vec::new(),
        });
        (track.incarnation, track.current) = (incarnation, Arc::clone(state));
        track.shown.push(index);
    }

    /// Records the objects that changed in the step that ends at `index`.
    pub(super) fn add_touched(&mut self, index: u64, touched: Touched) {
        self.touched.insert(index, touched);
    }
}

/// The objects that differ between two states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Touched {
    /// The changed clusters.
    pub clusters: BTreeSet<ClusterName>,
    /// The changed task definitions.
    pub definitions: BTreeSet<DefinitionId>,
    /// The changed instances.
    pub instances: BTreeSet<InstanceId>,
    /// The changed tasks, both placed and waiting.
    pub tasks: BTreeSet<TaskId>,
    /// The changed services.
    pub services: BTreeSet<ServiceKey>,
}

impl Touched {
    /// Compares two states by scanning both, because the state machine's own change tracking is not trusted. An object that the
    /// states share costs only a pointer comparison.
    #[must_use]
    pub fn between(before: &State, after: &State) -> Self {
        let placed = differ(before.tasks(), after.tasks(), |one| &one.id);
        let waiting = (before.waiting_tasks(), after.waiting_tasks());
        let waiting = differ(waiting.0, waiting.1, |one| &one.new.id);
        Self {
            clusters: differ(before.clusters(), after.clusters(), |one| &one.name),
            definitions: differ(before.definitions(), after.definitions(), |one| &one.id),
            instances: differ(before.instances(), after.instances(), |one| &one.id),
            tasks: placed.into_iter().chain(waiting).collect(),
            services: differ(before.services(), after.services(), |one| &one.key),
        }
    }

    fn add(&mut self, other: &Self) {
        self.clusters.extend(other.clusters.iter().cloned());
        self.definitions.extend(other.definitions.iter().cloned());
        self.instances.extend(&other.instances);
        self.tasks.extend(&other.tasks);
        self.services.extend(other.services.iter().cloned());
    }

    /// Describes the first of these objects that differs between the two states.
    #[must_use]
    pub fn first_difference(&self, one: &State, other: &State) -> Option<String> {
        let cluster = self
            .clusters
            .iter()
            .find(|id| one.cluster(id) != other.cluster(id));
        let definition = self
            .definitions
            .iter()
            .find(|id| one.definition(id) != other.definition(id));
        let instance = self
            .instances
            .iter()
            .find(|id| one.instance(id) != other.instance(id));
        let task = |state: &State, id| {
            let (placed, waiting) = (state.task(id), state.waiting_task(id));
            format!("{:?}", placed.ok_or(waiting))
        };
        let differing = |id: &&TaskId| {
            one.task(id) != other.task(id) || one.waiting_task(id) != other.waiting_task(id)
        };
        let differing = self.tasks.iter().find(differing);
        let service = self
            .services
            .iter()
            .find(|key| one.service(key) != other.service(key));
        let describe =
            |what: &str, one: String, other: String| format!("{what}: {one} here, {other} there");
        cluster
            .map(|id| {
                describe(
                    "cluster",
                    format!("{:?}", one.cluster(id)),
                    format!("{:?}", other.cluster(id)),
                )
            })
            .or_else(|| {
                definition.map(|id| {
                    let text = |state: &State| {
                        format!("{:?}", state.definition(id).map(|d| (&d.id, d.status)))
                    };
                    describe("task definition", text(one), text(other))
                })
            })
            .or_else(|| {
                instance.map(|id| {
                    describe(
                        "instance",
                        format!("{:?}", one.instance(id)),
                        format!("{:?}", other.instance(id)),
                    )
                })
            })
            .or_else(|| differing.map(|id| describe("task", task(one, id), task(other, id))))
            .or_else(|| {
                service.map(|key| {
                    describe(
                        "service",
                        format!("{:?}", one.service(key)),
                        format!("{:?}", other.service(key)),
                    )
                })
            })
    }
}

/// Returns the keys of the items that were added, removed or changed. Both inputs must be sorted by key.
fn differ<'a, T: PartialEq + 'a, K: Ord + Clone + 'a>(
    before: impl Iterator<Item = &'a T>,
    after: impl Iterator<Item = &'a T>,
    key: impl Fn(&'a T) -> &'a K,
) -> BTreeSet<K> {
    let (mut before, mut after) = (before.peekable(), after.peekable());
    let mut found = BTreeSet::new();
    loop {
        let (old, new) = match (before.peek().copied(), after.peek().copied()) {
            (None, None) => return found,
            (Some(old), Some(new)) if key(old) == key(new) => (Some(old), Some(new)),
            (Some(old), Some(new)) if key(old) < key(new) => (Some(old), None),
            (Some(old), None) => (Some(old), None),
            (_, new) => (None, new),
        };
        let same =
            matches!((old, new), (Some(old), Some(new)) if std::ptr::eq(old, new) || old == new);
        if let Some(changed) = old.or(new).filter(|_| !same) {
            found.insert(key(changed).clone());
        }
        if old.is_some() {
            before.next();
        }
        if new.is_some() {
            after.next();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::harness::Harness;
    use super::*;

    #[test]
    fn a_walk_finds_what_was_made_changed_and_removed() {
        let mut harness = Harness::new();
        let before = harness.state();
        let task = harness.run_task("w1");
        let between = harness.state();
        let touched = Touched::between(&before, &between);
        assert_eq!(touched.tasks, BTreeSet::from([task]));
        assert_eq!(touched.instances.len(), 1);
        assert!(touched.clusters.is_empty() && touched.definitions.is_empty());
        let back = Touched::between(&between, &before);
        assert_eq!(back, touched);
        assert_eq!(Touched::between(&before, &before), Touched::default());
    }

    #[test]
    fn a_node_is_remembered_with_all_it_showed() {
        let mut harness = Harness::new();
        let (node, mut timeline) = (NodeId(1), Timeline::default());
        assert!(timeline.published_since(node, 0).is_empty());
        timeline.add(node, 1, &harness.state());
        let count = timeline.count_of(node);
        harness.run_task("w1");
        timeline.add(node, 1, &harness.state());
        let indexes = [harness.index() - 1, harness.index()];
        assert_eq!(timeline.published_since(node, count), indexes);
        assert_eq!(timeline.published_since(node, 0), indexes);
        assert_eq!(timeline.reached(), harness.index());
        assert!(timeline.last_of(node, 2).is_none());
    }
}
