//! The shapes (types) of a model. References between shapes are resolved to indexes at load time, so validation looks up only the
//! caller's member names.

use std::collections::{BTreeMap, HashMap};

use regex::Regex;
use serde::Deserialize;

use super::wire::{Binding, Bindings, ErrorCode, Route};
use super::{Model, Operation};
use crate::exception::Kind;

/// A shape's index in [`Shapes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ShapeId(usize);

/// All shapes of a model.
#[derive(Debug)]
pub(crate) struct Shapes(Vec<Shape>, Vec<Bindings>);

impl Shapes {
    pub(crate) fn get(&self, id: ShapeId) -> &Shape {
        &self.0[id.0]
    }

    /// How one part of a shape is serialized. `part` is a member's name, or `member`, `key` or `value` for a list or map.
    pub(crate) fn binding(&self, id: ShapeId, part: &str) -> &Binding {
        self.1[id.0].get(part).unwrap_or(Binding::PLAIN)
    }
}

/// What a value must look like.
#[derive(Debug)]
pub(crate) enum Shape {
    Structure(Structure),
    /// Any JSON at all.
    Document,
    List {
        member: ShapeId,
        length: Bounds,
    },
    Map {
        value: ShapeId,
    },
    String {
        allowed: Vec<String>,
        length: Bounds,
        pattern: Option<Regex>,
        /// Errors must not repeat the value.
        is_sensitive: bool,
    },
    /// Bytes in base64.
    Blob {
        length: Bounds,
    },
    Integer {
        range: Bounds,
    },
    Long {
        range: Bounds,
    },
    Double {
        range: Bounds,
    },
    Boolean,
    /// Seconds since 1970 with a fraction.
    Timestamp,
}

/// An object with members of their own shapes.
#[derive(Debug)]
pub(crate) struct Structure {
    pub(crate) members: HashMap<String, ShapeId>,
    pub(crate) required: Vec<String>,
    /// At most one member may be set.
    pub(crate) is_union: bool,
}

/// Inclusive limits of a number or a length. Every limit of the model is exact as a float.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) min: Option<f64>,
    pub(crate) max: Option<f64>,
}

impl Bounds {
    pub(crate) fn hold(self, number: f64) -> bool {
        self.min.is_none_or(|min| number >= min) && self.max.is_none_or(|max| number <= max)
    }
}

/// A model's pattern, which has to match the whole string.
fn anchored(pattern: &str) -> Result<Regex, String> {
    Regex::new(&format!("^(?:{pattern})$")).map_err(|error| error.to_string())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Source {
    #[serde(default)]
    target_prefix: String,
    #[serde(default)]
    xml_namespace: String,
    operations: BTreeMap<String, OperationSource>,
    #[serde(default)]
    unsupported: BTreeMap<String, Option<Route>>,
    shapes: BTreeMap<String, ShapeSource>,
}

#[derive(Deserialize)]
struct OperationSource {
    input: String,
    output: String,
    errors: Vec<String>,
    http: Option<Route>,
}

#[derive(Deserialize)]
struct ShapeSource {
    r#type: String,
    #[serde(default)]
    members: BTreeMap<String, String>,
    #[serde(default)]
    required: Vec<String>,
    #[serde(default)]
    union: bool,
    #[serde(default)]
    document: bool,
    #[serde(default)]
    sensitive: bool,
    member: Option<String>,
    value: Option<String>,
    #[serde(default, rename = "enum")]
    allowed: Vec<String>,
    min: Option<f64>,
    max: Option<f64>,
    pattern: Option<String>,
    #[serde(default)]
    wire: Bindings,
    error: Option<ErrorCode>,
}

impl Model {
    pub(crate) fn parse(source: &str, invalid: Kind) -> Result<Self, String> {
        let source: Source = serde_json::from_str(source).map_err(|error| error.to_string())?;
        let ids: HashMap<&str, ShapeId> = source
            .shapes
            .keys()
            .enumerate()
            .map(|(index, name)| (name.as_str(), ShapeId(index)))
            .collect();
        let id = |name: &str| {
            ids.get(name)
                .copied()
                .ok_or_else(|| format!("no shape {name}"))
        };
        let shapes = source
            .shapes
            .iter()
            .map(|(name, shape)| {
                shape
                    .resolve(&id)
                    .map_err(|error| format!("shape {name}: {error}"))
            })
            .collect::<Result<_, _>>()?;
        let operations = source
            .operations
            .iter()
            .map(|(name, operation)| {
                let (input, output) = (id(&operation.input)?, id(&operation.output)?);
                Ok((
                    name.clone(),
                    Operation {
                        input,
                        output,
                        errors: operation.errors.clone(),
                        http: operation.http.clone(),
                    },
                ))
            })
            .collect::<Result<_, String>>()?;
        let errors = source
            .shapes
            .iter()
            .filter_map(|(name, shape)| Some((name.clone(), shape.error.clone()?)));
        Ok(Self {
            target_prefix: source.target_prefix,
            xml_namespace: source.xml_namespace,
            unsupported: source.unsupported,
            error_codes: errors.collect(),
            operations,
            shapes: Shapes(
                shapes,
                source
                    .shapes
                    .into_values()
                    .map(|shape| shape.wire)
                    .collect(),
            ),
            invalid,
        })
    }
}

impl ShapeSource {
    fn resolve(&self, id: &impl Fn(&str) -> Result<ShapeId, String>) -> Result<Shape, String> {
        let bounds = Bounds {
            min: self.min,
            max: self.max,
        };
        let of = |reference: &Option<String>| {
            id(reference.as_deref().ok_or("a reference is missing")?)
        };
        Ok(match self.r#type.as_str() {
            "structure" if self.document => Shape::Document,
            "structure" => Shape::Structure(Structure {
                members: self
                    .members
                    .iter()
                    .map(|(name, shape)| Ok((name.clone(), id(shape)?)))
                    .collect::<Result<_, String>>()?,
                required: self.required.clone(),
                is_union: self.union,
            }),
            "list" => Shape::List {
                member: of(&self.member)?,
                length: bounds,
            },
            "map" => Shape::Map {
                value: of(&self.value)?,
            },
            "string" => Shape::String {
                allowed: self.allowed.clone(),
                length: bounds,
                pattern: self.pattern.as_deref().map(anchored).transpose()?,
                is_sensitive: self.sensitive,
            },
            "blob" => Shape::Blob { length: bounds },
            "integer" => Shape::Integer { range: bounds },
            "long" => Shape::Long { range: bounds },
            "double" => Shape::Double { range: bounds },
            "boolean" => Shape::Boolean,
            "timestamp" => Shape::Timestamp,
            other => return Err(format!("the shape type {other} is not supported")),
        })
    }
}
