//! Decides where Fargate tasks run. A cluster that has never had an instance runs its Fargate tasks on the default cluster's instances.

use std::borrow::Cow;

use super::State;
use crate::ids::ClusterName;
use crate::migrate::ReplayRule;

impl State {
    /// The cluster whose instances run the Fargate tasks of `cluster`.
    #[must_use]
    pub fn fargate_host(&self, cluster: &ClusterName) -> ClusterName {
        if self.follows(ReplayRule::FargateHosting) && self.instances_in(cluster).next().is_none() {
            ClusterName::default_cluster()
        } else {
            cluster.clone()
        }
    }

    /// `host`, and the clusters whose Fargate tasks it runs.
    pub(crate) fn hosted_by(&self, host: &ClusterName) -> Vec<ClusterName> {
        let others = (*host == ClusterName::default_cluster())
            .then(|| self.clusters().map(|cluster| &cluster.name));
        let guests = others
            .into_iter()
            .flatten()
            .filter(|name| *name != host && self.fargate_host(name) == *host);
        guests.chain([host]).cloned().collect()
    }
}

/// The name of a task group in the placement index of `host`. Groups of different clusters are different groups.
pub(crate) fn group_in<'a>(
    host: &ClusterName,
    cluster: &ClusterName,
    group: &'a str,
) -> Cow<'a, str> {
    if host == cluster {
        group.into()
    } else {
        format!("{cluster}\0{group}").into()
    }
}
