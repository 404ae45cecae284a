//! Takes one request from its head to its response: limits, body, signature, decoding, handler. Every failure becomes an error in the caller's protocol.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{HeaderName, Method, Request, Response};
use hyper::body::{Body, Bytes, Incoming};
use jiff::Timestamp;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::sigv4::{Head, Verified, Verifier, canonical_path, single};
use quorate_core::history::At;
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{Instrument, debug, debug_span, error, info};

use super::backup::{self, Backups};
use super::body::{BODY, Bodies, LARGE_BODY, busy};
use super::call_metrics::CallMetrics;
use super::console::{self, Console};
use super::data_channel::{self, DataChannels};
use super::events::{self, Events};
use super::protocol::{
    HEADERS, Refusal, WireFormat, claimed_call, claimed_service, decode, foreign, put_request_id,
    wrong_port,
};
use super::request_head::origin;
use super::response_body::ResponseBody;
use super::{Handler, HttpConfig, KeyFinder, principal, registry, subscribers, targets};
use crate::gateway::{Answer, Call, Gateway, Service};
use crate::security::{AuditRecord, Limiter, Security};
use crate::{clock, entropy};

/// Concurrent calls. Far above what the log can commit within a call's timeout; further ones are throttled.
const CALLS: usize = 4096;
/// The timeout of a call, from the request's headers to its response.
pub(super) const CALL_TIME: Duration = Duration::from_secs(30);
/// The header with which Quorate's clients request a point-in-time read.
const AT: HeaderName = HeaderName::from_static("x-quorate-at");
/// A request with this header gets the API addresses of all nodes in the same header of a successful response.
const NODES: HeaderName = HeaderName::from_static("x-quorate-nodes");
/// The limit of failed sign-ins from one IP address.
const FAILED_SIGN_INS_PER_MINUTE: u32 = 20;
/// How long a node tries to catch up before it calls an access key unknown.
const NEW_KEY_WAIT: Duration = Duration::from_secs(1);
/// The most requests that wait for an unknown key at once. Anyone can cause such a wait, so these requests may use only a small
/// part of the node's capacity.
const NEW_KEY_WAITS_MAX: usize = 64;
/// How long an event stream can outlive its reader's rights.
const STREAM_CHECK: Duration = Duration::from_secs(5);
/// How much of an error response is logged. An error may quote the request.
const LOGGED_BYTES_MAX: usize = 1024;
/// How long a handler may run past its deadline before it is abandoned.
const GRACE: Duration = Duration::from_secs(1);

/// Answers requests.
pub(super) struct ApiService {
    pub(super) verifier: Verifier,
    handler: Handler,
    events: Events,
    backups: Backups,
    data_channels: Option<DataChannels>,
    call_time: Duration,
    calls: Semaphore,
    new_key_waits: Semaphore,
    pub(super) bodies: Bodies,
    console: Option<Console>,
    pub(super) gateway: Option<Gateway>,
    /// Limits the registry's concurrent requests. Each holds a permit until its response is sent.
    pub(super) transfers: Arc<Semaphore>,
    call_metrics: CallMetrics,
    pub(super) failed_links: Limiter<std::net::IpAddr>,
    failed_sign_ins: Limiter<std::net::IpAddr>,
    pub(super) security: Option<Arc<Security>>,
    consensus: Option<quorate_raft::Consensus>,
}

/// The facts about a request that are needed to encode its response, as far as they were parsed.
struct RequestInfo {
    wire_format: WireFormat,
    service: Option<Service>,
    /// The operation's name. It comes from the table of operations, so it is safe as a metric label.
    operation: Option<&'static str>,
}

