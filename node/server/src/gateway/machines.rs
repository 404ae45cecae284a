//! The RPCs with which a machine joins. An agent gets a certificate for its key, and a node gets an invitation.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_aws::sigv4::CallContext;
use quorate_operations::admin;
use quorate_pki::{JoinToken, PublicKey, Subject};
use quorate_proto::machine::machines_server::{Machines, MachinesServer};
use quorate_proto::machine::{CertifyReply, CertifyRequest, InviteReply, InviteRequest};
use quorate_proto::{REMOVED_FROM_CLUSTER, REMOVED_INSTANCE};
use quorate_services::security::{self, Machine};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Request, Response, Status};

use super::{Call, Gateway, Principal, Service};
use crate::security::{AuditRecord, Connection, Security, since_epoch};
use crate::{clock, entropy, heartbeats};

/// The timeout of a call. It is long enough for an election, and a little shorter than agents wait.
const TIMEOUT: Duration = Duration::from_secs(4);
const REQUEST_BYTES_MAX: usize = 8 << 10;

/// Serves machines that have no certificate yet. The copy that handles a request has its client's address.
#[derive(Clone)]
pub struct MachineService(Gateway, Option<IpAddr>);

impl Gateway {
    /// The gRPC service for joining machines. Mount it on the peer listener.
    #[must_use]
    pub fn machine_service(&self) -> MachinesServer<MachineService> {
        MachinesServer::new(MachineService(self.clone(), None))
            .max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    /// Calls one of Quorate's own operations with the node's rights, for `caller`. Equal request ids are executed once.
    pub(crate) async fn call_internally<R: quorate_operations::Request>(
        &self,
        caller: &str,
        source_ip: Option<IpAddr>,
        request: &R,
        request_id: Option<String>,
    ) -> Result<R::Response, Status> {
        let output = self
            .call_as(caller, source_ip, request.to_call(), request_id)
            .await?;
        quorate_operations::read(output).map_err(|error| Status::internal(error.to_string()))
    }

    async fn call_as(
        &self,
        caller: &str,
        source_ip: Option<IpAddr>,
        call: quorate_operations::Call,
        request_id: Option<String>,
    ) -> Result<Value, Status> {
        let account = self.executor.arn_scope().account.clone();
        let call = Call {
            service: Service::Quorate,
            operation: call.operation.to_owned(),
            body: call.input.to_string().into(),
            request_id: request_id.unwrap_or_else(|| format!("{:032x}", entropy::number())),
            principal: Principal {
                arn: format!("arn:aws:iam::{account}:{caller}"),
                account,
                access_key_id: String::new(),
                user_id: String::new(),
                context: CallContext {
                    source_ip,
                    ..CallContext::internal()
                },
            },
            at: None,
            deadline: Instant::now() + TIMEOUT,
        };
        let answer = self.call(call).await;
        if answer.status == 200 {
            return Ok(serde_json::from_slice(&answer.body).unwrap_or_default());
        }
        let Refusal { kind, message } = serde_json::from_slice(&answer.body).unwrap_or_default();
        match (answer.status, kind.as_str()) {
            (500.., _) | (_, "ThrottlingException" | "UnsupportedFeatureException") => {
                Err(Status::unavailable(message))
            }
            _ => Err(Status::permission_denied(message)),
        }
    }
}

#[tonic::async_trait]
impl Machines for MachineService {
    async fn certify_agent(
        &self,
        request: Request<CertifyRequest>,
    ) -> Result<Response<CertifyReply>, Status> {
        let (key, this) = (
            key_of(&request)?,
            Self(self.0.clone(), Connection::source(&request)),
        );
        self.outside_raft(async move { this.certify(&key, request).await })
            .await
    }

    async fn invite_node(
        &self,
        request: Request<InviteRequest>,
    ) -> Result<Response<InviteReply>, Status> {
        let (key, this) = (
            key_of(&request)?,
            Self(self.0.clone(), Connection::source(&request)),
        );
        self.outside_raft(async move {
            this.invite(&key.fingerprint(), &request.into_inner().token)
                .await
        })
        .await
    }
}

fn key_of<T>(request: &Request<T>) -> Result<PublicKey, Status> {
    Connection::key(request).ok_or_else(|| {
        Status::unauthenticated("this call needs TLS and a client certificate with a P-256 key")
    })
}

impl MachineService {
    async fn outside_raft<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<Response<T>, Status> {
        let done = AbortOnDropHandle::new(self.0.runtime.spawn(work)).await;
        done.map_err(|error| Status::internal(error.to_string()))?
            .map(Response::new)
    }

    fn security(&self) -> Result<&Arc<Security>, Status> {
        self.0
            .executor
            .security()
            .ok_or_else(|| Status::unavailable("this node has no CA"))
    }

