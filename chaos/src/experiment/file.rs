//! The raw syntax of an experiment file, before validation. Values keep their source locations for error messages.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_saphyr::Spanned;

use super::{Load, Size};

/// A scalar with its source location.
pub(super) type Scalar = Spanned<Text>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct File {
    pub(super) name: Option<String>,
    #[serde(default)]
    pub(super) description: String,
    pub(super) seed: Option<u64>,
    pub(super) cluster: Option<Spanned<Size>>,
    #[serde(default)]
    pub(super) workload: Load,
    pub(super) steady_state: Option<Vec<Spanned<RawProbe>>>,
    #[serde(default)]
    pub(super) actions: BTreeMap<String, Spanned<RawAction>>,
    pub(super) random: Option<Spanned<RawRandom>>,
    pub(super) recover_within: Option<Scalar>,
    #[serde(default)]
    pub(super) allow_quorum_loss: bool,
    #[serde(default)]
    pub(super) check: Vec<Scalar>,
    /// The named targets of an AWS FIS template, which actions can refer to.
    #[serde(default)]
    pub(super) targets: BTreeMap<String, RawTarget>,
    pub(super) stop_conditions: Option<Vec<Spanned<Value>>>,
    // The remaining fields occur in AWS FIS templates and are ignored.
    #[serde(default, rename = "clientToken")]
    _client_token: Option<IgnoredAny>,
    #[serde(default, rename = "id")]
    _id: Option<IgnoredAny>,
    #[serde(default, rename = "arn")]
    _arn: Option<IgnoredAny>,
    #[serde(default, rename = "creationTime")]
    _creation_time: Option<IgnoredAny>,
    #[serde(default, rename = "lastUpdateTime")]
    _last_update_time: Option<IgnoredAny>,
    #[serde(default, rename = "roleArn")]
    _role_arn: Option<IgnoredAny>,
    #[serde(default, rename = "tags")]
    _tags: Option<IgnoredAny>,
    #[serde(default, rename = "experimentOptions")]
    _experiment_options: Option<IgnoredAny>,
    #[serde(default, rename = "logConfiguration")]
    _log_configuration: Option<IgnoredAny>,
    #[serde(default, rename = "experimentReportConfiguration")]
    _experiment_report_configuration: Option<IgnoredAny>,
    #[serde(default, rename = "targetAccountConfigurationsCount")]
    _target_account_configurations_count: Option<IgnoredAny>,
}

/// A template as `aws fis get-experiment-template` prints it.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Printed {
    pub(super) experiment_template: File,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawProbe {
    pub(super) probe: Scalar,
    pub(super) within: Option<Scalar>,
    pub(super) run: Option<Scalar>,
    pub(super) tolerate: Option<Scalar>,
    pub(super) abort_after: Option<Scalar>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawAction {
    pub(super) action_id: Scalar,
    #[serde(default, rename = "description")]
    _description: Option<String>,
    #[serde(default)]
    pub(super) targets: BTreeMap<String, Scalar>,
    #[serde(default)]
    pub(super) parameters: BTreeMap<String, Scalar>,
    #[serde(default)]
    pub(super) start_after: NameList,
    pub(super) at: Option<Scalar>,
    pub(super) duration: Option<Scalar>,
    pub(super) repeat: Option<u32>,
    pub(super) every: Option<Scalar>,
    pub(super) weight: Option<u32>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawRandom {
    pub(super) count: u32,
    pub(super) within: Scalar,
}

/// A target in an AWS FIS template. Only `selectionMode` is used, because AWS resources do not exist here.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct RawTarget {
    pub(super) selection_mode: String,
    resource_type: Option<String>,
    resource_arns: Option<Spanned<Value>>,
    resource_tags: Option<Spanned<Value>>,
    filters: Option<Spanned<Value>>,
    parameters: Option<Spanned<Value>>,
}

impl RawTarget {
    /// The name and line of each resource filter that is set but not supported.
    pub(super) fn unsupported(&self) -> Vec<(&'static str, u64)> {
        // There is only one cluster to target, so cluster filters can be ignored.
        if self.resource_type.as_deref() == Some("aws:ecs:cluster") {
            return Vec::new();
        }
        let all = [
            ("resourceArns", &self.resource_arns),
            ("resourceTags", &self.resource_tags),
            ("filters", &self.filters),
            ("parameters", &self.parameters),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?)))
            .filter(|(_, value)| !is_empty(&value.value))
            .map(|(name, value)| (name, value.referenced.line()))
            .collect()
    }
}

/// Whether a value is unset. AWS prints unset values as empty lists or maps.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(all) => all.is_empty(),
        Value::Object(all) => all.is_empty(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// A scalar as text, even if YAML would parse it as a number or a boolean.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Text(pub(super) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from).map(Self)
    }
}

/// A list of names. The file may also give a single name without a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NameList(pub(super) Vec<String>);

impl<'de> Deserialize<'de> for NameList {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct OneOrMany;
        impl<'de> Visitor<'de> for OneOrMany {
            type Value = NameList;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a name or a list of names")
            }

            fn visit_str<E>(self, name: &str) -> Result<NameList, E> {
                Ok(NameList(vec![name.to_owned()]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut names: A) -> Result<NameList, A::Error> {
                let mut all = Vec::new();
                while let Some(name) = names.next_element()? {
                    all.push(name);
                }
                Ok(NameList(all))
            }
        }
        from.deserialize_any(OneOrMany)
    }
}
