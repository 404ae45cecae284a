//! DHCP option sets. They are only stored, and tasks keep the cluster's DNS.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Resource};
use quorate_services_base::request::check_size;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::resource::{DHCP_OPTIONS, Described, VPC};
use super::types::*;

const BYTES_MAX: usize = 4 << 10;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DhcpOptions {
    #[serde(rename = "DhcpOptionsId")]
    id: String,
    owner_id: String,
    dhcp_configurations: Vec<Value>,
}

impl Resource for DhcpOptions {
    const KIND: &'static str = "ec2:dhcp-options";
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateDhcpOptionsRequest,
    changes: &mut Changes,
) -> Result<CreateDhcpOptionsResult, Exception> {
    let option = |it: &NewDhcpConfiguration| json!({"Key": it.key, "Values": Value::from_iter(it.values.iter().map(|value| json!({"Value": value})))});
    let options = DHCP_OPTIONS.create(cx, &request.tag_specifications, &[], |id| DhcpOptions {
        id,
        owner_id: cx.arn_scope.account.clone(),
        dhcp_configurations: request.dhcp_configurations.iter().map(option).collect(),
    })?;
    check_size("A DHCP option set", &options.data, BYTES_MAX)?;
    changes.put(&options);
    Ok(CreateDhcpOptionsResult {
        dhcp_options: Some(options.into()),
    })
}

pub(super) fn associate(
    cx: &Context<'_>,
    request: AssociateDhcpOptionsRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut vpc = VPC.named(cx, &request.vpc_id)?;
    vpc.references.retain(|it| it.kind != DhcpOptions::KIND);
    if request.dhcp_options_id != "default" {
        vpc.references
            .push(DHCP_OPTIONS.named(cx, &request.dhcp_options_id)?.key);
    }
    vpc.data.dhcp_options_id = request.dhcp_options_id;
    changes.put(&vpc);
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeDhcpOptionsRequest,
    paging: &Paging,
) -> Result<DescribeDhcpOptionsResult, Exception> {
    let page = DHCP_OPTIONS.describe(
        cx,
        (request.dhcp_options_ids, request.filters),
        paging,
        Described::from,
    )?;
    Ok(DescribeDhcpOptionsResult {
        dhcp_options: page.items,
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteDhcpOptionsRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    DHCP_OPTIONS.delete(
        cx,
        &DHCP_OPTIONS.named(cx, &request.dhcp_options_id)?,
        changes,
    )
}
