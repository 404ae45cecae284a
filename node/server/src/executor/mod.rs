//! Runs the API's handlers: reads on this node's state, writes through the planner.
//!
//! A leader decides on its own state. That is sound if the state holds every acknowledged write: one barrier at the start of each term ensures it,
//! and after that nothing is acknowledged before it is applied here. A request that is refused without a proposal is confirmed by a barrier too,
//! so that a deposed leader does not refuse what its successor would allow.

mod attention;
mod authorize;
pub(crate) mod nodes;
mod upgrade;
mod web_identity;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::history::At;
use quorate_core::ids::RequestId;
use quorate_core::table::TransactionError;
use quorate_core::version::{self, StateVersion};
use quorate_core::{ArnScope, Command, Item, Policy, Rejection, Reply, State};
use quorate_proto::peer::BackupStatus;
use quorate_raft::Consensus;
use quorate_services::access::{self, RightsCache};
use quorate_services::keychain::Keychain;
use quorate_services::launch::Authorized;
use quorate_services::{
    Caller, Context, Handler, Intent, MonitoringFn, Operation, Outcome, admin, ecs,
};
use tokio::sync::{Mutex, MutexGuard, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::entropy;
use crate::monitoring::{AllNodes, Monitor};
use crate::planner::{PlanError, Planner};
use crate::security::Security;

/// How often a change is rebuilt on the newest state before its caller gets a conflict. Concurrent writers of one service each lose a race now and
/// then, more often on a busy machine.
const TRIES: usize = 12;
/// Expensive reads at once. Each takes a core from the rest of the node.
const EXPENSIVE_READS_MAX: usize = 2;

/// A call with its input, its caller and its deadline.
#[derive(Debug, Clone)]
pub struct Request {
    /// The idempotency key: requests with the same id take effect once.
    pub id: RequestId,
    /// The input, which the listener has checked.
    pub body: Bytes,
    /// The caller.
    pub caller: Caller,
    /// The point in time to read at. `None` reads the current state.
    pub at: Option<At>,
    /// When the request times out.
    pub deadline: Instant,
}

impl Request {
    fn item(&self, command: Command) -> Item {
        Item {
            request: self.id,
            command,
            by: Some(self.caller.arn.as_str().into()),
        }
    }
}

/// An operation's output.
#[derive(Debug, Clone)]
pub struct Response {
    /// The output, as JSON.
    pub body: Bytes,
    /// The log index of the state that the output shows. `None` if the output does not come from the replicated state.
    pub index: Option<u64>,
}

impl Response {
    fn of(state: &State, body: Bytes) -> Self {
        Self {
            body,
            index: Some(state.applied_index()),
        }
    }

    const fn without_state(body: Bytes) -> Self {
        Self { body, index: None }
    }
}

/// Why a write has no answer yet. The same request may be tried again, here or elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RetryReason {
    /// This node is not the leader. Nothing was changed.
    #[error("this node does not lead")]
    NotLeader,
    /// The write may or may not have taken effect.
    #[error("the outcome is unknown")]
    Unknown,
}

/// Executes operations. Clones share everything.
#[derive(Clone)]
pub struct Executor {
    consensus: Consensus,
    planner: Planner,
    arn_scope: Arc<ArnScope>,
    keychain: Arc<Keychain>,
    policy: Policy,
    /// Limits concurrent expensive reads.
    turns: Arc<Semaphore>,
    /// The last term in which this node, as leader, confirmed that it had applied all acknowledged writes.
    caught_up_term: Arc<AtomicU64>,
    rights: Arc<RightsCache>,
    pub(crate) tls_names: Arc<OnceLock<Vec<String>>>,
    checked_rows: Arc<quorate_services::health::attention::rows::Checked>,
    pub(crate) providers: Arc<crate::security::oidc::Providers>,
    security: Arc<OnceLock<Arc<Security>>>,
    monitor: Arc<OnceLock<Arc<Monitor>>>,
    /// Held by a write that could remove the last administrator. True if the outcome of the previous one is unknown.
    exclusive_write: Arc<Mutex<bool>>,
    /// Held while a digest for `ListNodes` is computed.
    digest_turn: Arc<Mutex<()>>,
    /// The status of scheduled backups, for `ListNodes`. The backup task writes it.
    pub(crate) backup_status: watch::Sender<Option<BackupStatus>>,
}

