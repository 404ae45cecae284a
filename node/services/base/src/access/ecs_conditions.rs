//! The values of ECS's condition keys that need a lookup or a conversion. A name that cannot be resolved is used unchanged, and
//! the handler rejects it.

use quorate_core::arn::DefinitionReference;
use quorate_core::documents::DefinitionSpec;
use quorate_core::documents::definition::{cpu_units, memory_mib};
use quorate_resources::cloudmap::Namespace;
use serde_json::{Map, Value};

use super::{texts, values_at};
use crate::context::Context;
use crate::records::Record;

type Input = Map<String, Value>;

pub(crate) fn assigns_public_ip(_: &Context<'_>, input: &Input) -> Vec<String> {
    let at = |member| {
        values_at(
            input,
            &format!("networkConfiguration.awsvpcConfiguration.{member}"),
        )
    };
    let is_enabled = at("assignPublicIp") == ["ENABLED"];
    let is_given = input.contains_key("networkConfiguration");
    is_given
        .then(|| is_enabled.to_string())
        .into_iter()
        .collect()
}

pub(crate) fn capacity_providers(cx: &Context<'_>, input: &Input) -> Vec<String> {
    let paths = [
        "capacityProviders",
        "capacityProviderStrategy.capacityProvider",
        "defaultCapacityProviderStrategy.capacityProvider",
    ];
    let arn = |given: String| {
        let name = cx.arn_scope.parse_provider(&given);
        name.map_or(given, |name| cx.arn_scope.provider(&name))
    };
    paths
        .iter()
        .flat_map(|path| values_at(input, path))
        .map(arn)
        .collect()
}

pub(crate) fn container_instances(cx: &Context<'_>, input: &Input) -> Vec<String> {
    let arn = |given: &str| {
        let instance = cx
            .state
            .instance(&cx.arn_scope.parse_instance(given).ok()?.id)?;
        Some(cx.arn_scope.instance(&instance.cluster, instance.id))
    };
    texts(input, "containerInstances")
        .map(|given| arn(given).unwrap_or_else(|| given.to_owned()))
        .collect()
}

/// Service Connect without a namespace uses the cluster's.
pub(crate) fn namespace(cx: &Context<'_>, input: &Input) -> Vec<String> {
    let of_cluster = || {
        let cluster = cx.state.cluster(
            &cx.arn_scope
                .parse_cluster(texts(input, "cluster").next().unwrap_or_default())
                .ok()?,
        )?;
        values_at(
            &cluster.document.object(),
            "serviceConnectDefaults.namespace",
        )
        .pop()
    };
    let is_enabled = values_at(input, "serviceConnectConfiguration.enabled") == ["true"];
    let given = ["namespace", "serviceConnectConfiguration.namespace"]
        .iter()
        .flat_map(|path| values_at(input, path))
        .find(|given| !given.is_empty())
        .or_else(|| is_enabled.then(of_cluster)?);
    let arn = |given: String| {
        let named = Record::<Namespace>::list(cx.state, "")
            .find(|one| one.data.name.eq_ignore_ascii_case(&given));
        named
            .or_else(|| Record::get(cx.state, &given))
            .map_or(given, |found| found.data.arn)
    };
    given.map(arn).into_iter().collect()
}

pub(crate) fn task_cpu(cx: &Context<'_>, input: &Input) -> Vec<String> {
    size(
        cx,
        input,
        "cpu",
        |it| cpu_units(it).ok(),
        |spec| spec.cpu_units,
    )
}

pub(crate) fn task_memory(cx: &Context<'_>, input: &Input) -> Vec<String> {
    size(
        cx,
        input,
        "memory",
        |it| memory_mib(it).ok(),
        |spec| spec.memory_mib,
    )
}

/// A task-level size, taken from the overrides, the definition being registered, or the definition that the request names. 0 means unset.
fn size(
    cx: &Context<'_>,
    input: &Input,
    member: &str,
    parse: fn(&str) -> Option<u64>,
    of_definition: fn(&DefinitionSpec) -> u64,
) -> Vec<String> {
    let given = [&format!("overrides.{member}"), member].map(|path| values_at(input, path));
    let named = texts(input, "taskDefinition")
        .chain(texts(input, "taskDefinitionArn"))
        .filter_map(|it| match cx.arn_scope.parse_definition(it).ok()? {
            DefinitionReference::Exact(id) => cx.state.definition(&id),
            DefinitionReference::Newest(family) => cx.state.newest_definition(&family),
        });
    let mut sizes = (given.iter().flatten().filter_map(|it| parse(it)))
        .chain(named.map(|definition| of_definition(&definition.spec)));
    sizes
        .find(|size| *size > 0)
        .iter()
        .map(u64::to_string)
        .collect()
}
