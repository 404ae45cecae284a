//! DescribeAccess: whether the caller may make a call, without making it.

use quorate_aws::exception::Exception;
use quorate_operations::admin;
use quorate_operations::admin::DescribeAccess;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::ownership::home_cluster;

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeAccess,
) -> Result<admin::AccessVerdict, Exception> {
    let operation = crate::find(&request.service, &request.operation)?;
    let input = operation.input(&json_body(&request.input))?;
    let cx = Context {
        model: operation.model(),
        operation: operation.name,
        ..*cx
    };
    let denial = quorate_services_base::access::authorize(&cx, operation, &input).denial;
    let needs = operation.needs(&cx, input.object());
    Ok(admin::AccessVerdict {
        owner: needs.first().and_then(|it| it.owner().map(str::to_owned)),
        home_cluster: home_cluster(&cx).map(|it| it.to_string()),
        allowed: denial.is_none(),
        reason: denial.map(|it| it.message().to_owned()),
    })
}
