//! Binds a registration to the agent's key, and handles the proofs that a cluster was replaced by a recovery.

use quorate_core::balancing::{INGRESS_ATTRIBUTE, INGRESS_DENIED_ATTRIBUTE};
use quorate_core::command::NewInstance;
use quorate_core::documents::definition::features::SECRET_CAPABILITIES;
use quorate_core::documents::definition::privileges::TASK_ROLE_CAPABILITY;
use quorate_core::restoration::{Mode, Restoration};
use quorate_core::{State, superseded};
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::{Refused, Superseded};
use quorate_raft::have_same_founders;
use quorate_resources::sites::{RELAY_ATTRIBUTE, SITE_ATTRIBUTE};
use quorate_services::keychain::Keychain;
use quorate_services::security::{INGRESS_REFUSED, Machine, has_key};
use subtle::ConstantTimeEq as _;

use super::Dispatcher;
use super::messages::refused;
use crate::security::warn_rarely;

/// The registration token of an instance that a key created starts with this.
const KEY_TOKEN: &str = "key of ";

/// Makes `new` a registration of the key's own instance, whatever the agent claims. An agent without a key cannot claim such an instance,
/// and loses the attributes that would bring it tasks with secrets.
pub(super) fn bind(new: &mut NewInstance, key: Option<&str>, state: &State) -> Result<(), Refused> {
    let Some(key) = key else {
        let claimed = if new.returning {
            Some(new.id)
        } else {
            state.instance_with_token(&new.token)
        };
        if claimed.is_some_and(|id| has_key(state, id)) || new.token.starts_with(KEY_TOKEN) {
            return Err(refused(
                Code::Invalid,
                "this instance has joined with a token, and the agent does not have its key",
            ));
        }
        new.attributes.retain(|name, _| {
            name != TASK_ROLE_CAPABILITY && !SECRET_CAPABILITIES.contains(&name.as_str())
        });
        return Ok(());
    };
    let machine = Machine::find(state, key)
        .ok_or_else(|| refused(Code::Retry, "this node does not know the agent's key yet"))?;
    if machine.is_revoked(state) {
        return Err(refused(
            Code::Inactive,
            format!(
                "the instance {} was removed from the cluster",
                machine.instance
            ),
        ));
    }
    if machine.cluster != new.cluster {
        return Err(refused(
            Code::Invalid,
            format!(
                "its token was for the cluster {}, not {}",
                machine.cluster, new.cluster
            ),
        ));
    }
    let claims_ingress = new
        .attributes
        .get(INGRESS_ATTRIBUTE)
        .is_some_and(|it| it != "false");
    if claims_ingress && machine.is_ingress_denied {
        new.attributes.remove(INGRESS_ATTRIBUTE);
        new.attributes
            .insert(INGRESS_REFUSED.to_owned(), String::new());
    }
    if machine.is_ingress_denied {
        new.attributes
            .insert(INGRESS_DENIED_ATTRIBUTE.to_owned(), String::new());
        // A relay reads the traffic of other sites, as a load balancer does.
        new.attributes
            .insert(RELAY_ATTRIBUTE.to_owned(), "false".to_owned());
    }
    new.attributes
        .extend(machine.site.map(|site| (SITE_ATTRIBUTE.to_owned(), site)));
    (new.id, new.returning) = (
        machine.instance,
        state.instance(&machine.instance).is_some(),
    );
    new.token = format!("{KEY_TOKEN}{}", machine.instance);
    Ok(())
}

/// The proofs that this cluster replaced earlier clusters. An agent stores them, and shows them to nodes of those clusters. A
/// drill or a standby has replaced no cluster.
pub(super) fn proofs(dispatcher: &Dispatcher) -> Vec<Superseded> {
    let state = dispatcher.consensus.state();
    superseded::clusters(&state)
        .filter(|_| state.mode() == Mode::Active)
        .map(|id| Superseded {
            cluster_id: id.to_owned(),
            proof: valid_proofs(&dispatcher.keychain, id)
                .pop()
                .unwrap_or_default(),
        })
        .collect()
}

/// Stops this node if an agent proves that its cluster was replaced.
pub(super) fn check_not_superseded(
    dispatcher: &Dispatcher,
    shown: &[Superseded],
) -> Result<(), Refused> {
    let id = dispatcher.consensus.cluster_id();
    let mut ours = shown.iter().filter(|one| one.cluster_id == id);
    if ours.any(|one| {
        let valid = valid_proofs(&dispatcher.keychain, id);
        valid
            .iter()
            .any(|proof| one.proof.as_bytes().ct_eq(proof.as_bytes()).into())
    }) {
        dispatcher.consensus.stop_superseded();
        return Err(refused(
            Code::Retry,
            "this node's cluster was replaced by a recovery",
        ));
    }
    Ok(())
}

/// Keeps the agents of the original cluster out of a drill. Any other answer would make them stop their tasks.
pub(super) fn check_not_drill(
    new: &NewInstance,
    key: Option<&str>,
    state: &State,
) -> Result<(), Refused> {
    let Some(drill) = Restoration::of(state).filter(|it| it.mode == Mode::Drill) else {
        return Ok(());
    };
    let is_inherited = |id| state.instance(&id).map(|one| drill.inherited(one));
    let is_of_original = match key.and_then(|key| Machine::find(state, key)) {
        Some(machine) => is_inherited(machine.instance) == Some(true),
        None => new.returning && is_inherited(new.id) != Some(false),
    };
    if is_of_original {
        return Err(refused(
            Code::Retry,
            "this node belongs to a restore drill, which accepts no agent of the original cluster",
        ));
    }
    Ok(())
}

/// Refuses an agent of the cluster that this node founded on an earlier disk. If its instance were reported as unknown, it would stop its tasks.
pub(super) fn check_not_founded_again(
    dispatcher: &Dispatcher,
    agents_cluster: &str,
) -> Result<(), Refused> {
    let id = dispatcher.consensus.cluster_id();
    if id == agents_cluster || !have_same_founders(id, agents_cluster) {
        return Ok(());
    }
    let why = format!(
        "this agent belongs to cluster {agents_cluster}, and node {} has founded another with the same settings. If the node lost its disk, \
         stop it and run `quorate node replace` at another node. To begin a new cluster on purpose, found it with --init",
        dispatcher.node
    );
    warn_rarely(&why);
    Err(refused(Code::Retry, why))
}

/// The valid proofs that `cluster_id` was replaced. Only a node with the same key file can compute them, so an agent cannot stop
/// a cluster by itself. Proofs from a key that was replaced are not valid.
fn valid_proofs(keychain: &Keychain, cluster_id: &str) -> Vec<String> {
    let proofs = keychain.derive_from_unreplaced(&format!("superseded cluster {cluster_id}"));
    proofs.iter().map(hex::encode).collect()
}
