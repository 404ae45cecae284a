//! Finds the variables of a running service that a submission would blank or remove, as when its `.env` file is missing.

use quorate_responses::project::{Service, Variable};
use quorate_services_base::json::{items, text};
use serde_json::Value;

use super::checkouts;
use super::definition::Wanted;
use super::merge::{self, members};
use super::mounts::{self, has_data};
use super::pass::Pass;
use super::risks::missing_files;

impl Pass<'_> {
    pub(super) fn blanked_values(&self, service: &Service, wanted: &Wanted) -> Vec<String> {
        let next = members(&wanted.definition);
        // Without an earlier submission, only a value that gets shorter shows that one of its variables used to be set.
        let may_be_partial = self.project.checkouts.is_empty()
            && self
                .specification
                .variables
                .values()
                .any(|it| *it == Variable::Blank);
        let lacks_files = self
            .project
            .checkouts
            .first()
            .is_some_and(|it| !missing_files(it, &self.specification.origin.files).is_empty());
        let mut risks = Vec::new();
        for (path, old) in &members(&wanted.running) {
            // A value from outside the Compose file is a secret, which is never empty.
            let (container, name, old) = match &path[..] {
                [_, container, list, name] if list == "environment" => {
                    (container, name, text(&old["value"]))
                }
                [_, container, list, name]
                    if list == "secrets" && is_variable(name, old, &self.project.name) =>
                {
                    (container, name, "?")
                }
                _ => continue,
            };
            let in_list =
                |list: &str| ["containerDefinitions", container, list, name].map(str::to_owned);
            if next.contains_key(&in_list("secrets")[..]) {
                continue;
            }
            let path = &in_list("environment")[..];
            let new = next.get(path).map(|it| text(&it["value"]));
            if !old.is_empty() && (new == Some("") || new.is_none() && lacks_files)
                || may_be_partial && new.unwrap_or_default().len() < old.len()
            {
                risks.push(format!("services.{}: the running service has a value here, which would be blanked. Set the variable, or bring the .env file or the env_file that has it.", merge::name(path)));
            } else if !old.is_empty() && new.is_none() {
                let other = checkouts::foreign_source(
                    &self.project,
                    self.history,
                    &self.specification.origin,
                    path,
                );
                risks.extend(other.map(|source| format!("services.{}: the running service has this value from {source}, and this checkout would remove it. Add the variable to this checkout's env_file. If the removal is intended, add --accept-risks.", merge::name(path))));
            }
        }
        let data_directory = |it: &Value| {
            items(&it["containerDefinitions"][0]["environment"])
                .iter()
                .find(|it| it["name"] == "PGDATA")
                .cloned()
        };
        let has_volume = mounts::sticky_volumes(&wanted.running)
            .any(|it| has_data(self.steps.cx.state, &self.project.cluster, &it.0));
        if has_volume && data_directory(&wanted.running) != data_directory(&wanted.definition) {
            risks.push(format!("services.{}.environment.PGDATA: PostgreSQL would look for its data in another directory, and could create an empty database. Restore the old value.", service.name));
        }
        risks
    }
}

/// Whether `up` has moved one of the project's variables into this entry of a container's `secrets`.
fn is_variable(name: &str, secret: &Value, project: &str) -> bool {
    !name.starts_with(quorate_resources::extensions::ARGUMENT_PREFIX)
        && text(&secret["valueFrom"])
            .contains(&format!("{}env/", super::uploads::secrets_prefix(project)))
}
