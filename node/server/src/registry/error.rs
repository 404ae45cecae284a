//! The errors of the OCI distribution API.

use quorate_aws::exception::{Exception, Kind};
use quorate_blobstore::BlobError;
use serde_json::json;

use super::route::{Response, json_response, with_headers};

#[derive(Debug)]
pub(crate) struct RegistryError {
    status: u16,
    code: &'static str,
    pub(crate) message: String,
}

impl RegistryError {
    pub(crate) fn new(status: u16, code: &'static str, message: impl ToString) -> Self {
        Self {
            status,
            code,
            message: message.to_string(),
        }
    }

    /// Returns a converter for the blob store's errors. `unknown` is the OCI error code to use for `NotFound`.
    pub(super) fn of_store(unknown: &'static str) -> impl Fn(BlobError) -> Self {
        move |error| match error {
            BlobError::NotFound(why) => Self::new(404, unknown, why),
            BlobError::WrongOffset(why) => Self::new(416, "BLOB_UPLOAD_INVALID", why),
            BlobError::Interrupted => Self::new(400, "BLOB_UPLOAD_INVALID", error),
            other => exception(other).into(),
        }
    }

    pub(crate) fn into_response(self) -> Response {
        let body = json!({"errors": [{"code": self.code, "message": self.message}]});
        let challenge = (self.status == 401)
            .then(|| ("www-authenticate", r#"Basic realm="quorate""#.to_owned()));
        with_headers(json_response(self.status, &body), challenge)
    }
}

/// Converts a blob store error to the exception that ECR's API returns.
pub(crate) fn exception(error: BlobError) -> Exception {
    let kind = match error {
        BlobError::WrongDigest(_) => Kind::Modeled("ImageDigestDoesNotMatchException"),
        BlobError::Full(_) | BlobError::TooLarge => Kind::LimitExceeded,
        BlobError::NotFound(_) => Kind::ResourceNotFound,
        _ => Kind::Server,
    };
    Exception::new(kind, error.to_string())
}

impl From<Exception> for RegistryError {
    fn from(error: Exception) -> Self {
        let (status, code) = match error.kind() {
            Kind::AccessDenied | Kind::LimitExceeded => (403, "DENIED"),
            Kind::Modeled("RepositoryNotFoundException") => (404, "NAME_UNKNOWN"),
            Kind::Modeled("ImageNotFoundException") => (404, "MANIFEST_UNKNOWN"),
            Kind::ResourceNotFound => (404, "BLOB_UNKNOWN"),
            Kind::Modeled("ImageTagAlreadyExistsException") => (400, "TAG_INVALID"),
            Kind::Modeled("ImageDigestDoesNotMatchException") => (400, "DIGEST_INVALID"),
            Kind::Modeled("LayersNotFoundException" | "ReferencedImagesNotFoundException") => {
                (400, "MANIFEST_BLOB_UNKNOWN")
            }
            Kind::InvalidParameter => (400, "MANIFEST_INVALID"),
            Kind::ResourceInUse => (405, "UNSUPPORTED"),
            Kind::Throttling => (429, "TOOMANYREQUESTS"),
            Kind::Server => (503, "UNAVAILABLE"),
            _ => (400, "UNSUPPORTED"),
        };
        Self::new(status, code, error.message())
    }
}
