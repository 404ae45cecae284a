//! Chooses the wire format of a request and encodes its response. The format follows from the service in the signature's scope.
//! A request for a service that Quorate lacks is refused in that service's format.

mod decode;
pub(super) mod foreign;

use bytes::Bytes;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::Full;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use quorate_aws::codec::error::ErrorResponse;
use quorate_aws::codec::{Protocol, cbor, rest_json, rest_xml, xml};
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::model::Model;

pub(super) use self::decode::{checked, decode};
use super::response_body::ResponseBody;
use crate::gateway::{Answer, Service};

/// Bytes of all header names and values. A signed call has about 1 KiB.
pub(super) const HEADERS: usize = 16 * 1024;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const PROTOCOL: HeaderName = HeaderName::from_static("smithy-protocol");
const QUERY_ERROR: HeaderName = HeaderName::from_static("x-amzn-query-error");

/// The response header with the log index of the state that the response shows. Passing it as `X-Quorate-At` reads the same state
/// again. A lower index means an older state.
const INDEX: HeaderName = HeaderName::from_static("x-quorate-index");

/// A longer key id is not logged: it may be a secret in the wrong place.
const KEY_ID_MAX: usize = 32;

const FORM: &str = "application/x-www-form-urlencoded";
/// With this prefix in `X-Amz-Target`, any service is called in JSON 1.1. Quorate's own client uses only this.
const JSON_PREFIX: &str = "QuorateJson";

/// The wire format of a request and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireFormat {
    /// `X-Amz-Target` names the operation, bodies are JSON.
    Json,
    /// AWS JSON 1.0, for a service that also supports AWS Query.
    Json10,
    /// `Action=` in a form names the operation, answers are XML.
    Query,
    /// EC2's variant of AWS Query, which has another response envelope.
    Ec2,
    /// Method and path name the operation, bodies are JSON.
    RestJson,
    /// Method and path name the operation, bodies are XML.
    RestXml,
    /// The path names the operation, bodies are CBOR (Smithy's rpcv2Cbor).
    Cbor,
}

/// An exception, with its own HTTP status if one fits.
#[derive(Debug)]
pub(super) struct Refusal {
    status: StatusCode,
    exception: Exception,
}

impl Refusal {
    pub(super) fn no_such_path() -> Self {
        let exception = Exception::new(
            Kind::UnknownOperation,
            "The API is served at the path '/' only.",
        );
        Self {
            status: StatusCode::NOT_FOUND,
            exception,
        }
    }

    pub(super) fn no_such_method() -> Self {
        let exception = Exception::new(Kind::UnknownOperation, "The API takes POST requests only.");
        Self {
            status: StatusCode::METHOD_NOT_ALLOWED,
            exception,
        }
    }

    pub(super) fn headers_too_large() -> Self {
        let message = format!("The request's headers are larger than {HEADERS} bytes.");
        let exception = Exception::new(Kind::RequestEntityTooLarge, message);
        Self {
            status: StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            exception,
        }
    }
}

impl From<Exception> for Refusal {
    fn from(exception: Exception) -> Self {
        let status =
            StatusCode::from_u16(exception.status()).expect("the table holds HTTP statuses");
        Self { status, exception }
    }
}

impl From<Refusal> for Answer {
    fn from(refusal: Refusal) -> Self {
        Self {
            status: refusal.status.as_u16(),
            body: refusal.exception.render(),
            index: None,
        }
    }
}

impl WireFormat {
    pub(super) fn of(service: Service, head: &Parts) -> Self {
        match service.protocol() {
            _ if is_json_call(head) => Self::Json,
            Protocol::Json { .. } => Self::Json,
            Protocol::QueryCompatible { .. } if foreign::is_cbor(head) => Self::Cbor,
            Protocol::QueryCompatible { .. } if head.headers.contains_key(TARGET) => Self::Json10,
            Protocol::Query | Protocol::QueryCompatible { .. } => Self::Query,
            Protocol::Ec2Query => Self::Ec2,
            Protocol::RestJson => Self::RestJson,
            Protocol::RestXml => Self::RestXml,
        }
    }

    /// Guesses the format for errors that occur before the signature is verified. It uses the service that the request claims, or
    /// else the request's headers.
    pub(super) fn guess(parts: &Parts, service: Option<&str>) -> Self {
        match service.and_then(Service::named) {
            Some(service) if !foreign::is_cbor(parts) => Self::of(service, parts),
            _ => foreign::wire_format(parts, service),
        }
    }

