//! Pulls the images of a running task's successor when a node orders it, so that the pull is not part of a deployment's outage.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use quorate_proto::agent::{Assignment, PullOrder, PullReport};
use tokio_util::task::AbortOnDropHandle;

use crate::runtime::Runtime;
use crate::tasks::assigned;
use crate::tasks::launch::Launcher;

/// Takes all current orders, and returns the reports of the pulls that have ended. A pull without an order is abandoned.
pub(crate) type PullRunner = Box<dyn Fn(&[PullOrder]) -> Vec<PullReport> + Send + Sync>;

/// The running task's id, the deployment and the attempt.
type Key = (String, u64, u32);

struct Running {
    /// The error, which is empty after a success.
    outcome: Arc<OnceLock<String>>,
    _task: AbortOnDropHandle<()>,
}

pub(crate) fn runner<R: Runtime>(launcher: Launcher<R>) -> PullRunner {
    let launcher = Arc::new(launcher);
    let pulls = Mutex::new(BTreeMap::<Key, Running>::new());
    Box::new(move |orders| {
        let mut pulls = pulls.lock();
        let mut before = std::mem::take(&mut *pulls);
        for (order, successor) in orders
            .iter()
            .filter_map(|it| Some((it, it.successor.as_ref()?)))
        {
            let key = (successor.task_id.clone(), order.deployment, order.attempt);
            let running = before
                .remove(&key)
                .unwrap_or_else(|| begin(Arc::clone(&launcher), successor.clone()));
            pulls.insert(key, running);
        }
        let report = |((task_id, deployment, attempt), running): (&Key, &Running)| {
            Some(PullReport {
                error: running.outcome.get()?.clone(),
                task_id: task_id.clone(),
                deployment: *deployment,
                attempt: *attempt,
            })
        };
        pulls.iter().filter_map(report).collect()
    })
}

fn begin<R: Runtime>(launcher: Arc<Launcher<R>>, successor: Assignment) -> Running {
    let outcome = Arc::new(OnceLock::new());
    let slot = Arc::clone(&outcome);
    let task = tokio::spawn(async move {
        let task = successor.task_id.clone();
        let error = Box::pin(pull(&launcher, successor))
            .await
            .err()
            .unwrap_or_default();
        tracing::info!(task, error, "the pull for a task's successor has ended");
        let _ = slot.set(error);
    });
    Running {
        outcome,
        _task: AbortOnDropHandle::new(task),
    }
}

async fn pull<R: Runtime>(launcher: &Launcher<R>, successor: Assignment) -> Result<(), String> {
    let (_, task) = assigned::parse(successor, "").map_err(|error| error.to_string())?;
    for mut spec in task.containers.into_values() {
        spec.resolved.is_for_successor = true;
        launcher
            .provide_image(&mut spec)
            .await
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}
