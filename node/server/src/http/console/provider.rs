//! Sign-in through an OpenID Connect provider, by the authorization code flow with PKCE. The node is the provider's client.
//!
//! `quorate login` uses the same flow. The browser is finally sent to a loopback port, with a code that only the command can redeem.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::StatusCode;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::request::Parts;
use quorate_aws::exception::Exception;
use quorate_console::{Params, ROOT};
use quorate_core::Millis;
use quorate_operations::admin;
use quorate_services::admin::console::ConsoleToken;
use quorate_services::identity::provider::{Provider, SignIn};
use quorate_services::records::Record;
use quorate_services::sts::token::UnverifiedToken;
use quorate_services::sts::{Session, web_identity};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::Console;
use super::response::{self, Response, redirect};
use super::session::{audit, cookies, with_cookie};
use crate::gateway::caller;
use crate::http::api_service::{ApiService, CALL_TIME};
use crate::http::principal::anonymous;
use crate::http::request_head::{called_host, origin};
use crate::security::oidc;
use crate::{clock, entropy};

/// The prefix of the callback path. The provider's id follows it, so that one provider's code cannot be mistaken for another's
/// (RFC 9700, section 4.4).
pub(super) const CALLBACK: &str = "/console/oidc/callback/";
/// The name of a sign-in attempt's cookie. It is also the purpose with which the cookie is sealed.
const ATTEMPT: &str = "quorate-sign-in";
const ATTEMPT_S: u64 = 600;
const HANDOVER: &str = "login code";
const HANDOVER_MS: u64 = 300_000;

/// Ties the provider's answer to the browser that asked.
#[derive(Serialize, Deserialize)]
struct Attempt {
    provider: String,
    /// The `state` parameter, which also serves as the nonce.
    state: String,
    verifier: String,
    role: String,
    next: String,
    /// The port and the challenge of `quorate login`.
    command: Option<(u16, String)>,
    expires_at: Millis,
}

/// The code for `quorate login`.
#[derive(Serialize, Deserialize)]
struct Handover {
    session: Session,
    challenge: String,
    expires_at: Millis,
}

fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

