//! Tagging operations for every resource in the generic table. A service supplies only the function that finds the row.
//!
//! Services spell tags in a few ways. Requests are read in any of them, and the model decides the form of a response.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_core::documents::{Document, Tag};
use quorate_core::table::RowKey;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::context::{Context, Intent, json_body};
use crate::records::{Changes, Record, Unparsed};

/// A tag in the lists of generated types.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TagItem {
    pub key: String,
    pub value: Option<String>,
}

impl TagItem {
    pub fn all(tags: &[Tag]) -> Vec<Self> {
        let item = |tag: &Tag| Self {
            key: tag.key.clone(),
            value: Some(tag.value.clone()),
        };
        tags.iter().map(item).collect()
    }
}

/// Keys and values, for [`Record::tag`].
pub fn pairs(tags: &[TagItem]) -> impl Iterator<Item = (String, String)> {
    tags.iter()
        .map(|tag| (tag.key.clone(), tag.value.clone().unwrap_or_default()))
}

/// Finds the resource that a request names, or returns the service's error.
pub type Find = fn(&Context<'_>, &Map<String, Value>) -> Result<RowKey, Exception>;

pub fn add(cx: &Context<'_>, input: &Input, find: Find) -> Result<Intent, Exception> {
    let mut record = record(cx, input, find)?;
    record.tag(requested(input.object()))?;
    Ok(save(&record))
}

/// The keys and values of a request's tags.
pub fn requested(input: &Map<String, Value>) -> Vec<(String, String)> {
    match member(input, "Tags") {
        Value::Object(tags) => tags
            .iter()
            .map(|(key, value)| (key.clone(), text(value)))
            .collect(),
        list => {
            let tags = list
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_object);
            // KMS has the longer names.
            let either = |tag: &Map<String, Value>, long: &str, short| {
                text(tag.get(long).unwrap_or_else(|| member(tag, short)))
            };
            tags.map(|tag| {
                (
                    either(tag, "TagKey", "Key"),
                    either(tag, "TagValue", "Value"),
                )
            })
            .collect()
        }
    }
}

pub fn remove(cx: &Context<'_>, input: &Input, find: Find) -> Result<Intent, Exception> {
    let mut record = record(cx, input, find)?;
    let keys = member(input.object(), "TagKeys")
        .as_array()
        .into_iter()
        .flatten();
    record.untag(&keys.map(text).collect::<Vec<_>>());
    Ok(save(&record))
}

pub fn list(cx: &Context<'_>, input: &Input, find: Find) -> Result<Bytes, Exception> {
    let sample = [Tag {
        key: "a".into(),
        value: "b".into(),
    }];
    let fits = |form: &Value| {
        cx.model
            .is_some_and(|model| model.check_output(cx.operation, form).is_ok())
    };
    let form = response_forms(&sample)
        .iter()
        .position(fits)
        .expect("the tests of each service list its tags");
    Ok(json_body(
        &response_forms(&record(cx, input, find)?.tags)[form],
    ))
}

fn response_forms(tags: &[Tag]) -> [Value; 7] {
    let list = |key: &str, value: &str| -> Value {
        tags.iter()
            .map(|tag| json!({key: tag.key, value: tag.value}))
            .collect()
    };
    let map: Map<String, Value> = tags
        .iter()
        .map(|tag| (tag.key.clone(), tag.value.clone().into()))
        .collect();
    [
        json!({"Tags": list("Key", "Value")}),
        json!({"TagList": list("Key", "Value")}),
        json!({"tags": list("key", "value")}),
        json!({"tags": list("Key", "Value")}),
        json!({"Tags": map}),
        json!({"tags": map}),
        json!({"Tags": list("TagKey", "TagValue"), "Truncated": false}),
    ]
}

fn record(cx: &Context<'_>, input: &Input, find: Find) -> Result<Record<Unparsed>, Exception> {
    Ok(Record::at(cx.state, &find(cx, input.object())?)
        .expect("it was just found in the same state, and every body is an object"))
}

fn save(record: &Record<Unparsed>) -> Intent {
    let mut changes = Changes::default();
    changes.put(record);
    Intent::Change(Command::Transact(Box::new(
        changes.into_transaction(Document::new(&Map::new())),
    )))
}

fn member<'a>(object: &'a Map<String, Value>, name: &str) -> &'a Value {
    let found = object
        .iter()
        .find(|(key, _)| key.eq_ignore_ascii_case(name));
    found.map_or(&Value::Null, |(_, value)| value)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
