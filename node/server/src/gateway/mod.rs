//! Routes each authenticated call to the node that may answer it.
//!
//! Reads are answered here, after a barrier that makes them linearizable. Writes are executed by the leader, here or one hop away, and are retried
//! with the same request id until the caller's deadline, across leader changes.

mod admission;
mod backup;
mod call;
mod events;
mod forward;
mod join;
mod key_use;
mod machines;
mod relay;
mod route;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_aws::exception::{self, Exception};
use quorate_aws::sigv4::SessionScope;
use quorate_core::state::KeyStatus;
use quorate_core::{ArnScope, Policy, version};
use quorate_proto::peer::relay_server::RelayServer;
use quorate_raft::{Consensus, Handshake, Leaderless};
use quorate_resources::reason::ErrorReason;
use quorate_services::account_aliases::AccountAliases;
use quorate_services::admin::key_times::is_expired;
use quorate_services::keychain::Keychain;
use quorate_services::sts::Session;
use quorate_services::{Caller, Handler, Operation, OperationKind};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::service::interceptor::InterceptedService;

use self::admission::AdmissionLimit;
use self::relay::RelayService;
use self::route::{Attempt, Route, TRY_PAUSE, other_leader};
use crate::executor::{Executor, Request};
use crate::planner::Planner;
use crate::registry::Registry;
use crate::security::Security;

pub use self::backup::Saving;
pub use self::call::{Answer, Call, CallContext, KnownKey, Principal, Service};
pub use self::events::{From, WatchItem, WatchRequest};

/// The most concurrent writes. It is half of the listener's limit on calls, which leaves capacity for reads. Reads do not wait for a disk.
const WRITES: usize = 2048;
/// The longest pause before a retry at an overloaded leader. Each retry sends the whole body again.
const OVERLOAD_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The diagnosis of missing nodes is refreshed within this time.
const DIAGNOSIS_REFRESH: Duration = Duration::from_millis(2500);
/// How long calls may continue after this node's consensus has stopped. Calls that were already forwarded get their response in this time.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// Routes each call to the node that may answer it. Clones share their state.
#[derive(Clone)]
pub struct Gateway {
    consensus: Consensus,
    executor: Executor,
    route: Route,
    writes: Arc<Semaphore>,
    /// Limits the writes that other nodes forward to this node.
    admission: AdmissionLimit,
    /// The runtime that executes calls. Forwarded calls arrive on Raft's runtime, and are moved to this one.
    runtime: Handle,
    used_keys: key_use::UsedKeys,
    pub(crate) registry: Arc<OnceLock<Arc<Registry>>>,
}

impl Gateway {
    /// The gateway of this node. Calls are carried out on the caller's runtime.
    #[must_use]
    pub fn new(
        consensus: Consensus,
        planner: Planner,
        arn_scope: ArnScope,
        policy: Policy,
        keychain: Arc<Keychain>,
    ) -> Self {
        let executor = Executor::new(consensus.clone(), planner, arn_scope, policy, keychain);
        let route = Route::new(consensus.clone(), executor.clone());
        Self {
            consensus,
            executor,
            route,
            writes: Arc::new(Semaphore::new(WRITES)),
            admission: AdmissionLimit::default(),
            runtime: Handle::current(),
            used_keys: key_use::UsedKeys::default(),
            registry: Arc::default(),
        }
    }

    /// Gives the gateway the node's certificates, audit log, logs and metrics. The simulation runs without them.
    pub(crate) fn attach(&self, security: Arc<Security>, monitor: Arc<crate::monitoring::Monitor>) {
        self.executor.attach(security, monitor);
    }

    pub(crate) fn executor(&self) -> &Executor {
        &self.executor
    }

    pub(crate) fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    pub(crate) fn keychain(&self) -> &Keychain {
        self.executor.keychain()
    }

    /// The gRPC service for the calls that other nodes forward.
    #[must_use]
    pub fn relay_service(&self) -> InterceptedService<RelayServer<RelayService>, Handshake> {
        let relay = RelayService::new(self.clone());
        InterceptedService::new(RelayServer::new(relay), self.consensus.handshake())
    }

    /// The owner of the access key, or of the session if there is a session token, according to this node's state.
    #[must_use]
    pub fn access_key(&self, id: &str, token: Option<&str>) -> Option<KnownKey> {
        match token {
            Some(token) => self.session(id, token),
            None => self.user(id),
        }
    }

    fn session(&self, id: &str, token: &str) -> Option<KnownKey> {
        let keychain = self.executor.keychain();
        let session = Session::accept(
            keychain,
            &self.consensus.state(),
            self.executor.arn_scope(),
            token,
        )?;
        let has_origin = session.has_origin(&self.consensus.state(), self.consensus.clock().wall());
        (session.access_key_id == id && has_origin).then(|| KnownKey {
            secret: quorate_services::sts::session_secret(keychain, token),
            begun_by: session.begun_by,
            arn: session.arn,
            user_id: session.user_id,
            expires_at: Some(session.expires_at),
            session: session.scope,
        })
    }