impl Executor {
    /// This node's executor.
    #[must_use]
    pub fn new(
        consensus: Consensus,
        planner: Planner,
        arn_scope: ArnScope,
        policy: Policy,
        keychain: Arc<Keychain>,
    ) -> Self {
        Self {
            consensus,
            planner,
            arn_scope: Arc::new(arn_scope),
            keychain,
            policy,
            turns: Arc::new(Semaphore::new(EXPENSIVE_READS_MAX)),
            caught_up_term: Arc::default(),
            rights: Arc::default(),
            tls_names: Arc::default(),
            checked_rows: Arc::default(),
            providers: Arc::default(),
            security: Arc::default(),
            monitor: Arc::default(),
            exclusive_write: Arc::default(),
            digest_turn: Arc::default(),
            backup_status: watch::Sender::default(),
        }
    }

    pub(crate) fn attach(&self, security: Arc<Security>, monitor: Arc<Monitor>) {
        self.security.get_or_init(|| security);
        self.monitor.get_or_init(|| monitor);
    }

    pub(crate) fn monitor(&self) -> Option<&Arc<Monitor>> {
        self.monitor.get()
    }

    pub(crate) fn security(&self) -> Option<&Arc<Security>> {
        self.security.get()
    }

    /// The control plane's region and account.
    pub(crate) fn arn_scope(&self) -> &Arc<ArnScope> {
        &self.arn_scope
    }

    /// The deployment's secret.
    pub(crate) fn keychain(&self) -> &Arc<Keychain> {
        &self.keychain
    }

    /// Answers from this node's current state. For a linearizable answer, the caller has waited for a barrier.
    pub async fn answer(
        &self,
        operation: &'static Operation,
        request: &Request,
    ) -> Result<Response, Exception> {
        let (state, input) = (self.consensus.state(), operation.input(&request.body)?);
        self.authorize_read(&state, operation, request, &input)?;
        match operation.handler {
            Handler::Read(read) if request.at.is_none() => {
                let body = read(&self.context(&state, operation, request), input)?;
                Ok(Response::of(&state, body))
            }
            // A point-in-time read is expensive, because the past state has to be rebuilt.
            Handler::Read(read) | Handler::ExpensiveRead(read) => {
                self.expensive_read(operation, read, request, input).await
            }
            Handler::Monitoring(handler) => {
                self.ask_nodes(operation, handler, request, input).await
            }
            Handler::Local(read) => {
                read(&self.context(&state, operation, request), input).map(Response::without_state)
            }
            Handler::Attention => self.describe_attention(operation, request, input).await,
            Handler::Nodes => Ok(Response::without_state(
                nodes::list(
                    self,
                    input.object().get("withoutDigest") == Some(&true.into()),
                    request.deadline,
                )
                .await,
            )),
            Handler::Upgrade => Ok(Response::without_state(
                upgrade::describe(self, request.deadline).await,
            )),
            Handler::Write(..)
            | Handler::Membership(..)
            | Handler::Manifests
            | Handler::WebIdentity => {
                unreachable!("the gateway takes these elsewhere")
            }
        }
    }

