//! Finds the operation that a verified request names, and validates its input against the model.

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::request::Parts;
use quorate_aws::codec::query::Form;
use quorate_aws::codec::{Protocol, cbor, rest_json, rest_xml, size};
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::model;
use quorate_aws::sigv4::single;
use quorate_services::{Service, find};

use super::{FORM, TARGET, WireFormat};
use crate::http::body::BODY;

const JSON: [&str; 3] = [
    "application/x-amz-json-1.1",
    "application/x-amz-json-1.0",
    "application/json",
];

/// An operation and its validated input as JSON.
#[derive(Debug)]
pub(crate) struct Decoded {
    pub(crate) service: Service,
    pub(crate) operation: &'static str,
    pub(crate) input: Bytes,
}

/// Decodes and validates a request. `signed_for` is the service in the request's signature.
pub(crate) fn decode(signed_for: Service, head: &Parts, body: Bytes) -> Result<Decoded, Exception> {
    let (format, body) = (
        WireFormat::of(signed_for, head),
        decompressed(signed_for, &head.headers, body)?,
    );
    let Some(model) = signed_for
        .model()
        .filter(|_| !matches!(format, WireFormat::Json | WireFormat::Json10))
    else {
        return json(signed_for, &head.headers, body);
    };
    let (operation, input) = match format {
        WireFormat::RestJson => {
            let (name, input) = rest_json::decode(model, head, &body)?;
            (find(signed_for.name(), name)?.name, input)
        }
        WireFormat::RestXml => {
            let (name, input) = rest_xml::decode(model, head, &body)?;
            (find(signed_for.name(), name)?.name, input)
        }
        WireFormat::Cbor => {
            let (path, start) = (
                head.uri.path(),
                format!("/service/{}/operation/", model.target_prefix()),
            );
            (
                find(signed_for.name(), path.strip_prefix(&start).unwrap_or(path))?.name,
                cbor::decode(&body)?,
            )
        }
        _ => {
            check_media_type(&head.headers, &[FORM])?;
            let form = Form::parse(&body)?;
            let operation = find(signed_for.name(), form.action().unwrap_or_default())?.name;
            (
                operation,
                form.decode(
                    model,
                    if format == WireFormat::Ec2 {
                        Protocol::Ec2Query
                    } else {
                        Protocol::Query
                    },
                    operation,
                )?,
            )
        }
    };
    model.validate_input(operation, &input)?;
    Ok(Decoded {
        service: signed_for,
        operation,
        input: input.to_string().into(),
    })
}

/// Clients compress large bodies of CloudWatch's `PutMetricData`.
fn decompressed(service: Service, headers: &HeaderMap, body: Bytes) -> Result<Bytes, Exception> {
    if !matches!(service.protocol(), Protocol::QueryCompatible { .. })
        || single(headers, &CONTENT_ENCODING)? != Some("gzip")
    {
        return Ok(body);
    }
    let mut plain = Vec::new();
    match GzDecoder::new(&body[..])
        .take(BODY as u64 + 1)
        .read_to_end(&mut plain)
    {
        Ok(0..=BODY) => Ok(plain.into()),
        Ok(_) => Err(Exception::new(
            Kind::RequestEntityTooLarge,
            format!("The request body expands to more than {BODY} bytes."),
        )),
        Err(_) => Err(Exception::new(
            Kind::Serialization,
            "The body is not valid gzip.",
        )),
    }
}

fn json(signed_for: Service, headers: &HeaderMap, body: Bytes) -> Result<Decoded, Exception> {
    check_media_type(headers, &JSON)?;
    let target = single(headers, &TARGET)?.ok_or_else(|| {
        Exception::new(
            Kind::UnknownOperation,
            "The header X-Amz-Target must name the operation.",
        )
    })?;
    let named = target.split_once('.').and_then(|(prefix, name)| {
        Some((
            if prefix == super::JSON_PREFIX {
                signed_for
            } else {
                Service::with_target_prefix(prefix)?
            },
            name,
        ))
    });
    let (service, name) = named.ok_or_else(|| Exception::unknown_operation(target))?;
    if service.signing_name() != signed_for.signing_name() {
        let message = format!(
            "Credential should be scoped to correct service: '{}'.",
            service.signing_name()
        );
        return Err(Exception::new(Kind::InvalidSignature, message));
    }
    checked(service, name, body)
}

/// Validates the JSON input of the operation `name`.
pub(crate) fn checked(service: Service, name: &str, body: Bytes) -> Result<Decoded, Exception> {
    let operation = find(service.name(), name)?.name;
    size::check_json(&body)?;
    match service.model() {
        Some(model) => model.check_input(operation, &body)?,
        None => drop(model::parse_object(&body)?),
    }
    Ok(Decoded {
        service,
        operation,
        input: body,
    })
}

/// Checks the `Content-Type` header. The error suggests the first entry of `allowed`.
fn check_media_type(headers: &HeaderMap, allowed: &[&str]) -> Result<(), Exception> {
    let value = single(headers, &CONTENT_TYPE)?.unwrap_or_default();
    if allowed.contains(&value.split(';').next().unwrap_or_default().trim()) {
        return Ok(());
    }
    Err(Exception::new(
        Kind::UnknownOperation,
        format!("The Content-Type must be {}.", allowed[0]),
    ))
}