impl ApiService {
    pub(super) fn new(
        config: HttpConfig,
        key: KeyFinder,
        handler: Handler,
        (events, backups): (Events, Backups),
        call_time: Duration,
    ) -> Self {
        let verifier = Verifier::new(
            config.region,
            config.account,
            &config.access_keys,
            key,
            Service::all().map(Service::signing_name),
        );
        Self {
            verifier,
            handler,
            events,
            backups,
            data_channels: config.monitor.map(DataChannels::new),
            call_time,
            calls: Semaphore::new(CALLS),
            new_key_waits: Semaphore::new(NEW_KEY_WAITS_MAX),
            bodies: Bodies::default(),
            gateway: config.console.clone(),
            transfers: Arc::new(Semaphore::new(registry::TRANSFERS_MAX)),
            console: config.console.map(Console::new),
            call_metrics: CallMetrics::default(),
            failed_links: Limiter::new(FAILED_SIGN_INS_PER_MINUTE, 60_000),
            failed_sign_ins: Limiter::new(FAILED_SIGN_INS_PER_MINUTE, 60_000),
            security: config.security,
            consensus: config.consensus,
        }
    }

    /// Routes one HTTP request, and returns its response.
    pub(super) async fn answer(
        self: &Arc<Self>,
        request: Request<Incoming>,
    ) -> Response<ResponseBody> {
        let started = Instant::now();
        let request_id = request_id();
        let (mut parts, body) = request.into_parts();
        if let Some(response) = wrong_port(&parts) {
            return response;
        }
        if let Some(console) = self.console.as_ref().filter(|_| console::handles(&parts)) {
            return Box::pin(console.answer(self, &parts, body)).await;
        }
        if let Some(registry) = self.registry().filter(|_| registry::handles(&parts)) {
            return self.serve_registry(registry, parts, body).await;
        }
        if let Some(channels) = self
            .data_channels
            .as_ref()
            .filter(|_| data_channel::handles(&parts))
        {
            let upgraded = self
                .check_transport(&parts)
                .and_then(|()| channels.upgrade(&mut parts));
            return upgraded.unwrap_or_else(|error| {
                WireFormat::Json.render(None, None, error.into(), &request_id, now())
            });
        }
        if subscribers::handles(&parts) {
            return Box::pin(self.serve_subscriber(&parts, &request_id)).await;
        }
        if let Some(document) = self
            .gateway
            .as_ref()
            .and_then(|it| super::issuer::document(it, &parts))
        {
            return document;
        }
        if events::handles(&parts) || backup::handles(&parts) {
            return self.stream(&parts, body, &request_id, started).await;
        }
        if targets::handles(&parts) {
            return self.targets(&parts, &request_id, started).await;
        }
        self.respond(&parts, body, &request_id, started).await
    }

    /// Answers a request that can only be the call of an operation.
    pub(super) async fn answer_call(
        &self,
        parts: &Parts,
        body: impl Body<Data = Bytes> + Unpin,
    ) -> Response<ResponseBody> {
        self.respond(parts, body, &request_id(), Instant::now())
            .await
    }

    async fn respond(
        &self,
        parts: &Parts,
        body: impl Body<Data = Bytes> + Unpin,
        request_id: &str,
        started: Instant,
    ) -> Response<ResponseBody> {
        let claimed = claimed_service(&parts.headers);
        let mut parsed = RequestInfo {
            wire_format: WireFormat::guess(parts, claimed),
            service: claimed.and_then(Service::named),
            operation: None,
        };
        let answer = match self
            .call(parts, body, request_id, started, &mut parsed)
            .await
        {
            Ok(answer) => answer,
            Err(refusal) => refusal.into(),
        };
        let operation = parsed.operation.unwrap_or("none");
        self.record(operation, &answer, request_id, started);
        let wants_nodes = answer.status == 200 && parts.headers.contains_key(NODES);
        let model = parsed.service.and_then(Service::model);
        let mut response =
            parsed
                .wire_format
                .render(model, parsed.operation, answer, request_id, now());
        if let Some(nodes) = wants_nodes.then(|| self.node_addresses()).flatten() {
            response.headers_mut().insert(NODES, nodes);
        }
        response
    }

    fn node_addresses(&self) -> Option<HeaderValue> {
        let members = self.consensus.as_ref()?.status().members.into_iter();
        let addresses: Vec<String> = members.map(|member| member.api_address).collect();
        HeaderValue::from_str(&addresses.join(",")).ok()
    }

