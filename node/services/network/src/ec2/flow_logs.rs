//! Flow logs. They are only stored, and no traffic is logged.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_list;
use quorate_aws::paging::Paging;
use quorate_resources::ec2::FlowLog;
use quorate_services_base::context::Context;
use quorate_services_base::records::Changes;
use quorate_services_base::request::{Given as _, check_size};

use super::resource::{Described, FLOW_LOG, SUBNET, VPC};
use super::types::*;

const BYTES_MAX: usize = 8 << 10;
/// The maximum number of ids in one request.
const IDS_MAX: usize = 25;

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateFlowLogsRequest,
    changes: &mut Changes,
) -> Result<CreateFlowLogsResult, Exception> {
    check_list("ResourceIds", &request.resource_ids, IDS_MAX)?;
    let kind = match request.resource_type.as_str() {
        "VPC" => Some(VPC.of),
        "Subnet" => Some(SUBNET.of),
        // Resources of the other types have no rows.
        _ => None,
    };
    let (token, mut flow_log_ids) = (
        request
            .client_token
            .clone()
            .unwrap_or_else(|| cx.request.to_string()),
        Vec::new(),
    );
    for id in &request.resource_ids {
        kind.map(|it| it.get(cx, id)).transpose()?;
        if kind.is_none() && !["eni-", "tgw-", "nat-"].iter().any(|it| id.starts_with(it)) {
            return Err(Exception::invalid_parameter(format!(
                "{id} is not of the ResourceType {}.",
                request.resource_type
            )));
        }
        let resource_id = id.clone();
        let new = |flow_log_id| FlowLog {
            flow_log_id,
            resource_id,
            creation_time: cx.now.as_epoch_seconds(),
            flow_log_status: "ACTIVE".to_owned(),
            traffic_type: request.traffic_type.clone(),
            log_destination_type: request
                .log_destination_type
                .given()
                .unwrap_or("cloud-watch-logs")
                .to_owned(),
            log_destination: request.log_destination.clone(),
            log_group_name: request.log_group_name.clone(),
            log_format: request.log_format.clone(),
            deliver_logs_permission_arn: request.deliver_logs_permission_arn.clone(),
            deliver_cross_account_role: request.deliver_cross_account_role.clone(),
            max_aggregation_interval: request.max_aggregation_interval.unwrap_or(600),
            destination_options: request.destination_options.clone(),
        };
        let log = FLOW_LOG.create_once(
            cx,
            (Some(&format!("{token} {id}")), &request.tag_specifications),
            &[],
            new,
        )?;
        check_size("A flow log", &log.data, BYTES_MAX)?;
        changes.put(&log);
        flow_log_ids.push(log.key.id);
    }
    Ok(CreateFlowLogsResult {
        flow_log_ids,
        client_token: request.client_token,
        unsuccessful: Vec::new(),
    })
}

/// Handles DescribeFlowLogs. As in EC2, unknown ids are ignored.
pub(super) fn describe(
    cx: &Context<'_>,
    mut request: DescribeFlowLogsRequest,
    paging: &Paging,
) -> Result<DescribeFlowLogsResult, Exception> {
    if !request.flow_log_ids.is_empty() {
        request.filter.push(Filter {
            name: Some("flow-log-id".to_owned()),
            values: request.flow_log_ids,
        });
    }
    let page = FLOW_LOG.describe(cx, (Vec::new(), request.filter), paging, Described::from)?;
    Ok(DescribeFlowLogsResult {
        flow_logs: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteFlowLogsRequest,
    changes: &mut Changes,
) -> Result<DeleteVpcEndpointsResult, Exception> {
    check_list("FlowLogIds", &request.flow_log_ids, IDS_MAX)?;
    for id in &request.flow_log_ids {
        changes.delete(&FLOW_LOG.get(cx, id)?);
    }
    Ok(Default::default())
}