fn encoded(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

/// The redirect URI. The provider accepts only URIs that are registered with it. A reverse proxy may have terminated TLS.
fn callback_url(parts: &Parts, provider: &str) -> String {
    let is_tls = origin(parts).is_tls || super::header(parts, "x-forwarded-proto") == "https";
    format!(
        "{}://{}{CALLBACK}{provider}",
        if is_tls { "https" } else { "http" },
        called_host(parts)
    )
}

fn leave_to(url: &str, query: &[(&str, &str)]) -> Result<Response, Exception> {
    let url = format!(
        "{url}{}{}",
        if url.contains('?') { '&' } else { '?' },
        encoded(query)
    );
    let mut response = response::empty(StatusCode::SEE_OTHER);
    response
        .headers_mut()
        .insert(LOCATION, url.try_into().map_err(oidc::unreachable)?);
    Ok(response)
}

impl Console {
    /// The providers that are configured for sign-in.
    pub(super) fn providers(&self) -> Vec<Record<Provider>> {
        Record::<Provider>::list(&self.gateway.consensus().state(), "")
            .filter(|it| it.data.sign_in.is_some())
            .collect()
    }

    /// Finds a sign-in provider. The name may be empty if there is only one provider.
    fn provider(&self, name: &str) -> Result<(SignIn, Record<Provider>), Exception> {
        let all = self.providers();
        let found = all.iter().find(|it| {
            it.id() == name.trim_start_matches("https://") || name.is_empty() && all.len() == 1
        });
        found.and_then(|it| Some((it.data.sign_in.clone()?, it.clone()))).ok_or_else(|| match all.is_empty() {
            true => Exception::client("No provider is set up for sign-in. An administrator adds one with: quorate oidc sign-in"),
            false => Exception::client(format!("Choose one of these providers: {}", Vec::from_iter(all.iter().map(Record::id)).join(", "))),
        })
    }

    pub(super) async fn through_provider(
        &self,
        api: &ApiService,
        parts: &Parts,
        path: &str,
        params: &Params,
    ) -> Response {
        let result = async {
            self.gateway.barrier(Instant::now() + CALL_TIME).await?;
            match path {
                "oidc/start" => self.start_attempt(parts, params).await,
                "oidc/token" => self.redeem(params),
                _ => self.finish_attempt(api, parts, params).await,
            }
        };
        result.await.unwrap_or_else(|error| {
            audit(api, parts, "", Err(error.message()));
            match super::header(parts, "accept") {
                "application/json" => response::with_body(
                    StatusCode::UNAUTHORIZED,
                    "application/json",
                    error.render(),
                ),
                _ => self.failed(error.message(), "", ROOT),
            }
        })
    }

    async fn start_attempt(&self, parts: &Parts, query: &Params) -> Result<Response, Exception> {
        let (settings, provider) = self.provider(query.get("provider"))?;
        let published = self
            .gateway
            .executor()
            .providers
            .published(&self.gateway.consensus().state(), &provider, |_| true)
            .await?;
        let endpoint = Some(&published.discovery.authorization_endpoint)
            .filter(|it| it.starts_with("https://"));
        let endpoint = endpoint
            .ok_or_else(|| oidc::unreachable("it has no authorization_endpoint with HTTPS"))?;
        let attempt = Attempt {
            provider: provider.key.id,
            state: hex::encode(entropy::bytes::<16>()),
            verifier: hex::encode(entropy::bytes::<32>()),
            role: query.get("role").to_owned(),
            next: query.get("next").to_owned(),
            command: query
                .get("port")
                .parse()
                .ok()
                .map(|port| (port, query.get("challenge").to_owned())),
            expires_at: clock::wall().plus_ms(ATTEMPT_S * 1000),
        };
        let request = [
            ("response_type", "code"),
            ("client_id", &settings.client_id),
            ("redirect_uri", &callback_url(parts, &attempt.provider)),
            ("scope", &settings.scopes),
            ("state", &attempt.state),
            ("nonce", &attempt.state),
            ("code_challenge", &challenge(&attempt.verifier)),
            ("code_challenge_method", "S256"),
        ];
        Ok(with_cookie(
            leave_to(endpoint, &request)?,
            parts,
            (
                ATTEMPT,
                &self.gateway.keychain().seal_token(ATTEMPT, &attempt),
            ),
            ATTEMPT_S,
        ))
    }

    async fn finish_attempt(
        &self,
        api: &ApiService,
        parts: &Parts,
        query: &Params,
    ) -> Result<Response, Exception> {
        let (keychain, now) = (self.gateway.keychain(), clock::wall());
        let attempt = cookies(parts, ATTEMPT)
            .filter_map(|text| keychain.open_token::<Attempt>(ATTEMPT, text))
            .find(|it| it.state == query.get("state") && now < it.expires_at);
        let attempt = attempt.ok_or_else(|| {
            Exception::client("The sign-in has expired, or began in another browser. Try again.")
        })?;
        let session = self.session_of(parts, &attempt, query).await;
        if let Some(principal) = session
            .clone()
            .ok()
            .and_then(|session| api.principal_of(parts, session))
        {
            audit(api, parts, &principal.access_key_id, Ok(&principal));
        }
        let response = match attempt.command {
            None => {
                let session = session?;
                let max_age_s = session.expires_at.since_ms(now) / 1000;
                self.set_cookie(
                    redirect(&attempt.next),
                    parts,
                    &ConsoleToken::of_session(keychain, session),
                    max_age_s,
                )
            }
            Some((port, challenge)) => {
                let (url, state) = (
                    format!("http://127.0.0.1:{port}/"),
                    ("state", challenge.as_str()),
                );
                match session.inspect_err(|error| audit(api, parts, "", Err(error.message()))) {
                    // Any link can begin an attempt, so the person has to confirm (RFC 8252, section 8.6).
                    Ok(session) => {
                        let handover = Handover {
                            session,
                            challenge: challenge.clone(),
                            expires_at: now.plus_ms(HANDOVER_MS),
                        };
                        let link = format!(
                            "{url}?{}",
                            encoded(&[state, ("code", &keychain.seal_token(HANDOVER, &handover))])
                        );
                        response::html(
                            StatusCode::OK,
                            quorate_console::confirm_login_page(&handover.session.arn, &link),
                        )
                    }
                    Err(error) => leave_to(&url, &[state, ("error", error.message())])?,
                }
            }
        };
        Ok(with_cookie(response, parts, (ATTEMPT, ""), 0))
    }

    async fn session_of(
        &self,
        parts: &Parts,
        attempt: &Attempt,
        query: &Params,
    ) -> Result<Session, Exception> {
        let foreign = || Exception::client("The provider's answer is not for this sign-in.");
        if query.get("code").is_empty() {
            return Err(Exception::client(format!(
                "The provider refused the sign-in: {:.64} {:.256}",
                query.get("error"),
                query.get("error_description")
            )));
        }
        if parts.uri.path().strip_prefix(CALLBACK) != Some(&attempt.provider) {
            return Err(foreign());
        }
        let (text, executor) = (
            self.exchange_code(parts, attempt, query.get("code"))
                .await?,
            self.gateway.executor(),
        );
        let state = self.gateway.consensus().state();
        let token = Some(UnverifiedToken::parse(&state, &text)?)
            .filter(|it| it.provider.id() == attempt.provider)
            .ok_or_else(foreign)?;
        let claims = Some(
            executor
                .providers
                .verify(&self.gateway.consensus().state(), token, clock::wall())
                .await?,
        )
        .filter(|it| it.get("nonce") == [attempt.state.as_str()])
        .ok_or_else(foreign)?;
        web_identity::sign_in(
            &executor.context_of(&state, &caller(anonymous(parts))),
            &claims,
            &attempt.role,
        )
    }

    /// Returns the ID token.
    async fn exchange_code(
        &self,
        parts: &Parts,
        attempt: &Attempt,
        code: &str,
    ) -> Result<String, Exception> {
        #[derive(Deserialize)]
        struct Tokens {
            id_token: String,
        }
        let (settings, provider) = self.provider(&attempt.provider)?;
        let discovery = &self
            .gateway
            .executor()
            .providers
            .published(&self.gateway.consensus().state(), &provider, |_| true)
            .await?
            .discovery;
        let (callback, secret) = (
            callback_url(parts, &attempt.provider),
            provider.client_secret(self.gateway.keychain())?,
        );
        let mut head = http::Request::post(&discovery.token_endpoint)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &callback),
            ("code_verifier", &attempt.verifier),
        ];
        let takes_basic = discovery
            .token_endpoint_auth_methods_supported
            .as_ref()
            .is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        if let Some(secret) = secret.as_ref().filter(|_| takes_basic) {
            head = head.header(
                AUTHORIZATION,
                format!(
                    "Basic {}",
                    STANDARD.encode(encoded(&[(&settings.client_id, secret)]).replace('=', ":"))
                ),
            );
        } else {
            form.push(("client_id", &settings.client_id));
            form.extend(secret.as_deref().map(|secret| ("client_secret", secret)));
        }
        let body = oidc::send(
            &self.gateway.consensus().state(),
            &provider.data,
            head,
            encoded(&form).into(),
        )
        .await
        .map_err(oidc::unreachable)?;
        serde_json::from_slice(&body)
            .map(|it: Tokens| it.id_token)
            .map_err(|_| oidc::unreachable("its answer has no id_token"))
    }

    fn redeem(&self, form: &Params) -> Result<Response, Exception> {
        let keychain = self.gateway.keychain();
        let handover = keychain
            .open_token::<Handover>(HANDOVER, form.get("code"))
            .filter(|it| {
                it.challenge == challenge(form.get("verifier")) && clock::wall() < it.expires_at
            });
        let session = handover
            .ok_or_else(|| Exception::client("The code has expired, or belongs to another sign-in. Run `quorate login` again."))?
            .session;
        let (session_token, secret_access_key) = session.seal(keychain);
        let region = self.gateway.executor().arn_scope().region.clone();
        let login = admin::Login {
            arn: session.arn,
            region,
            access_key_id: session.access_key_id,
            secret_access_key,
            session_token,
            expires_at: session.expires_at.as_epoch_seconds(),
        };
        Ok(response::with_body(
            StatusCode::OK,
            "application/json",
            quorate_services::json_body(&login),
        ))
    }
}
