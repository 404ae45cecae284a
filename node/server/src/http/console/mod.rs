//! Serves `/console/`: checks the origin, the session and the CSRF token, and gives the pages the API as the signed-in principal.

mod provider;
mod response;
mod session;
mod submissions;
mod updates;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use http::header::{ACCEPT, AUTHORIZATION, ORIGIN};
use http::request::Parts;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use quorate_aws::exception::Exception;
use quorate_console::{ApiCall, ApiError, Params, ROOT, Reply, Request};
use quorate_core::history::At;
use quorate_resources::reason::ErrorReason;
use serde_json::Value;
use subtle::ConstantTimeEq as _;
use tokio::time::Instant;

use self::response::{Response, redirect, refusal};
use self::session::Session;
use self::submissions::{Submission, Submissions};
use self::updates::Updates;
use super::api_service::{ApiService, CALL_TIME, check_size, request_id};
use super::protocol::checked;
use super::request_head::{called_host, origin};
use crate::clock;
use crate::gateway::{Call, Gateway, Principal, Service};

/// The longest query string. A page's links repeat the query, so a long query multiplies the page's size.
const QUERY_BYTES_MAX: usize = 2048;
/// The timeout of a page's reads, which is longer than an election. After it, the page says that the cluster does not answer.
const READ_TIME: Duration = Duration::from_secs(3);

pub(super) struct Console {
    gateway: Gateway,
    updates: Updates,
    submissions: Submissions,
}

/// Whether the request is for the console, or is a browser's request for `/`. Signed requests always go to the API instead.
pub(super) fn handles(parts: &Parts) -> bool {
    let is_signed = parts
        .headers
        .get(AUTHORIZATION)
        .is_some_and(|value| value.as_bytes().starts_with(b"AWS"));
    match parts.uri.path() {
        "/" => {
            parts.method == Method::GET
                && !is_signed
                && parts.uri.query().is_none()
                && header(parts, ACCEPT.as_str()).contains("text/html")
        }
        path => !is_signed && (path == "/console" || path.starts_with(ROOT)),
    }
}

fn header<'a>(parts: &'a Parts, name: &str) -> &'a str {
    parts
        .headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
}

/// Whether the request comes from another origin. A link from another site is allowed, because no GET of a signed-in user changes anything.
fn is_cross_origin(parts: &Parts) -> bool {
    let host = called_host(parts);
    let is_foreign = parts.headers.contains_key(ORIGIN)
        && header(parts, ORIGIN.as_str())
            .split_once("://")
            .is_none_or(|(_, from)| !from.eq_ignore_ascii_case(host));
    let is_link = parts.method == Method::GET && header(parts, "sec-fetch-dest") == "document";
    is_foreign || !is_link && matches!(header(parts, "sec-fetch-site"), "cross-site" | "same-site")
}

impl Console {
    pub(super) fn new(gateway: Gateway) -> Self {
        Self {
            gateway,
            updates: Updates::default(),
            submissions: Submissions::default(),
        }
    }

    pub(super) async fn answer(
        &self,
        api: &Arc<ApiService>,
        parts: &Parts,
        body: Incoming,
    ) -> Response {
        if check_size(parts).is_err()
            || parts.uri.query().is_some_and(|query| {
                query.len() > QUERY_BYTES_MAX && !parts.uri.path().starts_with(provider::CALLBACK)
            })
        {
            return refusal(
                StatusCode::BAD_REQUEST,
                &format!(
                    "The headers are too large, or the query is longer than {QUERY_BYTES_MAX} bytes."
                ),
            );
        }
        if is_cross_origin(parts) {
            return refusal(
                StatusCode::FORBIDDEN,
                "The request comes from another origin.",
            );
        }
        let Some(path) = parts.uri.path().strip_prefix(ROOT) else {
            return redirect(ROOT);
        };
        if let Some(asset) = quorate_console::asset(path) {
            return response::asset(&asset);
        }
        if let Err(error) = api.check_transport(parts) {
            return refusal(StatusCode::FORBIDDEN, error.message());
        }
        let form = match parts.method {
            Method::GET | Method::HEAD => None,
            Method::POST => match api.bodies.read(body, Instant::now() + CALL_TIME).await {
                Ok(body) => Some(Params::parse(&body.bytes)),
                Err(error) => {
                    return refusal(
                        StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST),
                        error.message(),
                    );
                }
            },
            _ => {
                return refusal(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "The console takes only GET and POST.",
                );
            }
        };
        match (
            Params::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            form,
        ) {
            (None, _) | (_, Some(None)) => refusal(
                StatusCode::BAD_REQUEST,
                "The request has more than 32 fields.",
            ),
            (Some(query), form) => self.route(api, parts, path, query, form.flatten()).await,
        }
    }

    async fn route(
        &self,
        api: &Arc<ApiService>,
        parts: &Parts,
        path: &str,
        query: Params,
        form: Option<Params>,
    ) -> Response {
        match (path, &form) {
            ("alive", None) => return response::empty(StatusCode::NO_CONTENT),
            ("sign-in", None) => return self.sign_in_form(None, "", ROOT),
            _ if path.starts_with("oidc/") && form.is_some() == (path == "oidc/token") => {
                return Box::pin(self.through_provider(
                    api,
                    parts,
                    path,
                    form.as_ref().unwrap_or(&query),
                ))
                .await;
            }
            ("sign-in", Some(form)) => return self.sign_in(api, parts, form).await,
            ("enter", None) if parts.method == Method::GET => {
                return self.enter(api, parts, query.get("code")).await;
            }
            _ => {}
        }
        let Some(session) = self.session(api, parts) else {
            return self.ask_to_sign_in(parts);
        };
        if form.as_ref().is_some_and(|it| !has_csrf_of(it, &session)) {
            return refusal(
                StatusCode::FORBIDDEN,
                "The form belongs to another session. Reload the page and try again.",
            );
        }
        if path == "sign-out" && form.is_some() {
            return self.sign_out(api, parts, &session).await;
        }
        let known = header(parts, "x-console-version");
        let version = || self.updates.version(self.gateway.consensus());
        let is_read = form.is_none();
        let is_refresh = is_read && !known.is_empty();
        if is_refresh && known == version() {
            return response::empty(StatusCode::NO_CONTENT);
        }
        let Session {
            principal, csrf, ..
        } = session;
        let submission = form.as_ref().and_then(|it| Submission::of(&parts.uri, it));
        let render = async {
            let request = Request {
                path: path.to_owned(),
                query,
                form,
                csrf,
                is_refresh,
                principal: principal.arn.clone(),
                now_s: clock::wall().as_epoch_seconds(),
                version: version(),
                nodes: self.origins(parts),
                api: caller(api, principal.clone(), submission),
            };
            quorate_console::respond(request).await
        };
        let reply = if is_refresh {
            self.updates.paced(render.boxed()).await
        } else {
            self.submissions.once(submission, render.boxed()).await
        };
        // The first check read this node's state, which may have lagged. The page's linearizable reads have brought it up to date.
        if is_read && self.session(api, parts).is_none() {
            return self.ask_to_sign_in(parts);
        }
        into_response(api, &principal, reply)
    }

    fn origins(&self, parts: &Parts) -> Vec<String> {
        let scheme = if origin(parts).is_tls {
            "https"
        } else {
            "http"
        };
        self.gateway
            .consensus()
            .state()
            .present_nodes()
            .map(|node| format!("{scheme}://{}", node.api_address))
            .collect()
    }
}

