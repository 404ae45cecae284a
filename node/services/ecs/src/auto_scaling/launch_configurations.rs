//! Launch configurations. They are only stored.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{check_size, error, validation};
use serde_json::Value;

use super::members::{ConfigurationMembers, Monitoring, Request};
use super::rows::{BYTES_MAX, Group, LaunchConfiguration, arn_of, names, page};

pub(super) fn create(
    cx: &Context<'_>,
    mut members: ConfigurationMembers,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    refuse_members(&[("InstanceId", members.instance_id.is_some())])?;
    check_size("A launch configuration", &members, BYTES_MAX)?;
    if members.image_id.is_none() || members.instance_type.is_none() {
        return Err(validation(
            "Valid requests must contain both the ImageId and InstanceType parameters.",
        ));
    }
    let name = members.launch_configuration_name.clone();
    if Record::<LaunchConfiguration>::get(cx.state, &name).is_some() {
        return Err(error(
            "AlreadyExistsFault",
            format!(
                "Launch Configuration by this name already exists - A launch configuration already exists with the name {name}"
            ),
        ));
    }
    members.arn = arn_of(cx, "launchConfiguration", &name);
    members.created_time = cx.now.as_epoch_seconds();
    members.instance_monitoring.get_or_insert(Monitoring {
        enabled: Some(true),
    });
    changes.put(&Record::new(&name, LaunchConfiguration { members }));
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    let wanted = names(
        "LaunchConfigurationNames",
        &request.launch_configuration_names,
    )?;
    let found = Record::<LaunchConfiguration>::resumed(cx.state, "", paging)
        .filter(|it| wanted.is_empty() || wanted.contains(&it.id()));
    page(
        paging,
        "LaunchConfigurations",
        found.map(|it| (it.key.id, it.data.members)),
    )
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let name = request.launch_configuration_name.as_str();
    let record = Record::<LaunchConfiguration>::get(cx.state, name);
    let record = record.ok_or_else(|| {
        validation(format!(
            "Launch configuration name not found - Launch configuration {name} not found"
        ))
    })?;
    if let Some(group) = Record::<Group>::list(cx.state, "")
        .find(|it| it.data.members.launch_configuration_name.as_deref() == Some(name))
    {
        return Err(error(
            "ResourceInUseFault",
            format!(
                "Cannot delete launch configuration {name} because it is attached to AutoScalingGroup {}",
                group.id()
            ),
        ));
    }
    changes.delete(&record);
    Ok(Empty {})
}
