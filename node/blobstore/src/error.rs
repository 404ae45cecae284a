//! The blob store's errors, and their mapping to gRPC status codes, which preserves the kind of error between nodes.

use std::io;

use tonic::{Code, Status};

/// A failed blob operation. The messages are meant for users.
#[derive(Debug, thiserror::Error)]
pub enum BlobError {
    /// There is no such blob or upload.
    #[error("{0}")]
    NotFound(String),
    /// The content does not match the expected digest.
    #[error("{0}")]
    WrongDigest(String),
    /// A piece does not start where the upload ends.
    #[error("{0}")]
    WrongOffset(String),
    /// A disk has reached its reserve.
    #[error("{0}")]
    Full(String),
    /// The upload has passed the limit that its caller gave.
    #[error("the upload is too large")]
    TooLarge,
    /// The sender stopped before the end.
    #[error("the request's body ended early or stalled")]
    Interrupted,
    /// A node, a disk or the bucket has failed. Another attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl BlobError {
    pub(crate) fn unavailable(why: impl ToString) -> Self {
        Self::Unavailable(why.to_string())
    }

    pub(crate) fn stalled(_: tokio::time::error::Elapsed) -> Self {
        Self::unavailable("the transfer of a blob has stalled")
    }
}

impl From<io::Error> for BlobError {
    fn from(error: io::Error) -> Self {
        let text = format!("the blob directory: {error}");
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full(text),
            _ => Self::Unavailable(text),
        }
    }
}

impl From<Status> for BlobError {
    fn from(status: Status) -> Self {
        let text = status.message().to_owned();
        match status.code() {
            Code::NotFound => Self::NotFound(text),
            Code::DataLoss => Self::WrongDigest(text),
            Code::OutOfRange => Self::WrongOffset(text),
            Code::ResourceExhausted => Self::Full(text),
            _ => Self::Unavailable(text),
        }
    }
}

impl From<BlobError> for Status {
    fn from(error: BlobError) -> Self {
        let code = match error {
            BlobError::NotFound(_) => Code::NotFound,
            BlobError::WrongDigest(_) => Code::DataLoss,
            BlobError::WrongOffset(_) => Code::OutOfRange,
            BlobError::Full(_) | BlobError::TooLarge => Code::ResourceExhausted,
            BlobError::Interrupted | BlobError::Unavailable(_) => Code::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}
