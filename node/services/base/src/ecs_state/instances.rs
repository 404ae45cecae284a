//! Finds the container instance that a request names.

use quorate_aws::exception::Exception;
use quorate_core::state::{Cluster, Instance};
use quorate_resources::reason::ErrorReason;

use crate::context::Context;

/// Finds an instance of `cluster` by id or ARN. An ARN of another cluster is an error. Text that is neither an id nor an ARN gives `None`.
pub fn find<'a>(
    cx: &Context<'a>,
    cluster: &Cluster,
    text: &str,
) -> Result<Option<&'a Instance>, Exception> {
    let Ok(named) = cx.arn_scope.parse_instance(text) else {
        return Ok(None);
    };
    cx.check_cluster(named.cluster.as_ref(), cluster)?;
    let found = cx.state.instance(&named.id);
    Ok(found.filter(|instance| instance.cluster == cluster.name))
}

/// The container instance with this id or ARN, or ECS's error for a missing instance.
pub fn named<'a>(
    cx: &Context<'a>,
    cluster: &Cluster,
    text: &str,
) -> Result<&'a Instance, Exception> {
    find(cx, cluster, text)?.ok_or_else(instance_not_found)
}

/// The error for a request that names a single container instance which does not exist.
pub fn instance_not_found() -> Exception {
    Exception::invalid_parameter("The referenced container instance was not found.")
        .because(ErrorReason::NotFound)
}

/// The instance's availability zone. AWS always names one, so an instance without a zone is in the region's first zone.
pub fn zone(arn_scope: &quorate_aws::arn::ArnScope, instance: &Instance) -> String {
    instance
        .attribute(quorate_core::placement::ZONE)
        .map_or_else(|| format!("{}a", arn_scope.region), str::to_owned)
}
