//! Tracks one controller's calls to external systems. A call's result is kept until the commands that it led to are committed.

use std::collections::HashMap;

use quorate_controllers::{Finished, OutsideCall};
use tokio::task::{Id, JoinSet};

use super::Runner;

/// How many controller passes get a result whose commands fail to commit. This many passes take at least a minute. The result is
/// then dropped, so that it cannot block the controller forever.
const PASSES_MAX: u32 = 120;

/// The calls in flight, and the results of finished calls. Dropping this value aborts the calls in flight.
#[derive(Default)]
pub(super) struct Calls {
    /// Each task returns the Raft term in which its call began, and the result.
    tasks: JoinSet<(u64, Finished)>,
    keys: HashMap<Id, String>,
    finished: Vec<(u64, Finished)>,
    /// How many passes have been given the results in `finished`.
    passes: u32,
}

impl Calls {
    /// Starts `call`, unless `max` calls or a call with the same key are already in flight.
    pub(super) fn start(&mut self, runner: &Runner, call: OutsideCall, term: u64, max: usize) {
        if self.keys.len() < max && self.keys.values().all(|key| key != call.key()) {
            let (runner, key) = (runner.clone(), call.key().to_owned());
            let task = self
                .tasks
                .spawn(async move { (term, runner.call(call).await) });
            self.keys.insert(task.id(), key);
        }
    }

    /// Waits until a call ends, and stores the results of all calls that have ended. A panic in a call is propagated to its controller.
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

    /// The results for a pass. Results from an earlier term are dropped, because another leader may have repeated the call since.
    pub(super) fn results(&mut self, term: u64) -> Vec<Finished> {
        self.passes += 1;
        if self.passes > PASSES_MAX {
            self.forget_results();
        }
        self.finished.retain(|(began_in, _)| *began_in == term);
        self.finished.iter().map(|(_, one)| one.clone()).collect()
    }

    /// Drops the results. The runner calls this once the commands of a pass are committed.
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
