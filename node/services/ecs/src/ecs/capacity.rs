//! Capacity providers: CreateCapacityProvider, DescribeCapacityProviders, UpdateCapacityProvider, DeleteCapacityProvider and
//! PutClusterCapacityProviders.
//!
//! [`crate::fleet`] carries out managed scaling. Managed instances are refused.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::{Input, check_at_most};
use quorate_aws::paging::Order;
use quorate_core::command::NewProvider;
use quorate_core::documents::{ProviderSpec, Tags, tags};
use quorate_core::ids::ProviderName;
use quorate_core::state::{CapacityProvider, ProviderStatus};
use quorate_core::{Command, Reply};
use quorate_resources::reason::ErrorReason;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_base::json::member;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::cluster_settings::ClusterCapacityRequest;
use super::render::capacity::ProviderJson;
use super::render::{self, Failure};
use super::{clusters, refusals, strategy};

/// ECS's limit on the number of providers in one DescribeCapacityProviders.
const DESCRIBED_MAX: usize = 100;
/// ECS's page size for DescribeCapacityProviders.
const PAGE: usize = 10;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Create {
    cluster: Option<String>,
    name: String,
    auto_scaling_group_provider: Option<Map<String, Value>>,
    managed_instances_provider: Option<Map<String, Value>>,
    tags: Tags,
}

/// Handles CreateCapacityProvider. A provider without an Auto Scaling group consists of the instances that are marked with its name.
pub fn create(_: &Context<'_>, mut input: Input) -> Result<Intent, Exception> {
    let create: Create = input.clone().read()?;
    refuse_managed_instances(
        create.managed_instances_provider.as_ref(),
        create.cluster.as_ref(),
    )?;
    let name = create.name.parse().map_err(|_| {
        Exception::invalid_parameter(
            "Capacity provider names have up to 255 letters, numbers, hyphens and underscores.",
        )
    })?;
    check_prefix(&create.name)?;
    tags::check(&create.tags).map_err(|error| refusals::tags(&error))?;
    let provider = create.auto_scaling_group_provider.as_ref();
    provider.map(check_managed).transpose()?;
    let arn = provider.and_then(|one| one.get("autoScalingGroupArn"));
    let group = arn.and_then(Value::as_str).map(group_of).transpose()?;
    for member in ["name", "tags", "cluster"] {
        input.take(member);
    }
    Ok(Intent::Change(Command::CreateProvider(NewProvider {
        name,
        document: input.document(),
        spec: ProviderSpec { group },
        tags: create.tags,
    })))
}

fn refuse_managed_instances(
    provider: Option<&Map<String, Value>>,
    cluster: Option<&String>,
) -> Result<(), Exception> {
    if provider.is_some() {
        return Err(refusals::unsupported("managedInstancesProvider"));
    }
    if cluster.is_some() {
        return Err(Exception::invalid_parameter(
            "A cluster can only be specified with managedInstancesProvider.",
        ));
    }
    Ok(())
}

fn check_prefix(name: &str) -> Result<(), Exception> {
    let lower = name.to_ascii_lowercase();
    if ["aws", "ecs", "fargate"]
        .iter()
        .any(|prefix| lower.starts_with(prefix))
    {
        return Err(Exception::invalid_parameter(
            "The specified capacity provider name is invalid. The name cannot start with aws, ecs or fargate.",
        ));
    }
    Ok(())
}

/// A capacity provider's `managedScaling`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ManagedScaling {
    pub(super) status: Option<String>,
    pub(super) target_capacity: Option<i64>,
    pub(super) minimum_scaling_step_size: Option<i64>,
    pub(super) maximum_scaling_step_size: Option<i64>,
    pub(super) instance_warmup_period: Option<i64>,
}

