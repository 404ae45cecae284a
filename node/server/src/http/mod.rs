//! The API listener. It turns an HTTP request into a validated [`Call`], and encodes the response in the caller's protocol.
//!
//! - `connection` accepts sockets and limits them.
//! - `api_service` handles one request. Start reading there.
//! - `body` reads request bodies, and `protocol` implements the wire formats.
//! - `events` and `backup` serve the two streaming responses.
//! - `console` serves the web console, and `health` the health listener.
//! - `call_metrics` counts and times calls.
//!
//! This is the only module of the server that serves HTTP with hyper.

mod api_service;
mod backup;
mod body;
mod call_metrics;
mod connection;
mod console;
mod data_channel;
mod download;
mod events;
pub mod health;
mod issuer;
mod principal;
mod protocol;
mod registry;
mod request_head;
mod response_body;
mod subscribers;
mod targets;
mod task_calls;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;

pub use quorate_aws::sigv4::KeyFinder;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::backup::Backups;

use self::api_service::{ApiService, CALL_TIME};
pub use self::backup::Saver;
use self::connection::{Service, Timeouts};
use self::events::Events;
pub use self::events::Watcher;
use crate::config::AccessKey;
use crate::gateway::{Answer, Call, Gateway};
pub use crate::monitoring::Monitor;
pub use crate::security::Security;

/// Answers calls; in a node, the gateway.
pub type Handler = Arc<dyn Fn(Call) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The settings of the API listener.
#[derive(Clone)]
pub struct HttpConfig {
    /// The region that signatures must name.
    pub region: String,
    /// The account that every key belongs to.
    pub account: String,
    /// Access keys from the settings, beside the stored ones.
    pub access_keys: Vec<AccessKey>,
    /// The node's certificates and audit log. Without them, the listener serves only plain HTTP.
    pub security: Option<Arc<Security>>,
    /// Connects exec sessions to agents. Without it, there are no exec sessions.
    pub monitor: Option<Arc<Monitor>>,
    /// The state and the key file, for sessions. Without them, there is no web console and no registry.
    pub console: Option<Gateway>,
    /// Names the nodes to clients that ask for them.
    pub consensus: Option<quorate_raft::Consensus>,
}

/// The handlers behind the API listener.
pub struct Handlers {
    /// Answers calls.
    pub call: Handler,
    /// Opens event streams.
    pub watch: Watcher,
    /// Makes backups.
    pub save: Saver,
    /// Looks up stored access keys and session credentials.
    pub key: KeyFinder,
}

/// Serves the API on `listener` until `stop` is cancelled, then finishes the calls under way and returns. Dropping the
/// future ends every connection at once.
pub async fn serve(
    listener: TcpListener,
    config: HttpConfig,
    handlers: Handlers,
    stop: CancellationToken,
) {
    let api_service = api_service(config, handlers, &stop);
    connection::accept(listener, service(api_service, Timeouts::default()), stop).await;
}

/// Adds the gRPC service for the API calls of tasks to `routes`.
pub(crate) fn with_task_calls(
    routes: tonic::service::Routes,
    config: HttpConfig,
    handlers: Handlers,
    stop: &CancellationToken,
) -> tonic::service::Routes {
    routes.add_service(task_calls::service(api_service(config, handlers, stop)))
}

fn api_service(config: HttpConfig, handlers: Handlers, stop: &CancellationToken) -> ApiService {
    let events = Events::new(handlers.watch, stop.clone());
    let backups = Backups::new(handlers.save, stop.clone());
    ApiService::new(
        config,
        handlers.key,
        handlers.call,
        (events, backups),
        CALL_TIME,
    )
}

fn service(api_service: ApiService, timeouts: Timeouts) -> Service {
    let security = api_service.security.clone();
    let api_service = Arc::new(api_service);
    let responder = Arc::new(move |request| {
        let api_service = Arc::clone(&api_service);
        async move { api_service.answer(request).await }.boxed()
    });
    Service {
        name: "api",
        responder,
        timeouts,
        security,
    }
}
