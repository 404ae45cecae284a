//! Parses an HTTP response into a JSON value or an API exception.

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Map, Value};

use crate::error::ClientError;

/// How many characters of a malformed response an error includes.
const EXCERPT_CHARS: usize = 200;

/// A fully buffered response.
pub(crate) struct Answer {
    pub(crate) endpoint: String,
    pub(crate) status: StatusCode,
    pub(crate) request_id: String,
    /// The log index of the state that the response reflects.
    pub(crate) index: Option<u64>,
    pub(crate) body: Bytes,
}

impl Answer {
    /// Whether the call failed without effect because the node has no leader or is shutting down. Another node may answer it.
    pub(crate) fn suits_another_node(&self, is_read: bool) -> bool {
        let says = |words: &str| {
            let mut all = self.body.windows(words.len());
            all.any(|some| some == words.as_bytes())
        };
        self.status.is_server_error()
            && (says("There is no leader") || says("This node is shutting down"))
            && (is_read || says("Nothing was changed"))
    }

    /// The body of a success, or the exception that an AWS JSON service described.
    pub(crate) fn into_json(self) -> Result<Value, ClientError> {
        if self.status.is_success() && self.body.is_empty() {
            return Ok(Value::Object(Map::new()));
        }
        match serde_json::from_slice(&self.body) {
            Ok(value) if self.status.is_success() => Ok(value),
            _ => Err(self.into_refusal()),
        }
    }

    /// Converts a failed response into its exception, or into [`ClientError::Malformed`].
    pub(crate) fn into_refusal(self) -> ClientError {
        match serde_json::from_slice(&self.body) {
            Ok(Value::Object(fields)) if fields.get("__type").is_some_and(Value::is_string) => {
                self.exception(fields)
            }
            _ => self.malformed(),
        }
    }

    fn exception(self, mut fields: Map<String, Value>) -> ClientError {
        let text = |value: Option<Value>| value.and_then(|value| value.as_str().map(str::to_owned));
        let name = text(fields.remove("__type")).unwrap_or_default();
        let message = text(fields.remove("message"))
            .or_else(|| text(fields.remove("Message")))
            .unwrap_or_default();
        // A namespace may stand before the name, as in `com.amazonaws.ecs#ClientException`.
        let code = name.rsplit('#').next().unwrap_or_default().to_owned();
        ClientError::Exception {
            code,
            message,
            status: self.status.as_u16(),
            request_id: self.request_id,
            fields,
        }
    }

    /// Builds a [`ClientError::Malformed`] with an excerpt of the body.
    pub(crate) fn malformed(self) -> ClientError {
        let text = String::from_utf8_lossy(&self.body);
        let detail = if text.trim().is_empty() {
            "an empty body".to_owned()
        } else {
            text.chars().take(EXCERPT_CHARS).collect()
        };
        ClientError::Malformed {
            endpoint: self.endpoint,
            status: self.status.as_u16(),
            detail,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn answer(status: u16, body: &str) -> Answer {
        Answer {
            endpoint: "http://node".to_owned(),
            status: StatusCode::from_u16(status).unwrap(),
            request_id: "r-1".to_owned(),
            index: None,
            body: Bytes::copy_from_slice(body.as_bytes()),
        }
    }

    #[test]
    fn only_a_call_without_effect_goes_to_another_node() {
        let stopping = "This node is shutting down; try another node.";
        let unknown = "This node is shutting down, and the outcome is unknown.";
        for (status, body, is_read, expected) in [
            (500, stopping, true, true),
            (500, unknown, false, false),
            (500, "There is no leader.", true, true),
            (500, "There is no leader.", false, false),
            (500, "Nothing was changed. There is no leader.", false, true),
            (200, stopping, true, false),
        ] {
            let found = answer(status, body).suits_another_node(is_read);
            assert_eq!(found, expected, "{status} {body} {is_read}");
        }
    }

    #[test]
    fn an_exception_keeps_what_it_carries() {
        let body = r#"{"__type":"com.amazonaws.ecs#ConflictException","message":"used","resourceIds":["a"]}"#;
        let Err(ClientError::Exception {
            code,
            message,
            status,
            request_id,
            fields,
        }) = answer(400, body).into_json()
        else {
            panic!()
        };
        assert_eq!(
            (code.as_str(), message.as_str(), status, request_id.as_str()),
            ("ConflictException", "used", 400, "r-1")
        );
        assert_eq!(
            Value::Object(fields),
            serde_json::json!({"resourceIds": ["a"]})
        );
    }

    #[test]
    fn what_is_not_of_this_api_is_shown() {
        for (status, body) in [
            (502, "<html>Bad Gateway</html>"),
            (200, "<html>"),
            (404, "{}"),
            (500, ""),
        ] {
            let error = answer(status, body).into_json().unwrap_err();
            assert!(
                matches!(error, ClientError::Malformed { .. }),
                "{status} {body}: {error}"
            );
            assert_eq!(error.outcome_is_unknown(), status >= 500);
        }
        assert_eq!(answer(200, "").into_json().unwrap(), serde_json::json!({}));
    }
}
