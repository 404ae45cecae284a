//! Join tokens: creating, listing, revoking and using them. A token's secret derives from the key file and its id, and is stored nowhere.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::time::timestamp;
use quorate_core::ids::{ClusterName, InstanceId};
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_operations::admin::CreateJoinToken;
use quorate_operations::admin::RevokeJoinToken;
use quorate_pki::{JoinToken, MachineRole};
use quorate_resources::sites::check_site_name;
use quorate_services_base::access::{self, KeyStamp, to_mark_ingress};
use quorate_services_base::context::{Context, Outcome, json_body};
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::{entropy, typed};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use super::SecuritySettings;

const TTL_DEFAULT_S: u64 = 3600;
const TTL_MAX_S: u64 = 366 * 86_400;
const AGENT_USES_MAX: u32 = 100_000;
const NODE_USES_MAX: u32 = 16;
const TOKENS_MAX: usize = 1000;
/// A token stays listed this long after it expires, so that its holder is told why it is refused.
const KEPT_MS: u64 = 7 * 86_400_000;
const ADVICE: &str = "make a new one: quorate token create";

#[derive(Serialize, Deserialize)]
pub struct Token {
    /// The cluster that an agent joins. `None` in a token for a node.
    pub(super) cluster: Option<ClusterName>,
    /// The node that leaves when the new one can vote.
    pub(super) replaces: Option<u64>,
    expires_at: Millis,
    uses: u32,
    used: u32,
    /// When each node key used the token, so that a retry does not count as another use.
    #[serde(default)]
    pub(super) node_keys: BTreeMap<String, Millis>,
    pub(super) is_revoked: bool,
    created_by: String,
    /// The instance of the agent that used it last.
    #[serde(default)]
    pub(super) instance: Option<InstanceId>,
    /// The access key that created the token. The token is valid only while that key is active.
    #[serde(default)]
    author: Option<KeyStamp>,
    /// Its agents cannot make themselves ingress instances.
    #[serde(default)]
    pub(super) is_ingress_denied: bool,
    /// The site of the agents that join with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) site: Option<String>,
    /// The fingerprint of the key that its secret derives from; `None` for the first key.
    #[serde(default)]
    key: Option<String>,
}

impl Resource for Token {
    const KIND: &'static str = "quorate:token";
}

pub fn create(
    cx: &Context<'_>,
    request: CreateJoinToken,
    changes: &mut Changes,
) -> Result<admin::JoinToken, Exception> {
    let (cluster, uses_max) = match (request.role.as_str(), &request.cluster, request.replaces) {
        ("agent", named, None) => (Some(joinable(cx, named.as_deref())?), AGENT_USES_MAX),
        ("node", None, None) => (None, NODE_USES_MAX),
        ("node", None, Some(old))
            if cx.state.present_nodes().any(|record| record.node.0 == old) =>
        {
            (None, 1)
        }
        ("node", None, Some(old)) => {
            return Err(Exception::invalid_parameter(format!(
                "Node {old} is not a member."
            )));
        }
        _ => {
            return Err(Exception::invalid_parameter(
                "role must be agent, optionally with cluster, or node, optionally with replaces.",
            ));
        }
    };
    let (uses, ttl_s) = (
        request.uses.unwrap_or(1),
        request.ttl_seconds.unwrap_or(TTL_DEFAULT_S),
    );
    if !(1..=uses_max).contains(&uses) || !(1..=TTL_MAX_S).contains(&ttl_s) {
        return Err(Exception::invalid_parameter(format!(
            "This token can have 1 to {uses_max} uses, and its lifetime must be between one second and 366 days."
        )));
    }
    if Record::<Token>::list(cx.state, "")
        .filter(|token| token.data.status(cx) == "active")
        .count()
        >= TOKENS_MAX
    {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!("A cluster can have at most {TOKENS_MAX} active tokens. Revoke one."),
        ));
    }
    let may_mark_ingress = match (&cluster, request.ingress) {
        (None, Some(true)) => {
            return Err(Exception::invalid_parameter(
                "ingress can be set only on a token for agents.",
            ));
        }
        (_, Some(asked)) => asked,
        // The right includes relaying, for which a remote machine is not trusted by default.
        (Some(name), None) if *name == ClusterName::default_cluster() && request.site.is_none() => {
            access::check(cx, to_mark_ingress(cx, name)).is_ok()
        }
        (_, None) => false,
    };
    if let Some(site) = &request.site {
        check_site(site, cluster.is_some())?;
    }
    let mut token = new(cx, cluster, cx.caller.arn.clone(), ttl_s * 1000);
    token.data.site = request.site;
    token.data.author = KeyStamp::of(cx.state, &cx.caller.access_key_id);
    token.data.is_ingress_denied = !may_mark_ingress;
    (token.data.replaces, token.data.uses) = (request.replaces, uses);
    changes.put(&token);
    Ok(shown(cx, &token))
}

