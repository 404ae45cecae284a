//! The parts of a model that protocols other than JSON 1.1 need: the wire names and locations of members, routes, and error codes.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The parts of one shape that are serialized under another name, or outside the body.
pub(crate) type Bindings = BTreeMap<String, Binding>;

/// botocore's serialization traits of one member.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Binding {
    pub(crate) location_name: Option<String>,
    /// The name in an EC2 request.
    pub(crate) query_name: Option<String>,
    pub(crate) location: Location,
    /// The items of a list or map have no enclosing element.
    pub(crate) flattened: bool,
    pub(crate) timestamp_format: Option<String>,
}

impl Binding {
    pub(crate) const PLAIN: &Self = &Self {
        location_name: None,
        query_name: None,
        location: Location::Body,
        flattened: false,
        timestamp_format: None,
    };

    pub(crate) fn name<'a>(&'a self, default: &'a str) -> &'a str {
        self.location_name.as_deref().unwrap_or(default)
    }
}

/// Where a member of a REST request is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Location {
    #[default]
    Body,
    Uri,
    Querystring,
    Header,
}

/// The method and path of a REST operation.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Route {
    pub(crate) method: String,
    /// The path template, with the placeholders `{Label}` and `{Label+}`.
    pub(crate) request_uri: String,
    pub(crate) response_code: Option<u16>,
}

/// An error's code and status on the wire.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ErrorCode {
    pub(crate) code: Option<String>,
    pub(crate) http_status_code: Option<u16>,
}
