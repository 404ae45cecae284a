//! The EFS operations on access points.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, derived_id, error};
use quorate_services_base::tags::pairs;

use super::rows::*;
use super::types::*;

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateAccessPointRequest,
    changes: &mut Changes,
) -> Result<Described<AccessPoint>, Exception> {
    let (system, id) = (
        find::<FileSystem>(cx, &request.file_system_id)?,
        derived_id("fsap", &request.client_token),
    );
    if find::<AccessPoint>(cx, &id).is_ok() {
        return Err(error(
            "AccessPointAlreadyExists",
            format!("Access point '{id}' already exists with this client token."),
        ));
    }
    let mut root_directory = request.root_directory.unwrap_or_default();
    root_directory.path.get_or_insert_with(|| "/".to_owned());
    let mut record = Record::new(
        &id,
        AccessPoint {
            access_point_id: id.clone(),
            access_point_arn: arn_of(cx, &id),
            client_token: request.client_token,
            file_system_id: system.data.file_system_id,
            posix_user: request.posix_user,
            root_directory,
        },
    );
    record.references.push(system.key);
    record.tag(pairs(&request.tags))?;
    changes.put(&record);
    Ok(render(cx, record))
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeAccessPointsRequest,
    paging: &Paging,
) -> Result<DescribeAccessPointsResponse, Exception> {
    let system = request
        .file_system_id
        .map(|id| find::<FileSystem>(cx, &id))
        .transpose()?;
    let passes = |one: &AccessPoint| {
        system
            .as_ref()
            .is_none_or(|it| it.id() == one.file_system_id)
    };
    let (access_points, next_token) = page(cx, request.access_point_id.given(), paging, passes)?;
    Ok(DescribeAccessPointsResponse {
        access_points,
        next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteAccessPointRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&find::<AccessPoint>(cx, &request.access_point_id)?);
    Ok(Empty {})
}
