//! Generates invalid inputs from the service model: for each field of each input, values that the field's shape forbids.
//!
//! Each input contains only the path to that field, so the invalid value is the first error found.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{Case, INVALID, SERIALIZATION, at};

/// The maximum nesting depth to visit. Task definitions are five levels deep.
const DEPTH: usize = 6;
/// A string that matches no pattern in the model.
const NO_PATTERN: &str = "\u{1}";

struct Model(Value);

struct Walk<'a> {
    model: &'a Model,
    operation: &'a str,
    cases: Vec<Case>,
}

pub(super) fn cases(model: &str, operations: &[String]) -> Vec<Case> {
    let model = Model(serde_json::from_str(model).expect("the model is JSON"));
    let of = |operation: &String| {
        let mut walk = Walk {
            model: &model,
            operation,
            cases: Vec::new(),
        };
        let input = model.0["operations"][operation]["input"].as_str();
        walk.shape(input.expect("it has an input"), &[], &BTreeSet::new());
        walk.cases
    };
    operations.iter().flat_map(of).collect()
}

impl Model {
    fn shape(&self, name: &str) -> &Value {
        &self.0["shapes"][name]
    }
}

impl Walk<'_> {
    /// Adds invalid values for the shape at `path` and for its nested fields.
    fn shape(&mut self, name: &str, path: &[&str], above: &BTreeSet<&str>) {
        let shape = self.model.shape(name).clone();
        if shape["document"] == true {
            return;
        }
        let kind = shape["type"]
            .as_str()
            .expect("a shape has a type")
            .to_owned();
        self.types(&kind, path);
        match kind.as_str() {
            "string" => self.text(&shape, path),
            "integer" | "long" | "double" => self.number(&shape, &kind, path),
            "list" => self.list(&shape, path, above),
            "map" => {
                let value = shape["value"]
                    .as_str()
                    .expect("a map has values")
                    .to_owned();
                self.inside(&value, path, "key", above);
            }
            "structure" => self.structure(name, &shape, path, above),
            _ => {}
        }
    }

    fn inside(&mut self, name: &str, path: &[&str], step: &str, above: &BTreeSet<&str>) {
        if path.len() < DEPTH {
            self.shape(name, &[path, &[step]].concat(), above);
        }
    }

    fn structure(&mut self, name: &str, shape: &Value, path: &[&str], above: &BTreeSet<&str>) {
        if above.contains(name) {
            return;
        }
        let mut above = above.clone();
        above.insert(name);
        let members = shape["members"].as_object().cloned().unwrap_or_default();
        for (member, of) in &members {
            self.inside(of.as_str().expect("a name"), path, member, &above);
        }
        let required = shape["required"].as_array().cloned().unwrap_or_default();
        let required: Vec<&str> = required.iter().filter_map(Value::as_str).collect();
        for missing in &required {
            let others = required.iter().filter(|name| *name != missing);
            let given: Value = others
                .map(|name| {
                    (
                        (*name).to_owned(),
                        self.plain(members[*name].as_str().unwrap_or_default()),
                    )
                })
                .collect::<serde_json::Map<_, _>>()
                .into();
            self.case(
                path,
                &format!("{missing} is missing"),
                given.clone(),
                INVALID,
            );
            let mut null = given.clone();
            null[*missing] = Value::Null;
            self.case(path, &format!("{missing} is null"), null, INVALID);
            // AWS takes an empty description, and a tag with an empty value.
            let may_be_empty = ["Description", "TagValue"].contains(missing)
                || (*missing == "Value" && members.get("Key").is_some());
            let shape = self
                .model
                .shape(members[*missing].as_str().unwrap_or_default());
            if shape["type"] == "string" && !may_be_empty {
                let mut empty = given;
                empty[*missing] = "".into();
                self.case(path, &format!("{missing} is empty"), empty, INVALID);
            }
        }
    }

    fn list(&mut self, shape: &Value, path: &[&str], above: &BTreeSet<&str>) {
        let member = shape["member"]
            .as_str()
            .expect("a list has members")
            .to_owned();
        if let Some(max) = shape["max"].as_u64() {
            let count = usize::try_from(max).expect("a length") + 1;
            let many = vec![self.plain(&member); count];
            self.case(path, "too many", many.into(), INVALID);
        }
        if shape["min"].as_u64().is_some_and(|min| min > 0) {
            self.case(path, "too few", json!([]), INVALID);
        }
        self.inside(&member, path, "[]", above);
    }

    fn text(&mut self, shape: &Value, path: &[&str]) {
        if !shape["enum"].is_null() {
            for other in ["NO_SUCH_VALUE", "active ", "ÄCTIVE"] {
                self.case(path, "not of the enumeration", other.into(), INVALID);
            }
            return;
        }
        if let Some(max) = shape["max"].as_u64().filter(|max| *max < 100_000) {
            let count = usize::try_from(max).expect("a length") + 1;
            self.case(path, "too long", "x".repeat(count).into(), INVALID);
            self.case(
                path,
                "too long, of wide letters",
                "ü".repeat(count).into(),
                INVALID,
            );
        }
        if shape["min"].as_u64().is_some_and(|min| min > 0) {
            self.case(path, "too short", "".into(), INVALID);
        }
        if !shape["pattern"].is_null() {
            self.case(path, "breaks the pattern", NO_PATTERN.into(), INVALID);
        }
    }

    fn number(&mut self, shape: &Value, kind: &str, path: &[&str]) {
        if let Some(min) = shape["min"].as_f64() {
            self.case(path, "below its range", number(kind, min - 1.0), INVALID);
        }
        if let Some(max) = shape["max"]
            .as_f64()
            .filter(|max| *max < f64::from(i32::MAX))
        {
            self.case(path, "above its range", number(kind, max + 1.0), INVALID);
        }
        if kind != "double" {
            self.case(path, "not whole", json!(1.5), SERIALIZATION);
            self.case(path, "larger than any", json!(1e300), SERIALIZATION);
        }
        if kind == "integer" {
            for far in [i64::from(i32::MAX) + 1, i64::from(i32::MIN) - 1] {
                self.case(path, "beyond 32 bits", far.into(), SERIALIZATION);
            }
        }
    }

    /// Adds a case for each wrong JSON type except `null`, which counts as absent.
    fn types(&mut self, kind: &str, path: &[&str]) {
        let others = [
            ("boolean", json!(true)),
            ("number", json!(7)),
            ("string", json!("seven")),
            ("list", json!([])),
            ("structure", json!({})),
        ];
        let right = match kind {
            "integer" | "long" | "double" | "timestamp" => "number",
            "map" => "structure",
            other => other,
        };
        for (name, value) in others.into_iter().filter(|(name, _)| *name != right) {
            self.case(
                path,
                &format!("a {name} for a {kind}"),
                value,
                SERIALIZATION,
            );
        }
    }

    /// Returns a value of the shape's type. It may violate the shape's limits, because only the first error is reported.
    fn plain(&self, name: &str) -> Value {
        let shape = self.model.shape(name);
        match shape["type"].as_str() {
            Some("string") => shape["enum"].get(0).cloned().unwrap_or_else(|| "x".into()),
            Some("integer" | "long" | "double" | "timestamp") => {
                shape["min"].as_i64().unwrap_or(1).into()
            }
            Some("blob") => "eA==".into(),
            Some("boolean") => true.into(),
            Some("list") => json!([]),
            _ => json!({}),
        }
    }

    fn case(&mut self, path: &[&str], what: &str, value: Value, error: &'static str) {
        let place = if path.is_empty() {
            "input".to_owned()
        } else {
            path.join(".")
        };
        let input = at(path, value);
        self.cases.push(Case::new(
            self.operation,
            format!("{what} at {place}"),
            &input,
            error,
        ));
    }
}

fn number(kind: &str, value: f64) -> Value {
    if kind == "double" {
        json!(value)
    } else {
        json!(value as i64)
    }
}
