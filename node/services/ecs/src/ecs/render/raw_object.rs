//! Edits a stored JSON document for a response without parsing all of it. Most members are returned as the user wrote them, so
//! they stay raw text. Only the members that are inspected or changed are parsed.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_core::documents::Document;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

/// A JSON object whose values are parsed on demand. Members are sorted by name.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RawObject<'a>(#[serde(borrow)] BTreeMap<&'a str, Part<'a>>);

/// What a member holds.
#[derive(Serialize)]
#[serde(untagged)]
enum Part<'a> {
    /// Serialized JSON, either from the stored document or added here.
    Text(Cow<'a, RawValue>),
    Value(Value),
}

impl<'de: 'a, 'a> Deserialize<'de> for Part<'a> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text: &'a RawValue = Deserialize::deserialize(from)?;
        Ok(Self::Text(Cow::Borrowed(text)))
    }
}

impl<'a> RawObject<'a> {
    pub(super) fn of(document: &'a Document) -> Self {
        serde_json::from_str(document.text())
            .expect("a document is an object, and the model's names need no escapes")
    }

    /// Inserts or replaces a member.
    pub(super) fn put(&mut self, member: &'a str, value: impl Into<Value>) {
        self.0.insert(member, Part::Value(value.into()));
    }

    /// Inserts or replaces a member whose value is a list or an object.
    pub(super) fn put_serialized(&mut self, member: &'a str, value: &impl Serialize) {
        let text = to_raw_value(value).expect("answers have text keys and finite numbers");
        self.0.insert(member, Part::Text(Cow::Owned(text)));
    }

    pub(super) fn has(&self, member: &str) -> bool {
        self.0.contains_key(member)
    }

    /// Inserts a member only if it is absent.
    pub(super) fn fill(&mut self, member: &'a str, value: impl Into<Value>) {
        let place = self.0.entry(member);
        place.or_insert_with(|| Part::Value(value.into()));
    }

    /// Inserts all members of `other`, replacing members with the same name.
    pub(super) fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Removes all members except `members`.
    pub(super) fn keep(&mut self, members: &[&str]) {
        self.0.retain(|member, _| members.contains(member));
    }

    pub(super) fn remove(&mut self, member: &str) {
        self.0.remove(member);
    }

    /// A nested object of the document, or an empty object if the member is absent.
    pub(super) fn object(&self, member: &str) -> Self {
        self.written(member).unwrap_or_default()
    }

    /// Changes a nested object of the document, if it is present.
    pub(super) fn change(&mut self, member: &'a str, change: impl FnOnce(&mut Self)) {
        if let Some(mut object) = self.written::<Self>(member) {
            change(&mut object);
            self.put_serialized(member, &object);
        }
    }

    /// Changes each object in a list of the document.
    pub(super) fn change_each(&mut self, member: &'a str, change: impl FnMut(&mut Self)) {
        if let Some(mut objects) = self.written::<Vec<Self>>(member) {
            objects.iter_mut().for_each(change);
            self.put_serialized(member, &objects);
        }
    }

    fn written<T: Deserialize<'a>>(&self, member: &str) -> Option<T> {
        match self.0.get(member)? {
            &Part::Text(Cow::Borrowed(text)) => serde_json::from_str(text.get()).ok(),
            Part::Text(Cow::Owned(_)) | Part::Value(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    /// The output has the same bytes as if the whole document were parsed and serialized again.
    #[test]
    fn an_echo_is_the_document_with_what_was_changed() {
        let mut written = json!({
            "name": "a \"b\" \u{7}ü", "size": 7, "share": 0.1, "limits": {"soft": 1}, "ports": [{"port": 80}, {"port": 81, "protocol": "udp"}],
            "options": {"z": null, "a": [true]},
        });
        let document = Document::new(written.as_object().unwrap());
        let mut echo = RawObject::of(&document);
        assert_eq!(serde_json::to_string(&echo).unwrap(), written.to_string());

        echo.put("size", "7");
        echo.fill("share", 1);
        echo.fill("more", json!([]));
        echo.put_serialized("events", &["e"]);
        echo.change("limits", |limits| limits.fill("hard", 2));
        echo.change_each("ports", |port| port.fill("protocol", "tcp"));
        echo.change("nothing", |_| unreachable!("nobody wrote it"));
        echo.remove("options");
        written["size"] = json!("7");
        written["more"] = json!([]);
        written["events"] = json!(["e"]);
        written["limits"]["hard"] = json!(2);
        written["ports"][0]["protocol"] = json!("tcp");
        written.as_object_mut().unwrap().remove("options");
        assert_eq!(serde_json::to_string(&echo).unwrap(), written.to_string());
        // Code that compares responses reads them as `Value`s.
        assert_eq!(json!(echo), written);
    }
}
