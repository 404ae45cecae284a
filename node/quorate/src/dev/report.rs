//! What `quorate dev` prints once it serves: the addresses, and commands to try.

use quorate_operations::admin;

use std::path::Path;

use super::child::RunningMember;
use super::defaults;
use super::layout::Layout;
use super::runtime::Chosen;
use crate::render::table;

/// The data for the startup report.
pub(crate) struct Report<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) nodes: &'a [RunningMember],
    pub(crate) agents: &'a [RunningMember],
    /// The answer of ListNodes.
    pub(crate) members: &'a admin::NodeList,
    pub(crate) chosen: &'a Chosen,
    pub(crate) network: &'a str,
    pub(crate) data: &'a str,
    pub(crate) base_port: u16,
    /// How the user can call this executable.
    pub(crate) program: &'a str,
}

impl Report<'_> {
    /// The tables, the runtime, and three things to try.
    pub(crate) fn render(&self) -> String {
        let leader = self.members.leader().map(|node| node.node_id);
        let mut leader_pid = None;
        let mut node_rows = Vec::new();
        for (number, (node, kept)) in (1..).zip(self.layout.nodes.iter().zip(self.nodes)) {
            let (leads, pid) = (Some(number) == leader, kept.pid());
            leader_pid = if leads { pid } else { leader_pid };
            node_rows.push(vec![
                node.member.name.clone(),
                process(pid),
                node.api.to_string(),
                node.peer.to_string(),
                node.health.to_string(),
                if leads { "LEADER" } else { "FOLLOWER" }.to_owned(),
                shown(&node.member.log),
            ]);
        }
        let agent_rows = self.agents.iter().map(|kept| {
            vec![
                kept.member.name.clone(),
                process(kept.pid()),
                shown(&kept.member.log),
            ]
        });
        let Self {
            program,
            data,
            chosen,
            network,
            ..
        } = self;
        let (runtime, why) = (chosen.name(), &chosen.why);
        let base_port = if self.base_port == defaults::BASE_PORT {
            String::new()
        } else {
            format!(" --base-port {}", self.base_port)
        };
        let kill = leader_pid.map_or_else(|| "PID".to_owned(), |pid| pid.to_string());
        let after = match self.nodes.len() {
            1 | 2 => "calls wait until dev has started it again",
            _ => "calls keep working, another node leads, dev restarts it",
        };
        format!(
            "{}\n{}\nruntime: {runtime} ({why})\nnetwork: {network}\ndata:    {data}\nkey:     {}, with its secret in {}\n\n\
             Point AWS tools here:\n  eval \"$({program} env{base_port})\"\n\
             then try:\n  {program} status\n  aws ecs list-tasks\n  \
             kill -9 {kill}    # the leader: {after}\n",
            table(
                &["NODE", "PID", "API", "PEER", "HEALTH", "ROLE", "LOG"],
                node_rows
            ),
            table(&["AGENT", "PID", "LOG"], agent_rows),
            defaults::ACCESS_KEY_ID,
            shown(&super::key::path().unwrap_or_default()),
        )
    }
}

fn process(pid: Option<u32>) -> String {
    pid.map(|pid| pid.to_string()).unwrap_or_default()
}

fn shown(path: &Path) -> String {
    path.display().to_string()
}