    /// Answers with Prometheus's targets. The request's body is not read.
    async fn targets(
        &self,
        parts: &Parts,
        request_id: &str,
        started: Instant,
    ) -> Response<ResponseBody> {
        let call = async {
            check_size(parts)?;
            Ok::<_, Refusal>(Call {
                principal: self.authenticate(parts, &[], request_id).await?.principal,
                service: Service::Quorate,
                operation: targets::OPERATION.to_owned(),
                body: targets::input(parts)?.to_string().into(),
                request_id: request_id.to_owned(),
                at: None,
                deadline: started + self.call_time,
            })
        };
        let mut answer = match (self.calls.try_acquire(), call.await) {
            (Ok(_room), Ok(call)) => self.handle(call, request_id).await,
            (Err(full), _) => busy(full).into(),
            (_, Err(refusal)) => refusal.into(),
        };
        self.record(targets::OPERATION, &answer, request_id, started);
        if answer.status == 200 {
            answer.body = targets::render(&answer.body);
        }
        let mut response = WireFormat::Json.render(None, None, answer, request_id, now());
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }

    /// Responds with the event stream, a backup, or an error.
    async fn stream(
        self: &Arc<Self>,
        parts: &Parts,
        body: Incoming,
        request_id: &str,
        started: Instant,
    ) -> Response<ResponseBody> {
        let (deadline, is_backup) = (started + self.call_time, backup::handles(parts));
        let operation = if is_backup {
            "SaveBackup"
        } else {
            "WatchEvents"
        };
        let opened = async {
            check_size(parts)?;
            let body = self.bodies.read(body, deadline).await?;
            let verified = self.authenticate(parts, &body.bytes, request_id).await?;
            let cluster = if is_backup {
                None
            } else {
                events::read(parts, deadline)
                    .map_err(Refusal::from)?
                    .cluster
            };
            let input = cluster.map_or_else(|| json!({}), |cluster| json!({"cluster": cluster}));
            let call = Call {
                service: Service::Quorate,
                operation: operation.to_owned(),
                body: input.to_string().into(),
                request_id: request_id.to_owned(),
                principal: verified.principal,
                at: None,
                deadline,
            };
            let permission = self.handle(call.clone(), request_id).await;
            if permission.status != 200 {
                return Err(permission);
            }
            let until_revoked = |download| self.until_revoked(download, &call.principal);
            let opened = if let Some(query) = parts
                .uri
                .query()
                .filter(|it| is_backup && it.starts_with("blob="))
            {
                Box::pin(self.send_blob(query)).await.map(until_revoked)
            } else if is_backup {
                self.backups.send(deadline).await.map(until_revoked)
            } else {
                let refused = Arc::clone(self).until_refused(parts.clone(), call);
                self.events.stream(parts, deadline, refused).await
            };
            opened.map_err(Answer::from)
        };
        match opened.await {
            Ok(mut response) => {
                put_request_id(response.headers_mut(), request_id);
                response
            }
            Err(answer) => {
                self.record(operation, &answer, request_id, started);
                WireFormat::Json.render(None, None, answer, request_id, now())
            }
        }
    }

    /// Repeats the checks that allowed a stream until one fails. The reader learns the reason when it connects again.
    async fn until_refused(self: Arc<Self>, parts: Parts, mut call: Call) {
        loop {
            sleep(STREAM_CHECK).await;
            call.deadline = Instant::now() + self.call_time;
            if !self.verifier.is_still_valid(&Head::of(&parts), now())
                || self.handle(call.clone(), &call.request_id).await.status != 200
            {
                return;
            }
        }
    }

