//! AWS's Service Authorization Reference: the resources and condition keys of each action. `reference.py` writes the data.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::Deserialize;

#[derive(Deserialize)]
struct Reference {
    actions: HashMap<String, Action>,
}

#[derive(Deserialize)]
pub struct Action {
    /// The resource types that the action requires. Each is the first word of an ARN's resource part.
    pub resources: Vec<String>,
    /// The service's own condition keys. A key that ends in a slash is a prefix.
    pub keys: Vec<String>,
}

static REFERENCE: LazyLock<Reference> = LazyLock::new(|| {
    serde_json::from_str(include_str!("reference.json")).expect("a test parses it")
});

pub fn action(name: &str) -> Option<&'static Action> {
    REFERENCE.actions.get(name)
}

/// The action of every operation in the registry. The registry is in a higher crate, so a test writes this list.
pub fn implemented_actions() -> impl Iterator<Item = String> {
    include_str!("actions.txt").lines().map(str::to_owned)
}
