//! The replicas of a stateful service, on the service's overview.

use maud::Markup;
use quorate_operations::DescribedDefinition;
use quorate_operations::{admin, ecs};
use quorate_resources::stateful::LABEL;

use crate::api::Result;
use crate::context::Context;
use crate::ui::list::{Columns, Kind, List};

/// The table of replicas. It is empty markup if the service is not stateful.
pub(super) async fn table(
    cx: &Context,
    service: &ecs::Service,
    definition: &DescribedDefinition,
) -> Result<Markup> {
    let mut containers = definition.container_definitions.iter();
    if !containers.any(|it| it.docker_labels.get(LABEL).is_some_and(|it| it == "true")) {
        return Ok(Markup::default());
    }
    let call = admin::DescribeReplicas {
        cluster: Some(cx.cluster.clone()),
        service: service.service_name.clone(),
    };
    let list: admin::ReplicaList = cx.read(call).await?;
    let columns = Columns::of(&list.replicas)
        .with("Replica", Kind::Text, |it| &it.host)
        .link(|it| Some(cx.link(&["tasks", it.task.as_ref()?])))
        .with("Status", Kind::Status, |it| &it.status)
        .with("Route check", Kind::Text, |it| {
            it.is_routed
                .map_or("", |it| if it { "Passes" } else { "Does not pass" })
        })
        .with("Definition", Kind::Text, |it| &it.task_definition)
        .with("Machine", Kind::Text, |it| &it.machine)
        .with("Volumes", Kind::Text, |it| it.volumes.join(", "));
    Ok(List::new(cx, "Replicas", columns).show("The service has no replicas."))
}
