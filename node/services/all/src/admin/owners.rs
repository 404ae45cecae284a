//! AssignOwner: gives an existing resource to a cluster.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::documents::definition::privileges::role_key;
use quorate_core::ids::Family;
use quorate_core::table::{RowKey, SECRET};
use quorate_operations::admin::AssignOwner;
use quorate_resources::{Resource as _, cloudmap, ec2, elbv2};
use quorate_services_automation::scheduler::schedules::Schedule;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::ownership;
use quorate_services_base::shared_rows::image_rows::Repository;
use quorate_services_volumes::volumes::destinations::Destination;

pub(super) fn assign(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let AssignOwner {
        cluster,
        kind,
        name,
    } = input.read()?;
    let owner = &clusters::existing(cx, Some(&cluster))?.name;
    let not_found = || {
        Exception::new(
            Kind::ResourceNotFound,
            format!("There is no {kind} {name:.512}."),
        )
    };
    let key = match kind.as_str() {
        "family" => {
            let family: Family = name.parse().map_err(|_| not_found())?;
            if cx.state.families().all(|(known, _)| *known != family) {
                return Err(not_found());
            }
            return Ok(Intent::Change(ownership::assign_family(
                cx.state, &family, owner,
            )));
        }
        "repository" => RowKey::new(Repository::KIND, &name),
        "secret" => RowKey::new(SECRET, &name),
        "role" => role_key(&name),
        "schedule" if name.contains('/') => RowKey::new(Schedule::KIND, &name),
        "schedule" => RowKey::new(Schedule::KIND, &format!("default/{name}")),
        "host-name" => RowKey::new(ownership::HOST_NAME, &name.to_ascii_lowercase()),
        "security-group" => RowKey::new(ec2::SecurityGroup::KIND, &name),
        "target-group" => quorate_core::balancing::rows::key(&name)
            .filter(|it| it.kind == elbv2::TargetGroup::KIND)
            .ok_or_else(not_found)?,
        "namespace" => RowKey::new(cloudmap::Namespace::KIND, &name),
        "backup-destination" => RowKey::new(Destination::KIND, &name),
        _ => {
            return Err(Exception::invalid_parameter(
                "kind must be family, repository, secret, role, schedule, host-name, security-group, target-group, namespace or backup-destination.",
            ));
        }
    };
    cx.state.table().get(&key).ok_or_else(not_found)?;
    Ok(Intent::Change(ownership::assign_row(cx.state, &key, owner)))
}

pub(super) fn assigned(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}