fn check_site(site: &str, is_for_agents: bool) -> Result<(), Exception> {
    if !is_for_agents {
        return Err(Exception::invalid_parameter(
            "site can be set only on a token for agents.",
        ));
    }
    check_site_name(site).map_err(Exception::invalid_parameter)
}

/// A token with one use.
fn new(
    cx: &Context<'_>,
    cluster: Option<ClusterName>,
    created_by: String,
    ttl_ms: u64,
) -> Record<Token> {
    let expires_at = cx.now.plus_ms(ttl_ms);
    let data = Token {
        cluster,
        replaces: None,
        expires_at,
        uses: 1,
        used: 0,
        node_keys: BTreeMap::new(),
        is_revoked: false,
        created_by,
        instance: None,
        author: None,
        is_ingress_denied: false,
        site: None,
        key: Some(cx.keychain.current_fingerprint()),
    };
    let mut token = Record::new(&hex::encode(entropy::bytes::<8>()), data);
    token.expires_at = Some(expires_at.plus_ms(KEPT_MS));
    token
}

/// Adds the token of a machine that managed scaling creates, and returns its id.
pub fn issue_for_machine(
    cx: &Context<'_>,
    cluster: &ClusterName,
    created_by: String,
    ttl_ms: u64,
    changes: &mut Changes,
) -> String {
    let mut token = new(cx, Some(cluster.clone()), created_by, ttl_ms);
    token.data.is_ingress_denied = *cluster != ClusterName::default_cluster();
    changes.put(&token);
    token.key.id
}

/// The instance that joined with a single-use token.
pub fn used_by(state: &State, id: &str) -> Option<InstanceId> {
    Record::<Token>::get(state, id)?.data.instance
}

/// Revokes a token, if its row still exists.
pub fn revoke_if_kept(state: &State, id: &str, changes: &mut Changes) {
    if let Some(mut token) = Record::<Token>::get(state, id) {
        token.data.is_revoked = true;
        changes.put(&token);
    }
}

/// Revokes the open tokens of a restored state, because they may have been used up or revoked after the backup.
pub fn revoke_open(state: &State, changes: &mut Changes) {
    for mut token in Record::<Token>::list(state, "") {
        if token.data.used < token.data.uses
            && !token.data.is_revoked
            && token.data.expires_at > state.now()
        {
            token.data.is_revoked = true;
            changes.put(&token);
        }
    }
}

/// Resolves the cluster of an agent's token. The cluster must exist, except for the default cluster, which agents create.
fn joinable(cx: &Context<'_>, text: Option<&str>) -> Result<ClusterName, Exception> {
    let name = clusters::named(cx, text)?;
    if name != ClusterName::default_cluster() {
        clusters::active(cx, &name)?;
    }
    Ok(name)
}

/// Renders the response, and adds the token's text only now, because the text must not enter the Raft log.
pub fn created(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let mut response: admin::JoinToken =
        serde_json::from_slice(&typed::respond(cx, outcome)?).unwrap_or_default();
    response.token = text(cx, &response.token_id)?;
    Ok(json_body(&response))
}

/// The token's text, which a machine presents to join.
pub fn text(cx: &Context<'_>, id: &str) -> Result<String, Exception> {
    let token = find(cx.state, id)?;
    let addresses = match token.data.cluster {
        Some(_) => cx.state.addresses_for_agents(),
        None => cx
            .state
            .present_nodes()
            .map(|record| record.peer_address.clone())
            .collect(),
    };
    let text = JoinToken {
        role: token
            .data
            .cluster
            .as_ref()
            .map_or(MachineRole::Node, |name| {
                MachineRole::Agent(name.to_string())
            }),
        id: token.id().to_owned(),
        secret: secret(cx.keychain, &token),
        authority: SecuritySettings::of(cx.state)
            .authorities(cx.keychain)?
            .fingerprint()
            .to_owned(),
        expires_at_s: token.data.expires_at.0 / 1000,
        uses: token.data.uses,
        addresses,
    };
    Ok(text.to_string())
}

