//! Prepares the task definition for `quorate deploy`: replaces its images, and checks that it suits the service.

use std::str::FromStr;

use quorate_operations::ecs;
use quorate_resources::task_definition::TaskDefinition;

use crate::failure::{Exit, Failure};

/// A value of `--image`: `[CONTAINER=]IMAGE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewImage {
    container: Option<String>,
    image: String,
}

impl FromStr for NewImage {
    type Err = &'static str;

    fn from_str(word: &str) -> Result<Self, Self::Err> {
        // A reference to an image holds no `=`.
        let (container, image) = match word.split_once('=') {
            Some((container, image)) => (Some(container.to_owned()), image),
            None => (None, word),
        };
        if image.is_empty() || container.as_deref() == Some("") {
            return Err("expected IMAGE or CONTAINER=IMAGE");
        }
        Ok(Self {
            container,
            image: image.to_owned(),
        })
    }
}

/// Sets each image on its container in the definition.
pub(super) fn replace(definition: &mut TaskDefinition, images: &[NewImage]) -> Result<(), Failure> {
    let names = Vec::from_iter(
        definition
            .container_definitions
            .iter()
            .map(|container| container.name.clone()),
    );
    for new in images {
        let place = place(&names, new)?;
        definition.container_definitions[place].set_image(&new.image);
    }
    Ok(())
}

/// Returns the index of the named container, or of the only container if `new` names none.
fn place(containers: &[String], new: &NewImage) -> Result<usize, Failure> {
    let found = match &new.container {
        Some(name) => containers.iter().position(|one| one == name),
        None => (containers.len() == 1).then_some(0),
    };
    found.ok_or_else(|| {
        let what = match &new.container {
            Some(name) => format!("the definition has no container {name}"),
            None => format!("the definition has {} containers", containers.len()),
        };

        Failure::new(Exit::Usage, what).next(format!(
            "choose one with --image CONTAINER={}: {}",
            new.image,
            containers.join(", ")
        ))
    })
}

/// Checks the definition against what only the service knows: its network configuration and how many tasks it runs.
pub(super) fn check_fits(
    service: &ecs::Service,
    definition: &TaskDefinition,
    validation: &quorate_operations::admin::Validation,
) -> Result<(), Failure> {
    if definition.is_awsvpc() && service.network_configuration.awsvpc_configuration.is_none() {
        return Err(Failure::new(
            Exit::Failed,
            "the definition uses networkMode awsvpc, and the service has no networkConfiguration",
        )
        .next(
            "register the definition, then give the service both with `aws ecs update-service`",
        ));
    }
    let is_single = service.desired_count <= 1 && service.scheduling_strategy != "DAEMON";
    match validation.sticky_volumes.first() {
        Some(name) if !is_single && !validation.is_stateful => Err(Failure::new(
            Exit::Failed,
            format!("the sticky volume {name:?} needs a REPLICA service of at most one task"),
        )),
        _ => Ok(()),
    }
}

/// Whether an essential container has a health check. Without a check, a task counts as healthy after it has run for a while.
pub(super) fn has_health_check(definition: &TaskDefinition) -> bool {
    definition
        .container_definitions
        .iter()
        .any(|one| one.is_essential() && one.health_check.is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::Map;
    use serde_json::Value;
    use serde_json::json;

    use quorate_presentation::definition::registrable;

    use super::*;

    fn described() -> Map<String, Value> {
        let answer = json!({
            "taskDefinition": {
                "taskDefinitionArn": "arn:aws:ecs:us-east-1:000000000000:task-definition/web:3", "family": "web", "revision": 3,
                "status": "ACTIVE", "registeredAt": 1.5, "registeredBy": "me", "requiresAttributes": [], "compatibilities": ["EC2"],
                "networkMode": "bridge", "memory": "128", "volumes": [],
                "containerDefinitions": [{"name": "app", "image": "web:1", "environment": [{"name": "A", "value": "B"}]}],
            },
            "tags": [{"key": "team", "value": "blue"}],
        });
        let Value::Object(answer) = answer else {
            panic!()
        };
        answer
    }

    fn registered_again() -> TaskDefinition {
        crate::response::example::<ecs::DescribeTaskDefinitionResponse>(described().into())
            .into_registrable()
    }

    #[test]
    fn all_stays_but_the_image() {
        let mut definition = registered_again();
        replace(&mut definition, &["web:2".parse().unwrap()]).unwrap();
        let expected = json!({
            "family": "web", "networkMode": "bridge", "memory": "128", "tags": [{"key": "team", "value": "blue"}],
            "containerDefinitions": [{"name": "app", "image": "web:2", "environment": [{"name": "A", "value": "B"}]}],
        });
        assert_eq!(json!(definition), expected);
    }

    #[test]
    fn a_member_of_the_wrong_type_is_named() {
        let mut definition = registrable(described());
        definition["containerDefinitions"][0]["essential"] = json!("true");
        let failure = crate::input_file::parse_definition(definition).unwrap_err();
        assert!(
            failure
                .to_string()
                .contains("containerDefinitions[0].essential"),
            "{failure}"
        );
    }

    #[test]
    fn a_missing_member_is_not_filled_in() {
        let mut definition = registrable(described());
        definition["containerDefinitions"][0]["ulimits"] =
            json!([{"name": "nofile", "hardLimit": 4096}]);
        let failure = crate::input_file::parse_definition(definition).unwrap_err();
        assert!(failure.to_string().contains("softLimit"), "{failure}");
    }

    #[test]
    fn a_file_may_hold_a_request_as_well() {
        let request = registrable(described());
        assert_eq!(registrable(request.clone()), request);
    }

    #[test]
    fn among_several_containers_the_image_says_which() {
        let mut definition = registered_again();
        let second = json!({"name": "log", "image": "log:1", "essential": false, "healthCheck": {"command": ["CMD", "true"]}});
        definition
            .container_definitions
            .push(crate::response::example(second));
        let failure = replace(&mut definition, &["web:2".parse().unwrap()]).unwrap_err();
        let expected = "the definition has 2 containers\n  next: choose one with --image CONTAINER=web:2: app, log";
        assert_eq!((failure.code, failure.to_string().as_str()), (2, expected));
        let images = ["log=log@sha256:12", "app=web:2"].map(|word| word.parse().unwrap());
        replace(&mut definition, &images).unwrap();
        let images = [0, 1].map(|place| &definition.container_definitions[place].image);
        assert_eq!(images, ["web:2", "log@sha256:12"]);
        assert!(replace(&mut definition, &["db=x".parse().unwrap()]).is_err());
        assert!(!has_health_check(&definition));
    }

    #[test]
    fn an_image_without_a_name_or_a_name_without_an_image_is_none() {
        assert!("=web:2".parse::<NewImage>().is_err());
        assert!("app=".parse::<NewImage>().is_err());
        assert!("".parse::<NewImage>().is_err());
    }
}
