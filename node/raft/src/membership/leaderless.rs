//! Describes a loss of quorum to the operator: which nodes answer, and what to do.

use std::fmt;

use quorate_core::ids::NodeId;

use super::Member;

/// The diagnosis of a cluster that has had no leader for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaderless {
    /// The node that made the diagnosis.
    pub node: NodeId,
    /// Voting members that do not answer this node.
    pub silent: Vec<Member>,
    /// Voting members whose address is now used by a node of another cluster.
    pub strangers: Vec<Member>,
    /// The number of voting members.
    pub voters: usize,
    /// Whether the reachable voters can elect a leader. During a membership change, they must be a majority of both the old and the new voters.
    pub has_majority: bool,
}

impl Leaderless {
    /// Whether no leader can be elected until an operator acts.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.voters > 0 && !self.has_majority
    }

    /// The problem, and the next step. `data_dir` is the path to show in commands.
    #[must_use]
    pub fn advice(&self, data_dir: impl fmt::Display) -> String {
        let node = self.node;
        if !self.is_stuck() {
            return self.to_string();
        }
        if !self.strangers.is_empty() {
            return format!(
                "{self}. If the other cluster replaced this one (through quorate recover or a restored backup), set {data_dir} aside on node {node}. \
                Then run quorate node join against the other cluster and follow its instructions. Otherwise, start the missing nodes again at their old addresses"
            );
        }
        format!(
            "{self}. Start them again. If they have new addresses, follow \"Renumber all nodes\" in the runbook. Only if they are permanently lost, stop node {node} and run there: quorate recover --data-dir {data_dir}"
        )
    }
}

impl fmt::Display for Leaderless {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.voters == 0 {
            return f.write_str(
                "the cluster is not founded yet: its founding nodes are waiting for each other",
            );
        }
        if self.has_majority {
            return f.write_str("a majority answers this node, but no leader is elected yet; if that lasts, run `quorate doctor` on each node");
        }
        let (silent, strangers, voters) = (&self.silent, &self.strangers, self.voters);
        if !strangers.is_empty() {
            let verb = if strangers.len() == 1 { "is" } else { "are" };
            write!(f, "{} {verb} part of another cluster now", names(strangers))?;
            if silent.is_empty() {
                return Ok(());
            }
            f.write_str(", ")?;
        }
        let verb = if silent.len() == 1 { "does" } else { "do" };
        write!(f, "{} {verb} not answer, and ", names(silent))?;
        let there = voters - silent.len() - strangers.len();
        if 2 * there > voters {
            f.write_str("while the membership changes, a majority of both the old and the new members must be reachable")
        } else {
            write!(
                f,
                "{} of {voters} voting members have to be reachable",
                voters / 2 + 1
            )
        }
    }
}

fn names(members: &[Member]) -> String {
    let names: Vec<String> = members.iter().map(ToString::to_string).collect();
    match names.split_last() {
        Some((last, before)) if !before.is_empty() => format!("{} and {last}", before.join(", ")),
        _ => names.concat(),
    }
}
