//! Inspects the machine for the agent's heartbeats: its faults, and the copies of sticky volumes on its disk. Also carries out
//! the node's orders to mark or delete those copies. A *mark* records whether a copy was written to or superseded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_bugs::{Bug, is_seeded};
use quorate_proto::agent::{MachineHealth, VolumeCopy, VolumeOrders, VolumeReport};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::runtime::{Runtime, RuntimeError, with_causes};

const CHECK_EVERY: Duration = Duration::from_secs(10);
const LIST_EVERY: Duration = Duration::from_secs(30);
/// Most programs write soon after their start. After a change, unwritten copies are listed again after this time, which then doubles.
const RELIST_AFTER: Duration = Duration::from_secs(1);
/// Measuring reads the metadata of every file, and each new size is an entry in the Raft log.
const MEASURE_EVERY: Duration = Duration::from_secs(300);

/// Shared by the session, the agent's loop and the background work.
#[derive(Default)]
pub(crate) struct Inspection {
    known: Mutex<Known>,
    /// The orders or the volumes in use have changed.
    volumes_changed: Notify,
    /// Notified when the copies have been listed after a change, so that they are measured again.
    listing_changed: Notify,
}

#[derive(Default)]
struct Known {
    instance_id: String,
    /// The machine is a clone, so its copies are to be marked as superseded.
    is_duplicate: bool,
    /// `None` before the first check.
    health: Option<MachineHealth>,
    /// `None` until a node has said which volumes it knows here.
    orders: Option<VolumeOrders>,
    copies: Option<Vec<VolumeCopy>>,
    /// The bytes and the last modification of each copy, by its name in the runtime.
    sizes: BTreeMap<String, (u64, i64)>,
    /// Why an order could not be carried out.
    order_error: Option<String>,
    /// The index through which the assignments are known, and the sticky volumes that containers use.
    usage: Option<(u64, BTreeSet<String>)>,
}

/// No task starts with these volumes, and a running task that has one is kept even if the control plane does not know that task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UndecidedVolumes {
    pub(crate) are_all: bool,
    pub(crate) names: Vec<String>,
}

impl UndecidedVolumes {
    pub(crate) fn has_any(&self, volumes: &[String]) -> bool {
        volumes
            .iter()
            .any(|name| self.are_all || self.names.contains(name))
    }
}

impl Inspection {
    pub(crate) fn health(&self) -> Option<MachineHealth> {
        let known = self.known.lock();
        let mut health = known.health.clone()?;
        if health.warning.is_empty() {
            health.warning = known.order_error.clone().unwrap_or_default();
        }
        Some(health)
    }

    /// `None` on a machine without sticky volumes.
    pub(crate) fn volumes(&self) -> Option<VolumeReport> {
        let known = self.known.lock();
        let (copies, (index, in_use)) = (known.copies.as_ref()?, known.usage.as_ref()?);
        let is_expected = !known.orders.as_ref()?.names.is_empty();
        (is_expected || !copies.is_empty()).then(|| VolumeReport {
            assignments_index: *index,
            in_use: in_use.iter().cloned().collect(),
            copies: copies
                .iter()
                .map(|copy| {
                    let (bytes, written_ms) = known.sizes.get(&copy.runtime_name).copied().unzip();
                    VolumeCopy {
                        bytes,
                        written_ms,
                        ..copy.clone()
                    }
                })
                .collect(),
        })
    }

    /// The volumes whose newest copy a restored control plane has not determined yet.
    pub(crate) fn undecided(&self) -> UndecidedVolumes {
        match &self.known.lock().orders {
            Some(orders) => UndecidedVolumes {
                are_all: orders.awaits_report,
                names: orders.undecided.clone(),
            },
            None => UndecidedVolumes::default(),
        }
    }

    pub(crate) fn set_instance(&self, instance_id: &str) {
        instance_id.clone_into(&mut self.known.lock().instance_id);
    }

    /// A clone's copies have the marks of the original's. A restored cluster must not take them for the current copies.
    pub(crate) fn supersede_copies(&self) {
        self.known.lock().is_duplicate = true;
        self.volumes_changed.notify_one();
    }

    /// Stores the orders from the node's latest heartbeat. Returns whether they changed.
    pub(crate) fn take_orders(&self, orders: Option<VolumeOrders>) -> bool {
        let mut known = self.known.lock();
        let are_new = known.orders != orders;
        if are_new {
            // A restored control plane must not get a listing from before the last change of a mark.
            known
                .copies
                .take_if(|_| orders.as_ref().is_some_and(|it| it.awaits_report));
            known.orders = orders;
            self.volumes_changed.notify_one();
        }
        are_new
    }

    pub(crate) fn note_usage(&self, assignments_index: u64, in_use: BTreeSet<String>) {
        let mut known = self.known.lock();
        if known
            .usage
            .as_ref()
            .is_none_or(|(_, before)| *before != in_use)
        {
            self.volumes_changed.notify_one();
        }
        known.usage = Some((assignments_index, in_use));
    }

    /// Triggers a new listing, because a container start or a job step may have created a copy.
    pub(crate) fn note_start(&self) {
        self.volumes_changed.notify_one();
    }