    fn user(&self, id: &str) -> Option<KnownKey> {
        let state = self.consensus.state();
        let key = state.access_key(id)?;
        if key.status != KeyStatus::Active || is_expired(&state, id, self.consensus.clock().wall())
        {
            return None;
        }
        let secret = self.executor.keychain().open(&key.id, &key.secret);
        let secret = secret.inspect_err(|error| {
            tracing::warn!(key = %key.id, ours = self.executor.keychain().fingerprint(), wanted = %key.secret.with, %error,
                "an access key cannot be decrypted here: copy the key file of another node");
        });
        Some(KnownKey {
            secret: secret.ok()?,
            begun_by: id.to_owned(),
            arn: format!(
                "arn:aws:iam::{}:user/{}",
                self.executor.arn_scope().account,
                key.user
            ),
            user_id: quorate_services::admin::user_id(&key.user),
            expires_at: None,
            session: SessionScope::default(),
        })
    }

    /// Answers a call, by its deadline at the latest.
    pub async fn call(&self, mut call: Call) -> Answer {
        self.resolve_aliases(&mut call);
        self.used_keys.note(&call.principal.access_key_id);
        let answer = match quorate_services::find(call.service.name(), &call.operation) {
            Ok(operation) => tokio::select! {
                biased;
                answer = self.answer(operation, &call) => answer,
                exception = self.shutdown_error(operation.kind()) => Err(exception),
            },
            Err(exception) => Err(exception),
        };
        answer.unwrap_or_else(Answer::from)
    }

    /// Replaces ARNs of aliased accounts, so that authorization and handlers see only this cluster's own ARNs.
    fn resolve_aliases(&self, call: &mut Call) {
        if str::from_utf8(&call.body).is_ok_and(|it| it.contains("\"arn:aws:")) {
            let aliases = AccountAliases::of(&self.consensus.state(), self.executor.arn_scope());
            if let Some(body) = aliases.resolve_request(call.service.name(), &call.body) {
                call.body = body.into();
            }
        }
    }

    /// The error for callers that still wait when this node's consensus stops, as after a disk failure.
    async fn shutdown_error(&self, kind: OperationKind) -> Exception {
        let reason = self.consensus.stopped().await;
        sleep(LAST_ANSWERS).await;
        let outcome = match kind {
            OperationKind::Write => {
                ", and the outcome is unknown. Trying again at another node with the same clientToken is safe"
            }
            OperationKind::Here | OperationKind::Read => "; try another node",
        };
        Exception::server(format!(
            "This node is shutting down{outcome}. Reason: {reason}"
        ))
        .because(ErrorReason::ShuttingDown)
    }

    async fn answer(
        &self,
        operation: &'static Operation,
        call: &Call,
    ) -> Result<Answer, Exception> {
        let kind = operation.kind();
        if call.at.is_some() && !operation.supports_point_in_time_reads() {
            return Err(Exception::invalid_parameter(format!(
                "{} does not support point-in-time reads. Remove the X-Quorate-At header.",
                operation.name
            )));
        }
        match kind {
            OperationKind::Here => self.here(operation, call).await,
            OperationKind::Read => {
                self.barrier(call.deadline).await?;
                self.here(operation, call).await
            }
            OperationKind::Write => {
                let room = self.writes.try_acquire();
                let _room = room.map_err(|_| Exception::throttled())?;
                self.check_all_nodes_know(operation, call).await?;
                self.write(operation, call).await
            }
        }
    }

    /// Refuses a write that some node's release does not support. If that node were the leader, it would leave the call unanswered.
    async fn check_all_nodes_know(
        &self,
        operation: &Operation,
        call: &Call,
    ) -> Result<(), Exception> {
        let refusal = || {
            let why = version::admit(&self.consensus.state(), operation.since?).err();
            why.filter(|why| !why.held_back_by.is_empty())
        };
        if refusal().is_none() {
            return Ok(());
        }
        self.barrier(call.deadline).await?;
        refusal().map_or(Ok(()), |why| {
            Err(Exception::new(
                exception::Kind::UnsupportedFeature,
                why.to_string(),
            ))
        })
    }

    async fn here(&self, operation: &'static Operation, call: &Call) -> Result<Answer, Exception> {
        let request = request(call);
        match (&operation.handler, self.registry.get()) {
            (Handler::Manifests, Some(registry)) => Box::pin(registry.answer(operation, &request))
                .await
                .map(Answer::ok),
            (Handler::Manifests, None) => Err(Exception::unsupported(operation.name)),
            (Handler::WebIdentity, _) => Box::pin(
                self.executor
                    .assume_role_with_web_identity(operation, &request),
            )
            .await
            .map(Answer::ok),
            _ => self
                .executor
                .answer(operation, &request)
                .await
                .map(Answer::from),
        }
    }

