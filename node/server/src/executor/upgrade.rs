//! DescribeUpgrade: the version that each node runs, and the steps of an upgrade. Each node reports its own; for one that does not answer, its stored
//! record is used. It needs no leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::fleet::hooks;
use quorate_api::json_body;
use quorate_core::StateVersion;
use quorate_core::ids::NodeId;
use quorate_core::state::{InstanceStatus, State};
use quorate_core::upgrade::{Runs, plan};
use quorate_proto::peer::StatusRequest;
use serde::Serialize;
use tokio::time::Instant;

use super::nodes;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    /// What nodes may write now.
    state_version: StateVersion,
    /// What they could write if all ran the newest program that is there.
    possible_state_version: StateVersion,
    /// The nodes that do not know that version.
    held_back_by: Vec<NodeId>,
    /// Whether some run a newer program than others.
    is_under_way: bool,
    /// The nodes that are still to be restarted, in order.
    restart: Vec<NodeId>,
    nodes: Vec<NodeJson>,
    agents: Vec<AgentsJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeJson {
    node_id: NodeId,
    version: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    knows_state_version: Option<StateVersion>,
    is_leader: bool,
    reachable: bool,
}

/// The agents of one version, in all clusters.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct AgentsJson {
    version: String,
    count: usize,
    connected_count: usize,
    with_update_hook_count: usize,
}

fn agents(state: &State) -> Vec<AgentsJson> {
    let mut versions = BTreeMap::new();
    for instance in state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive)
    {
        let version = &instance.version.agent_version;
        let agents = versions.entry(version).or_insert_with(|| AgentsJson {
            version: version.clone(),
            ..AgentsJson::default()
        });
        agents.count += 1;
        agents.connected_count += usize::from(instance.connected);
        agents.with_update_hook_count += usize::from(hooks::can_update(instance));
    }
    versions.into_values().collect()
}

/// DescribeUpgrade.
pub(crate) async fn describe(executor: &super::Executor, deadline: Instant) -> Bytes {
    let consensus = &executor.consensus;
    let state = consensus.state();
    let asked = nodes::ask_all(
        executor,
        StatusRequest {
            without_digest: true,
        },
        deadline,
    )
    .await
    .into_iter();
    let members: Vec<Runs> = asked
        .map(|(member, said)| {
            let record = state.node(member.node);
            let recorded = record.map(|record| (record.version.clone(), record.state_version));
            let is_leader = said.as_ref().is_some_and(|said| said.role == "LEADER");
            let is_reachable = said.is_some();
            let runs = said.map(|said| {
                let knows = StateVersion(said.state_version).max(StateVersion::FIRST);
                (said.version, knows)
            });
            let (program, knows) = runs.or(recorded).unzip();
            Runs {
                node: member.node,
                program: program.unwrap_or_default(),
                knows,
                is_reachable,
                is_leader,
            }
        })
        .collect();
    let plan = plan(state.version(), &members);
    json_body(&Answer {
        state_version: state.version(),
        possible_state_version: plan.possible,
        held_back_by: plan.held_back_by,
        is_under_way: plan.is_under_way,
        restart: plan.restart,
        nodes: members.into_iter().map(shown).collect(),
        agents: agents(&state),
    })
}

fn shown(runs: Runs) -> NodeJson {
    NodeJson {
        node_id: runs.node,
        version: runs.program,
        knows_state_version: runs.knows,
        is_leader: runs.is_leader,
        reachable: runs.is_reachable,
    }
}
