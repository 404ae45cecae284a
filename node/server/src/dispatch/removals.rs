//! Keeps the removal of a machine in force after a restore from an older backup.
//!
//! Such a backup does not have the removal, so the record must be kept outside the nodes. Every agent stores a signed list of the
//! removed instances, and shows it when it registers. A restored cluster then deregisters those instances again.

use std::cmp::Reverse;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::restoration::{Mode, Restoration};
use quorate_core::state::InstanceStatus;
use quorate_core::{Command, State};
use quorate_services::keychain::Keychain;
use quorate_services::security::has_key;

use quorate_proto::agent::Removals;
use subtle::ConstantTimeEq as _;
use tokio::time::Instant;
use tracing::warn;

/// The list has only the newest removals, because every registration carries it.
const LISTED_MAX: usize = 256;
/// Building the list reads every instance, so all sessions share one result for this long.
const CACHED_FOR: Duration = Duration::from_secs(1);

/// The list that this node last built, and the time when it did.
#[derive(Default)]
pub(super) struct RemovalCache(Mutex<Option<(Instant, Removals)>>);

impl RemovalCache {
    /// The current list, unless it is empty or has the proof `known`.
    pub(super) fn newer_than(
        &self,
        known: &str,
        state: &State,
        keychain: &Keychain,
    ) -> Option<Removals> {
        let mut cached = self.0.lock();
        cached.take_if(|(at, _)| at.elapsed() >= CACHED_FOR);
        let (_, list) = cached.get_or_insert_with(|| (Instant::now(), list(state, keychain)));
        (!list.instance_ids.is_empty() && list.proof != known).then(|| list.clone())
    }
}

/// A drill deregisters all instances of its original, so only an active cluster lists any.
fn list(state: &State, keychain: &Keychain) -> Removals {
    if state.mode() != Mode::Active {
        return Removals::default();
    }
    let mut removed: Vec<_> = state
        .instances()
        .filter(|it| it.status == InstanceStatus::Inactive && has_key(state, it.id))
        .collect();
    removed.sort_by_key(|it| Reverse(it.connection_changed_at));
    removed.truncate(LISTED_MAX);
    let instance_ids: Vec<String> = removed.iter().map(|it| it.id.to_string()).collect();
    Removals {
        proof: valid_proofs(keychain, &instance_ids)
            .pop()
            .unwrap_or_default(),
        instance_ids,
    }
}

/// The commands that repeat the removals which an agent has shown, if this cluster was restored from before them.
pub(super) fn repeat(shown: &Removals, state: &State, keychain: &Keychain) -> Vec<Command> {
    let is_authentic = || {
        valid_proofs(keychain, &shown.instance_ids)
            .iter()
            .any(|proof| shown.proof.as_bytes().ct_eq(proof.as_bytes()).into())
    };
    if Restoration::of(state).is_none() || !is_authentic() {
        return Vec::new();
    }
    shown
        .instance_ids
        .iter()
        .filter_map(|id| state.instance(&id.parse().ok()?))
        .filter(|it| it.status != InstanceStatus::Inactive)
        .inspect(|it| warn!(instance = %it.id, "removing the instance again, because it was removed after the backup that this cluster was restored from"))
.map(|it| Command::DeregisterInstance {
            instance: it.id,
            force: true,
        })
        .collect()
}

/// Only a node with the cluster's key file can compute these, so an agent cannot remove other machines.
fn valid_proofs(keychain: &Keychain, instance_ids: &[String]) -> Vec<String> {
    let purpose = format!("removed instances {}", instance_ids.join(" "));
    let proofs = keychain.derive_from_unreplaced(&purpose);
    proofs.iter().map(hex::encode).collect()
}
