//! DescribeServices and ListServices.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_list};
use quorate_aws::paging::Order;
use quorate_core::state::{Service, ServiceStatus};
use quorate_services_base::context::Context;
use serde::{Deserialize, Serialize};

use super::find;
use crate::ecs::clusters;
use crate::ecs::render::raw_object::RawObject;
use crate::ecs::render::service::{launch_type, service};
use crate::ecs::render::{self, Failure};

/// ECS's limit on the number of services in one DescribeServices.
const DESCRIBED_MAX: usize = 10;
/// ECS's default page size for ListServices.
const PAGE: usize = 10;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Describe {
    cluster: Option<String>,
    services: Vec<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
struct Described<'a> {
    services: Vec<RawObject<'a>>,
    failures: Vec<Failure>,
}

/// Handles DescribeServices, which also finds INACTIVE services.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let describe: Describe = input.read()?;
    check_list("Services", &describe.services, DESCRIBED_MAX)?;
    let cluster = clusters::existing(cx, describe.cluster.as_deref())?;
    let with_tags = describe.include.iter().any(|field| field == "TAGS");
    let mut described = Described {
        services: Vec::new(),
        failures: Vec::new(),
    };
    for text in &describe.services {
        match find(cx, cluster, text)? {
            Some(one) => {
                let shown = service(cx.state, cx.arn_scope, one, with_tags);
                described.services.push(shown);
            }
            None => described.failures.push(Failure::missing_in(
                cx.arn_scope,
                &cluster.name,
                "service",
                text,
            )),
        }
    }
    Ok(render::body(&described))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    cluster: Option<String>,
    launch_type: Option<String>,
    scheduling_strategy: Option<String>,
    resource_management_type: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Listed {
    service_arns: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// ListServices: lists the ACTIVE services, sorted by name.
pub fn list(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let filter: Filter = input.read()?;
    let cluster = clusters::existing(cx, filter.cluster.as_deref())?;
    let is = |wanted: &Option<String>, has: &str| wanted.as_deref().is_none_or(|w| w == has);
    let wanted = |service: &&Service| {
        service.status == ServiceStatus::Active
            && is(&filter.launch_type, &launch_type(cx.state, service))
            && is(
                &filter.scheduling_strategy,
                service.spec.scheduling.as_str(),
            )
            // Only Express services count as managed by ECS.
            && filter.resource_management_type.as_ref().is_none_or(|it| (it == "ECS") == crate::ecs::express::row::is_express(service))
    };
    let services = cx
        .state
        .services_in(&cluster.name)
        .skip_while(|it| it.key.name.as_str() <= paging.last_key())
        .filter(wanted);
    let page = paging.page_of(PAGE, Order::Ascending, services, |one| one.key.name.clone())?;
    Ok(render::body(&Listed {
        service_arns: page
            .items
            .iter()
            .map(|one| cx.arn_scope.service(&one.key))
            .collect(),
        next_token: page.next_token,
    }))
}
