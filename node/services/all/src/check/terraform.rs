//! Finds the resources in `terraform show -json` of a plan or a state, and in a state file.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use quorate_services_base::json::{items, text};
use regex::Regex;
use serde::Deserialize;
use serde_json::Value;

use super::dependencies::{Dependencies, ModuleBody, Modules};

/// A plan, a shown state or a state file. The arguments of resources and their expressions have no fixed shape.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Document {
    format_version: String,
    errored: bool,
    prior_state: ShownState,
    values: Values,
    resource_changes: Vec<Block>,
    configuration: Configuration,
    /// The version of a state file's format.
    version: Value,
    /// The resources of a state file.
    resources: Option<Vec<Block>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Configuration {
    root_module: ModuleBody,
    provider_config: BTreeMap<String, Provider>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Provider {
    expressions: ProviderExpressions,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProviderExpressions {
    region: Constant,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Constant {
    constant_value: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ShownState {
    values: Values,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Values {
    root_module: ModuleValues,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ModuleValues {
    resources: Vec<Block>,
    child_modules: Vec<Self>,
}

/// A resource, as a shown state, a planned change or a state file lists it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Block {
    address: String,
    module: String,
    mode: String,
    r#type: String,
    name: String,
    provider: String,
    depends_on: Vec<String>,
    values: Value,
    change: Change,
    deposed: Option<String>,
    instances: Vec<Instance>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Change {
    before: Value,
    after: Value,
    after_unknown: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Instance {
    index_key: Option<Value>,
    attributes: Value,
    dependencies: Vec<String>,
}

impl Document {
    pub(super) fn parse(json: &Value) -> Result<Self, String> {
        serde_json::from_value(quorate_resources::without_nulls(json))
            .map_err(|error| format!("{UNKNOWN_FORMAT}: {error}"))
    }
}

const UNKNOWN_FORMAT: &str =
    "the document is neither a task definition nor a plan or state of Terraform 0.12 or newer";

/// One instance of a resource or a data source.
pub(super) struct Resource<'a> {
    pub(super) address: String,
    /// The resource type as `terraform.txt` names it. `None` for a resource of another provider.
    pub(super) kind: Option<String>,
    /// Such as `aws.amazon`, if the document says so.
    pub(super) provider: String,
    pub(super) values: &'a Value,
    /// Whether a plan creates the resource. Its values are then the ones that the user wrote.
    pub(super) is_new: bool,
    /// `true` at each value that is known only after the apply.
    unknown: &'a Value,
    expressions: &'a Value,
    /// Empty for a global resource, and if the document does not say.
    pub(super) region: &'a str,
    pub(super) dependencies: Dependencies,
}

/// The values at `path`. Where the path meets a list, it continues into every item.
fn at<'a>(root: &'a Value, path: &str) -> Vec<&'a Value> {
    let each = |value: &'a Value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    };
    path.split('.').fold(vec![root], |parents, name| {
        parents.into_iter().flat_map(|it| each(&it[name])).collect()
    })
}

impl<'a> Resource<'a> {
    fn new(of: &Block, address: String, values: &'a Value) -> Self {
        let mode = if of.mode == "data" { "data." } else { "" };
        // The other provider of AWS's resources needs an API that Quorate lacks.
        let kind = of
            .r#type
            .strip_prefix("aws_")
            .or(Some(of.r#type.as_str()).filter(|it| it.starts_with("awscc_")));
        Self {
            address,
            kind: kind.map(|it| format!("{mode}{it}")),
            provider: String::new(),
            region: text(&values["region"]),
            dependencies: Dependencies {
                blocks: of
                    .depends_on
                    .iter()
                    .map(|block| without_indexes(block))
                    .collect(),
                local: None,
            },
            values,
            is_new: false,
            unknown: &Value::Null,
            expressions: &Value::Null,
        }
    }

    pub(super) fn arguments(&self) -> impl Iterator<Item = &str> {
        [self.values, self.unknown]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|it| it.keys().map(String::as_str))
    }

    fn is_unknown(&self, path: &str) -> bool {
        at(self.unknown, path).iter().any(|it| **it == true)
    }

    /// Whether the user has set the argument to a value that requests something.
    pub(super) fn sets(&self, path: &str, is_computed: bool) -> bool {
        let is_given = at(self.values, path)
            .into_iter()
            .any(|it| !it.is_null() && *it != false && *it != 0 && *it != "" && *it != "false");
        if is_computed {
            self.is_new && is_given
        } else {
            is_given || self.is_unknown(path)
        }
    }

    /// Whether the user has set the argument to a value that is unknown until the apply.
    pub(super) fn is_set_later(&self, path: &str) -> bool {
        self.is_unknown(path)
            && at(self.expressions, path)
                .iter()
                .any(|it| it["references"].is_array())
    }

    /// The strings at `path`. An ARN that is not known yet becomes a placeholder ARN with the service of the referenced resource.
    pub(super) fn texts(&self, path: &str) -> Vec<String> {
        let known = at(self.values, path)
            .into_iter()
            .filter_map(Value::as_str)
            .filter(|it| !it.is_empty())
            .map(str::to_owned);
        let references = at(self.expressions, path)
            .into_iter()
            .filter(|_| self.is_unknown(path))
            .flat_map(|it| items(&it["references"]));
        let stand_in = |reference: &Value| {
            Some(
                match text(reference)
                    .strip_suffix(".arn")?
                    .strip_prefix("aws_")?
                    .split('.')
                    .next()?
                {
                    "cloudwatch_event_api_destination" => {
                        "arn:aws:events:::api-destination/".to_owned()
                    }
                    "ecs_task_definition" => "arn:aws:ecs:::task-definition/".to_owned(),
                    "appautoscaling_policy" => "arn:aws:autoscaling:::scalingPolicy:".to_owned(),
                    other => format!("arn:aws:{}:::", other.split('_').next()?),
                },
            )
        };
        known.chain(references.filter_map(stand_in)).collect()
    }
}

pub(super) fn resources(document: &Document) -> Result<Vec<Resource<'_>>, String> {
    if let Some(blocks) = document
        .resources
        .as_ref()
        .filter(|_| document.version == 4)
    {
        return Ok(blocks.iter().flat_map(of_state_file).collect());
    }
    if !document.format_version.starts_with(['0', '1']) {
        return Err(UNKNOWN_FORMAT.to_owned());
    }
    if document.errored {
        return Err("the plan has failed, so it lacks resources. Check a plan that was made against AWS, or the state".to_owned());
    }
    let mut all = BTreeMap::new();
    for values in [&document.prior_state.values, &document.values] {
        add_module(&values.root_module, &mut all);
    }
    let changes = document.resource_changes.iter();
    for planned in changes.filter(|planned| planned.deposed.is_none()) {
        let change = &planned.change;
        if change.after.is_null() {
            all.remove(planned.address.as_str());
            continue;
        }
        let resource = Resource {
            is_new: change.before.is_null(),
            unknown: &change.after_unknown,
            ..Resource::new(planned, planned.address.clone(), &change.after)
        };
        all.insert(&planned.address, resource);
    }
    add_configuration(&document.configuration, all.values_mut());
    Ok(all.into_values().collect())
}

/// The address of a resource's block.
pub(super) fn without_indexes(address: &str) -> String {
    static INDEXES: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"\[(?:[0-9]+|"(?:[^"\\]|\\.)*")\]"#).expect("it is valid"));
    INDEXES.replace_all(address, "").into_owned()
}

fn add_module<'a>(module: &'a ModuleValues, all: &mut BTreeMap<&'a str, Resource<'a>>) {
    for block in &module.resources {
        all.insert(
            &block.address,
            Resource::new(block, block.address.clone(), &block.values),
        );
    }
    for child in &module.child_modules {
        add_module(child, all);
    }
}

fn add_configuration<'a: 'b, 'b>(
    configuration: &'a Configuration,
    resources: impl Iterator<Item = &'b mut Resource<'a>>,
) {
    let modules = Modules::of(&configuration.root_module);
    let blocks = BTreeMap::from_iter(
        modules
            .blocks()
            .map(|(address, prefix, block)| (address, (block, modules.of_block(prefix, block)))),
    );
    for resource in resources {
        let Some((block, dependencies)) = blocks.get(&without_indexes(&resource.address)) else {
            continue;
        };
        resource.provider.clone_from(&block.provider_config_key);
        resource.expressions = &block.expressions;
        resource.dependencies = dependencies.clone();
        // Before version 6 of the provider, only the provider has a region.
        let is_global = ["aws_iam_", "aws_route53_"]
            .iter()
            .any(|it| block.r#type.starts_with(it));
        if resource.region.is_empty()
            && !is_global
            && block.mode != "data"
            && let Some(provider) = configuration.provider_config.get(&resource.provider)
        {
            resource.region = text(&provider.expressions.region.constant_value);
        }
    }
}

fn of_state_file(block: &Block) -> impl Iterator<Item = Resource<'_>> {
    let mode = if block.mode == "data" { "data" } else { "" };
    let parts = [&block.module, mode, &block.r#type, &block.name];
    let name = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(".");
    // provider["HOST/hashicorp/aws"].ALIAS
    let provider = block
        .provider
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .replace("\"]", "");
    block.instances.iter().map(move |instance| {
        let address = match &instance.index_key {
            Some(index) => format!("{name}[{index}]"),
            None => name.clone(),
        };
        let mut resource = Resource::new(block, address, &instance.attributes);
        resource.provider.clone_from(&provider);
        let dependencies = instance.dependencies.iter();
        resource
            .dependencies
            .blocks
            .extend(dependencies.map(|block| without_indexes(block)));
        resource
    })
}
