//! Converts between wire formats and JSON with the model's member names, epoch seconds and base64 blobs.
//!
//! AWS JSON 1.1 is already in that form. Decoding drops unknown members and validates nothing; [`Model`](crate::model::Model) does that next.

pub mod cbor;
pub mod error;
pub mod query;
mod rest;
pub mod rest_json;
pub mod rest_xml;
mod scalar;
pub mod size;
#[cfg(test)]
mod tests;
pub mod xml;

/// How a service's requests and responses are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// AWS JSON 1.1. `X-Amz-Target` is the prefix, a dot and the operation.
    Json {
        /// The part of `X-Amz-Target` before the dot.
        target_prefix: &'static str,
    },
    /// AWS Query: a form in, XML out.
    Query,
    /// AWS Query, AWS JSON 1.0 or rpc-v2-cbor, as the client chooses. Errors carry their Query code in a header.
    QueryCompatible {
        /// The part of `X-Amz-Target` before the dot. With CBOR it follows `/service/` in the path.
        target_prefix: &'static str,
    },
    /// EC2's variant of AWS Query.
    Ec2Query,
    /// REST JSON. Method and path name the operation.
    RestJson,
    /// REST XML. Method and path name the operation, and bodies are XML.
    RestXml,
}
