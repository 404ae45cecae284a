//! Signs test requests with AWS's own library. The tests of the server's listener include this file too.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, SignableBody, SignableRequest, SigningSettings, sign,
};
use aws_sigv4::sign::v4;
use http::{HeaderName, HeaderValue, Request};

pub(crate) const KEY: &str = "AKIDEXAMPLE";
pub(crate) const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
pub(crate) const REGION: &str = "us-east-1";
pub(crate) const ACCOUNT: &str = "123456789012";
/// 2026-11-22T12:00:00Z.
pub(crate) const NOW: i64 = 1_795_348_800;

/// Who signs, and for what scope.
pub(crate) struct Signer {
    pub(crate) key: &'static str,
    pub(crate) secret: &'static str,
    pub(crate) token: Option<&'static str>,
    pub(crate) region: &'static str,
    pub(crate) service: &'static str,
    /// Seconds from [`NOW`].
    pub(crate) offset: i64,
    pub(crate) states_hash: bool,
}

impl Default for Signer {
    fn default() -> Self {
        Self {
            key: KEY,
            secret: SECRET,
            token: None,
            region: REGION,
            service: "ecs",
            offset: 0,
            states_hash: false,
        }
    }
}

impl Signer {
    /// Signs every header of the request with AWS's own library.
    pub(crate) fn sign(&self, mut request: Request<Vec<u8>>) -> Request<Vec<u8>> {
        let identity = Credentials::new(
            self.key,
            self.secret,
            self.token.map(String::from),
            None,
            "test",
        )
        .into();
        let mut settings = SigningSettings::default();
        if self.states_hash {
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        }
        let time =
            SystemTime::UNIX_EPOCH + Duration::from_secs((NOW + self.offset).try_into().unwrap());
        let params = v4::SigningParams::builder()
            .identity(&identity)
            .region(self.region)
            .name(self.service)
            .time(time)
            .settings(settings)
            .build()
            .unwrap()
            .into();
        let headers = request
            .headers()
            .iter()
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        let body = SignableBody::Bytes(request.body());
        let uri = format!(
            "http://{}{}",
            request.headers()["host"].to_str().unwrap(),
            request.uri()
        );
        let signable = SignableRequest::new(request.method().as_str(), uri, headers, body).unwrap();
        let (instructions, _) = sign(signable, &params).unwrap().into_parts();
        for (name, value) in instructions.headers() {
            let name: HeaderName = name.parse().unwrap();
            request
                .headers_mut()
                .insert(name, HeaderValue::from_str(value).unwrap());
        }
        request
    }
}

/// An unsigned call of an ECS operation, as an SDK sends it.
pub(crate) fn call(operation: &str, body: &str) -> Request<Vec<u8>> {
    Request::post("/")
        .header("host", "127.0.0.1:6570")
        .header("content-type", "application/x-amz-json-1.1")
        .header(
            "x-amz-target",
            format!("AmazonEC2ContainerServiceV20141113.{operation}"),
        )
        .body(body.as_bytes().to_vec())
        .unwrap()
}
