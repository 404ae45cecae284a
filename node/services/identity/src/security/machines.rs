//! UseJoinToken, with which a machine joins the cluster, and the agents' keys. Each key is bound to one container instance.

use quorate_aws::exception::Exception;
use quorate_core::ids::{ClusterName, InstanceId};
use quorate_core::state::InstanceStatus;
use quorate_core::table::RowKey;
use quorate_core::{IdGenerator, State};
use quorate_operations::admin::{UseJoinToken, UsedJoinToken};
use quorate_pki::{JoinToken, MachineRole};
use quorate_services_base::context::Context;
use quorate_services_base::entropy;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::SecuritySettings;
use super::tokens::{self, Token, is_authentic};

/// The attribute that replaces `quorate.ingress` on an instance whose token does not allow ingress.
pub const INGRESS_REFUSED: &str = "quorate.ingress.refused";
/// A row for each instance that has a key, by the instance's id.
pub const BOUND: &str = "quorate:bound-instance";
/// How long a joining node may retry its request. The invitation's request id is retained for longer, so every retry gets the same node id.
const REPEATABLE_MS: u64 = 60_000;

/// An agent's key. The row's id is the key's fingerprint.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// The only instance that this key may act for. The instance exists once the agent has registered.
    pub instance: InstanceId,
    /// The instance's cluster.
    pub cluster: ClusterName,
    /// The id of the token that it joined with.
    pub token: String,
    /// Its token did not allow the attribute `quorate.ingress`.
    #[serde(default)]
    pub is_ingress_denied: bool,
    /// The site that its token named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// The id of the token that last moved the machine to another site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site_token: Option<String>,
}

impl Resource for Machine {
    const KIND: &'static str = "quorate:machine";
}

impl Machine {
    /// The machine with this key, even if it is revoked.
    #[must_use]
    pub fn find(state: &State, fingerprint: &str) -> Option<Self> {
        Record::get(state, fingerprint).map(|record| record.data)
    }

    /// Whether `token` names another site than the machine has.
    #[must_use]
    pub fn changes_site_with(&self, state: &State, token: &JoinToken) -> bool {
        tokens::find(state, &token.id)
            .is_ok_and(|it| it.data.site.is_some() && it.data.site != self.site)
    }

    /// Whether the machine joined with the token `id`, or last changed its site with that token.
    pub fn has_used(&self, id: &str) -> bool {
        self.token == id || self.site_token.as_deref() == Some(id)
    }

    /// Whether the key is revoked: its instance was deregistered, or its token was revoked before the first registration.
    #[must_use]
    pub fn is_revoked(&self, state: &State) -> bool {
        match state.instance(&self.instance) {
            Some(instance) => instance.status == InstanceStatus::Inactive,
            None => tokens::find(state, &self.token).is_ok_and(|token| token.data.is_revoked),
        }
    }
}

/// Whether the instance is bound to a key, so that only the key's holder may act for it.
#[must_use]
pub fn has_key(state: &State, instance: InstanceId) -> bool {
    state
        .table()
        .get(&RowKey::new(BOUND, &instance.to_string()))
        .is_some()
}

