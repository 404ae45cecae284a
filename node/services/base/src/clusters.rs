//! Finds the cluster that a request names.

use quorate_aws::exception::Exception;
use quorate_core::arn::ReferenceError;
use quorate_core::ids::ClusterName;
use quorate_core::state::{Cluster, ClusterStatus};

use crate::context::Context;

/// The cluster, which may be INACTIVE: what is left of it can still be read.
pub fn existing<'a>(cx: &Context<'a>, text: Option<&str>) -> Result<&'a Cluster, Exception> {
    let name = named(cx, text)?;
    cx.state
        .cluster(&name)
        .ok_or_else(Exception::cluster_not_found)
}

/// The cluster, if things may be put into it.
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

/// A reference that can name nothing of ours.
pub fn invalid_reference(error: &ReferenceError) -> Exception {
    Exception::invalid_parameter(format!("Invalid identifier: {error}."))
}
