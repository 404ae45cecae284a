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
    if running.is_empty() {
        return None;
    }
    for container in &wanted.container_definitions {
        let image = container.image.as_str();
        let is_missing = ImageName::in_registry(cx.state, cx.arn_scope, image).is_some_and(|it| {
            exempt_prefix.is_none_or(|prefix| !it.repository.starts_with(prefix))
                && image_rows::image(cx.state, it.repository, it.reference).is_none()
        });
        // Only a caller who may pull from a repository learns which tags it has.
        if is_missing
            && running.iter().all(|it| it.image != image)
            && needs_to_pull(cx.state, cx.arn_scope, image)
                .into_iter()
                .all(|need| access::check(cx, need).is_ok())
        {
            return Some(format!(
                "the cluster's registry does not have {image:.500}, so the service would stop and not start again. Push the image, or correct its name."
            ));
        }
    }
    None
}
