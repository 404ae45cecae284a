//! AWS JSON 1.1: a header names the operation, the body is its input.

use bytes::Bytes;
use http::HeaderMap;

use super::super::sigv4::single;
use super::{Ask, TARGET, media_type};
use crate::gateway::Service;
use crate::operations::exception::{Exception, Kind};
use crate::operations::{self, model};

/// What a request asks for. `signed_for` is the service in its signature.
pub(super) fn read(
    signed_for: Service,
    headers: &HeaderMap,
    body: Bytes,
) -> Result<Ask, Exception> {
    let content_type = media_type(headers)?;
    if ![
        "application/x-amz-json-1.1",
        "application/x-amz-json-1.0",
        "application/json",
    ]
    .contains(&content_type)
    {
        let message = "The Content-Type must be application/x-amz-json-1.1.";
        return Err(Exception::new(Kind::UnknownOperation, message));
    }
    let target = single(headers, &TARGET)?.ok_or_else(|| {
        Exception::new(
            Kind::UnknownOperation,
            "The header X-Amz-Target must name the operation.",
        )
    })?;
    let named = target
        .split_once('.')
        .and_then(|(prefix, name)| Some((Service::with_target_prefix(prefix)?, name)));
    let (service, name) = named.ok_or_else(|| Exception::unknown_operation(target))?;
    if service.signing_name() != signed_for.signing_name() {
        let message = format!(
            "Credential should be scoped to correct service: '{}'.",
            service.signing_name()
        );
        return Err(Exception::new(Kind::InvalidSignature, message));
    }
    let operation = operations::find(service.name(), name)?.name;
    match service.model_of(operation) {
        Some(model) => model.check_input(operation, &body)?,
        None => drop(model::parse(&body)?),
    }
    Ok(Ask {
        service,
        operation,
        input: body,
    })
}