    async fn call(
        &self,
        parts: &Parts,
        body: impl Body<Data = Bytes> + Unpin,
        request_id: &str,
        started: Instant,
        parsed: &mut RequestInfo,
    ) -> Result<Answer, Refusal> {
        check_size(parts)?;
        let foreign = foreign::service(parts);
        let is_rest = matches!(
            parsed.wire_format,
            WireFormat::RestJson | WireFormat::RestXml
        );
        if foreign.is_none() && !is_rest && parts.method != Method::POST {
            return Err(Refusal::no_such_method());
        }
        let _room = self.calls.try_acquire().map_err(busy)?;
        let deadline = started + self.call_time;
        let is_large = parts.headers.get("x-amz-target").is_some_and(|target| {
            target.as_bytes().ends_with(b".PutLogEvents")
                || target.as_bytes().ends_with(b".PutImage")
        });
        let body = self
            .bodies
            .read_up_to(if is_large { LARGE_BODY } else { BODY }, body, deadline)
            .await?;
        if let Some(service) = foreign {
            return Err(foreign::refusal(service, parts, &body.bytes).into());
        }
        let is_anonymous =
            parsed.wire_format == WireFormat::Query && principal::needs_no_signature(&body.bytes);
        let verified = if is_anonymous {
            self.check_transport(parts)?;
            Verified {
                principal: principal::anonymous(parts),
                service: Service::Sts.signing_name(),
            }
        } else {
            self.authenticate(parts, &body.bytes, request_id).await?
        };
        let service = Service::named(verified.service)
            .expect("the verifier accepts only the registry's names");
        (parsed.wire_format, parsed.service) = (WireFormat::of(service, parts), Some(service));
        if !is_rest
            && parsed.wire_format != WireFormat::Cbor
            && canonical_path(parts.uri.path()) != "/"
        {
            return Err(Refusal::no_such_path());
        }
        let decoded = decode(service, parts, body.bytes.clone())?;
        if is_anonymous && decoded.operation != principal::UNSIGNED_OPERATION {
            return Err(Exception::unknown_operation(decoded.operation).into());
        }
        parsed.operation = Some(decoded.operation);
        let call = Call {
            service: decoded.service,
            operation: decoded.operation.to_owned(),
            body: decoded.input,
            request_id: request_id.to_owned(),
            principal: verified.principal,
            at: moment(parts)?,
            deadline,
        };
        let mut answer = self.handle(call, request_id).await;
        let sessions = ["ExecuteCommand", "ExecuteCommandAsUser", "ForwardPort"];
        if answer.status == 200 && sessions.contains(&decoded.operation) {
            answer.body = data_channel::complete_url(&answer.body, parts, origin(parts).is_tls);
        }
        if answer.status == 200 && service.name() == "ecr" {
            answer.body = Box::pin(self.with_public_host(parts, answer.body)).await;
        }
        Ok(answer)
    }

    /// Refuses plain HTTP once the cluster is closed to it.
    pub(super) fn check_transport(&self, parts: &Parts) -> Result<(), Exception> {
        let plain = self.security.as_ref().filter(|_| !origin(parts).is_tls);
        plain.map_or(Ok(()), |security| security.check_plain_http())
    }

    /// Checks a key's id and secret, unless too many attempts from the client's address have failed.
    pub(super) async fn sign_in(
        &self,
        parts: &Parts,
        id: &str,
        secret: &str,
    ) -> Result<Verified, Exception> {
        if self.verifier.holder(id).is_none() {
            self.learn_new_keys().await?;
        }
        let (address, now) = (origin(parts).address, clock::wall());
        if self.failed_sign_ins.is_exhausted(&address, now) {
            return Err(Exception::new(
                Kind::Throttling,
                "Too many sign-ins from this address have failed. Try again in a minute.",
            ));
        }
        self.verifier
            .verify_secret(id, secret, Service::Quorate.signing_name())
            .inspect_err(|_| _ = self.failed_sign_ins.admits(address, now))
    }

    /// Tries to catch up before a key is called unknown: another node may have just created it.
    /// Fails if this node has just joined and has no keys yet. On that error, Quorate's clients try another node.
    async fn learn_new_keys(&self) -> Result<(), Exception> {
        if let Some(consensus) = &self.consensus
            && let Ok(_room) = self.new_key_waits.try_acquire()
        {
            let caught_up = Box::pin(consensus.barrier(Instant::now() + NEW_KEY_WAIT)).await;
            if caught_up.is_err() && consensus.state().applied_index() == 0 {
                return Err(Exception::server(
                    "Nothing was changed; try again. There is no leader that has sent this new node the access keys yet.",
                ));
            }
        }
        Ok(())
    }

