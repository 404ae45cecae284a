//! The member names and zones from which a plan chooses its targets.

use crate::cluster::{Cluster, Role, zone};
use crate::experiment::Size;

/// The members of an existing or planned cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// The names of the agents.
    pub agents: Vec<String>,
    zones: usize,
}

impl Roster {
    /// The members that a new cluster of this size will have.
    #[must_use]
    pub fn of_size(size: Size) -> Self {
        let named =
            |letter: char, count: u8| (1..=count).map(|id| format!("{letter}{id}")).collect();
        Self {
            nodes: named('n', size.nodes),
            agents: named('a', size.agents),
            zones: usize::from(size.zones),
        }
    }

    /// The members of an existing cluster.
    #[must_use]
    pub fn of(cluster: &Cluster) -> Self {
        let of = |role: Role| {
            cluster
                .members()
                .iter()
                .filter(|member| member.role == role)
                .map(|member| member.name.clone())
                .collect()
        };
        let mut zones: Vec<&str> = cluster
            .machines()
            .iter()
            .filter(|machine| machine.name.starts_with('n'))
            .map(|machine| machine.zone.as_str())
            .collect();
        zones.sort_unstable();
        zones.dedup();
        Self {
            nodes: of(Role::Node),
            agents: of(Role::Agent),
            zones: zones.len().max(1),
        }
    }

    /// The names of all members, nodes first.
    #[must_use]
    pub fn all(&self) -> Vec<String> {
        [self.nodes.as_slice(), &self.agents].concat()
    }

    /// Returns an error message for the first name that is not a member, or `None` if all names are members.
    pub(super) fn lacks(&self, names: &[String]) -> Option<String> {
        let all = self.all();
        let unknown = names.iter().find(|name| !all.contains(name))?;
        Some(format!(
            "there is no {unknown}; there are {} nodes (n1 ...) and {} agents (a1 ...)",
            self.nodes.len(),
            self.agents.len()
        ))
    }

    /// The names of the zones, sorted.
    pub(super) fn zones(&self) -> Vec<String> {
        let mut zones: Vec<String> = self
            .all()
            .iter()
            .map(|name| zone(name, self.zones))
            .collect();
        zones.sort_unstable();
        zones.dedup();
        zones
    }

    /// The members in a zone.
    pub(super) fn in_zone(&self, wanted: &str) -> Vec<String> {
        self.all()
            .into_iter()
            .filter(|name| zone(name, self.zones) == wanted)
            .collect()
    }
}