    /// Runs a read that may take seconds of CPU on a blocking thread. Few such reads run at once.
    async fn expensive_read(
        &self,
        operation: &'static Operation,
        read: impl FnOnce(&Context<'_>, Input) -> Result<Bytes, Exception> + Send + 'static,
        request: &Request,
        input: Input,
    ) -> Result<Response, Exception> {
        let turn = wait_for_turn(&self.turns, request).await?;
        let this = self.clone();
        let request = request.clone();
        let reading = self.consensus.spawn_blocking(move || {
            let _turn = turn;
            let (state, present) = (
                state_at(&this.consensus, request.at)?,
                this.consensus.state(),
            );
            let cx = Context {
                present: request.at.map(|_| &*present),
                ..this.context(&state, operation, &request)
            };
            let body = read(&cx, input)?;
            Ok(Response::of(&state, body))
        });
        reading.await.map_err(query_failed)?
    }

    /// Runs a handler of logs or metrics, which waits for other nodes.
    async fn ask_nodes(
        &self,
        operation: &'static Operation,
        handler: MonitoringFn,
        request: &Request,
        input: Input,
    ) -> Result<Response, Exception> {
        let monitor = self
            .monitor
            .get()
            .ok_or_else(|| Exception::unsupported(operation.name))?;
        let nodes = AllNodes(Arc::clone(monitor));
        let turn = wait_for_turn(&monitor.api_calls, request).await?;
        let this = self.clone();
        let request = request.clone();
        // A handler that writes to several nodes must finish even if its caller hangs up. The semaphore bounds these tasks.
        let runtime = QUERY_RUNTIME.as_ref().map_err(query_failed)?;
        let running = runtime.spawn(async move {
            let _turn = turn;
            let state = this.consensus.state();
            handler(&this.context(&state, operation, &request), &nodes, input).await
        });
        running
            .await
            .map_err(query_failed)?
            .map(Response::without_state)
    }

    /// Carries out a write, which this node does only if it leads.
    pub async fn change(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Result<Response, Exception>, RetryReason> {
        let (Handler::Write(_, answer) | Handler::Membership(_, answer)) = operation.handler else {
            unreachable!("the gateway takes reads to answer()")
        };
        let term = self.catch_up(request.deadline).await?;
        let mut exclusive = self.exclude_conflicting_writes(operation, request).await?;
        let _membership = match operation.handler {
            Handler::Membership(..) => {
                let locked = timeout_at(request.deadline, self.consensus.lock_membership()).await;
                Some(locked.map_err(|_| RetryReason::NotLeader)?)
            }
            _ => None,
        };
        let mut tries = 0;
        let done = loop {
            tries += 1;
            let wanted = match operation.handler {
                Handler::Write(ask, _) => self.intent(operation, request, tries, ask),
                Handler::Membership(ask, _) => {
                    let members = self.consensus.roll_call().await;
                    self.intent(operation, request, tries, |cx, input| {
                        ask(cx, &members, input)
                    })
                }
                _ => unreachable!("the gateway takes reads to answer()"),
            };
            let intent = match wanted {
                Ok(intent) => intent,
                Err(refusal) => {
                    return self
                        .confirm(term, request.deadline)
                        .await
                        .map(|()| Err(refusal));
                }
            };
            exclusive
                .iter_mut()
                .for_each(|is_unknown| **is_unknown = true);
            let executed = self.execute(intent, request).await;
            exclusive.iter_mut().for_each(|is_unknown| {
                **is_unknown = !matches!(executed, Ok(_) | Err(PlanError::Rejected(_)));
            });
            match executed {
                // The state that the command was built on has changed, so build it again.
                Err(PlanError::Rejected(
                    Rejection::ServiceMoved(_)
                    | Rejection::Transaction(TransactionError::Conflict(_)),
                )) if tries < TRIES => {}
                done => break done,
            }
        };
        match done {
            Ok((outcome, state)) => {
                let idle = matches!(&outcome.reply, Reply::Tasks(tasks) if tasks.is_empty());
                if idle {
                    self.confirm(term, request.deadline).await?;
                }
                let cx = self.context(&state, operation, request);
                Ok(answer(&cx, &outcome).map(|body| Response::of(&state, body)))
            }
            Err(error) => self.unplanned(error),
        }
    }

    /// Takes the lock for writes that must run one at a time. Two writes that each leave an administrator could together leave
    /// none. Operations with [`Operation::is_serialized`] take the lock too.
    async fn exclude_conflicting_writes(
        &self,
        operation: &Operation,
        request: &Request,
    ) -> Result<Option<MutexGuard<'_, bool>>, RetryReason> {
        if !operation.is_serialized
            && !access::may_remove_administrator(
                &self.context(&self.consensus.state(), operation, request),
                operation,
            )
        {
            return Ok(None);
        }
        let mut is_unknown = self.exclusive_write.lock().await;
        if *is_unknown {
            // Once an empty change is applied, so is every earlier one.
            let item = Item {
                request: entropy::mint().request(),
                command: Command::Transact(Box::default()),
                by: None,
            };
            self.planner
                .change(item, request.deadline)
                .await
                .map_err(|_| RetryReason::NotLeader)?;
            *is_unknown = false;
        }
        Ok(Some(is_unknown))
    }

    fn context<'a>(
        &'a self,
        state: &'a State,
        operation: &Operation,
        request: &'a Request,
    ) -> Context<'a> {
        let plain = self.context_of(state, &request.caller);
        Context {
            model: operation.model(),
            operation: operation.name,
            request: request.id,
            now: request.at.map_or(plain.now, |_| state.now()),
            ..plain
        }
    }

    /// The keychain, for work on another thread.
    pub(crate) fn shared_keychain(&self) -> Arc<Keychain> {
        Arc::clone(&self.keychain)
    }

    /// Runs the node's own `work` in a context whose caller has no permissions.
    pub(crate) fn with_context<T>(&self, state: &State, work: impl FnOnce(&Context<'_>) -> T) -> T {
        work(&self.context_of(state, &Caller::default()))
    }

    pub(crate) fn context_of<'a>(&'a self, state: &'a State, caller: &'a Caller) -> Context<'a> {
        Context {
            state,
            arn_scope: &self.arn_scope,
            keychain: &self.keychain,
            caller,
            model: None,
            operation: "",
            request: RequestId::from_u128(0),
            rights: &self.rights,
            tls_names: self.tls_names.get().map_or(&[][..], Vec::as_slice),
            present: None,
            history: self.consensus.history(),
            now: self.consensus.clock().wall(),
            wall: self.consensus.machine_clock().wall(),
            policy: &self.policy,
            cluster_id: self.consensus.cluster_id(),
            node: self.consensus.node(),
        }
    }

    /// Ensures, once per term, that this leader has applied every write acknowledged in earlier terms. Returns the term.
    async fn catch_up(&self, deadline: Instant) -> Result<u64, RetryReason> {
        let term = self.consensus.leadership().borrow().term;
        if self.caught_up_term.load(Ordering::Acquire) < term {
            self.confirm(term, deadline).await?;
            self.consensus.await_base_version(deadline).await;
            // If an older node holds the version back, calls go on, so that a refusal names that node and an operator can remove it.
            let admitted = version::admit(&self.consensus.state(), StateVersion::BASE);
            if admitted.is_err_and(|why| why.held_back_by.is_empty()) {
                return Err(RetryReason::NotLeader);
            }
            self.caught_up_term.fetch_max(term, Ordering::AcqRel);
        }
        Ok(term)
    }

    /// Confirms that this node still leads in `term`. A read barrier alone does not prove that, because followers pass barriers too.
    async fn confirm(&self, term: u64, deadline: Instant) -> Result<(), RetryReason> {
        let passed = self.consensus.barrier(deadline).await.is_ok();
        let now = self.consensus.leadership().borrow().clone();
        if passed && now.is_me && now.term == term {
            Ok(())
        } else {
            Err(RetryReason::NotLeader)
        }
    }

    /// Validates and authorizes the request. A request that was already executed is not validated again, because the state has changed since.
    fn intent(
        &self,
        operation: &Operation,
        request: &Request,
        tries: usize,
        ask: impl FnOnce(&Context<'_>, Input) -> Result<Intent, Exception>,
    ) -> Result<Authorized, Exception> {
        let state = self.consensus.state();
        let input = operation.input(&request.body)?;
        let cx = self.context(&state, operation, request);
        if let Some(reply) = state.remembered(request.id) {
            let reply = reply.clone();
            // A retry after a lost response must get the failures too.
            let failures = match operation.name {
                "RunTask" | "StartTask" => ecs::failures_again(&cx, input)?,
                _ => Vec::new(),
            };
            return Ok(Authorized::already(Outcome { reply, failures }));
        }
        self.authorize(&cx, operation, &input, tries == 1)?;
        let intent = ask(&cx, input)?;
        if access::may_remove_administrator(&cx, operation) {
            access::check_administrator_remains(&cx, &intent)?;
        }
        quorate_services::quotas::check(&state, &intent)?;
        let input = || operation.input(&request.body);
        quorate_services::launch::authorize(&cx, operation, input, intent)
            .inspect_err(|denial| self.record_denial(&cx, operation, denial))
    }

    async fn execute(
        &self,
        intent: Authorized,
        request: &Request,
    ) -> Result<(Outcome, Arc<State>), PlanError> {
        match intent.into_intent() {
            Intent::Already(outcome) => Ok((outcome, self.consensus.state())),
            Intent::HandOver(to) => {
                let is_done = self.consensus.hand_over(to, request.deadline).await;
                let done = is_done.then(|| (Outcome::of(Reply::Node(to)), self.consensus.state()));
                done.ok_or(PlanError::TimedOut)
            }
            Intent::Change(command) => {
                let item = request.item(command);
                let done = self.planner.change(item, request.deadline).await?;
                Ok((Outcome::of(done.reply), done.state))
            }
            Intent::ChangeSome { command, failures } => {
                let item = request.item(command);
                let done = self.planner.change(item, request.deadline).await?;
                let reply = done.reply;
                Ok((Outcome { reply, failures }, done.state))
            }
            Intent::Run { ask, missing } => {
                let cluster = ask.cluster.clone();
                let by = request.caller.arn.as_str().into();
                let run = self.planner.run(request.id, by, *ask, request.deadline);
                let ran = run.await?;
                let missed = ecs::missed(
                    &ran.missed,
                    &ran.state.fargate_host(&cluster),
                    &self.arn_scope,
                );
                let failures = missing.into_iter().chain(missed).collect();
                Ok((
                    Outcome {
                        reply: Reply::Tasks(ran.tasks),
                        failures,
                    },
                    ran.state,
                ))
            }
        }
    }

    fn unplanned(&self, error: PlanError) -> Result<Result<Response, Exception>, RetryReason> {
        match error {
            PlanError::Rejected(rejection) => {
                let state = self.consensus.state();
                Ok(Err(ecs::rejection(&rejection, &state, &self.arn_scope)))
            }
            PlanError::Overloaded => Ok(Err(Exception::new(
                Kind::Throttling,
                "Too many requests are waiting; nothing was changed.",
            ))),
            PlanError::TooEarly(why) => Ok(Err(Exception::new(Kind::UnsupportedFeature, why))),
            PlanError::NotLeader(_) | PlanError::Stopped => Err(RetryReason::NotLeader),
            PlanError::TimedOut => Err(RetryReason::Unknown),
        }
    }
}

