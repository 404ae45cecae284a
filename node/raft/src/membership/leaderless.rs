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
    /// Those at whose address a node of another cluster answers.
    pub strangers: Vec<Member>,
    /// How many vote.
    pub voters: usize,
    /// Whether those who answer can elect a leader. While the membership changes, they need a majority of before and one of after.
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
                "{self}. If that one went on without node {node} (quorate recover, or a restored backup), set {data_dir} aside and let the machine of node {node} \
                 join it with what quorate node join prints there; if not, start the missing nodes again where they were"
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
            write!(f, "{} {verb} of another cluster now", names(strangers))?;
            if silent.is_empty() {
                return Ok(());
            }
            f.write_str(", ")?;
        }
        let verb = if silent.len() == 1 { "does" } else { "do" };
        write!(f, "{} {verb} not answer, and ", names(silent))?;
        let there = voters - silent.len() - strangers.len();
        if 2 * there > voters {
            f.write_str("while the membership changes, a majority of the old members and a majority of the new ones have to")
        } else {
            write!(f, "{} of {voters} voting members have to", voters / 2 + 1)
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
