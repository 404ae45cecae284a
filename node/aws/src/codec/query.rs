//! Requests of AWS Query and EC2: a form whose parameter names are paths, such as `Filter.1.Value.2`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use super::{Protocol, scalar};
use crate::exception::{Exception, Kind};
use crate::model::shape::{Shape, ShapeId};
use crate::model::wire::Binding;
use crate::model::{DEPTH, Model};

/// The parameters of a request.
pub struct Form(BTreeMap<String, String>);

impl Form {
    /// Parses `application/x-www-form-urlencoded`. Refuses text that is not UTF-8, and a repeated parameter.
    pub fn parse(body: &[u8]) -> Result<Self, Exception> {
        let mut form = BTreeMap::new();
        for pair in pairs(std::str::from_utf8(body).map_err(|_| malformed())?) {
            let (name, value) = pair?;
            if form.insert(name, value).is_some() {
                return Err(Exception::new(
                    Kind::Serialization,
                    "A parameter is in the form twice.",
                ));
            }
        }
        super::size::check_form(form.keys().map(String::as_str), body.len())?;
        Ok(Self(form))
    }

    /// The operation, which is the `Action` parameter.
    pub fn action(&self) -> Option<&str> {
        self.0.get("Action").map(String::as_str)
    }

    /// The input of `operation`. `protocol` is [`Protocol::Query`] or [`Protocol::Ec2Query`].
    pub fn decode(
        &self,
        model: &Model,
        protocol: Protocol,
        operation: &str,
    ) -> Result<Value, Exception> {
        let decoder = Decoder {
            form: &self.0,
            model,
            is_ec2: protocol == Protocol::Ec2Query,
        };
        decoder.structure(model.find(operation)?.input, "", DEPTH)
    }
}

/// The operation that a form names. It decodes nothing else, so it is cheap enough for a request that is not authenticated.
pub fn action(body: &[u8]) -> Option<String> {
    let mut pairs = std::str::from_utf8(body).ok()?.split('&');
    decoded(pairs.find_map(|pair| pair.strip_prefix("Action="))?).ok()
}

/// The decoded pairs of a form or query string, in order.
pub(super) fn pairs(text: &str) -> impl Iterator<Item = Result<(String, String), Exception>> {
    let pairs = text
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| Ok((decoded(name)?, decoded(value)?)))
}

fn decoded(text: &str) -> Result<String, Exception> {
    percent_decode_str(&text.replace('+', " "))
        .decode_utf8()
        .map(Cow::into_owned)
        .map_err(|_| malformed())
}

fn malformed() -> Exception {
    Exception::new(
        Kind::Serialization,
        "The request's parameters are not percent-encoded UTF-8.",
    )
}

struct Decoder<'a> {
    form: &'a BTreeMap<String, String>,
    model: &'a Model,
    is_ec2: bool,
}