/// The state that a call reads: this node's current state, or its past state at `at`.
fn state_at(consensus: &Consensus, at: Option<At>) -> Result<Arc<State>, Exception> {
    let newest = consensus.state();
    match at {
        None => Ok(newest),
        Some(At::Time(time)) if time >= newest.now() => Ok(newest),
        Some(At::Index(index)) if index >= newest.applied_index() => {
            let applied = *consensus.applied().borrow();
            if index > applied {
                return Err(Exception::invalid_parameter(format!(
                    "Log entry {index} does not exist yet; the newest is {applied}."
                )));
            }
            Ok(newest)
        }
        Some(at) => consensus
            .history()
            .state(at)
            .map(Arc::new)
            .map_err(admin::gone),
    }
}

/// Handlers of logs and metrics merge and encode large results, which must not delay other calls. The threads start with the first such call.
static QUERY_RUNTIME: std::sync::LazyLock<std::io::Result<tokio::runtime::Runtime>> =
    std::sync::LazyLock::new(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(4)
            .thread_name("query")
            .enable_all()
            .build()
    });

async fn wait_for_turn(
    turns: &Arc<Semaphore>,
    request: &Request,
) -> Result<tokio::sync::OwnedSemaphorePermit, Exception> {
    let turn = timeout_at(request.deadline, Arc::clone(turns).acquire_owned()).await;
    turn.ok().and_then(Result::ok).ok_or_else(|| {
        Exception::new(
            Kind::Throttling,
            "Too many expensive queries are running. Retry later.",
        )
    })
}

fn query_failed(error: impl std::fmt::Display) -> Exception {
    Exception::server(format!("The query failed: {error}."))
}
