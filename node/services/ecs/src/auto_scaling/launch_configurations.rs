//! Launch configurations. They are only stored.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::context::Context;
use quorate_services_base::json::text;
use quorate_services_base::records::{Changes, Record, refuse_members};
use quorate_services_base::request::{check_size, error, validation};
use serde_json::{Value, json};

use super::members::Request;
use super::rows::{BYTES_MAX, Group, LaunchConfiguration, arn_of, names, page};

pub(super) fn create(
    cx: &Context<'_>,
    mut members: Value,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    refuse_members(&[("InstanceId", !members["InstanceId"].is_null())])?;
    check_size("A launch configuration", &members, BYTES_MAX)?;
    if members["ImageId"].is_null() || members["InstanceType"].is_null() {
        return Err(validation(
            "Valid requests must contain both the ImageId and InstanceType parameters.",
        ));
    }
    let name = text(&members["LaunchConfigurationName"]).to_owned();
    if Record::<LaunchConfiguration>::get(cx.state, &name).is_some() {
        return Err(error(
            "AlreadyExistsFault",
            format!(
                "Launch Configuration by this name already exists - A launch configuration already exists with the name {name}"
            ),
        ));
    }
    members["LaunchConfigurationARN"] = arn_of(cx, "launchConfiguration", &name).into();
    members["CreatedTime"] = cx.now.as_epoch_seconds().into();
    if members["InstanceMonitoring"].is_null() {
        members["InstanceMonitoring"] = json!({"Enabled": true});
    }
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