    /// The answer in this format, with the headers that every answer has.
    pub(super) fn render(
        self,
        model: Option<&Model>,
        operation: Option<&str>,
        answer: Answer,
        request_id: &str,
        now: Timestamp,
    ) -> Response<ResponseBody> {
        let index = answer.index;
        let has_query_error =
            answer.status != 200 && matches!(self, Self::Json10 | Self::Cbor) && model.is_some();
        let query_error = has_query_error
            .then(|| ErrorResponse::new(model, answer.status, &answer.body).query_header());
        let mut headers = HeaderMap::new();
        let (status, body) = self.encode(model, operation, answer, (request_id, &mut headers));
        let content_type = match self {
            Self::Json => "application/x-amz-json-1.1",
            Self::Json10 => "application/x-amz-json-1.0",
            Self::RestJson => "application/json",
            Self::Query | Self::Ec2 => "text/xml",
            Self::RestXml => "application/xml",
            Self::Cbor => "application/cbor",
        };
        let date = DateTimePrinter::new()
            .timestamp_to_rfc9110_string(&now)
            .expect("a wall clock reads years 0 to 9999");
        let mut response = Response::new(ResponseBody::Whole(Full::new(body)));
        *response.status_mut() =
            StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        *response.headers_mut() = headers;
        let headers = response.headers_mut();
        put_request_id(headers, request_id);
        headers.insert(
            DATE,
            HeaderValue::from_str(&date).expect("a date is a header value"),
        );
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        if let Some(index) = index {
            headers.insert(INDEX, HeaderValue::from(index));
        }
        if let Some(value) = query_error.and_then(|text| HeaderValue::from_str(&text).ok()) {
            headers.insert(QUERY_ERROR, value);
        }
        if self == Self::Cbor {
            headers.insert(PROTOCOL, HeaderValue::from_static("rpc-v2-cbor"));
        }
        if response.status() == StatusCode::METHOD_NOT_ALLOWED {
            response
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("POST"));
        }
        response
    }

    fn encode(
        self,
        model: Option<&Model>,
        operation: Option<&str>,
        answer: Answer,
        (request_id, headers): (&str, &mut HeaderMap),
    ) -> (u16, Bytes) {
        if self == Self::Json || self == Self::Json10 && answer.status == 200 {
            return (answer.status, answer.body);
        }
        if let (200, Some(model), Some(operation)) = (answer.status, model, operation) {
            let output = serde_json::from_slice(&answer.body).unwrap_or_default();
            let as_xml = |protocol| {
                xml::encode(model, protocol, operation, &output, request_id).map(|body| (200, body))
            };
            let encoded = match self {
                Self::Query => as_xml(Protocol::Query),
                Self::Ec2 => as_xml(Protocol::Ec2Query),
                Self::Cbor => cbor::encode(model, operation, &output).map(|body| (200, body)),
                Self::RestXml => rest_xml::encode(model, operation, output, headers),
                _ => rest_json::encode(model, operation, output).map(|(status, body)| {
                    (
                        status,
                        if status == 204 {
                            Bytes::new()
                        } else {
                            body.to_string().into()
                        },
                    )
                }),
            };
            return encoded.unwrap_or_else(|error| {
                self.encode(None, None, error.into(), (request_id, headers))
            });
        }
        let error = ErrorResponse::new(model, answer.status, &answer.body);
        match self {
            Self::Json | Self::Json10 | Self::RestJson => (error.status(), answer.body),
            Self::Query => error.query(request_id),
            Self::Ec2 => error.ec2(request_id),
            // Route 53 has the envelope of AWS Query.
            Self::RestXml if model.is_some() => error.query(request_id),
            Self::RestXml => error.rest_xml(request_id),
            Self::Cbor => (error.status(), error.cbor()),
        }
    }
}

/// Tells an agent or a node that it has connected to the API port. `None` for a request that is not gRPC.
pub(super) fn wrong_port(head: &Parts) -> Option<Response<ResponseBody>> {
    let is_grpc = head
        .headers
        .get(CONTENT_TYPE)?
        .as_bytes()
        .starts_with(b"application/grpc");
    let message = "this is the API port of a node; agents and nodes connect to its peer port (6571 by default)";
    is_grpc.then(|| {
        tonic::Status::unavailable(message)
            .into_http::<()>()
            .map(|()| ResponseBody::Whole(Full::default()))
    })
}

/// Adds the request id header, with which a response can be found in the node's log.
pub(super) fn put_request_id(headers: &mut HeaderMap, request_id: &str) {
    let value = HeaderValue::from_str(request_id).expect("a UUID is a header value");
    headers.insert(REQUEST_ID, value);
}

/// The access key and the action that an unverified request names.
pub(super) fn claimed_call<'a>(parts: &'a Parts, body: &[u8]) -> (Option<&'a str>, String) {
    let operation = foreign::operation(parts, body);
    let action = format!(
        "{}:{}",
        claimed_service(&parts.headers).unwrap_or_default(),
        operation.rsplit('.').next().unwrap_or_default()
    );
    (
        claimed_scope(&parts.headers)
            .and_then(|mut scope| scope.next())
            .filter(|key| key.len() <= KEY_ID_MAX),
        action,
    )
}

/// The service in the scope that a request says it was signed for.
pub(super) fn claimed_service(headers: &HeaderMap) -> Option<&str> {
    claimed_scope(headers)?.nth(3)
}

/// The key id, the date, the region and the service.
fn claimed_scope(headers: &HeaderMap) -> Option<impl Iterator<Item = &str>> {
    let authorization = headers.get(AUTHORIZATION)?.to_str().ok()?;
    // Fast path: nearly all headers have this prefix, and a search is much slower.
    let scope = authorization.strip_prefix("AWS4-HMAC-SHA256 Credential=");
    let scope = scope.or_else(|| Some(authorization.split_once("Credential=")?.1))?;
    Some(scope.split(',').next()?.split('/'))
}

fn is_json_call(head: &Parts) -> bool {
    head.headers.get(TARGET).is_some_and(|target| {
        target.as_bytes().split(|byte| *byte == b'.').next() == Some(JSON_PREFIX.as_bytes())
    })
}
