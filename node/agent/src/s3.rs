//! Reads objects from the S3-compatible endpoint in the agent's settings, and parses environment files.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use tokio::time::timeout;

use crate::config::{AgentError, Config};

/// The kernel takes about 2 MiB of environment for one process.
const OBJECT_MAX_BYTES: usize = 1 << 20;
const REQUEST_WAIT: Duration = Duration::from_secs(30);
/// How long a signed URL is valid; allows for a clock that is some minutes off.
const URL_VALID: Duration = Duration::from_secs(900);

/// An S3-compatible endpoint. Requests are signed with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY` of the agent, if set.
#[derive(Debug)]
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
        s3.bucket("bucket").map_err(|why| {
            AgentError::Config(format!(
                "s3-endpoint {endpoint:?} is not an http or https URL: {why}"
            ))
        })?;
        Ok(Some(s3))
    }

    fn bucket(&self, name: &str) -> Result<Bucket, String> {
        let endpoint = self.endpoint.parse().map_err(|error| format!("{error}"))?;
        Bucket::new(
            endpoint,
            UrlStyle::Path,
            name.to_owned(),
            self.region.clone(),
        )
        .map_err(|error| error.to_string())
    }

    /// The text of the object `arn:aws:s3:::BUCKET/KEY`. An error never contains the signed URL.
    pub(crate) async fn read(&self, arn: &str) -> Result<String, String> {
        let object = arn
            .split_once(":::")
            .and_then(|(_, path)| path.split_once('/'));
        // Both become part of a URL, which must stay on the endpoint.
        let is_safe = |(bucket, key): &(&str, &str)| {
            bucket
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
                && !key.starts_with('/')
                && key.split('/').chain([*bucket]).all(|part| part != "..")
        };
        let (bucket, key) = object
            .filter(is_safe)
            .ok_or("it is not the ARN of an S3 object")?;
        let credentials = Credentials::from_env();
        let url = self
            .bucket(bucket)?
            .get_object(credentials.as_ref(), key)
            .sign(URL_VALID);
        if !url
            .as_str()
            .starts_with(&self.bucket(bucket)?.base_url().to_string())
        {
            return Err("it is not the ARN of an S3 object".to_owned());
        }
        let bytes = timeout(REQUEST_WAIT, get(url.as_str())).await;
        let bytes = bytes
            .map_err(|_| format!("{} did not answer in {REQUEST_WAIT:?}", self.endpoint))??;
        String::from_utf8(bytes.into()).map_err(|_| "it is not UTF-8".to_owned())
    }
}

async fn get(url: &str) -> Result<Bytes, String> {
    let uri: http::Uri = url
        .parse()
        .map_err(|_| "its name cannot be part of a URL")?;
    let builder = Client::builder(TokioExecutor::new());
    let response = if uri.scheme() == Some(&http::uri::Scheme::HTTPS) {
        #[expect(
            deprecated,
            reason = "ring has no post-quantum key exchange, but aws-lc-rs adds a long C build to the gate"
        )]
        let provider = rustls::crypto::ring::default_provider();
        let roots = HttpsConnectorBuilder::new().with_provider_and_native_roots(provider);
        let roots = roots.map_err(|error| format!("load CA certificates: {error}"))?;
        builder
            .build::<_, Empty<Bytes>>(roots.https_only().enable_http1().build())
            .get(uri)
            .await
    } else {
        builder.build_http::<Empty<Bytes>>().get(uri).await
    };
    let response = response.map_err(|error| crate::runtime::with_causes(&error))?;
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
