//! Commits an agent's registration, or builds the refusal.

use std::time::Duration;

use quorate_core::state::InstanceVersion;
use quorate_services::security::has_key;

use quorate_core::documents::{Capacity, Document};
use quorate_core::ids::{ClusterName, InstanceId, SessionId};
use quorate_core::network::PROBLEM_ATTRIBUTE;
use quorate_core::version;
use quorate_core::{Command, Rejection, Reply, StateVersion};
use quorate_proto::agent::refused::Code;
use quorate_proto::agent::{Refused, Register};
use quorate_raft::Consensus;
use quorate_raft::ProposeError;
use tokio::time::{Instant, timeout_at};

use super::messages::refused;
use super::submit::{Settled, item, submit};
use super::{Dispatcher, claims, identity, network, registration, removals};
use crate::entropy;

/// How long a registration may take. It is long enough for an election, and shorter than the five seconds that agents wait for `Welcome`.
const ENROL_TIMEOUT: Duration = Duration::from_secs(4);

/// A registered agent's identity and capabilities.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Enrolled {
    pub(super) instance: InstanceId,
    pub(super) session: SessionId,
    pub(super) cluster: ClusterName,
    pub(super) incarnation: u64,

    /// Only an agent with a certificate gets secrets and credentials.
    pub(super) is_certified: bool,
    pub(super) has_claim: bool,
    /// The round-trip time that the agent last reported.
    pub(super) round_trip_ms: u64,
    /// The proof of the list of removed instances that the agent has.
    pub(super) removals_proof: String,
}

/// Registers an agent. On return this node's state has the registration.
pub(super) async fn enrol(
    dispatcher: &Dispatcher,
    mut register: Register,
    key: Option<&str>,
) -> Result<Enrolled, Refused> {
    let deadline = Instant::now() + ENROL_TIMEOUT;
    await_base_version(&dispatcher.consensus, deadline).await?;
    identity::check_not_superseded(dispatcher, &register.superseded)?;
    identity::check_not_founded_again(dispatcher, &register.raft_cluster_id)?;
    let offer = register.network.take();
    let claim = register.claim.take();
    let shown = register.removals.take().unwrap_or_default();
    let round_trip_ms = register.round_trip_ms;
    let fresh = entropy::mint().instance();
    let mut new = registration::parse(register, fresh, dispatcher.node, &dispatcher.arn_scope)
        .map_err(|invalid| refused(Code::Invalid, invalid.to_string()))?;
    check_age(&new.version)?;
    identity::check_not_drill(&new, key, &dispatcher.consensus.state())?;
    let repeated = removals::repeat(&shown, &dispatcher.consensus.state(), &dispatcher.keychain);
    commit_any(dispatcher, repeated, deadline).await?;
    identity::bind(&mut new, key, &dispatcher.consensus.state())?;
    let state = dispatcher.consensus.state();
    network::admit(&mut new, offer.as_ref(), dispatcher.network, &state);
    if let Some(problem) = new
        .attributes
        .get(PROBLEM_ATTRIBUTE)
        .filter(|_| offer.is_some_and(|offer| offer.is_required))
    {
        return Err(refused(Code::Invalid, problem));
    }
    if claim.is_none() {
        claims::check_unclaimed(&state, new.id)?;
    }
    let command = match &claim {
        Some(claim) => Command::ClaimInstance {
            claim: Box::new(claims::parse(claim, &new)),
            new: Box::new(new.clone()),
        },
        None => Command::RegisterInstance(Box::new(new.clone())),
    };
    let (id, incarnation) = commit(dispatcher, command, new.id, deadline).await?;
    // This node may have been behind when it checked first.
    check_own(dispatcher, key, new.id, id)?;
    let activation =
        quorate_services::lifecycle::restoration::activation(&dispatcher.consensus.state(), id);
    commit_any(dispatcher, Vec::from_iter(activation), deadline).await?;
    Ok(Enrolled {
        is_certified: key.is_some(),
        has_claim: claim.is_some(),
        removals_proof: shown.proof,
        round_trip_ms,
        instance: id,
        session: new.session,
        cluster: new.cluster,
        incarnation,
    })
}