    pub(crate) async fn barrier(&self, deadline: Instant) -> Result<(), Exception> {
        let reached = self.consensus.barrier(deadline).await;
        reached.map(drop).map_err(|error| {
            metrics::counter!("quorate_gateway_unanswered_total", "kind" => "read").increment(1);
            match self.advice() {
                Some(advice) => Exception::server(format!("There is no leader: {advice}"))
                    .because(ErrorReason::Leaderless),
                None => Exception::server(format!(
                    "The control plane cannot answer: {error}. Try again."
                )),
            }
        })
    }

    /// If there has been no leader for a while, names the unreachable nodes and the remedy.
    fn advice(&self) -> Option<String> {
        let leaderless = self.consensus.leaderless();
        let leaderless = leaderless.borrow();
        leaderless
            .as_ref()
            .map(|leaderless| leaderless.advice("ITS_DATA_DIR"))
    }

    /// Fails fast when quorum is lost and an operator has to act. The diagnosis can be one check old, so it has to persist for that long.
    async fn expect_majority(
        &self,
        leaderless: &mut watch::Receiver<Option<Leaderless>>,
        deadline: Instant,
    ) -> Result<(), Exception> {
        if !is_stuck(&leaderless.borrow()) {
            return Ok(());
        }
        let again = deadline.min(Instant::now() + DIAGNOSIS_REFRESH);
        let changed = timeout_at(again, leaderless.wait_for(|now| !is_stuck(now))).await;
        changed
            .map(drop)
            .map_err(|_| unanswered(false, self.advice()))
    }

    /// Retries at the leader until there is a response or the deadline passes. It watches leadership while it waits, because a former leader may
    /// never answer.
    async fn write(&self, operation: &'static Operation, call: &Call) -> Result<Answer, Exception> {
        let mut leadership = self.consensus.leadership();
        // The term of the last attempt whose outcome is unknown.
        let (mut unknown_in, mut delay) = (None, TRY_PAUSE);
        let mut leaderless = self.consensus.leaderless();
        loop {
            if unknown_in.is_none() {
                self.expect_majority(&mut leaderless, call.deadline).await?;
            }
            let now = leadership.borrow_and_update().clone();
            let tried = tokio::select! {
                tried = self.route.attempt(&now, operation, call) => tried,
                () = other_leader(&mut leadership, &now) => Attempt::Unknown,
                () = tokio::time::sleep_until(call.deadline) => Attempt::Unknown,
            };
            match tried {
                // An earlier attempt may still reach this leader, or be in its log, and succeed after this refusal. That cannot
                // happen once the term has changed.
                Attempt::Answered(answer)
                    if answer.status >= 400 && unknown_in == Some(now.term) =>
                {
                    return Err(unanswered(true, None));
                }
                Attempt::Answered(answer) => return Ok(answer),
                Attempt::Unknown if now.leader.is_some() => unknown_in = Some(now.term),
                Attempt::Unknown | Attempt::NoLeader => {}
                Attempt::Overloaded if unknown_in.is_none() => return Err(Exception::throttled()),
                // A refused caller retries with another request id, so a call that may have been executed would run twice. Such a call therefore
                // waits for capacity.
                Attempt::Overloaded => delay = (delay * 2).min(OVERLOAD_PAUSE_MAX),
            }
            let is_time_left = tokio::select! {
                is_left = route::pause(&mut leadership, &now, delay, call.deadline) => is_left,
                Ok(_) = leaderless.wait_for(is_stuck), if unknown_in.is_none() => true,
            };
            if !is_time_left {
                return Err(unanswered(unknown_in.is_some(), self.advice()));
            }
            metrics::counter!("quorate_gateway_retries_total").increment(1);
        }
    }
}

fn is_stuck(leaderless: &Option<Leaderless>) -> bool {
    leaderless.as_ref().is_some_and(Leaderless::is_stuck)
}

/// The error for a call that gets no response. `advice` names the missing nodes and the remedy, if they are known.
fn unanswered(outcome_unknown: bool, advice: Option<String>) -> Exception {
    metrics::counter!("quorate_gateway_unanswered_total", "kind" => "write").increment(1);
    let has_advice = advice.is_some();
    let error = Exception::server(if outcome_unknown {
        let advice = advice.map_or_else(String::new, |advice| {
            format!(" There is no leader: {advice}")
        });
        format!(
            "No answer in time, and the outcome is unknown. Trying again with the same clientToken is safe.{advice}"
        )
    } else {
        let advice = advice.unwrap_or_else(|| "a majority of nodes does not answer".to_owned());
        format!("Nothing was changed; try again. There is no leader: {advice}")
    });
    if has_advice {
        error.because(ErrorReason::Leaderless)
    } else {
        error
    }
}

/// Converts a call to the executor's request.
fn request(call: &Call) -> Request {
    Request {
        id: route::request_id(&call.request_id),
        body: call.body.clone(),
        caller: caller(call.principal.clone()),
        at: call.at,
        deadline: call.deadline,
    }
}

pub(crate) fn caller(
    Principal {
        arn,
        account,
        user_id,
        access_key_id,
        context,
    }: Principal,
) -> Caller {
    Caller {
        arn,
        account,
        user_id,
        access_key_id,
        context,
    }
}
