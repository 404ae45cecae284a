//! The secrets in which `quorate launch` stores a service's private variables.

use quorate_aws::exception::Exception;
use quorate_core::ids::ServiceKey;
use quorate_core::table::{RowKey, SECRET};
use quorate_operations as api;
use quorate_services_base::context::Intent;
use quorate_services_base::ownership;

use crate::apps::steps::Steps;

/// The start of the secrets' names. A key that may deploy in a cluster may write that cluster's secrets under `compose/`, and no
/// project has a dot in its name.
#[must_use]
pub fn launch_secrets_prefix(cluster: &str, service: &str) -> String {
    format!("compose/launch.{cluster}.{service}/")
}

fn of(steps: &Steps<'_>, service: &ServiceKey) -> Vec<RowKey> {
    let prefix = launch_secrets_prefix(service.cluster.as_str(), service.name.as_str());
    steps
        .state
        .table()
        .resources(SECRET, &prefix)
        .map(|row| row.key.clone())
        .collect()
}

/// Gives the secrets that an administrator has stored to the service's cluster, so that the cluster's keys can launch the service too.
pub(super) fn assign(steps: &mut Steps<'_>, service: &ServiceKey) -> Result<(), Exception> {
    for key in of(steps, service) {
        if ownership::may_assign(steps.cx) && ownership::of_row(&steps.state, &key).is_none() {
            let command = ownership::assign_row(&steps.state, &key, &service.cluster);
            steps.apply(Intent::Change(command))?;
        }
    }
    Ok(())
}

/// Deletes the secrets of a service that is being deleted.
pub(super) fn remove(steps: &mut Steps<'_>, service: &ServiceKey) {
    for key in of(steps, service) {
        if ownership::of_row(&steps.state, &key).as_ref() == Some(&service.cluster) {
            steps.remove(&api::secrets::DeleteSecret {
                secret_id: key.id,
                force_delete_without_recovery: true,
            });
        }
    }
}