    /// Runs the background checks until the future is dropped.
    pub(crate) async fn run<R: Runtime>(self: Arc<Self>, runtime: Arc<R>) -> ! {
        tokio::select! {
            never = self.check_machine(&*runtime) => never,
            never = self.follow_volumes(&*runtime) => never,
            never = self.measure_volumes(&*runtime) => never,
        }
    }

    async fn check_machine(&self, runtime: &impl Runtime) -> ! {
        loop {
            let found = runtime.check_machine().await;
            let before = self.known.lock().health.replace(found.clone());
            if before.unwrap_or_default().problem != found.problem {
                match found.problem.as_str() {
                    "" => info!("this machine is no longer impaired"),
                    problem => warn!(problem, "this machine is impaired"),
                }
            }
            sleep(CHECK_EVERY).await;
        }
    }

    async fn follow_volumes(&self, runtime: &impl Runtime) -> ! {
        let mut wait = LIST_EVERY;
        loop {
            let has_changed = timeout(wait, self.volumes_changed.notified()).await.is_ok();
            wait = LIST_EVERY.min(wait * 2);
            if self.known.lock().is_duplicate {
                if let Err(error) = supersede_all(runtime).await {
                    warn!(
                        error = with_causes(&error),
                        "cannot mark the cloned volumes as superseded; will retry"
                    );
                }
                continue;
            }
            let Some(orders) = self.known.lock().orders.clone() else {
                continue;
            };
            let order_error = carry_out(runtime, &orders).await;
            self.known.lock().order_error = order_error;
            match runtime.volume_copies(&orders.names).await {
                Ok(copies) => {
                    if has_changed && copies.iter().any(|it| it.seed.is_some()) {
                        wait = RELIST_AFTER;
                    }
                    let before = self.known.lock().copies.replace(copies.clone());
                    if has_changed || before != Some(copies) {
                        self.listing_changed.notify_one();
                    }
                }
                Err(error) => debug!(error = with_causes(&error), "cannot list the volumes"),
            }
            let instance_id = self.known.lock().instance_id.clone();
            // A restored state may not know the copy that is most worth keeping.
            if !orders.awaits_report
                && let Err(error) = runtime.keep_volume_copies(&instance_id, &orders.keep).await
            {
                warn!(
                    error = with_causes(&error),
                    "a sticky volume is not protected from `docker system prune`"
                );
            }
        }
    }

    /// Measures the copies in a separate loop. Measuring can take minutes, and must not delay a mark that a volume move waits for.
    async fn measure_volumes(&self, runtime: &impl Runtime) -> ! {
        loop {
            let _ = timeout(MEASURE_EVERY, self.listing_changed.notified()).await;
            let copies = self.known.lock().copies.clone().unwrap_or_default();
            let mut sizes = BTreeMap::new();
            for VolumeCopy { runtime_name, .. } in copies {
                let size = runtime.measure_volume(&runtime_name).await;
                sizes.extend(size.map(|size| (runtime_name, size)));
            }
            self.known.lock().sizes = sizes;
        }
    }
}

/// Stores the node's decisions and deletes copies. Returns the last failure.
async fn carry_out(runtime: &impl Runtime, orders: &VolumeOrders) -> Option<String> {
    let mut failure = None;
    let mut note = |copy: &VolumeCopy, verb: &str, result: Result<(), RuntimeError>| {
        if let Err(error) = result {
            failure = Some(format!(
                "Generation {} of the volume {} cannot be {verb}: {}",
                copy.generation,
                copy.name,
                with_causes(&error)
            ));
        }
    };
    for copy in &orders.decisions {
        let decision = copy.mark.unwrap_or_default();
        let is_superseded = decision.is_superseded && !is_seeded(Bug::SupersededNotMarked);
        let marked = runtime.update_copy_mark(&copy.name, copy.generation, move |mark| {
            mark.with_decision(decision.epoch, is_superseded)
        });
        note(copy, "marked", marked.await.map(drop));
    }
    for copy in &orders.discard {
        note(copy, "deleted", delete_if_unwritten(runtime, copy).await);
    }
    for copy in &orders.delete {
        note(copy, "deleted", delete(runtime, copy).await);
    }
    failure
}

async fn supersede_all(runtime: &impl Runtime) -> Result<(), RuntimeError> {
    for copy in runtime.volume_copies(&[]).await? {
        runtime
            .update_copy_mark(&copy.name, copy.generation, |mark| {
                mark.with_decision(mark.epoch, true)
            })
            .await?;
    }
    Ok(())
}

async fn delete_if_unwritten(
    runtime: &impl Runtime,
    copy: &VolumeCopy,
) -> Result<(), RuntimeError> {
    match runtime
        .update_copy_mark(&copy.name, copy.generation, |mark| mark)
        .await?
    {
        Some(mark) if mark.is_written && !is_seeded(Bug::WrittenCopyDiscarded) => {
            warn!(
                name = copy.name,
                generation = copy.generation,
                "a copy of a sticky volume is kept, because a task may have written to it"
            );
            Ok(())
        }
        Some(_) => delete(runtime, copy).await,
        None => Ok(()),
    }
}

async fn delete(runtime: &impl Runtime, copy: &VolumeCopy) -> Result<(), RuntimeError> {
    runtime
        .delete_volume_copy(&copy.name, copy.generation)
        .await?;
    info!(
        name = copy.name,
        generation = copy.generation,
        "a copy of a sticky volume was deleted"
    );
    Ok(())
}