    async fn certify(
        &self,
        key: &PublicKey,
        request: Request<CertifyRequest>,
    ) -> Result<CertifyReply, Status> {
        let (_, extensions, request) = request.into_parts();
        let fingerprint = key.fingerprint();
        let find = || {
            let state = self.0.consensus.state();
            Machine::find(&state, &fingerprint).map(|machine| (machine.is_revoked(&state), machine))
        };
        let mut token_refusal = String::new();
        let changes_site = |machine: &Machine| {
            request.is_join
                && request
                    .token
                    .parse()
                    .is_ok_and(|token| machine.changes_site_with(&self.0.consensus.state(), &token))
        };
        if find().is_none_or(|(is_revoked, machine)| is_revoked || changes_site(&machine))
            && !request.token.is_empty()
        {
            let of_agent = admin::UseJoinToken {
                instance_id: request.instance_id.clone(),
                registration_token: request.registration_token.clone(),
                ..use_of(&request.token, "agent", &fingerprint)
            };
            let used = self.use_token(&of_agent).await;
            match used {
                Err(status)
                    if status.code() == Code::PermissionDenied
                        && find().is_some_and(|(is_revoked, machine)| {
                            is_revoked || !changes_site(&machine)
                        }) =>
                {
                    if !find().is_some_and(|(_, machine)| joined_with(&machine, &request.token)) {
                        token_refusal =
                            format!(". Its current token was refused: {}", status.message());
                    }
                }
                other => drop(other?),
            }
        }
        // An agent stops its services when it hears of its removal, so that answer must not come from an outdated state.
        if find().map_or(!request.token.is_empty(), |(is_revoked, _)| is_revoked) {
            let caught_up = self.0.barrier(Instant::now() + TIMEOUT).await;
            caught_up.map_err(|error| Status::unavailable(error.message()))?;
        }
        let machine = match find() {
            Some((false, machine)) => machine,
            Some((true, machine)) => return Err(removed(&machine, &token_refusal)),
            None => {
                return Err(Status::not_found(
                    "this node does not know the agent's key; if the cluster was restored or founded again, join with a new token",
                ));
            }
        };
        let authorities = Arc::clone(&self.security()?.current().authorities);
        let chain = authorities.issue(key, Subject::Agent, since_epoch(clock::wall()));
        let connection = extensions
            .get::<Arc<Connection>>()
            .inspect(|it| it.certify(&chain, &authorities));
        Ok(CertifyReply {
            certifies_connection: connection.is_some(),
            chain: chain.iter().map(|one| one.to_vec()).collect(),
            authorities: authorities.trusted_fingerprints(),
            cluster: machine.cluster.to_string(),
            site: machine.site.unwrap_or_default(),
            encrypts_network: self.0.consensus.state().encrypts_network(),
            is_large_fleet: heartbeats::interval(&self.0.consensus.state()) > heartbeats::SHORTEST,
        })
    }

    /// Redeems a join token for a node's invitation. The node's id is allocated now, not when the token is created.
    async fn invite(&self, fingerprint: &str, token: &str) -> Result<InviteReply, Status> {
        let used = self.use_token(&use_of(token, "node", fingerprint)).await?;
        let caller = format!("machine/{fingerprint:.16}");
        let invite = admin::InviteNode(admin::NodeRequest {
            replaces: used.replaces,
            ..Default::default()
        });
        let invited = self
            .0
            .call_internally(&caller, self.1, &invite, used.invitation_id)
            .await?;
        Ok(InviteReply {
            invitation: invited.token,
            region: invited.region,
            account: invited.account,
            settings: self.0.consensus.backup().about().settings.clone(),
        })
    }

    /// Redeems a join token. A forged token is refused on this node, so that it costs the leader nothing.
    async fn use_token(
        &self,
        request: &admin::UseJoinToken,
    ) -> Result<admin::UsedJoinToken, Status> {
        let caller = format!("machine/{:.16}", request.key);
        let request_id = format!("{:032x}", entropy::number());
        let is_authentic = request
            .token
            .parse::<JoinToken>()
            .is_ok_and(|token| security::is_authentic(self.0.executor.keychain(), &token));
        let used = if is_authentic {
            self.0
                .call_internally(&caller, self.1, request, Some(request_id.clone()))
                .await
        } else {
            Err(Status::permission_denied(
                "The token was not issued by this cluster. Create a new token with `quorate token create`.",
            ))
        };
        if let Some(refusal) = used
            .as_ref()
            .err()
            .filter(|status| status.code() == Code::PermissionDenied)
        {
            self.security()?.audit.record(AuditRecord {
                request_id: &request_id,
                principal: is_authentic.then_some(&caller),
                source: self.1,
                action: "quorate:UseJoinToken",
                reason: Some(refusal.message()),
                ..AuditRecord::default()
            });
        }
        used
    }
}

/// The body of an error response.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Refusal {
    #[serde(rename = "__type")]
    kind: String,
    message: String,
}

fn use_of(token: &str, role: &str, fingerprint: &str) -> admin::UseJoinToken {
    admin::UseJoinToken {
        token: token.to_owned(),
        role: role.to_owned(),
        key: fingerprint.to_owned(),
        ..Default::default()
    }
}

/// Whether the machine has already used this token.
fn joined_with(machine: &Machine, token: &str) -> bool {
    token
        .parse::<JoinToken>()
        .is_ok_and(|token| machine.has_used(&token.id))
}

/// The refusal for the agent of a machine that was removed.
fn removed(machine: &Machine, token_refusal: &str) -> Status {
    let instance = machine.instance.to_string();
    let mut status = Status::permission_denied(format!(
        "the instance {instance} {REMOVED_FROM_CLUSTER}; it needs a new token to join again{token_refusal}"
    ));
    if let Ok(value) = instance.parse() {
        status.metadata_mut().insert(REMOVED_INSTANCE, value);
    }
    status
}
