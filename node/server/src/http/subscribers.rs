//! Serves the unsigned requests of SNS subscribers: the signing certificate, and the links that confirm and unsubscribe.

use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Method, Response};
use quorate_aws::codec::query;
use quorate_aws::exception::Exception;
use quorate_services::notifications::signing::SigningKey;
use serde_json::Value;
use tokio::time::Instant;

use super::api_service::{ApiService, CALL_TIME, check_size, now};
use super::principal;
use super::protocol::{Refusal, WireFormat};
use super::request_head::origin;
use super::response_body::ResponseBody;
use crate::clock;
use crate::gateway::{Answer, Call, Service};

fn action(parts: &Parts) -> Option<String> {
    query::action(parts.uri.query()?.as_bytes())
        .filter(|action| action == "ConfirmSubscription" || action == "Unsubscribe")
}

pub(super) fn handles(parts: &Parts) -> bool {
    parts.method == Method::GET
        && (parts.uri.path().starts_with("/SimpleNotificationService-")
            || parts.uri.path() == "/" && action(parts).is_some())
}

impl ApiService {
    pub(super) async fn serve_subscriber(
        &self,
        parts: &Parts,
        request_id: &str,
    ) -> Response<ResponseBody> {
        let action = action(parts);
        let answer = match (
            self.check_transport(parts)
                .map_err(Refusal::from)
                .and(check_size(parts)),
            &action,
        ) {
            (Err(refusal), _) => refusal.into(),
            (Ok(()), Some(_)) => self.follow_link(parts, request_id).await,
            (Ok(()), None) => match self
                .gateway
                .as_ref()
                .and_then(|it| SigningKey::of(&it.consensus().state()))
                .filter(|key| key.path() == parts.uri.path())
            {
                Some(key) => {
                    let mut response = Response::new(ResponseBody::Whole(key.certificate.into()));
                    response
                        .headers_mut()
                        .insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
                    return response;
                }
                None => Refusal::no_such_path().into(),
            },
        };
        WireFormat::Query.render(
            Service::named("sns").and_then(Service::model),
            action.as_deref(),
            answer,
            request_id,
            now(),
        )
    }

    /// Each call reaches the leader and its audit log, so an address may send only a few wrong tokens.
    async fn follow_link(&self, parts: &Parts, request_id: &str) -> Answer {
        let (address, now) = (origin(parts).address, clock::wall());
        if self.failed_links.is_exhausted(&address, now) {
            return Exception::throttled().into();
        }
        let input = Value::from_iter(form_urlencoded::parse(
            parts.uri.query().unwrap_or_default().as_bytes(),
        ));
        let answer = self
            .handle_admitted(Call {
                principal: principal::anonymous(parts),
                service: Service::Quorate,
                operation: "FollowSubscriptionLink".to_owned(),
                body: input.to_string().into(),
                request_id: request_id.to_owned(),
                at: None,
                deadline: Instant::now() + CALL_TIME,
            })
            .await;
        if answer.status != 200 {
            _ = self.failed_links.admits(address, now);
        }
        answer
    }
}