/// Refuses an agent that is too old. It gets the code to retry, with which it logs the message and leaves its containers running.
fn check_age(version: &InstanceVersion) -> Result<(), Refused> {
    if !version.is_too_old() {
        return Ok(());
    }
    let text = format!(
        "this agent's release, {}, is too old for this cluster. Its tasks keep running. Install the nodes' release on this machine",
        version.agent_version
    );
    Err(refused(Code::Retry, text))
}

/// Refuses agents until the state has the base version. A node whose state is older may be far behind, so it catches up first.
async fn await_base_version(consensus: &Consensus, deadline: Instant) -> Result<(), Refused> {
    if consensus.state().has_base_version() {
        return Ok(());
    }
    consensus.await_base_version(deadline).await;
    version::admit(&consensus.state(), StateVersion::BASE)
        .map_err(|why| refused(Code::Retry, why.to_string()))?;
    let caught_up = consensus.barrier(deadline).await;
    caught_up.map_err(|error| refused(Code::Retry, error.to_string()))?;
    Ok(())
}

/// Commits commands that any agent's registration may cause. A rejection means that another registration was first.
async fn commit_any(
    dispatcher: &Dispatcher,
    commands: Vec<Command>,
    deadline: Instant,
) -> Result<(), Refused> {
    for command in commands {
        submit(&dispatcher.consensus, item(command), deadline)
            .await
            .map_err(|error| unsettled(&error))?;
    }
    Ok(())
}

/// Refuses an agent whose registration resolved to `id`, if that instance belongs to another agent.
fn check_own(
    dispatcher: &Dispatcher,
    key: Option<&str>,
    requested: InstanceId,
    id: InstanceId,
) -> Result<(), Refused> {
    let is_own = match key {
        Some(_) => id == requested,
        None => !has_key(&dispatcher.consensus.state(), id),
    };
    if !is_own {
        return Err(refused(
            Code::Invalid,
            format!("the instance {id} belongs to another agent"),
        ));
    }
    Ok(())
}

/// Returns the instance and its incarnation, once this node's state has them.
async fn commit(
    dispatcher: &Dispatcher,
    command: Command,
    claimed: InstanceId,
    deadline: Instant,
) -> Result<(InstanceId, u64), Refused> {
    let register = || submit(&dispatcher.consensus, item(command.clone()), deadline);
    let mut settled = register().await.map_err(|error| unsettled(&error))?;
    if is_missing_default(&settled) {
        create_default(dispatcher, deadline).await?;
        settled = register().await.map_err(|error| unsettled(&error))?;
    }
    match settled.outcome {
        Ok(Reply::Instance { id, incarnation }) => catch_up(dispatcher, settled.index, deadline)
            .await
            .map(|()| (id, incarnation)),
        Ok(Reply::ClaimRefused(why)) => {
            Err(claims::refusal(&dispatcher.consensus.state(), claimed, why))
        }
        Ok(other) => unreachable!("a registration replies with an instance, not {other:?}"),
        Err(rejection) => Err(refusal(&rejection)),
    }
}

/// ECS's agents create the cluster `default` if it is missing; any other has to be created explicitly.
fn is_missing_default(settled: &Settled) -> bool {
    match &settled.outcome {
        Err(Rejection::ClusterNotFound(name) | Rejection::ClusterInactive(name)) => {
            *name == ClusterName::default_cluster()
        }
        Ok(_) | Err(_) => false,
    }
}

async fn create_default(dispatcher: &Dispatcher, deadline: Instant) -> Result<(), Refused> {
    let command = Command::CreateCluster {
        name: ClusterName::default_cluster(),
        tags: Vec::new(),
        document: Document::default(),
        capacity: Capacity::default(),
    };
    let settled = submit(&dispatcher.consensus, item(command), deadline)
        .await
        .map_err(|error| unsettled(&error))?;
    settled
        .outcome
        .map(|_| ())
        .map_err(|rejection| refusal(&rejection))
}