/// Validates managed scaling and termination protection, which applies to the machines that scaling removes.
fn check_managed(provider: &Map<String, Value>) -> Result<(), Exception> {
    let scaling: ManagedScaling = member(provider, "managedScaling")?;
    let protection: &str = member(provider, "managedTerminationProtection")?;
    let scales = scaling.status.as_deref() == Some("ENABLED");
    let protects = protection == "ENABLED";
    if protects && !scales {
        return Err(Exception::invalid_parameter(
            "Managed termination protection requires managed scaling. Enable managed scaling and try again.",
        ));
    }
    if scales
        && scaling.minimum_scaling_step_size > scaling.maximum_scaling_step_size.or(Some(i64::MAX))
    {
        return Err(Exception::invalid_parameter(
            "The minimum scaling step size cannot be greater than the maximum scaling step size.",
        ));
    }
    Ok(())
}

/// The name of an Auto Scaling group, given as an ARN or as a bare name.
fn group_of(arn: &str) -> Result<String, Exception> {
    let name = if arn.starts_with("arn:") {
        arn.split_once(":autoScalingGroupName/")
            .map(|(_, name)| name)
    } else {
        Some(arn)
    };
    let name = name.filter(|name| !name.is_empty()).map(str::to_owned);
    name.ok_or_else(|| {
        Exception::invalid_parameter(
            "The specified Auto Scaling group ARN is not valid. Specify a valid Auto Scaling group ARN and try again.",
        )
    })
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Update {
    cluster: Option<String>,
    name: String,
    auto_scaling_group_provider: Option<Map<String, Value>>,
    managed_instances_provider: Option<Map<String, Value>>,
}

/// UpdateCapacityProvider: changes only the members that the request sets.
pub fn update(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let update: Update = input.read()?;
    refuse_managed_instances(
        update.managed_instances_provider.as_ref(),
        update.cluster.as_ref(),
    )?;
    let provider = find_custom(cx, &update.name)?;
    let given = update.auto_scaling_group_provider.unwrap_or_default();
    let mut document = provider.document.object();
    match document.get_mut("autoScalingGroupProvider") {
        Some(Value::Object(settings)) => {
            settings.extend(given);
            check_managed(settings)?;
        }
        _ if given.is_empty() => {}
        _ => {
            return Err(Exception::invalid_parameter(
                "The specified capacity provider has no Auto Scaling group.",
            ));
        }
    }
    Ok(Intent::Change(Command::UpdateProvider {
        name: provider.name.clone(),
        document: quorate_core::documents::Document::new(&document),
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Delete {
    cluster: Option<String>,
    capacity_provider: String,
}

/// DeleteCapacityProvider, by name or ARN.
pub fn delete(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let delete: Delete = input.read()?;
    refuse_managed_instances(None, delete.cluster.as_ref())?;
    if strategy::provider(cx, &delete.capacity_provider).is_err() {
        // ECS uses a different message here than elsewhere. Terraform matches on it to detect that the provider is already deleted.
        return Err(Exception::client(
            "The specified capacity provider does not exist. Specify a valid name or ARN and try again.").because(ErrorReason::NotFound));
    }
    let name = find_custom(cx, &delete.capacity_provider)?.name.clone();
    Ok(Intent::Change(Command::DeleteProvider { name }))
}

/// Finds a provider that a user created and has not deleted.
fn find_custom<'a>(cx: &Context<'a>, text: &str) -> Result<&'a CapacityProvider, Exception> {
    let name = strategy::provider(cx, text)?;
    cx.state.provider(&name).ok_or_else(|| {
        Exception::invalid_parameter(format!(
            "The capacity provider {name} is reserved and can be neither updated nor deleted."
        ))
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Answer {
    capacity_provider: ProviderJson,
}

/// Renders the response of CreateCapacityProvider, UpdateCapacityProvider and DeleteCapacityProvider.
pub fn changed(cx: &Context<'_>, outcome: &Outcome) -> Result<Bytes, Exception> {
    let Reply::Provider(name) = &outcome.reply else {
        return Err(outcome.unexpected_reply());
    };
    let provider = cx.state.provider(name);
    let provider = provider.expect("capacity providers are never removed from the state");
    Ok(render::body(&Answer {
        capacity_provider: ProviderJson::of(cx.state, cx.arn_scope, provider, true),
    }))
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Describe {
    capacity_providers: Vec<String>,
    cluster: Option<String>,
    include: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Described {
    capacity_providers: Vec<ProviderJson>,
    failures: Vec<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_token: Option<String>,
}

/// DescribeCapacityProviders: returns the named providers, including deleted ones. Without names, it returns all providers,
/// optionally of one cluster. Both forms are paginated.
pub fn describe(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let paging = cx.paging(&input)?;
    let describe: Describe = input.read()?;
    check_at_most(
        "Capacity providers",
        &describe.capacity_providers,
        DESCRIBED_MAX,
    )?;
    paging.check_at_most(PAGE)?;
    let cluster = describe.cluster.as_deref();
    let cluster = cluster
        .map(|text| clusters::existing(cx, Some(text)))
        .transpose()?;
    let with_tags = describe.include.iter().any(|field| field == "TAGS");
    let show = |name: &ProviderName| match cx.state.provider(name) {
        Some(custom) => ProviderJson::of(cx.state, cx.arn_scope, custom, with_tags),
        None => ProviderJson::reserved(cx.arn_scope, name),
    };
    let is_wanted = |name: &ProviderName| {
        cluster.is_none_or(|cluster| cluster.capacity.providers.contains(name))
    };
    let mut described = Described {
        capacity_providers: Vec::new(),
        failures: Vec::new(),
        next_token: None,
    };
    if describe.capacity_providers.is_empty() {
        let all = all(cx);
        let wanted = all.iter().filter(|name| is_wanted(name));
        let page = paging.page_of(PAGE, Order::Ascending, wanted, |name| (*name).clone())?;
        described.capacity_providers = page.items.into_iter().map(show).collect();
        described.next_token = page.next_token;
        return Ok(render::body(&described));
    }
    // Results keep the request's order and a name may repeat, so the cursor is a position in the list.
    let named = describe.capacity_providers.iter().enumerate();
    let page = paging.page_of(PAGE, Order::Ascending, named, |(place, _)| *place)?;
    described.next_token = page.next_token;
    for (_, text) in page.items {
        let name = cx.arn_scope.parse_provider(text).ok();
        let is_there =
            |name: &ProviderName| name.is_reserved() || cx.state.provider(name).is_some();
        match name
            .as_ref()
            .filter(|name| is_there(name) && is_wanted(name))
        {
            Some(name) => described.capacity_providers.push(show(name)),
            None => described.failures.push(Failure::missing(
                name.map_or_else(|| text.clone(), |name| cx.arn_scope.provider(&name)),
            )),
        }
    }
    Ok(render::body(&described))
}

/// The sorted names of all providers that can be attached to a cluster.
fn all(cx: &Context<'_>) -> Vec<ProviderName> {
    let active = cx
        .state
        .providers()
        .filter(|one| one.status == ProviderStatus::Active);
    let reserved = [ProviderName::FARGATE, ProviderName::FARGATE_SPOT];
    let reserved = reserved.iter().filter_map(|name| name.parse().ok());
    let mut all: Vec<ProviderName> = reserved.chain(active.map(|one| one.name.clone())).collect();
    all.sort();
    all
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Put {
    cluster: String,
    #[serde(flatten)]
    wanted: ClusterCapacityRequest,
}

/// PutClusterCapacityProviders: replaces the cluster's providers and default strategy.
pub fn put(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let put: Put = input.read()?;
    let name = clusters::named(cx, Some(&put.cluster))?;
    let cluster = clusters::active(cx, &name)?;
    Ok(Intent::Change(Command::PutClusterCapacity {
        cluster: cluster.name.clone(),
        capacity: put.wanted.checked(cx)?,
    }))
}
