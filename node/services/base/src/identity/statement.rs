//! The part of IAM's policy language in which Quorate writes its own policies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A policy. The fields are in alphabetical order, as they are in the stored text of presets.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct PolicyDocument {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    pub(super) statement: Vec<Statement>,
    version: String,
}

impl PolicyDocument {
    pub(super) fn new(id: Option<&str>, statement: Vec<Statement>) -> Self {
        Self {
            id: id.map(str::to_owned),
            statement,
            version: "2012-10-17".to_owned(),
        }
    }

    pub(super) fn text(&self) -> String {
        serde_json::to_string(self).expect("a policy is plain data")
    }
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub(super) struct Statement {
    pub(super) action: Actions,
    /// The expected values, by operator and key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) condition: Option<BTreeMap<String, BTreeMap<String, String>>>,
    effect: Effect,
    resource: String,
    pub(super) sid: String,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Actions {
    One(String),
    Several(Vec<String>),
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Effect {
    Allow,
    Deny,
}

impl Statement {
    /// Allows the actions on every resource.
    pub(super) fn allow(sid: &str, actions: &[&str]) -> Self {
        let actions = actions.iter().map(|action| (*action).to_owned());
        Self::new(sid, Effect::Allow, Actions::Several(actions.collect()))
    }

    pub(super) fn allow_one(sid: &str, action: &str) -> Self {
        Self::new(sid, Effect::Allow, Actions::One(action.to_owned()))
    }

    pub(super) fn deny_one(sid: &str, action: &str) -> Self {
        Self::new(sid, Effect::Deny, Actions::One(action.to_owned()))
    }

    fn new(sid: &str, effect: Effect, action: Actions) -> Self {
        Self {
            action,
            condition: Some(BTreeMap::new()),
            effect,
            resource: "*".to_owned(),
            sid: sid.to_owned(),
        }
    }

    /// Limits the statement to the resources that match `pattern`.
    pub(super) fn on(self, pattern: &str) -> Self {
        Self {
            resource: pattern.to_owned(),
            ..self
        }
    }

    /// Adds a condition. All conditions must hold.
    pub(super) fn when(mut self, operator: &str, key: &str, value: &str) -> Self {
        let operators = self.condition.get_or_insert_default();
        operators
            .entry(operator.to_owned())
            .or_default()
            .insert(key.to_owned(), value.to_owned());
        self
    }

    /// The value that the statement's condition expects.
    pub(super) fn expected(&self, operator: &str, key: &str) -> Option<&str> {
        Some(self.condition.as_ref()?.get(operator)?.get(key)?)
    }
}