    /// Checks the transport and the signature. A refusal goes into the audit log.
    async fn authenticate(
        &self,
        parts: &Parts,
        body: &[u8],
        request_id: &str,
    ) -> Result<Verified, Exception> {
        let origin = origin(parts);
        let plain = self.security.as_ref().filter(|_| !origin.is_tls);
        let basic = targets::handles(parts)
            .then(|| targets::basic_credentials(parts))
            .flatten();
        let verify = || self.verifier.verify(&Head::of(parts), body, now());
        let verified = match (self.check_transport(parts), &basic) {
            (Err(refusal), _) => Err(refusal),
            (Ok(()), Some((id, secret))) => self.sign_in(parts, id, secret).await,
            (Ok(()), None) => match verify() {
                Err(error) if error.kind() == Kind::UnrecognizedClient => {
                    self.learn_new_keys().await.and_then(|()| verify())
                }
                verified => verified,
            },
        };
        let mut verified = verified.inspect_err(|error| {
            if let Some(security) = &self.security {
                let (access_key_id, action) = claimed_call(parts, body);
                let record = AuditRecord {
                    request_id,
                    access_key_id,
                    source: Some(origin.address),
                    action: &action,
                    reason: Some(error.message()),
                    ..AuditRecord::default()
                };
                security.audit.record(record);
            }
        })?;
        if let Some(security) = plain {
            security.note_plain_caller(&verified.principal.arn, origin.address);
        }
        (
            verified.principal.context.source_ip,
            verified.principal.context.is_tls,
        ) = (Some(origin.address), origin.is_tls);
        Ok(verified)
    }

    /// Handles a call that did not arrive as a request of its own, within the limit of concurrent calls.
    pub(super) async fn handle_admitted(&self, call: Call) -> Answer {
        match self.calls.try_acquire() {
            Ok(_room) => {
                let request_id = call.request_id.clone();
                self.handle(call, &request_id).await
            }
            Err(full) => busy(full).into(),
        }
    }

    /// Runs the handler. If it panics or misses its deadline, returns a server error instead.
    async fn handle(&self, call: Call, request_id: &str) -> Answer {
        // Created only at debug level. Log lines at higher levels name the request themselves.
        let span = debug_span!("call", request_id, operation = %call.operation, key = %call.principal.access_key_id);
        let limit = call.deadline + GRACE;
        let answer = AssertUnwindSafe(async { (self.handler)(call).await }).catch_unwind();
        match timeout_at(limit, answer.instrument(span)).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(panic)) => {
                error!(
                    request_id,
                    panic = panic_text(&*panic),
                    "a call's handler panicked"
                );
                Exception::server("An internal error occurred. Search this node's log for the request id to see the details.").into()
            }
            Err(_) => {
                error!(request_id, "a call's handler missed its deadline");
                Exception::server(
                    "The call was not answered in time; whether it took effect is not known.",
                )
                .into()
            }
        }
    }

    fn record(&self, operation: &'static str, answer: &Answer, request_id: &str, started: Instant) {
        let (status, elapsed) = (answer.status, started.elapsed());
        self.call_metrics.count(operation, status, elapsed);
        let elapsed_ms = elapsed.as_millis();
        match status {
            200 => debug!(request_id, operation, elapsed_ms, "call answered"),
            _ => {
                let answer = String::from_utf8_lossy(
                    &answer.body[..answer.body.len().min(LOGGED_BYTES_MAX)],
                );
                info!(request_id, operation, status, elapsed_ms, %answer, "call refused");
            }
        }
    }
}

/// Parses the `X-Quorate-At` header of a point-in-time read.
fn moment(parts: &Parts) -> Result<Option<At>, Exception> {
    let text = single(&parts.headers, &AT)?;
    text.map(|text| quorate_services::admin::moment(text, clock::wall()))
        .transpose()
}

pub(super) fn check_size(parts: &Parts) -> Result<(), Refusal> {
    let size: usize = parts
        .headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    if size > HEADERS {
        return Err(Refusal::headers_too_large());
    }
    Ok(())
}

/// Generates a request id, which is a UUID as in AWS. It starts with the time (version 7 of RFC 9562), so the state's records of
/// recent requests are written next to each other.
pub(super) fn request_id() -> String {
    uuid::Builder::from_unix_timestamp_millis(clock::wall().0, &entropy::bytes())
        .into_uuid()
        .to_string()
}

pub(super) fn now() -> Timestamp {
    clock::timestamp(clock::wall())
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("without a text")
}
