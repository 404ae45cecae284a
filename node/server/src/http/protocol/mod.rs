//! The formats that callers speak: AWS JSON 1.1 for ECS and SSM, AWS Query (a form in, XML out) for STS, EC2's own kind of it. Which of them
//! it is follows from the service in the signature's scope. Who asks a service that is none of ours is refused in the format of that.

pub(super) mod foreign;
mod form;
mod json;
mod xml;

use bytes::Bytes;
use http::header::{ALLOW, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::Full;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;

use super::front::HEADERS;
use super::outgoing::Outgoing;
use super::sigv4::single;
use crate::gateway::{Answer, Service};
use crate::operations::Protocol;
use crate::operations::exception::{Exception, Kind};

const REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");
const TARGET: HeaderName = HeaderName::from_static("x-amz-target");
const PROTOCOL: HeaderName = HeaderName::from_static("smithy-protocol");

/// The place in the log of the state that an answer shows. `X-Quorate-At` takes it, to look at the same state again; of two answers the one with the
/// lower index is the older.
const INDEX: HeaderName = HeaderName::from_static("x-quorate-index");

const FORM: &str = "application/x-www-form-urlencoded";

/// How a caller speaks and wants to be spoken to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// `X-Amz-Target` names the operation, bodies are JSON.
    Json,
    /// `Action=` in a form names the operation, answers are XML.
    Query,
    /// The same with EC2's names for what is around an answer.
    Ec2,
    /// Method and path name the operation, bodies are JSON. Only refusals are spoken in it.
    RestJson,
    /// Method and path name the operation, bodies are XML. Only refusals are spoken in it.
    RestXml,
    /// The path names the operation, bodies are CBOR (Smithy's rpcv2Cbor). Only refusals are spoken in it.
    Cbor,
}

/// The operation that a request names, and its input as checked JSON.
#[derive(Debug)]
pub(super) struct Ask {
    pub(super) service: Service,
    pub(super) operation: &'static str,
    pub(super) input: Bytes,
}

/// An exception, with an HTTP status of its own where HTTP has a word for it.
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

impl Dialect {
    pub(super) fn of(service: Service) -> Self {
        match service.protocol() {
            Protocol::Json { .. } => Self::Json,
            Protocol::Query => Self::Query,
            Protocol::Ec2Query => Self::Ec2,
        }
    }

    /// The best guess before a signature is verified, for refusals: the scope that the request claims, else its form.
    pub(super) fn guess(parts: &Parts) -> Self {
        let service = claimed_service(&parts.headers);
        match service.and_then(Service::named) {
            Some(service) if !foreign::is_cbor(parts) => Self::of(service),
            _ => foreign::dialect(parts, service),
        }
    }

    /// What a verified request asks for.
    pub(super) fn read(
        self,
        service: Service,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<Ask, Exception> {
        match self {
            Self::Json => json::read(service, headers, body),
            Self::Query | Self::Ec2 => form::read(service, headers, &body),
            Self::RestJson | Self::RestXml | Self::Cbor => {
                unreachable!("no service of ours speaks it")
            }
        }
    }

    /// The answer in this format, with the headers that every answer has.
    pub(super) fn render(
        self,
        operation: Option<&str>,
        answer: Answer,
        request_id: &str,
        now: Timestamp,
    ) -> Response<Outgoing> {
        let index = answer.index;
        let (status, body, content_type) = match self {
            Self::Json => (answer.status, answer.body, "application/x-amz-json-1.1"),
            Self::RestJson => (answer.status, answer.body, "application/json"),
            Self::Query => {
                let (status, body) = xml::query(operation, &answer, request_id);
                (status, body, "text/xml")
            }
            Self::Ec2 => {
                let (status, body) = xml::ec2(operation, &answer, request_id);
                (status, body, "text/xml")
            }
            Self::RestXml => (
                answer.status,
                xml::rest(&answer, request_id),
                "application/xml",
            ),
            Self::Cbor => (answer.status, foreign::cbor(&answer), "application/cbor"),
        };
        let date = DateTimePrinter::new()
            .timestamp_to_rfc9110_string(&now)
            .expect("a wall clock reads years 0 to 9999");
        let mut response = Response::new(Outgoing::Whole(Full::new(body)));
        *response.status_mut() =
            StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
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
}

/// The header by which an answer is found again in the log.
pub(super) fn put_request_id(headers: &mut HeaderMap, request_id: &str) {
    let value = HeaderValue::from_str(request_id).expect("a UUID is a header value");
    headers.insert(REQUEST_ID, value);
}

/// The service in the scope that a request says it was signed for.
fn claimed_service(headers: &HeaderMap) -> Option<&str> {
    let authorization = headers.get(AUTHORIZATION)?.to_str().ok()?;
    // Nearly all begin so, and a search costs many times as much.
    let scope = authorization.strip_prefix("AWS4-HMAC-SHA256 Credential=");
    let scope = scope.or_else(|| Some(authorization.split_once("Credential=")?.1))?;
    scope.split(',').next()?.split('/').nth(3)
}

/// The content type without its parameters.
fn media_type(headers: &HeaderMap) -> Result<&str, Exception> {
    let value = single(headers, &CONTENT_TYPE)?.unwrap_or_default();
    Ok(value.split(';').next().unwrap_or_default().trim())
}
