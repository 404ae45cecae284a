//! Rejects requests for a service that Quorate lacks, or in a protocol that the service does not support. The error names the
//! operation, and is encoded in the caller's protocol.

use http::header::CONTENT_TYPE;
use http::request::Parts;
use quorate_aws::codec::{Protocol, query};
use quorate_aws::exception::{Exception, Kind};

use super::{FORM, PROTOCOL, TARGET, WireFormat, claimed_service};
use crate::gateway::Service;

/// Services that use REST with XML bodies. Unlike AWS Query, no form in the request reveals that they expect XML.
const OF_XML: [&str; 3] = ["s3", "s3express", "cloudfront"];

/// Guesses the wire format of a request that none of Quorate's services handles.
pub(super) fn wire_format(parts: &Parts, service: Option<&str>) -> WireFormat {
    let header = |name| {
        parts
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let is_form = header(CONTENT_TYPE).is_some_and(|kind| kind.starts_with(FORM));
    if is_cbor(parts) {
        WireFormat::Cbor
    } else if is_form {
        WireFormat::Query
    } else if header(TARGET).is_some() || service.is_none() {
        WireFormat::Json
    } else if service.is_some_and(|service| OF_XML.contains(&service)) {
        WireFormat::RestXml
    } else {
        WireFormat::RestJson
    }
}

/// Whether a request is in Smithy's rpcv2Cbor.
pub(super) fn is_cbor(parts: &Parts) -> bool {
    let protocol = parts.headers.get(PROTOCOL);
    protocol.is_some_and(|protocol| protocol == "rpc-v2-cbor")
}

/// The service in the request's signature, if Quorate lacks that service or does not support the request's protocol for it.
pub(in super::super) fn service(parts: &Parts) -> Option<&str> {
    let speaks = |service: Service| {
        !is_cbor(parts) || matches!(service.protocol(), Protocol::QueryCompatible { .. })
    };
    let is_foreign = |service: &&str| !Service::named(service).is_some_and(speaks);
    claimed_service(&parts.headers).filter(is_foreign)
}

/// The error for an unsupported service or protocol.
pub(in super::super) fn refusal(service: &str, parts: &Parts, body: &[u8]) -> Exception {
    let operation = operation(parts, body);
    if Service::named(service).is_some() {
        let message = format!(
            "{service}: {operation} is not supported in CBOR. Quorate accepts ECS calls as AWS JSON 1.1: POST / with X-Amz-Target."
        );
        return Exception::new(Kind::UnknownOperation, message);
    }
    Exception::new(
        Kind::UnknownOperation,
        format!(
            "{service}: {operation} is not supported by Quorate, which answers for {}; point other \
             clients elsewhere (AWS_ENDPOINT_URL_ECS instead of AWS_ENDPOINT_URL).",
            Service::all()
                .filter(|one| *one != Service::Quorate)
                .map(Service::name)
                .collect::<Vec<_>>()
                .join(", ")
        ),
    )
}

pub(super) fn operation(parts: &Parts, body: &[u8]) -> String {
    let path = parts.uri.path();
    let target = parts
        .headers
        .get(TARGET)
        .and_then(|value| value.to_str().ok());
    let named = target.map(str::to_owned).or_else(|| query::action(body));
    let of_cbor = || Some(path.rsplit_once("/operation/")?.1.to_owned());
    named
        .or_else(of_cbor)
        .unwrap_or_else(|| format!("{} {path}", parts.method))
}
