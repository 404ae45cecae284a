//! DescribeSettings: the called node's settings that clients need to interpret the state.

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_operations::admin;
use quorate_services_base::context::{Context, json_body};

pub(super) fn describe(cx: &Context<'_>, _: Input) -> Result<Bytes, Exception> {
    Ok(json_body(&admin::Settings {
        healthy_after_ms: cx.policy.healthy_after_ms,
    }))
}
