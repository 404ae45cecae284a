//! Sends requests without an AWS signature, for APIs with their own authentication, such as the image registry.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use tokio::time::timeout;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::error::ClientError;

impl Client {
    /// Sends a request, whose URI is a path, to [`Client::endpoint`]. Returns the response whatever its status.
    ///
    /// # Errors
    /// If the connection fails, or no response arrives within `limit`.
    pub async fn send_unsigned(
        &self,
        mut request: Request<Bytes>,
        limit: Duration,
    ) -> Result<Response<Bytes>, ClientError> {
        let endpoint = self.endpoint();
        let exchange = async {
            *request.uri_mut() = format!("{endpoint}{}", request.uri()).parse()?;
            let (head, body) = self
                .shared
                .http
                .request(request.map(Full::new))
                .await?
                .into_parts();
            Ok::<_, Box<dyn Error + Send + Sync>>(Response::from_parts(
                head,
                Limited::new(body, ANSWER_BYTES_MAX)
                    .collect()
                    .await?
                    .to_bytes(),
            ))
        };
        match timeout(limit, exchange).await {
            Ok(response) => response.map_err(|source| ClientError::Unreachable {
                tried: endpoint,
                source,
            }),
            Err(_) => Err(ClientError::Timeout { endpoint, limit }),
        }
    }
}
