//! Finds what each resource depends on, from the references in a plan's configuration or from a state.

use std::collections::{BTreeMap, BTreeSet};

use quorate_services_base::json::{items, text};
use serde::Deserialize;
use serde_json::Value;

/// The dependencies of one resource block.
#[derive(Clone, Default)]
pub(super) struct Dependencies {
    /// The addresses of resource blocks, without indexes. An address that ends in a dot stands for a whole module.
    pub(super) blocks: BTreeSet<String>,
    /// A local value that the block refers to. A plan does not say what a local value depends on.
    pub(super) local: Option<String>,
}

/// A module of a plan's configuration.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ModuleBody {
    resources: Vec<ResourceBlock>,
    module_calls: BTreeMap<String, ModuleCall>,
    outputs: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ModuleCall {
    module: ModuleBody,
    expressions: Value,
    depends_on: Value,
    count_expression: Value,
    for_each_expression: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ResourceBlock {
    pub(super) address: String,
    pub(super) mode: String,
    pub(super) r#type: String,
    pub(super) provider_config_key: String,
    pub(super) expressions: Value,
    pub(super) depends_on: Value,
    pub(super) count_expression: Value,
    pub(super) for_each_expression: Value,
}

/// The modules of a plan's configuration, by the prefix of their addresses, such as `module.network.`.
pub(super) struct Modules<'a>(BTreeMap<String, Module<'a>>);

struct Module<'a> {
    body: &'a ModuleBody,
    /// The parent's prefix, and the parent's `module` block.
    call: Option<(String, &'a ModuleCall)>,
}

/// Every reference at any depth of an expression or a block.
fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    items(value).iter().for_each(|it| references(it, found));
    for (name, member) in value.as_object().into_iter().flatten() {
        match name.as_str() {
            "references" if items(member).iter().all(Value::is_string) => {
                found.extend(items(member).iter().map(text));
            }
            "constant_value" => {}
            _ => references(member, found),
        }
    }
}

impl<'a> Modules<'a> {
    pub(super) fn of(root: &'a ModuleBody) -> Self {
        let mut all = BTreeMap::new();
        let mut todo = vec![(
            String::new(),
            Module {
                body: root,
                call: None,
            },
        )];
        while let Some((prefix, module)) = todo.pop() {
            for (name, call) in &module.body.module_calls {
                todo.push((
                    format!("{prefix}module.{name}."),
                    Module {
                        body: &call.module,
                        call: Some((prefix.clone(), call)),
                    },
                ));
            }
            all.insert(prefix, module);
        }
        Self(all)
    }

    /// Each resource block with its address and its module's prefix.
    pub(super) fn blocks(&self) -> impl Iterator<Item = (String, &str, &'a ResourceBlock)> {
        self.0.iter().flat_map(|(prefix, module)| {
            module
                .body
                .resources
                .iter()
                .map(move |it| (format!("{prefix}{}", it.address), prefix.as_str(), it))
        })
    }

    /// The dependencies of a block, which include those of the `module` blocks around it.
    pub(super) fn of_block(&self, prefix: &str, block: &'a ResourceBlock) -> Dependencies {
        let mut roots = Vec::from(
            [
                &block.expressions,
                &block.depends_on,
                &block.count_expression,
                &block.for_each_expression,
            ]
            .map(|root| (prefix.to_owned(), root)),
        );
        let mut inner = prefix;
        while let Some((parent, call)) = self.0.get(inner).and_then(|it| it.call.as_ref()) {
            roots.extend(
                [
                    &call.depends_on,
                    &call.count_expression,
                    &call.for_each_expression,
                ]
                .map(|root| (parent.clone(), root)),
            );
            inner = parent;
        }
        self.resolve(roots)
    }

    /// Follows the references of expressions through variables and outputs, until they reach resources.
    fn resolve(&self, mut todo: Vec<(String, &'a Value)>) -> Dependencies {
        let (mut found, mut seen) = (Dependencies::default(), BTreeSet::new());
        while let Some((prefix, value)) = todo.pop() {
            let mut all = Vec::from_iter(items(value).iter().filter_map(Value::as_str));
            references(value, &mut all);
            let all = Vec::from_iter(all.into_iter().map(super::terraform::without_indexes));
            // Terraform lists a module beside each of its outputs. Only a module that stands alone is needed whole.
            let is_parent = |reference: &&String| {
                reference.starts_with("module.")
                    && all
                        .iter()
                        .any(|it| it.starts_with(&format!("{reference}.")))
            };
            for reference in all
                .iter()
                .filter(|it| !is_parent(it) && seen.insert(format!("{prefix}{it}")))
            {
                match reference.split('.').collect::<Vec<_>>()[..] {
                    ["var", name, ..] => {
                        let call = self.0.get(&prefix).and_then(|it| it.call.as_ref());
                        todo.extend(
                            call.map(|(parent, call)| (parent.clone(), &call.expressions[name])),
                        );
                    }
                    ["module", name, output, ..] => {
                        let child = format!("{prefix}module.{name}.");
                        todo.extend(
                            self.0
                                .get(&child)
                                .and_then(|module| Some((child, module.body.outputs.get(output)?))),
                        );
                    }
                    ["module", name] => {
                        found.blocks.insert(format!("{prefix}module.{name}."));
                    }
                    ["local", name, ..] => found.local = Some(format!("local.{name}")),
                    ["data", kind, name, ..] => {
                        found.blocks.insert(format!("{prefix}data.{kind}.{name}"));
                    }
                    [kind, name, ..] if kind.contains('_') => {
                        found.blocks.insert(format!("{prefix}{kind}.{name}"));
                    }
                    _ => {}
                }
            }
        }
        found
    }
}
