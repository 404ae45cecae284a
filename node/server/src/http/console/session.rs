//! Signing in and out, and the session cookie.

use http::StatusCode;
use http::header::{COOKIE, HeaderValue, SET_COOKIE};
use http::request::Parts;
use quorate_console::{ApiCall, ApiError, Params, ROOT, sign_in_page_with};
use quorate_resources::CONSOLE_COOKIE_PREFIX;
use quorate_services::admin::console::{ConsoleToken, Purpose};
use serde_json::json;

use super::response::{self, Response, redirect};
use super::{Console, execute};
use crate::clock;
use crate::gateway::Principal;
use crate::http::api_service::{ApiService, request_id};
use crate::http::request_head::origin;
use crate::security::AuditRecord;

pub(super) struct Session {
    pub(super) principal: Principal,
    pub(super) csrf: String,
    /// The token's text.
    text: String,
}

pub(super) fn audit(
    api: &ApiService,
    parts: &Parts,
    key_id: &str,
    outcome: Result<&Principal, &str>,
) {
    if let Some(security) = &api.security {
        security.audit.record(AuditRecord {
            request_id: &request_id(),
            principal: outcome.ok().map(|principal| principal.arn.as_str()),
            access_key_id: Some(key_id),
            source: Some(origin(parts).address),
            action: "quorate:ConsoleSignIn",
            reason: outcome.err(),
            ..AuditRecord::default()
        });
    }
}

async fn revoke(api: &ApiService, session: &Session) -> Result<(), ApiError> {
    let call = ApiCall {
        service: "quorate",
        operation: "RevokeConsoleToken",
        input: json!({"token": {"text": session.text}}),
        at: None,
    };
    execute(api, session.principal.clone(), call, None)
        .await
        .map(drop)
}

pub(super) fn with_cookie(
    mut response: Response,
    parts: &Parts,
    (name, value): (&str, &str),
    max_age_s: u64,
) -> Response {
    let secure = if origin(parts).is_tls { "; Secure" } else { "" };
    let cookie = format!(
        "{name}={value}; Path=/console; Max-Age={max_age_s}; HttpOnly; SameSite=Lax{secure}"
    );
    response.headers_mut().append(
        SET_COOKIE,
        HeaderValue::from_str(&cookie).expect("a token is base64"),
    );
    response
}

pub(super) fn cookies<'a>(parts: &'a Parts, name: &'a str) -> impl Iterator<Item = &'a str> {
    let all = parts
        .headers
        .get_all(COOKIE)
        .iter()
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(move |cookie| {
        str::from_utf8(cookie)
            .ok()?
            .trim()
            .strip_prefix(name)?
            .strip_prefix('=')
    })
}

impl Console {
    pub(super) fn sign_in_form(&self, problem: Option<&str>, key_id: &str, next: &str) -> Response {
        let providers: Vec<String> = self.providers().into_iter().map(|it| it.key.id).collect();
        response::html(
            problem.map_or(StatusCode::OK, |_| StatusCode::UNAUTHORIZED),
            sign_in_page_with(&providers, problem, key_id, next),
        )
    }

    /// The sign-in form, in place of the page that was asked for.
    pub(super) fn ask_to_sign_in(&self, parts: &Parts) -> Response {
        if parts.method == http::Method::POST || parts.headers.contains_key("x-console-version") {
            return self.failed("The session has ended. Sign in again.", "", ROOT);
        }
        self.sign_in_form(
            None,
            "",
            parts
                .uri
                .path_and_query()
                .map_or(ROOT, http::uri::PathAndQuery::as_str),
        )
    }

    pub(super) fn failed(&self, problem: &str, key_id: &str, next: &str) -> Response {
        self.sign_in_form(Some(problem), key_id, next)
    }

    /// The session cookie's name. It differs between deployments, because browsers share cookies between the ports of a host.
    fn cookie_name(&self) -> String {
        format!(
            "{CONSOLE_COOKIE_PREFIX}{}",
            self.gateway.keychain().fingerprint()
        )
    }

    pub(super) fn set_cookie(
        &self,
        response: Response,
        parts: &Parts,
        value: &str,
        max_age_s: u64,
    ) -> Response {
        with_cookie(response, parts, (&self.cookie_name(), value), max_age_s)
    }

    /// Validates a token, and returns its session. A token is valid only while its access key or its provider is valid.
    fn open(
        &self,
        api: &ApiService,
        parts: &Parts,
        purpose: Purpose,
        text: &str,
    ) -> Option<Session> {
        let token = ConsoleToken::check(
            self.gateway.keychain(),
            &self.gateway.consensus().state(),
            purpose,
            text,
            clock::wall(),
        )?;
        let sign_in = token.row_id();
        let mut principal = match token.session {
            Some(session) => api.principal_of(parts, session)?,
            None => api.verifier.holder(&token.access_key_id)?,
        };
        (principal.context.source_ip, principal.context.is_tls) =
            (Some(origin(parts).address), origin(parts).is_tls);
        if purpose == Purpose::Session {
            principal.context.session.sign_in = Some(sign_in);
        }
        Some(Session {
            principal,
            csrf: token.id,
            text: text.to_owned(),
        })
    }

    pub(super) fn session(&self, api: &ApiService, parts: &Parts) -> Option<Session> {
        cookies(parts, &self.cookie_name())
            .find_map(|text| self.open(api, parts, Purpose::Session, text))
    }

    fn start(
        &self,
        api: &ApiService,
        parts: &Parts,
        principal: &Principal,
        next: &str,
    ) -> Response {
        audit(api, parts, &principal.access_key_id, Ok(principal));
        let token = ConsoleToken::issue(
            self.gateway.keychain(),
            &self.gateway.consensus().state(),
            Purpose::Session,
            &principal.access_key_id,
            clock::wall(),
        );
        self.set_cookie(
            redirect(next),
            parts,
            &token,
            Purpose::Session.lifetime_ms() / 1000,
        )
    }

    pub(super) async fn sign_in(&self, api: &ApiService, parts: &Parts, form: &Params) -> Response {
        let (key_id, next) = (form.get("key").trim(), form.get("next"));
        match api.sign_in(parts, key_id, form.get("secret").trim()).await {
            Ok(verified) => self.start(api, parts, &verified.principal, next),
            Err(error) => {
                // An unknown id is not logged: it may be a secret in the wrong field.
                audit(
                    api,
                    parts,
                    api.verifier.holder(key_id).map_or("", |_| key_id),
                    Err(error.message()),
                );
                self.failed(error.message(), key_id, next)
            }
        }
    }

    pub(super) async fn enter(&self, api: &ApiService, parts: &Parts, code: &str) -> Response {
        let problem = match self.open(api, parts, Purpose::Link, code) {
            None if self.session(api, parts).is_some() => return redirect(ROOT),
            None => {
                "The link has expired or was used. Run `quorate console` for a new link.".to_owned()
            }
            Some(link) => match revoke(api, &link).await {
                Ok(()) => return self.start(api, parts, &link.principal, ROOT),
                Err(error) => error.message,
            },
        };
        audit(api, parts, "", Err(&problem));
        self.failed(&problem, "", ROOT)
    }

    pub(super) async fn sign_out(
        &self,
        api: &ApiService,
        parts: &Parts,
        session: &Session,
    ) -> Response {
        let response = match revoke(api, session).await {
            Ok(()) => redirect(ROOT),
            Err(error) => self.failed(
                &format!(
                    "This browser is signed out, but a copy of its cookie would work until it expires. {}",
                    error.message
                ),
                "",
                ROOT,
            ),
        };
        self.set_cookie(response, parts, "", 0)
    }
}