pub fn list(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::JoinTokenList, Exception> {
    Ok(admin::JoinTokenList {
        tokens: Record::list(cx.state, "")
            .map(|token| shown(cx, &token))
            .collect(),
    })
}

/// Revokes a token. Machines that have already joined with it are not affected.
pub fn revoke(
    cx: &Context<'_>,
    request: RevokeJoinToken,
    changes: &mut Changes,
) -> Result<admin::JoinToken, Exception> {
    let mut token = find(cx.state, &request.token_id)?;
    token.data.is_revoked = true;
    changes.put(&token);
    Ok(shown(cx, &token))
}

/// Whether the token derives from one of this cluster's keys. The check needs no state, so any node can reject foreign tokens.
#[must_use]
pub fn is_authentic(keychain: &Keychain, token: &JoinToken) -> bool {
    secrets(keychain, &token.id).any(|(_, secret)| is_same(&secret, &token.secret))
}

/// Whether the token derives from the key that its row names. Someone with an older key could forge a token that passes [`is_authentic`].
pub(super) fn is_of_row(keychain: &Keychain, token: &JoinToken, row: &Record<Token>) -> bool {
    is_same(&secret(keychain, row), &token.secret)
}

fn is_same(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

fn secrets(keychain: &Keychain, id: &str) -> impl Iterator<Item = (String, String)> + use<> {
    let derived = keychain.derive_from_each(&format!("join token {id}"));
    derived
        .into_iter()
        .map(|(key, bytes)| (key, hex::encode(&bytes[..16])))
}

fn secret(keychain: &Keychain, token: &Record<Token>) -> String {
    let mut secrets = secrets(keychain, token.id());
    let own = secrets.find(|(key, _)| token.data.key.as_ref().is_none_or(|own| own == key));
    own.unwrap_or_default().1
}

pub(super) fn find(state: &State, id: &str) -> Result<Record<Token>, Exception> {
    Record::get(state, id).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("The token {id:.64} was not found, or expired more than a week ago; {ADVICE}"),
        )
    })
}

impl Token {
    fn status(&self, cx: &Context<'_>) -> &'static str {
        let is_orphaned = self
            .author
            .as_ref()
            .is_some_and(|key| !key.is_current(cx.state, cx.now));
        match () {
            () if self.is_revoked => "revoked",
            () if self.used >= self.uses => "used",
            () if self.expires_at <= cx.now => "expired",
            () if is_orphaned || !self.is_of_current_key(cx) => "revoked",
            () => "active",
        }
    }

    /// Whether the token derives from the current key. Anyone who had the key file before a rotation can compute the older tokens.
    fn is_of_current_key(&self, cx: &Context<'_>) -> bool {
        self.key.as_deref().unwrap_or(cx.keychain.fingerprint())
            == cx.keychain.current_fingerprint()
    }

    /// Counts one use, or says why there is none left.
    pub(super) fn consume(&mut self, cx: &Context<'_>) -> Result<(), Exception> {
        let why = match self.status(cx) {
            "revoked" if self.is_revoked => "was revoked".to_owned(),
            "revoked" if !self.is_of_current_key(cx) => "is from before the key file was rotated".to_owned(),
            "revoked" => {
                "was made with an access key that has since been disabled or deleted, or has expired".to_owned()
            }
            "used" => format!("has been used as often as it allows ({})", self.uses),
            "expired" => format!(
                "expired at {:.0}, and the cluster's clock shows {:.0}",
                timestamp(self.expires_at),
                timestamp(cx.now)
            ),
            _ => {
                self.used += 1;
                return Ok(());
            }
        };
        Err(Exception::client(format!("The token {why}; {ADVICE}")))
    }
}

fn shown(cx: &Context<'_>, token: &Record<Token>) -> admin::JoinToken {
    let data = &token.data;
    admin::JoinToken {
        token_id: token.id().to_owned(),
        role: if data.cluster.is_some() {
            "agent"
        } else {
            "node"
        }
        .to_owned(),
        cluster: data.cluster.as_ref().map(ToString::to_string),
        replaces: data.replaces,
        site: data.site.clone(),
        ingress: data.cluster.is_some() && !data.is_ingress_denied,
        status: data.status(cx).to_owned(),
        uses: data.uses,
        used: data.used,
        expires_at: data.expires_at.as_epoch_seconds(),
        created_by: data.created_by.clone(),
        token: String::new(),
    }
}
