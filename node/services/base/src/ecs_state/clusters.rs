//! Finds the cluster that a request names.

use quorate_aws::exception::Exception;
use quorate_core::arn::ReferenceError;
use quorate_core::ids::ClusterName;
use quorate_core::state::{Cluster, ClusterStatus};

use crate::context::Context;

/// Finds a cluster, even an INACTIVE one, whose remaining resources can still be read.
pub fn existing<'a>(cx: &Context<'a>, text: Option<&str>) -> Result<&'a Cluster, Exception> {
    let name = named(cx, text)?;
    cx.state
        .cluster(&name)
        .ok_or_else(Exception::cluster_not_found)
}

/// Finds a cluster that is ACTIVE, and so accepts new resources.
pub fn active<'a>(cx: &Context<'a>, name: &ClusterName) -> Result<&'a Cluster, Exception> {
    let cluster = cx
        .state
        .cluster(name)
        .ok_or_else(Exception::cluster_not_found)?;
    match cluster.status {
        ClusterStatus::Active => Ok(cluster),
        ClusterStatus::Inactive => Err(Exception::cluster_inactive()),
    }
}

/// The cluster's name; no name means `default`.
pub fn named(cx: &Context<'_>, text: Option<&str>) -> Result<ClusterName, Exception> {
    let name = cx.arn_scope.parse_cluster(text.unwrap_or_default());
    name.map_err(|error| invalid_reference(&error))
}

/// The error for a name or ARN that cannot refer to any resource here.
pub fn invalid_reference(error: &ReferenceError) -> Exception {
    Exception::invalid_parameter(format!("Invalid identifier: {error}."))
}