/// A node calls this for a machine that has connected to its peer port. Idempotent for one key.
pub fn use_token(
    cx: &Context<'_>,
    request: UseJoinToken,
    changes: &mut Changes,
) -> Result<UsedJoinToken, Exception> {
    let text = request
        .token
        .parse::<JoinToken>()
        .ok()
        .filter(|text| is_authentic(cx.keychain, text) && request.key.len() == 64);
    let text = text.ok_or_else(|| Exception::client("The token was not issued by this cluster. Create a new token with `quorate token create`."))?;
    // An agent keeps its token in its settings after the cluster has forgotten it.
    if let (MachineRole::Agent(cluster), Some(machine)) =
        (&text.role, Machine::find(cx.state, &request.key))
        && request.role == "agent"
        && machine.cluster.as_str() == cluster
        && !machine.is_revoked(cx.state)
        && !machine.changes_site_with(cx.state, &text)
    {
        return Ok(UsedJoinToken::default());
    }
    let mut token = tokens::find(cx.state, &text.id)?;
    if !tokens::is_of_row(cx.keychain, &text, &token) {
        return Err(Exception::client(
            "The token was not issued by this cluster. Create a new token with `quorate token create`.",
        ));
    }
    match (request.role.as_str(), token.data.cluster.clone()) {
        ("agent", Some(cluster)) => enroll_agent(cx, &request, cluster, token, changes),
        ("node", None) => {
            let used_at = token.data.node_keys.get(&request.key);
            if token.data.is_revoked
                || used_at.is_none_or(|at| cx.now.since_ms(*at) > REPEATABLE_MS)
            {
                token.data.consume(cx)?;
                token.data.node_keys.insert(request.key.clone(), cx.now);
                changes.put(&token);
            }
            let used_at = token.data.node_keys[&request.key];
            Ok(UsedJoinToken {
                replaces: token.data.replaces,
                invitation_id: Some(format!("{} {} {}", text.id, request.key, used_at.0)),
            })
        }
        (_, Some(_)) => Err(Exception::client(
            "The token is for an agent, not for a node; make one with: quorate token create --role node",
        )),
        (_, None) => Err(Exception::client(
            "The token is for a node, not for an agent; make one with: quorate token create --role agent",
        )),
    }
}

fn enroll_agent(
    cx: &Context<'_>,
    request: &UseJoinToken,
    cluster: ClusterName,
    mut token: Record<Token>,
    changes: &mut Changes,
) -> Result<UsedJoinToken, Exception> {
    let known = Record::<Machine>::get(cx.state, &request.key);
    match known.as_ref().map(|known| &known.data) {
        Some(machine) if !machine.is_revoked(cx.state) => {
            check_cluster(&machine.cluster, &cluster)?;
            token.data.consume(cx)?;
            let moved = Machine {
                site: token.data.site.clone(),
                is_ingress_denied: token.data.is_ingress_denied,
                site_token: Some(token.id().to_owned()),
                ..machine.clone()
            };
            known
                .into_iter()
                .for_each(|it| changes.put(&it.replaced(moved.clone())));
            changes.put(&token);
            return Ok(UsedJoinToken::default());
        }
        // Otherwise an agent with the token in its settings would undo its own removal.
        Some(machine)
            if machine.has_used(token.id()) && SecuritySettings::of(cx.state).is_closed =>
        {
            return Err(Exception::client(format!(
                "The instance {} was removed from the cluster; it needs a new token to join again.",
                machine.instance
            )));
        }
        _ => {}
    }
    token.data.consume(cx)?;
    let instance = adopted(cx, request, &cluster)?
        .unwrap_or_else(|| IdGenerator::new(entropy::bytes()).instance());
    token.data.instance = Some(instance);
    let machine = Machine {
        instance,
        cluster,
        token: token.id().to_owned(),
        is_ingress_denied: token.data.is_ingress_denied,
        site: token.data.site.clone(),
        site_token: None,
    };
    changes.put(&match known {
        Some(known) => known.replaced(machine),
        None => Record::new(&request.key, machine),
    });
    changes.put(&Record::with_key(
        RowKey::new(BOUND, &instance.to_string()),
        json!({"key": request.key}),
    ));
    changes.put(&token);
    Ok(UsedJoinToken::default())
}

/// The existing instance of an agent that has run without a token. The agent keeps that instance and its tasks.
fn adopted(
    cx: &Context<'_>,
    request: &UseJoinToken,
    cluster: &ClusterName,
) -> Result<Option<InstanceId>, Exception> {
    let instance = request
        .instance_id
        .parse()
        .ok()
        .and_then(|id| cx.state.instance(&id));
    let instance = instance.filter(|one| {
        one.status != InstanceStatus::Inactive
            && *one.token == request.registration_token
            && !has_key(cx.state, one.id)
    });
    instance
        .map(|one| check_cluster(&one.cluster, cluster).map(|()| one.id))
        .transpose()
}

fn check_cluster(of_instance: &ClusterName, of_token: &ClusterName) -> Result<(), Exception> {
    if of_instance != of_token {
        return Err(Exception::client(format!(
            "This agent's instance is in the cluster {of_instance}, and the token is for {of_token}."
        )));
    }
    Ok(())
}
