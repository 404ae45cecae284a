//! Finds the variables of a running service that a submission would blank or remove, as when its `.env` file is missing.

use quorate_operations::project::{Service, Variable};
use quorate_resources::task_definition::TaskDefinition;

use super::checkouts;
use super::definition::Wanted;
use super::merge::{self};
use super::mounts::{self, has_data};
use super::pass::Pass;
use super::risks::missing_files;

impl Pass<'_> {
    pub(super) fn blanked_values(&self, service: &Service, wanted: &Wanted) -> Vec<String> {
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
        for (container, name, old) in variables(&wanted.running, &self.project.name) {
            let next = wanted.definition.container(container);
            if next.is_some_and(|next| next.secrets.iter().any(|secret| secret.name == name)) {
                continue;
            }
            let path = &[merge::CONTAINERS, container, "environment", name].map(str::to_owned)[..];
            let new = next.and_then(|next| next.variable(name));
            let had_value = !old.is_empty();
            let is_emptied = had_value && new == Some("");
            let is_removed = had_value && new.is_none();
            let is_removed_with_file = is_removed && lacks_files;
            let has_lost_part = may_be_partial && new.unwrap_or_default().len() < old.len();
            if is_emptied || is_removed_with_file || has_lost_part {
                risks.push(format!("services.{}: the running service has a value here, which would be blanked. Set the variable, or bring the .env file or the env_file that has it.", merge::name(path)));
            } else if is_removed {
                let other = checkouts::foreign_source(
                    &self.project,
                    self.history,
                    &self.specification.origin,
                    path,
                );
                risks.extend(other.map(|source| format!("services.{}: the running service has this value from {source}, and this checkout would remove it. Add the variable to this checkout's env_file. If the removal is intended, add --accept-risks.", merge::name(path))));
            }
        }
        let has_volume = mounts::sticky_volumes(&wanted.running)
            .any(|it| has_data(self.steps.cx.state, &self.project.cluster, &it.0));
        if has_volume && data_directory(&wanted.running) != data_directory(&wanted.definition) {
            risks.push(format!("services.{}.environment.PGDATA: PostgreSQL would look for its data in another directory, and could create an empty database. Restore the old value.", service.name));
        }
        risks
    }
}

/// The container, the name and the value of each variable that `up` may have set.
fn variables<'a>(
    definition: &'a TaskDefinition,
    project: &str,
) -> Vec<(&'a str, &'a str, &'a str)> {
    let prefix = format!("{}env/", super::uploads::secrets_prefix(project));
    let mut all = Vec::new();
    for container in &definition.container_definitions {
        for variable in &container.environment {
            all.push((&*container.name, &*variable.name, &*variable.value));
        }
        // A value from outside the Compose file is a secret, which is never empty.
        for secret in &container.secrets {
            if !secret
                .name
                .starts_with(quorate_resources::extensions::ARGUMENT_PREFIX)
                && secret.value_from.contains(&prefix)
            {
                all.push((&container.name, &secret.name, "?"));
            }
        }
    }
    all
}

fn data_directory(definition: &TaskDefinition) -> Option<&str> {
    definition.container_definitions.first()?.variable("PGDATA")
}
