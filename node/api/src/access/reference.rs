//! AWS's Service Authorization Reference: the resources and condition keys of each action. `reference.py` writes the data.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde::Deserialize;

#[derive(Deserialize)]
struct Reference {
    actions: HashMap<String, Action>,
}

#[derive(Deserialize)]
pub(super) struct Action {
    /// The types that it requires, each as the first word of its ARNs' resource part.
    #[cfg(test)]
    pub(super) resources: Vec<String>,
    /// The service's own keys. One that ends in a slash is a prefix.
    pub(super) keys: Vec<String>,
}

static REFERENCE: LazyLock<Reference> = LazyLock::new(|| {
    serde_json::from_str(include_str!("reference.json")).expect("a test parses it")
});

pub(super) fn action(name: &str) -> Option<&'static Action> {
    REFERENCE.actions.get(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::Service;

    #[test]
    fn every_operation_is_authorized_on_each_resource_that_aws_requires() {
        let of_aws = Service::all().filter(|service| *service != Service::Quorate);
        for row in of_aws.flat_map(Service::operations) {
            let name = row.action();
            let listed = action(&name).unwrap_or_else(|| panic!("{name}: run reference.py"));
            let is_named = |kind: &&String| {
                row.resources()
                    .any(|template| template.split(['/', ':']).next() == Some(kind))
            };
            let unnamed: Vec<_> = listed.resources.iter().filter(|it| !is_named(it)).collect();
            // A member that holds an ARN stands for one type.
            let arns = row.resources().filter(|it| it.starts_with('{')).count();
            assert!(unnamed.len() <= arns, "{name} lacks one of {unnamed:?}");
        }
    }
}
