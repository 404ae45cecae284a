//! One controller's outside calls, and their results until the log has them.

use std::collections::HashMap;

use quorate_controllers::{Call, Finished};
use tokio::task::{Id, JoinSet};

use super::Runner;

/// Passes that get a result whose commands are not committed: at least a minute's. It must not block the controller for good.
const PASSES_MAX: u32 = 120;

/// Dropping it ends the calls in flight.
#[derive(Default)]
pub(super) struct Calls {
    /// Each returns the term in which it began.
    tasks: JoinSet<(u64, Finished)>,
    keys: HashMap<Id, String>,
    finished: Vec<(u64, Finished)>,
    /// How many have got `finished`.
    passes: u32,
}

impl Calls {
    /// Does nothing if `max` calls, or one with the same key, are in flight.
    pub(super) fn start(&mut self, runner: &Runner, call: Call, term: u64, max: usize) {
        if self.keys.len() < max && self.keys.values().all(|key| key != call.key()) {
            let (runner, key) = (runner.clone(), call.key().to_owned());
            let task = self
                .tasks
                .spawn(async move { (term, runner.call(call).await) });
            self.keys.insert(task.id(), key);
        }
    }

    /// Waits until one ends, and takes all that have ended. The panic of a call becomes that of its controller.
    pub(super) async fn collect(&mut self) {
        let Some(first) = self.tasks.join_next_with_id().await else {
            return std::future::pending().await;
        };
        for ended in
            std::iter::once(first).chain(std::iter::from_fn(|| self.tasks.try_join_next_with_id()))
        {
            let id = match ended {
                Ok((id, finished)) => {
                    self.finished.push(finished);
                    id
                }
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(error) => error.id(),
            };
            self.keys.remove(&id);
        }
    }

    /// The results for a pass. Those of an earlier term are dropped, because another leader may have made the call since.
    pub(super) fn results(&mut self, term: u64) -> Vec<Finished> {
        self.passes += 1;
        if self.passes > PASSES_MAX {
            self.forget_results();
        }
        self.finished.retain(|(began_in, _)| *began_in == term);
        self.finished.iter().map(|(_, one)| one.clone()).collect()
    }

    /// After the commands of a pass are committed.
    pub(super) fn forget_results(&mut self) {
        self.finished.clear();
        self.passes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finished_in(term: u64) -> Calls {
        Calls {
            finished: vec![(term, Finished::Http("run".to_owned(), Ok(200)))],
            ..Calls::default()
        }
    }

    #[test]
    fn a_result_is_kept_until_its_commands_are_committed_but_not_for_good() {
        let mut calls = finished_in(1);
        assert_eq!([calls.results(1).len(), calls.results(1).len()], [1, 1]);
        calls.forget_results();
        assert!(calls.results(1).is_empty());

        let mut calls = finished_in(1);
        let passes = (0..1000).filter(|_| !calls.results(1).is_empty());
        assert_eq!(passes.count(), PASSES_MAX as usize);
    }

    #[test]
    fn a_result_of_an_earlier_term_is_dropped() {
        assert!(finished_in(1).results(3).is_empty());
    }
}
