//! Serves the API calls that agents forward for their tasks. They arrive on the peer port, and are signed like any other call.

use std::net::Ipv4Addr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Full};
use quorate_proto::agent::task_api_server::{TaskApi, TaskApiServer};
use quorate_proto::agent::{HttpCall, HttpHeader, HttpReply};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status};

use super::api_service::ApiService;
use super::connection::Origin;
use crate::security::Connection;

/// The gRPC service. It has its own limits on calls and memory, so that tasks cannot use up those of operators.
pub(crate) struct TaskCalls {
    api_service: Arc<ApiService>,
    /// The runtime that executes calls.
    runtime: Handle,
}

pub(super) fn service(api_service: ApiService) -> TaskApiServer<TaskCalls> {
    TaskApiServer::new(TaskCalls {
        api_service: Arc::new(api_service),
        runtime: Handle::current(),
    })
}

#[tonic::async_trait]
impl TaskApi for TaskCalls {
    async fn forward(&self, request: Request<HttpCall>) -> Result<Response<HttpReply>, Status> {
        let origin = Origin {
            address: Connection::source(&request)
                .map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.to_canonical()),
            is_tls: Connection::key(&request).is_some(),
        };
        let call = request.into_inner();
        let head = http::Request::builder()
            .method(&*call.method)
            .uri(call.uri)
            .extension(origin);
        let head = call
            .headers
            .into_iter()
            .fold(head, |head, it| head.header(it.name, it.value));
        let head = head
            .body(())
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let api_service = Arc::clone(&self.api_service);
        let answering = self.runtime.spawn(async move {
            let body = Full::new(call.body.into());
            api_service.answer_call(&head.into_parts().0, body).await
        });
        let response = AbortOnDropHandle::new(answering).await;
        let (head, body) = response
            .map_err(|error| Status::internal(error.to_string()))?
            .into_parts();
        let headers = head.headers.iter().map(|(name, value)| HttpHeader {
            name: name.to_string(),
            value: value.as_bytes().to_vec(),
        });
        Ok(Response::new(HttpReply {
            status: head.status.as_u16().into(),
            headers: headers.collect(),
            body: body
                .collect()
                .await
                .map(|it| it.to_bytes().into())
                .unwrap_or_default(),
        }))
    }
}
