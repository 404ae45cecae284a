//! GiveUpContainerInstance: an operator confirms that an unresponsive machine is gone, so that the cluster stops waiting for its tasks.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_operations::admin::GiveUpContainerInstance;
use quorate_services_base::context::{Context, Intent, Outcome};
use quorate_services_ecs::ecs::{clusters, instances};

pub(super) fn give_up(cx: &Context<'_>, input: Input) -> Result<Intent, Exception> {
    let request: GiveUpContainerInstance = input.read()?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let instance = instances::named(cx, cluster, &request.container_instance)?;
    if instance.is_reporting() {
        return Err(Exception::invalid_parameter(format!(
            "The agent of container instance {} is connected and its runtime answers. Drain the instance, or stop its tasks.",
            instance.id
        )));
    }
    Ok(Intent::Change(Command::LoseInstance {
        instance: instance.id,
        session: instance.session,
    }))
}

pub(super) fn given_up(_: &Context<'_>, _: &Outcome) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}
