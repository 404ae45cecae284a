//! The EFS operations on mount targets. Mount targets are only stored.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_resources::ec2::Subnet;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id, error};

use super::rows::*;
use super::types::*;

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateMountTargetRequest,
    changes: &mut Changes,
) -> Result<Described<MountTarget>, Exception> {
    if request
        .ip_address_type
        .is_some_and(|kind| kind != "IPV4_ONLY")
    {
        return Err(Exception::unsupported("A mount target with IPv6"));
    }
    let system = find::<FileSystem>(cx, &request.file_system_id)?;
    let subnet: Subnet = cx.state.table().read(&request.subnet_id).ok_or_else(|| {
        error(
            "SubnetNotFound",
            format!("The subnet '{}' does not exist.", request.subnet_id),
        )
    })?;
    let id = derived_id(
        "fsmt",
        format_args!("{} {}", system.id(), subnet.availability_zone),
    );
    if find::<MountTarget>(cx, &id).is_ok() {
        return Err(error(
            "MountTargetConflict",
            "mount target already exists in this AZ",
        ));
    }
    // EC2 reserves the first addresses.
    let address = request.ip_address.map_or_else(
        || subnet.cidr_block.hosts().nth(3),
        |given| given.parse().ok(),
    );
    let ip_address = address
        .filter(|it| subnet.cidr_block.contains(it))
        .ok_or_else(|| error("BadRequest", "IpAddress is not in the subnet."))?;
    let mut record = Record::new(
        &id,
        MountTarget {
            mount_target_id: id.clone(),
            file_system_id: system.data.file_system_id,
            subnet_id: subnet.subnet_id,
            vpc_id: subnet.vpc_id,
            availability_zone_id: subnet.availability_zone_id,
            availability_zone_name: subnet.availability_zone,
            ip_address,
            security_groups: request.security_groups,
        },
    );
    record.references.push(system.key);
    changes.put(&record);
    Ok(render(cx, record))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeMountTargetsRequest,
    paging: &Paging,
) -> Result<DescribeMountTargetsResponse, Exception> {
    let system = match (
        &request.file_system_id,
        &request.access_point_id,
        &request.mount_target_id,
    ) {
        (Some(id), None, None) => find::<FileSystem>(cx, id)?.data.file_system_id,
        (None, Some(id), None) => find::<AccessPoint>(cx, id)?.data.file_system_id,
        (None, None, Some(id)) => find::<MountTarget>(cx, id)?.data.file_system_id,
        _ => {
            return Err(error(
                "BadRequest",
                "Give one of FileSystemId, AccessPointId and MountTargetId.",
            ));
        }
    };
    let (mount_targets, next_marker) = page(
        cx,
        request.mount_target_id.given(),
        paging,
        |one: &MountTarget| one.file_system_id == system,
    )?;
    Ok(DescribeMountTargetsResponse {
        mount_targets,
        next_marker,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteMountTargetRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&find::<MountTarget>(cx, &request.mount_target_id)?);
    Ok(Empty {})
}

pub(super) fn groups(
    cx: &Context<'_>,
    request: DescribeMountTargetSecurityGroupsRequest,
) -> Result<MountTarget, Exception> {
    Ok(find(cx, &request.mount_target_id)?.data)
}

pub(super) fn set_groups(
    cx: &Context<'_>,
    request: ModifyMountTargetSecurityGroupsRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = find::<MountTarget>(cx, &request.mount_target_id)?;
    record.data.security_groups = request.security_groups;
    changes.put(&record);
    Ok(Empty {})
}
