//! Encodes error responses in every AWS protocol, including protocols that none of Quorate's services uses.

use bytes::Bytes;
use serde_json::Value;

use super::xml::Document;
use crate::model::Model;

/// An error that is about to be encoded. The XML encoders also return the HTTP status, because some errors have a different status in XML.
pub struct ErrorResponse<'a> {
    name: String,
    message: String,
    status: u16,
    model: Option<&'a Model>,
}

impl<'a> ErrorResponse<'a> {
    /// `body` is the error in AWS JSON. An error that `model` declares gets the model's code and status.
    pub fn new(model: Option<&'a Model>, status: u16, body: &[u8]) -> Self {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = |member: &str| body[member].as_str().unwrap_or_default().to_owned();
        Self {
            name: text("__type"),
            message: text("message"),
            status,
            model,
        }
    }

    /// The HTTP status for REST JSON. That protocol's error body is the same as in AWS JSON.
    pub fn status(&self) -> u16 {
        let declared = self
            .model
            .and_then(|model| model.error_codes.get(&self.name));
        declared
            .and_then(|error| error.http_status_code)
            .unwrap_or(self.status)
    }

    /// Encodes the error for AWS Query.
    pub fn query(&self, request_id: &str) -> (u16, Bytes) {
        let (code, status) = self.xml_code("ValidationError");
        let namespace = self.model.map_or("", |model| &model.xml_namespace);
        let body = Document::build("ErrorResponse", namespace, |xml| {
            xml.element("Error", |xml| {
                xml.text_element("Type", if status >= 500 { "Receiver" } else { "Sender" });
                self.write(xml, code);
            });
            xml.text_element("RequestId", request_id);
        });
        (status, body)
    }

    /// Encodes the error for EC2's variant of AWS Query.
    pub fn ec2(&self, request_id: &str) -> (u16, Bytes) {
        let (code, status) = self.xml_code("InvalidParameterValue");
        let body = Document::build("Response", "", |xml| {
            xml.element("Errors", |xml| {
                xml.element("Error", |xml| self.write(xml, code));
            });
            xml.text_element("RequestID", request_id);
        });
        (status, body)
    }

    /// Encodes the error for REST XML, in S3's format.
    pub fn rest_xml(&self, request_id: &str) -> (u16, Bytes) {
        let body = Document::build("Error", "", |xml| {
            self.write(xml, self.xml_code("InvalidArgument").0);
            xml.text_element("RequestId", request_id);
        });
        (
            self.status,
            [br#"<?xml version="1.0" encoding="UTF-8"?>"#, &body[..]]
                .concat()
                .into(),
        )
    }

    /// Encodes the error for rpc-v2-cbor.
    pub fn cbor(&self) -> Bytes {
        let members = [("__type", &self.name), ("message", &self.message)];
        super::cbor::to_bytes(&ciborium::Value::Map(
            members
                .map(|(name, text)| (name.into(), text.as_str().into()))
                .into(),
        ))
    }

    /// The value of the header `x-amzn-query-error`. Clients of a service that originally used AWS Query read the error code from it.
    pub fn query_header(&self) -> String {
        let (code, status) = self.xml_code("ValidationError");
        format!(
            "{code};{}",
            if status >= 500 { "Receiver" } else { "Sender" }
        )
    }

    fn write(&self, xml: &mut Document, code: &str) {
        xml.text_element("Code", code);
        xml.text_element("Message", &self.message);
    }

    /// The error's code and status in the XML protocols, which have their own names for common errors. `invalid` is the code for
    /// an invalid parameter.
    fn xml_code(&self, invalid: &'static str) -> (&str, u16) {
        let declared = self
            .model
            .and_then(|model| model.error_codes.get(&self.name));
        match (self.name.as_str(), declared) {
            ("InvalidSignatureException", _) => ("SignatureDoesNotMatch", 403),
            ("UnrecognizedClientException", _) => ("InvalidClientTokenId", 403),
            ("ExpiredTokenException", _) if self.status == 403 => ("ExpiredToken", 403),
            ("MissingAuthenticationTokenException", _) => ("MissingAuthenticationToken", 403),
            ("AccessDeniedException", _) => ("AccessDenied", 403),
            (name, Some(error)) => (error.code.as_deref().unwrap_or(name), self.status()),
            ("UnknownOperationException", _) => ("InvalidAction", self.status),
            ("SerializationException", _) => ("MalformedInput", self.status),
            ("InvalidParameterException" | "ValidationException", _) => (invalid, self.status),
            ("ServerException", _) => ("InternalFailure", self.status),
            ("DryRunOperation", _) => ("DryRunOperation", 412),
            (name, _) => (name.strip_suffix("Exception").unwrap_or(name), self.status),
        }
    }
}
