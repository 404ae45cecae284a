//! Invariant I6: each container of a task is created only once, on one host. No duplicate is created, either concurrently or
//! later. An agent that cannot reach a leader may restart the existing container.

use std::collections::BTreeMap;

use super::{Context, Invariant, Seen};
use crate::history::{ContainerNow, What};

/// Checks container start events for duplicates.
#[derive(Default)]
pub struct DuplicateStart {
    /// The host and runtime id of every start, keyed by task id and container name.
    started: BTreeMap<(String, String), Vec<(u32, String)>>,
    /// Maps each cloned host to its original.
    clones: BTreeMap<u32, u32>,
}

impl Invariant for DuplicateStart {
    fn see(&mut self, seen: &Seen<'_>, context: &mut Context<'_>) {
        let Seen::Event(event) = seen else {
            return;
        };
        if let What::Cloned { host, of } = &event.what {
            self.clones.insert(*host, *of);
        }
        let What::Container {
            host,
            id,
            task,
            name,
            now: ContainerNow::Started,
            ..
        } = &event.what
        else {
            return;
        };
        context.count_check();
        let started = self
            .started
            .entry((task.clone(), name.clone()))
            .or_default();
        // A cloned machine starts the same containers as its original until one of the two is rejected, so that is not a violation.
        let original = |host: &u32| *self.clones.get(host).unwrap_or(host);
        let duplicate = started.iter().find(|(other, first)| {
            other == host && first != id || original(other) != original(host)
        });
        if let Some((other, first)) = duplicate {
            let text = format!(
                "container {name} of task {task} starts on h{host} as {id}, and started on h{other} as {first}"
            );
            context.broken(None, text);
        }
        started.push((*host, id.clone()));
    }

    fn looks_at_hosts(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::super::harness::Harness;
    use super::*;

    #[test]
    fn containers_of_different_tasks_pass() {
        let mut harness = Harness::new(DuplicateStart::default());
        harness.container(0, "r1", "t1", true);
        harness.container(0, "r2", "t2", true);
        harness.assert_kept();
    }

    #[test]
    fn a_concurrent_duplicate_is_found() {
        let mut harness = Harness::new(DuplicateStart::default());
        harness.container(0, "r1", "t1", true);
        harness.container(1, "r2", "t1", true);
        harness.assert_broken("starts on h1 as r2");
    }

    #[test]
    fn a_cloned_machine_may_start_a_container_once() {
        let mut harness = Harness::new(DuplicateStart::default());
        harness.event(What::Cloned { host: 5, of: 0 });
        harness.container(0, "r1", "t1", true);
        harness.container(5, "r2", "t1", true);
        harness.assert_kept();
        harness.container(5, "r3", "t1", true);
        harness.assert_broken("as r3");
    }

    #[test]
    fn a_later_duplicate_is_found() {
        let mut harness = Harness::new(DuplicateStart::default());
        harness.container(0, "r1", "t1", true);
        harness.container(0, "r1", "t1", false);
        harness.container(0, "r2", "t1", true);
        harness.assert_broken("as r2");
    }
}
