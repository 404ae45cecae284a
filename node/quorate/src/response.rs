//! Sends the requests of `quorate_operations` with the client, which knows only JSON.

use tokio::time::Instant;

use quorate_client::{Client, ClientError};
use quorate_operations::WithJson;
use quorate_operations::{Call, Paged, Request, ecs};
use serde::de::DeserializeOwned;
use serde_json::Map;
use serde_json::Value;

/// Calls an operation through its request type.
pub(crate) trait Requests {
    /// Sends a call, and returns the response as the node wrote it.
    async fn execute(&self, call: Call) -> Result<Value, ClientError>;

    async fn request<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        self.execute(request.to_call()).await?.typed()
    }

    /// Like [`Self::request`], but keeps the response's JSON too, for `--output json`.
    async fn request_json<R: Request>(
        &self,
        request: &R,
    ) -> Result<WithJson<R::Response>, ClientError> {
        WithJson::new(self.execute(request.to_call()).await?).map_err(malformed)
    }

    /// Sends a document that a user wrote as the request `R`.
    async fn request_document<R: Request>(
        &self,
        document: Map<String, Value>,
    ) -> Result<R::Response, ClientError> {
        self.execute(Call::of_document::<R>(document))
            .await?
            .typed()
    }

    /// The items of every page of a list.
    async fn all_pages<R: Paged>(&self, mut request: R) -> Result<Vec<R::Item>, ClientError> {
        let mut items = Vec::new();
        loop {
            let page = self.request(&request).await?;
            if !request.advance(page, &mut items) {
                return Ok(items);
            }
        }
    }

    /// Like [`Self::request_json`], for any number of ids.
    async fn request_in_batches<R: Batched>(
        &self,
        request: &R,
    ) -> Result<WithJson<R::Response>, ClientError>;

    /// Like [`Self::request_json`] for an idempotent operation of ECS, which is retried until its outcome is known.
    async fn request_until<R: Request>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<WithJson<R::Response>, ClientError>;
}

impl Requests for Client {
    async fn execute(
        &self,
        Call {
            service,
            operation,
            input,
        }: Call,
    ) -> Result<Value, ClientError> {
        match service {
            "ecs" => self.call(operation, input).await,
            "quorate" => self.call_quorate(operation, input).await,
            "secretsmanager" => self.call_secrets_manager(operation, input).await,
            // Its signing name is not the prefix of its actions.
            "cloudwatch" => self.call_service("monitoring", operation, input).await,
            _ => self.call_service(service, operation, input).await,
        }
    }

    async fn request_until<R: Request>(
        &self,
        request: &R,
        deadline: Instant,
    ) -> Result<WithJson<R::Response>, ClientError> {
        let response = self
            .call_until(R::OPERATION, request.to_call().input, deadline)
            .await?;
        WithJson::new(response).map_err(malformed)
    }

    async fn request_in_batches<R: Batched>(
        &self,
        request: &R,
    ) -> Result<WithJson<R::Response>, ClientError> {
        let (member, ids) = request.ids();
        WithJson::new(
            self.describe(R::OPERATION, request.to_call().input, member, ids)
                .await?,
        )
        .map_err(malformed)
    }
}

/// A Describe operation of ECS, which takes only so many ids at once.
pub(crate) trait Batched: Request {
    /// The ids, and the member that has them in the request and their descriptions in the response.
    fn ids(&self) -> (&'static str, &[String]);
}

impl Batched for ecs::DescribeClusters {
    fn ids(&self) -> (&'static str, &[String]) {
        ("clusters", &self.clusters)
    }
}

impl Batched for ecs::DescribeContainerInstances {
    fn ids(&self) -> (&'static str, &[String]) {
        ("containerInstances", &self.container_instances)
    }
}

impl Batched for ecs::DescribeServices {
    fn ids(&self) -> (&'static str, &[String]) {
        ("services", &self.services)
    }
}

impl Batched for ecs::DescribeTasks {
    fn ids(&self) -> (&'static str, &[String]) {
        ("tasks", &self.tasks)
    }
}

/// Deserializes JSON into its Rust type.
pub(crate) trait Typed {
    fn typed<T: DeserializeOwned + Default>(self) -> Result<T, ClientError>;
}

impl Typed for Value {
    fn typed<T: DeserializeOwned + Default>(self) -> Result<T, ClientError> {
        quorate_operations::read(self).map_err(malformed)
    }
}

fn malformed(error: serde_json::Error) -> ClientError {
    ClientError::Malformed {
        endpoint: "a node".to_owned(),
        status: 200,
        detail: error.to_string(),
    }
}

/// A response for a test, written as JSON.
#[cfg(test)]
pub(crate) fn example<T: DeserializeOwned + Default>(json: Value) -> T {
    json.typed().expect("an example has the types of the API")
}