impl Decoder<'_> {
    /// `prefix` is empty or ends with a dot. `levels` bounds the nesting of recursive shapes.
    fn structure(&self, id: ShapeId, prefix: &str, levels: usize) -> Result<Value, Exception> {
        let mut given = Map::new();
        if let Shape::Structure(structure) = self.model.shapes.get(id) {
            // Sorted, so that a request with two bad parameters always gets the same error.
            for (member, shape) in BTreeMap::from_iter(&structure.members) {
                let binding = self.model.shapes.binding(id, member);
                let path = format!("{prefix}{}", self.name(member, binding, *shape));
                if let Some(value) = self.value(*shape, binding, &path, levels)? {
                    given.insert(member.clone(), value);
                }
            }
        }
        Ok(given.into())
    }

    fn name(&self, member: &str, binding: &Binding, shape: ShapeId) -> String {
        let name = binding.name(member);
        if self.is_ec2 {
            let mut letters = name.chars();
            let capitalized = letters
                .next()
                .into_iter()
                .flat_map(char::to_uppercase)
                .chain(letters);
            return binding
                .query_name
                .clone()
                .unwrap_or_else(|| capitalized.collect());
        }
        match self.model.shapes.get(shape) {
            Shape::List { .. } if binding.flattened => self
                .model
                .shapes
                .binding(shape, "member")
                .name(name)
                .to_owned(),
            _ => name.to_owned(),
        }
    }

    /// Decodes the value at `path`. Returns `None` if no parameter is at or below that path.
    fn value(
        &self,
        id: ShapeId,
        binding: &Binding,
        path: &str,
        levels: usize,
    ) -> Result<Option<Value>, Exception> {
        let (text, prefix) = (self.form.get(path), format!("{path}."));
        if text.is_none() && self.names_after(&prefix).next().is_none() {
            return Ok(None);
        }
        let levels = levels.checked_sub(1).ok_or_else(|| {
            Exception::new(
                Kind::Serialization,
                format!("A parameter has more than {DEPTH} levels."),
            )
        })?;
        let shapes = &self.model.shapes;
        let part = |name: &'static str| shapes.binding(id, name).name(name);
        let items = |wrapper: &str| match self.is_ec2 || binding.flattened {
            true => self.numbered(&prefix),
            false => self.numbered(&format!("{prefix}{wrapper}.")),
        };
        match shapes.get(id) {
            Shape::Structure(_) => self.structure(id, &prefix, levels).map(Some),
            Shape::List { member, .. } => {
                let items = items(part("member")).into_iter();
                let items = items.filter_map(|item| {
                    self.value(*member, shapes.binding(id, "member"), &item, levels)
                        .transpose()
                });
                items.collect::<Result<_, _>>().map(Some)
            }
            Shape::Map { value } => {
                let mut map = Map::new();
                for entry in items("entry") {
                    let key = self.form.get(&format!("{entry}.{}", part("key")));
                    let path = format!("{entry}.{}", part("value"));
                    map.extend(key.cloned().zip(self.value(
                        *value,
                        shapes.binding(id, "value"),
                        &path,
                        levels,
                    )?));
                }
                Ok(Some(map.into()))
            }
            // An empty number or boolean is absent.
            shape => text
                .filter(|text| {
                    !text.is_empty() || matches!(shape, Shape::String { .. } | Shape::Blob { .. })
                })
                .map(|text| scalar::parse(self.model, shape, path, text))
                .transpose(),
        }
    }

    /// The rest of each parameter name that starts with `prefix`.
    fn names_after<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.form
            .range(prefix.to_owned()..)
            .map_while(move |(name, _)| name.strip_prefix(prefix))
    }

    /// The paths `PREFIX1`, `PREFIX2` and so on that are in use, in numeric order.
    fn numbered(&self, prefix: &str) -> Vec<String> {
        let numbers: BTreeSet<u32> = self
            .names_after(prefix)
            .filter_map(|rest| rest.split('.').next()?.parse().ok())
            .collect();
        numbers
            .iter()
            .map(|number| format!("{prefix}{number}"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn decode(form: &str) -> Result<Value, Exception> {
        let source = json!({
            "operations": {"Op": {"input": "Tree", "output": "Tree", "errors": []}},
            "shapes": {
                "Tree": {"type": "structure", "members": {"Inner": "Tree", "Sizes": "Sizes"}},
                "Sizes": {"type": "list", "member": "Size"}, "Size": {"type": "integer"},
            },
        });
        Form::parse(form.as_bytes())?.decode(
            &Model::embedded(&source.to_string(), Kind::VALIDATION),
            Protocol::Query,
            "Op",
        )
    }

    #[test]
    fn items_are_in_numeric_order_and_an_empty_list_is_kept() {
        let decoded =
            decode("Sizes.member.10=3&Sizes.member.2=2&Sizes.member.1=1&Inner.Sizes=&Unknown=1");
        assert_eq!(
            decoded,
            Ok(json!({"Sizes": [1, 2, 3], "Inner": {"Sizes": []}}))
        );
    }

    #[test]
    fn bad_forms_are_refused() {
        let kind = |form: &str| decode(form).map_err(|error| error.kind());
        assert_eq!(kind("Sizes.member.1=many"), Err(Kind::VALIDATION));
        for form in [
            "A=1&A=2",
            "A=%ff",
            &format!("{}Sizes=", "Inner.".repeat(10_000)),
        ] {
            assert_eq!(kind(form), Err(Kind::Serialization));
        }
    }
}