/// Waits until this node has applied the log up to `index`.
pub(super) async fn catch_up(
    dispatcher: &Dispatcher,
    index: u64,
    deadline: Instant,
) -> Result<(), Refused> {
    let mut applied = dispatcher.consensus.applied();
    let reached = timeout_at(deadline, applied.wait_for(|applied| *applied >= index)).await;
    match reached {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(refused(
            Code::Retry,
            "this node is behind the leader; try another node",
        )),
    }
}

/// The refusal for a proposal that got no outcome. The agent usually retries, because another node may succeed.
pub(super) fn unsettled(error: &ProposeError) -> Refused {
    match error {
        ProposeError::TooLarge { .. } => refused(Code::Invalid, error.to_string()),
        ProposeError::NotLeader { .. }
        | ProposeError::Timeout
        | ProposeError::Stopped
        | ProposeError::Overloaded
        | ProposeError::TooEarly(_) => refused(Code::Retry, error.to_string()),
    }
}

/// The refusal to send to an agent whose command the state machine rejected.
pub(super) fn refusal(rejection: &Rejection) -> Refused {
    let text = rejection.to_string();
    match rejection {
        Rejection::ClusterNotFound(name) | Rejection::ClusterInactive(name) => refused(
            Code::Invalid,
            format!("{text}; make it with: quorate cluster create {name}"),
        ),
        Rejection::InstanceElsewhere { .. } => refused(Code::Invalid, text),
        Rejection::InstanceNotFound(_) | Rejection::InstanceInactive(_) => {
            refused(Code::Inactive, text)
        }
        Rejection::StaleSession(_) => refused(Code::Superseded, text),
        Rejection::ClusterHasInstances(_)
        | Rejection::ClusterHasTasks(_)
        | Rejection::DefinitionNotFound(_)
        | Rejection::DefinitionInactive(_)
        | Rejection::TaggedNotFound(_)
        | Rejection::TooManyTags(_)
        | Rejection::TokenConflict { .. }
        | Rejection::NoLongerFits { .. }
        | Rejection::InstanceHasAgent(_)
        | Rejection::TaskNotFound(_)
        | Rejection::InstanceHasTasks(_)
        | Rejection::TooManyAttributes(_)
        | Rejection::NodeHasOtherStore { .. }
        | Rejection::Outdated(_)
        | Rejection::ClusterHasServices(_)
        | Rejection::ServiceNotFound(_)
        | Rejection::ServiceNotActive(_)
        | Rejection::ServiceExists(_)
        | Rejection::ServiceDraining(_)
        | Rejection::ServiceScaled(_)
        | Rejection::ServiceMoved(_)
        | Rejection::DeploymentNotFound(_)
        | Rejection::NotPaused { .. }
        | Rejection::DeploymentEnded(_)
        | Rejection::ProviderExists(_)
        | Rejection::ProviderNotFound(_)
        | Rejection::GroupTaken(_)
        | Rejection::ProviderAttached { .. }
        | Rejection::ProviderNotAttached { .. }
        | Rejection::ProviderInUse(_)
        | Rejection::TooManyWaiting(_)
        | Rejection::QueueMoved(_)
        | Rejection::VolumeNotTied(_)
        | Rejection::VolumeInUse { .. }
        | Rejection::VolumeMayBeInUse { .. }
        | Rejection::VolumeCopyNotFound(_)
        | Rejection::VolumeCopyIsCurrent(_)
        | Rejection::Transaction(_)
        | Rejection::ImageInUse
        | Rejection::TaskSet(_)
        | Rejection::AccessKey(_)
        | Rejection::Node(_) => {
            unreachable!("an agent's command cannot be rejected with {rejection:?}")
        }
    }
}
