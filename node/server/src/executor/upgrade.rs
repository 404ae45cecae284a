//! Implements `DescribeUpgrade`: the version that each node runs, and the steps of an upgrade. Each node reports its own version.
//! If a node does not respond, its stored record is used. The operation needs no leader.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::StateVersion;
use quorate_core::state::{InstanceStatus, State};
use quorate_core::upgrade::{NodeRelease, plan};
use quorate_operations::admin;
use quorate_proto::peer::StatusRequest;
use quorate_services::fleet::hooks;
use quorate_services::json_body;
use tokio::time::Instant;

use super::nodes;

fn agents(state: &State) -> Vec<admin::AgentVersion> {
    let mut versions = BTreeMap::new();
    for instance in state
        .instances()
        .filter(|one| one.status != InstanceStatus::Inactive)
    {
        let version = quorate_proto::build_info::with_commit(
            &instance.version.agent_version,
            &instance.version.agent_hash,
        );
        let agents = versions
            .entry(version)
            .or_insert_with_key(|version| admin::AgentVersion {
                version: version.clone(),
                ..admin::AgentVersion::default()
            });
        agents.count += 1;
        agents.connected_count += usize::from(instance.connected);
        agents.with_update_hook_count += usize::from(hooks::can_update(instance));
    }
    versions.into_values().collect()
}

/// Builds the response to `DescribeUpgrade`.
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
    let members: Vec<NodeRelease> = asked
        .map(|(member, reported)| {
            let record = state.node(member.node);
            let recorded = record.map(|record| (record.version.clone(), record.state_version));
            let is_leader = reported
                .as_ref()
                .is_some_and(|reported| reported.role == "LEADER");
            let is_reachable = reported.is_some();
            let runs = reported.map(|reported| {
                let knows = StateVersion(reported.state_version).max(StateVersion::default());
                (reported.version, knows)
            });
            let (program, knows) = runs.or(recorded).unzip();
            NodeRelease {
                node: member.node,
                program: program.unwrap_or_default(),
                knows,
                is_reachable,
                is_leader,
            }
        })
        .collect();
    let plan = plan(state.version(), &members);
    json_body(&admin::UpgradePlan {
        state_version: state.version().0,
        possible_state_version: plan.possible.0,
        held_back_by: plan.held_back_by.iter().map(|node| node.0).collect(),
        is_under_way: plan.is_under_way,
        restart: plan.restart.iter().map(|node| node.0).collect(),
        nodes: members.into_iter().map(shown).collect(),
        agents: agents(&state),
    })
}

fn shown(runs: NodeRelease) -> admin::NodeVersion {
    admin::NodeVersion {
        node_id: runs.node.0,
        version: runs.program,
        knows_state_version: runs.knows.map(|version| version.0),
        is_leader: runs.is_leader,
        reachable: runs.is_reachable,
    }
}
