//! The flags that override one container of a definition.

use clap::Args;
use quorate_client::Client;
use quorate_operations::ecs;
use quorate_resources::task_definition::KeyValuePair;

use crate::commands::pair;
use crate::failure::{Exit, Failure};
use crate::response::Requests;

#[derive(Args, Debug)]
pub(crate) struct Overrides {
    /// Container to which --env and the command apply [default: the task definition's only container]
    #[arg(long)]
    pub(super) container: Option<String>,
    /// Set an environment variable in the container (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Command to run instead of the task definition's command, after `--`
    #[arg(last = true)]
    command: Vec<String>,
}

impl Overrides {
    /// The override of one container, if anything is to be overridden.
    pub(crate) async fn of_container(
        &self,
        definition: &str,
        client: &Client,
    ) -> Result<Option<ecs::ContainerOverride>, Failure> {
        // With only --container, an empty override is still sent, so that the API validates the name before the task starts.
        if self.env.is_empty() && self.command.is_empty() && self.container.is_none() {
            return Ok(None);
        }
        let name = match &self.container {
            Some(name) => name.clone(),
            None => only_container(definition, client).await?,
        };
        Ok(Some(container_override(&name, &self.env, &self.command)))
    }
}

async fn only_container(definition: &str, client: &Client) -> Result<String, Failure> {
    let answer = client
        .request(&ecs::DescribeTaskDefinition {
            task_definition: definition.to_owned(),
            ..Default::default()
        })
        .await?;
    match &answer.task_definition.container_definitions[..] {
        [one] => Ok(one.name.clone()),
        many => {
            let names: Vec<String> = many
                .iter()
                .map(|container| container.name.clone())
                .collect();
            let what = format!("{definition} has {} containers", many.len());
            Err(Failure::new(Exit::Failed, what)
                .next(format!("choose one with --container: {}", names.join(", "))))
        }
    }
}

pub(crate) fn container_override(
    name: &str,
    variables: &[(String, String)],
    command: &[String],
) -> ecs::ContainerOverride {
    ecs::ContainerOverride {
        name: name.to_owned(),
        environment: variables
            .iter()
            .map(|(name, value)| KeyValuePair::new(name, value))
            .collect(),
        command: command.to_vec(),
    }
}