fn caller(
    api: &Arc<ApiService>,
    principal: Principal,
    submission: Option<Submission>,
) -> quorate_console::Api {
    let api = Arc::clone(api);
    Arc::new(move |call| {
        let (api, principal) = (Arc::clone(&api), principal.clone());
        async move { execute(&api, principal, call, submission).await }.boxed()
    })
}

/// Takes the same path as a signed call, from validation to the audit log.
async fn execute(
    api: &ApiService,
    principal: Principal,
    call: ApiCall,
    submission: Option<Submission>,
) -> Result<Value, ApiError> {
    let answer = match prepare(principal, call, submission) {
        Ok(call) => api.handle_admitted(call).await,
        Err(error) => error.into(),
    };
    let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let text = |member| body.get(member).and_then(Value::as_str).unwrap_or_default();
    match answer.status {
        200 => Ok(body),
        _ if ErrorReason::parse(text(ErrorReason::MEMBER)) == Some(ErrorReason::NotFound) => {
            Err(ApiError::new(404, "NotFound", text("message")))
        }
        status => Err(ApiError::new(status, text("__type"), text("message"))),
    }
}

fn prepare(
    principal: Principal,
    call: ApiCall,
    submission: Option<Submission>,
) -> Result<Call, Exception> {
    let repeatable_id = submission.map(|it| it.request_id(&call));
    let service = Service::all()
        .find(|one| one.name() == call.service)
        .ok_or_else(|| Exception::unknown_operation(call.operation))?;
    let decoded = checked(service, call.operation, call.input.to_string().into())?;
    let at: Option<At> = call
        .at
        .map(|text| quorate_services::admin::moment(&text, clock::wall()))
        .transpose()?;
    let operation = quorate_services::find(call.service, call.operation)?;
    let is_slow = at.is_some()
        || operation.kind() == quorate_services::OperationKind::Write
        || matches!(
            operation.handler,
            quorate_services::Handler::ExpensiveRead(_) | quorate_services::Handler::Monitoring(_)
        );
    Ok(Call {
        service,
        principal,
        at,
        operation: decoded.operation.to_owned(),
        body: decoded.input,
        request_id: repeatable_id
            .filter(|_| operation.kind() == quorate_services::OperationKind::Write)
            .unwrap_or_else(request_id),
        deadline: Instant::now() + if is_slow { CALL_TIME } else { READ_TIME },
    })
}

/// Checks in constant time that a form carries the session's CSRF token.
fn has_csrf_of(form: &Params, session: &Session) -> bool {
    bool::from(form.get("csrf").as_bytes().ct_eq(session.csrf.as_bytes()))
}

fn into_response(api: &ApiService, principal: &Principal, reply: Reply) -> Response {
    match reply {
        Reply::Terminal(html) => response::terminal(html),
        Reply::Download(text) => api.until_revoked(response::download(text), principal),
        Reply::Html(status, html) => response::html(
            StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST),
            html,
        ),
        Reply::Redirect(url) => redirect(&url),
    }
}
