//! Parameters that are computed instead of stored: AWS's public parameters that ECS stacks read, and references to secrets.

use quorate_aws::exception::Exception;
use quorate_services_base::access;
use quorate_services_base::context::Context;
use serde_json::json;

use super::rows::{SECURE, error, invalid};
use super::types::Parameter;
use crate::task_secrets;

/// A placeholder AMI id. No machine is started from it.
const IMAGE_ID: &str = "ami-00000000000000000";

pub fn value(name: &str) -> Option<String> {
    if let Some(tag) = name.strip_prefix("/aws/service/aws-for-fluent-bit/") {
        let is_tag = !tag.is_empty()
            && tag
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        return is_tag
            .then(|| format!("public.ecr.aws/aws-observability/aws-for-fluent-bit:{tag}"));
    }
    let (system, member) = name
        .strip_prefix("/aws/service/ecs/optimized-ami/")?
        .split_once("/recommended")?;
    let image = json!({"schema_version": 1, "image_id": IMAGE_ID, "image_name": "quorate-placeholder", "os": system});
    if member.is_empty() {
        Some(image.to_string())
    } else {
        Some(image.pointer(member)?.as_str()?.to_owned())
    }
}

/// Resolves a public parameter or a reference to a secret. Returns `None` for any other name.
pub(super) fn get(
    cx: &Context<'_>,
    name: &str,
    decrypts: Option<bool>,
) -> Result<Option<Parameter>, Exception> {
    let (kind, value, modified_at, arn) = if name.starts_with(task_secrets::REFERENCE) {
        if decrypts != Some(true) {
            return Err(invalid(
                "WithDecryption flag must be True for retrieving a Secret Manager secret.",
            ));
        }
        let need = task_secrets::need(cx.state, cx.arn_scope, name);
        let arn = need.resource.clone();
        access::check(cx, need)?;
        task_secrets::protected(cx.state, cx.arn_scope, name).map_or(Ok(()), |it| it.check(cx))?;
        let (value, at) = task_secrets::resolve(cx.state, cx.arn_scope, cx.keychain, name)
            .map_err(|why| error("ParameterNotFound", why.message()))?;
        (SECURE, value, at.as_epoch_seconds(), arn)
    } else if let Some(value) = value(name) {
        ("String", value, 0.0, arn_of(&cx.arn_scope.region, name))
    } else {
        return Ok(None);
    };
    Ok(Some(Parameter {
        arn: Some(arn),
        data_type: Some("text".to_owned()),
        last_modified_date: Some(modified_at),
        name: Some(name.to_owned()),
        r#type: Some(kind.to_owned()),
        value: Some(value),
        version: Some((kind != SECURE).into()),
        ..Default::default()
    }))
}

/// The ARN of a public parameter, which has no account id.
pub(super) fn arn_of(region: &str, name: &str) -> String {
    format!("arn:aws:ssm:{region}::parameter{name}")
}
