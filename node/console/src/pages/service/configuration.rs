//! What a service's task definition gives its containers: images, variables and volumes. Secrets appear only as references.

use maud::{Markup, html};
use quorate_operations::DescribedDefinition;
use quorate_operations::ecs;
use quorate_resources::task_definition;

use crate::api::Result;
use crate::context::Context;
use crate::ui::format::visible;
use crate::ui::list::{CHARACTERS_MAX, Columns, Kind, List};

pub(super) async fn definition(
    cx: &Context,
    service: &ecs::Service,
) -> Result<DescribedDefinition> {
    // A service with an external deployment controller has its definitions in its task sets.
    if service.task_definition.is_empty() {
        return Ok(DescribedDefinition::default());
    }
    let call = ecs::DescribeTaskDefinition {
        task_definition: service.task_definition.clone(),
        ..Default::default()
    };
    let found: ecs::DescribeTaskDefinitionResponse = cx.read_if_allowed(call).await?;
    Ok(found.task_definition)
}

/// The image of each container, on a line of its own.
pub(super) fn images(definition: &DescribedDefinition) -> Markup {
    html! { @for one in &definition.container_definitions { p { code { (visible(&one.image, CHARACTERS_MAX)) } } } }
}

pub(super) fn tab(cx: &Context, definition: &DescribedDefinition) -> Markup {
    let containers = Columns::of(&definition.container_definitions)
        .with("Container", Kind::Text, |it| &it.name)
        .with("Image", Kind::Prose, |it| &it.image);
    html! {
        (List::new(cx, "Images", containers).prefix("images.").show("The service has no task definition."))
        (variables(cx, definition))
        (volumes(cx, definition))
    }
}

struct Variable<'a> {
    container: &'a str,
    name: &'a str,
    source: &'static str,
    /// The value, or the reference to a secret or a file.
    text: &'a str,
}

fn variables(cx: &Context, definition: &DescribedDefinition) -> Markup {
    let mut rows = Vec::new();
    for one in &definition.container_definitions {
        let values = one
            .environment
            .iter()
            .map(|it| (it.name.as_str(), "Value", &it.value));
        let secrets = one
            .secrets
            .iter()
            .map(|it| (it.name.as_str(), "Secret", &it.value_from));
        let files = one
            .environment_files
            .iter()
            .map(|it| ("", "File", &it.value));
        for (name, source, text) in values.chain(secrets).chain(files) {
            rows.push(Variable {
                container: &one.name,
                name,
                source,
                text,
            });
        }
    }
    let columns = Columns::of(&rows)
        .with("Name", Kind::Code, |it| it.name)
        .with("Container", Kind::Text, |it| it.container)
        .with("Source", Kind::Text, |it| it.source)
        .with("Value or reference", Kind::Prose, |it| it.text);
    List::new(cx, "Variables", columns)
        .sorted("name")
        .show("The task definition sets no variables.")
}

fn volumes(cx: &Context, definition: &DescribedDefinition) -> Markup {
    let mut rows = Vec::new();
    for container in &definition.container_definitions {
        for mount in &container.mount_points {
            let volume = definition
                .volumes
                .iter()
                .find(|it| it.name == mount.source_volume);
            rows.extend(volume.map(|volume| (volume, container, mount)));
        }
    }
    let columns = Columns::of(&rows)
        .with("Volume", Kind::Text, |(volume, ..)| &volume.name)
        .with("Kind", Kind::Text, |(volume, ..)| kind(volume))
        .with("Container", Kind::Text, |(_, container, _)| &container.name)
        .with("Path", Kind::Code, |(.., mount)| &mount.container_path)
        .with("Access", Kind::Text, |(.., mount)| match mount.read_only {
            true => "Read-only",
            false => "Read and write",
        })
        .link(|(volume, ..)| {
            volume
                .is_sticky()
                .then(|| cx.link(&["volumes", &volume.name]))
        });
    List::new(cx, "Volumes", columns)
        .prefix("volumes.")
        .show("The containers mount no volumes.")
}

fn kind(volume: &task_definition::Volume) -> String {
    if volume.is_sticky() {
        "Sticky volume".to_owned()
    } else if volume.is_shared() {
        "Docker volume on each machine".to_owned()
    } else if let Some(efs) = &volume.efs_volume_configuration {
        format!("File system {}", efs.file_system_id)
    } else if let Some(s3) = &volume.s3files_volume_configuration {
        format!("File system {}", s3.file_system_arn)
    } else if volume.host.source_path.is_empty() {
        "Deleted with the task".to_owned()
    } else {
        format!("Host path {}", volume.host.source_path)
    }
}
