//! Checks the images of a deployment that stops the old task before it starts the new task.

use quorate_resources::task_definition::TaskDefinition;
use quorate_services_base::access;
use quorate_services_base::context::Context;
use quorate_services_base::shared_rows::image_rows;
use quorate_services_images::ecr::access::needs_to_pull;
use quorate_services_images::ecr::names::ImageName;

/// Says why the task definition `wanted` must not replace `running`, if it adds an image that the cluster's registry lacks.
/// `running` is empty for a new service. Repositories whose names start with `exempt_prefix` are not checked.
pub(crate) fn missing_image(
    cx: &Context<'_>,
    running: &TaskDefinition,
    wanted: &TaskDefinition,
    exempt_prefix: Option<&str>,
) -> Option<String> {
    let running = &running.container_definitions;
    // A new service has no running task to lose.
    if running.is_empty() {
        return None;
    }
    for container in &wanted.container_definitions {
        let image = container.image.as_str();
        let Some(name) = ImageName::in_registry(cx.state, cx.arn_scope, image) else {
            continue;
        };
        let is_exempt = exempt_prefix.is_some_and(|prefix| name.repository.starts_with(prefix));
        let is_running = running.iter().any(|old| old.image == image);
        let is_stored = image_rows::image(cx.state, name.repository, name.reference).is_some();
        if is_exempt || is_running || is_stored {
            continue;
        }
        // Only a caller who may pull from a repository learns which tags it has.
        let may_pull = needs_to_pull(cx.state, cx.arn_scope, image)
            .into_iter()
            .all(|need| access::check(cx, need).is_ok());
        if may_pull {
            return Some(format!(
                "the cluster's registry does not have {image:.500}, so the service would stop and not start again. Push the image, or correct its name."
            ));
        }
    }
    None
}
