//! Reads and writes objects at the S3-compatible endpoint in the agent's settings, and parses environment files.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_outbound::{Client, Options};
use tokio::time::timeout;

use crate::config::{AgentError, Config};

/// The size limit for an object. The kernel allows about 2 MiB of environment for one process.
const OBJECT_MAX_BYTES: usize = 1 << 20;
const REQUEST_WAIT: Duration = Duration::from_secs(30);
/// What Signature Version 4 encodes in a key.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

/// An S3-compatible endpoint. Requests are signed with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` of the agent, if set.
#[derive(Clone, Debug)]
pub(crate) struct S3 {
    endpoint: String,
    region: String,
}

impl S3 {
    pub(crate) fn of(config: &Config) -> Result<Option<Self>, AgentError> {
        let Some(endpoint) = &config.s3_endpoint else {
            return Ok(None);
        };
        let s3 = Self {
            endpoint: format!("{}/", endpoint.trim_end_matches('/')),
            region: config.s3_region.clone(),
        };
        if !s3
            .endpoint
            .parse::<http::Uri>()
            .is_ok_and(|it| matches!(it.scheme_str(), Some("http" | "https")))
        {
            return Err(AgentError::Config(format!(
                "s3-endpoint {endpoint:?} is not an http or https URL"
            )));
        }
        Ok(Some(s3))
    }

    /// The text of the object `arn:aws:s3:::BUCKET/KEY`.
    pub(crate) async fn read(&self, arn: &str) -> Result<String, String> {
        let bytes = self
            .call(http::Method::GET, arn, HttpRequestBody::empty())
            .await?;
        String::from_utf8(bytes.into()).map_err(|_| "it is not UTF-8".to_owned())
    }

    /// Creates or replaces the object `arn:aws:s3:::BUCKET/KEY`.
    pub(crate) async fn write(&self, arn: &str, content: Vec<u8>) -> Result<(), String> {
        self.call(http::Method::PUT, arn, content.into())
            .await
            .map(drop)
    }

    async fn call(
        &self,
        method: http::Method,
        arn: &str,
        body: HttpRequestBody,
    ) -> Result<Bytes, String> {
        let object = arn
            .split_once(":::")
            .and_then(|(_, path)| path.split_once('/'));
        // The bucket and the key become part of a URL, which must not escape from the endpoint.
        let is_safe = |(bucket, key): &(&str, &str)| {
            bucket
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
                && !bucket.is_empty()
                && *bucket != "."
                && !key.starts_with('/')
                && key.split('/').chain([*bucket]).all(|part| part != "..")
        };
        let (bucket, key) = object
            .filter(is_safe)
            .ok_or("it is not the ARN of an S3 object")?;
        let url = format!(
            "{}{bucket}/{}",
            self.endpoint,
            utf8_percent_encode(key, ENCODED)
        );
        // The library signs the normalized URL.
        let url = url::Url::parse(&url).map_err(|error| format!("its URL is invalid: {error}"))?;
        let mut request = http::Request::builder()
            .method(method)
            .uri(url.as_str())
            .body(body)
            .map_err(|_| "its name cannot be part of a URL")?;
        if let Some(credential) = credential() {
            AwsAuthorizer::new(&credential, "s3", &self.region)
                .try_authorize(&mut request, None)
                .map_err(|error| format!("the request cannot be signed: {error}"))?;
        }
        let bytes = timeout(REQUEST_WAIT, send(request)).await;
        bytes.map_err(|_| format!("{} did not answer in {REQUEST_WAIT:?}", self.endpoint))?
    }
}

fn credential() -> Option<AwsCredential> {
    let variable = |name| std::env::var(name).ok();
    Some(AwsCredential {
        key_id: variable("AWS_ACCESS_KEY_ID")?,
        secret_key: variable("AWS_SECRET_ACCESS_KEY")?,
        token: variable("AWS_SESSION_TOKEN"),
    })
}

/// Returns the body of the response. The S3 library's `get` needs a `Content-Length`, which an endpoint behind a proxy may not send.
async fn send(request: HttpRequest) -> Result<Bytes, String> {
    let client = Client::new(Options {
        tls: quorate_pki::web_client_config(&[]),
        requires_https: false,
        silence_limit: REQUEST_WAIT,
    });
    let response = client.send(request).await.map_err(|it| it.to_string())?;
    if !response.status().is_success() {
        return Err(format!("the endpoint answered {}", response.status()));
    }
    let body = Limited::new(response.into_body(), OBJECT_MAX_BYTES)
        .collect()
        .await;
    let body = body.map_err(|error| {
        format!("{error} (an object can have at most {OBJECT_MAX_BYTES} bytes)")
    })?;
    Ok(body.to_bytes())
}

/// `NAME=VALUE` lines, as ECS reads them: `#` starts a comment line, other lines are skipped, and quotes are part of the value.
pub(crate) fn parse_environment_file(text: &str) -> BTreeMap<String, String> {
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim_start);
    let pairs = lines
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.split_once('='));
    let pairs = pairs.filter(|(name, _)| !name.is_empty());
    pairs
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_file_may_come_from_windows() {
        let parsed =
            parse_environment_file("\u{feff}A=1\r\n# B=2\r\n\r\nnothing\r\n=3\r\nC=\"x=y\" \r\n");
        let pairs: Vec<_> = parsed
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()))
            .collect();
        assert_eq!(pairs, [("A", "1"), ("C", "\"x=y\" ")]);
    }
}
