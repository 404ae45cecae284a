//! Log groups and their retention.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::monitoring::LOG_GROUP;
use quorate_core::{Millis, State};
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::monitoring::Monitoring;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given as _, error};

use super::metric_filters::MetricFilter;
use super::rows::{self, Group};
use super::types::*;

const RETENTION_DAYS: [i64; 22] = [
    1, 3, 5, 7, 14, 30, 60, 90, 120, 150, 180, 365, 400, 545, 731, 1096, 1827, 2192, 2557, 2922,
    3288, 3653,
];
const STANDARD: &str = "STANDARD";
pub(super) const PAGE_DEFAULT: usize = 50;

/// Checks the quota of log groups. A cluster's default group is exempt, so that output can always be stored.
pub(super) fn check_room(state: &State) -> Result<(), Exception> {
    if state.table().count(LOG_GROUP) >= quorate_services_base::quotas::limit(state, LOG_GROUP) {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!(
                "An account can have at most {} log groups.",
                quorate_services_base::quotas::limit(state, LOG_GROUP)
            ),
        ));
    }
    Ok(())
}

/// Builds a new group. `unique` distinguishes it from earlier groups with the same name.
pub(super) fn new(name: &str, unique: &str, now: Millis) -> Record<Group> {
    Record::new(
        name,
        Group {
            id: rows::derived_id(&[name, unique]),
            created_at: now,
            retention_days: None,
            is_protected: false,
            kms_key_id: None,
            class: None,
        },
    )
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateLogGroupRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = request.log_group_name.required("logGroupName")?;
    if Record::<Group>::get(cx.state, name).is_some() {
        return Err(error(
            "ResourceAlreadyExistsException",
            "The specified log group already exists",
        ));
    }
    if request
        .log_group_class
        .given()
        .is_some_and(|class| class == "DELIVERY")
    {
        return Err(Exception::unsupported("The logGroupClass DELIVERY"));
    }
    check_room(cx.state)?;
    let mut group = new(name, &cx.request.to_string(), cx.now);
    group.data.is_protected = request.deletion_protection_enabled == Some(true);
    (group.data.kms_key_id, group.data.class) = (
        request.kms_key_id.filter(|id| !id.is_empty()),
        request.log_group_class.filter(|class| class != STANDARD),
    );
    group.tag(request.tags)?;
    changes.put(&group);
    Ok(Empty {})
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteLogGroupRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let group = rows::find(cx, &request.log_group_name)?;
    if group.data.is_protected {
        return Err(Exception::new(
            Kind::VALIDATION,
            "The log group has deletion protection. Turn it off with PutLogGroupDeletionProtection.",
        ));
    }
    Record::<MetricFilter>::referring(cx.state, &group.key)
        .for_each(|filter| changes.delete(&filter));
    changes.delete(&group);
    Ok(Empty {})
}

pub(super) fn set_protection(
    cx: &Context<'_>,
    request: PutLogGroupDeletionProtectionRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, &request.log_group_identifier)?;
    group.data.is_protected = request.deletion_protection_enabled;
    changes.put(&group);
    Ok(Empty {})
}

/// AssociateKmsKey, and DisassociateKmsKey.
pub(super) fn set_key(
    cx: &Context<'_>,
    request: AssociateKmsKeyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, &request.log_group_name)?;
    group.data.kms_key_id = request.kms_key_id.given().map(str::to_owned);
    changes.put(&group);
    Ok(Empty {})
}

pub(super) fn set_retention(
    cx: &Context<'_>,
    request: PutRetentionPolicyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, &request.log_group_name)?;
    if !RETENTION_DAYS.contains(&request.retention_in_days) {
        return Err(Exception::invalid_parameter(format!(
            "Invalid retention value. Valid values are: {RETENTION_DAYS:?}"
        )));
    }
    group.data.retention_days = Some(request.retention_in_days);
    changes.put(&group);
    Ok(Empty {})
}

pub(super) fn delete_retention(
    cx: &Context<'_>,
    request: DeleteRetentionPolicyRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, &request.log_group_name)?;
    group.data.retention_days = None;
    changes.put(&group);
    Ok(Empty {})
}

pub(super) fn untag(
    cx: &Context<'_>,
    request: UntagLogGroupRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut group = rows::find(cx, &request.log_group_name)?;
    group.untag(&request.tags);
    changes.put(&group);
    Ok(Empty {})
}

pub(super) async fn describe(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    request: DescribeLogGroupsRequest,
    paging: &Paging,
) -> Result<DescribeLogGroupsResponse, Exception> {
    let (prefix, pattern) = (
        request.log_group_name_prefix.given(),
        request.log_group_name_pattern.given(),
    );
    if prefix.is_some() && pattern.is_some() {
        return Err(Exception::invalid_parameter(
            "LogGroupNamePrefix and LogGroupNamePattern are mutually exclusive parameters.",
        ));
    }
    let named: Vec<&str> = request
        .log_group_identifiers
        .iter()
        .map(|one| rows::group_name(cx, one))
        .collect();
    let _no_account_is_linked = request.include_linked_accounts;
    let found = cx
        .state
        .table()
        .resources(LOG_GROUP, prefix.unwrap_or_default())
        .filter(|row| {
            request.log_group_class.given().is_none_or(|class| {
                row.read::<Group>()
                    .is_some_and(|group| group.class.given().unwrap_or(STANDARD) == class)
            }) && row.key.id.contains(pattern.unwrap_or_default())
                && (named.is_empty() || named.contains(&row.key.id.as_str()))
        });
    let page = paging.page_of(PAGE_DEFAULT, Order::Ascending, found, |row| {
        row.key.id.clone()
    })?;
    let sizes = nodes
        .ask_all(Ask::GroupSizes(Default::default()))
        .await
        .replies;
    let render = |group: Record<Group>| {
        let arn = rows::group_arn(cx.arn_scope, group.id());
        let bytes: u64 = sizes
            .iter()
            .filter_map(|reply| reply.group_bytes.get(&group.data.id))
            .sum();
        LogGroup {
            metric_filter_count: Record::<MetricFilter>::referring(cx.state, &group.key).count()
                as i64,
            log_group_name: group.key.id,
            creation_time: group.data.created_at.0.cast_signed(),
            retention_in_days: group.data.retention_days,
            kms_key_id: group.data.kms_key_id,
            arn: format!("{arn}:*"),
            log_group_arn: arn,
            log_group_class: group.data.class.unwrap_or_else(|| STANDARD.to_owned()),
            stored_bytes: bytes.cast_signed(),
            deletion_protection_enabled: group.data.is_protected,
        }
    };
    Ok(DescribeLogGroupsResponse {
        log_groups: page
            .items
            .into_iter()
            .filter_map(Record::of)
            .map(render)
            .collect(),
        next_token: page.next_token,
    })
}
