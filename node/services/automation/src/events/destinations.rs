//! API destinations: the HTTP endpoints that rules may call, and the request for one call.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::Uri;
use http::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use quorate_resources::Empty;
use quorate_resources::events::{ApiDestination, HttpParameters};
use quorate_services_base::access::{Need, texts};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::outbound;
use quorate_services_base::records::{Changes, Record, Resource};
use quorate_services_base::request::{Given as _, validation};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::connections::{self, Connection};
use super::named::{find, new_arn, not_found};
use super::types::*;

/// The characters to percent-encode. The dot is included, so that a parameter cannot escape its path segment.
const ENCODED: &percent_encoding::AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~');
const RATE_DEFAULT: u64 = 300;

/// An API destination. The row's id is its name.
#[derive(Serialize, Deserialize)]
pub struct ApiDestinationRow {
    #[serde(rename = "shown")]
    settings: ApiDestination,
    /// When its rate limit allows the next call.
    next_slot: Millis,
    /// Whether the endpoint must pass the [`outbound`] guard.
    #[serde(default = "quorate_services_base::identity::provider::guards_unknown_author")]
    is_guarded: bool,
}

impl Resource for ApiDestinationRow {
    const KIND: &'static str = "events:api-destination";
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    settings: ApiDestination,
    api_destination_state: &'static str,
}

impl ApiDestinationRow {
    /// Reserves the next slot under the rate limit, and returns its time.
    pub fn reserve_slot(&mut self, now: Millis) -> Millis {
        // A slot that far ahead was reserved by a wrong clock.
        let slot = if self.next_slot.since_ms(now) > 3_600_000 {
            now
        } else {
            self.next_slot.max(now)
        };
        self.next_slot = slot.plus_ms(1000 / self.settings.invocation_rate_limit_per_second.max(1));
        slot
    }

    /// Builds the HTTP request for one call, with the connection's credentials.
    pub fn request(
        &self,
        cx: &Context<'_>,
        parameters: Option<&HttpParameters>,
        body: &str,
    ) -> Result<http::Request<Bytes>, Exception> {
        let parameters = parameters.cloned().unwrap_or_default();
        let (in_path, own, query) = (
            parameters.path_parameter_values.unwrap_or_default(),
            parameters.header_parameters.unwrap_or_default(),
            parameters.query_string_parameters.unwrap_or_default(),
        );
        if in_path
            .iter()
            .chain(own.values())
            .chain(query.values())
            .any(|value| value.starts_with("$."))
        {
            return Err(Exception::unsupported("A JSON path in HttpParameters"));
        }
        let uri = self.uri(&in_path, &query)?;
        let method = self.settings.http_method.as_str();
        let body = if matches!(method, "GET" | "HEAD") {
            Bytes::new()
        } else {
            body.to_owned().into()
        };
        let mut request = http::Request::builder()
            .method(method)
            .uri(uri)
            .body(body)
            .map_err(|error| validation(error.to_string()))?;
        if self.is_guarded {
            request
                .extensions_mut()
                .insert(outbound::Guard::of(cx.state));
        }
        let headers = request.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/json; charset=utf-8"),
        );
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static("Quorate/EventBridge/ApiDestinations"),
        );
        let own = own
            .iter()
            .map(|(name, value)| connections::header(name, value))
            .collect::<Result<Vec<_>, _>>()?;
        for (name, value) in own
            .into_iter()
            .chain(connections::headers(cx, &self.connection(cx)?)?)
        {
            headers.insert(name, value);
        }
        Ok(request)
    }

    /// The endpoint, with the wildcards of its path filled in and the query appended.
    fn uri(&self, in_path: &[String], query: &BTreeMap<String, String>) -> Result<Uri, Exception> {
        let encode = |text: &str| utf8_percent_encode(text, ENCODED).to_string();
        let mut url = self.settings.invocation_endpoint.clone();
        for value in in_path {
            let path_at = url
                .match_indices('/')
                .nth(2)
                .map_or(url.len(), |(at, _)| at);
            let star = url[path_at..].find('*').ok_or_else(|| {
                validation("There are more PathParameterValues than * in the path of the endpoint.")
            })?;
            url.replace_range(path_at + star..=path_at + star, &encode(value));
        }
        for (name, value) in query {
            url = format!(
                "{url}{}{}={}",
                if url.contains('?') { '&' } else { '?' },
                encode(name),
                encode(value)
            );
        }
        let uri = url.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri
                    .authority()
                    .is_some_and(|host| !host.as_str().contains('@'))
        });
        uri.ok_or_else(|| {
            validation("InvocationEndpoint must be an http or https URL without a user name.")
        })
    }

    fn connection(&self, cx: &Context<'_>) -> Result<Record<Connection>, Exception> {
        let arn = &self.settings.connection_arn;
        find::<Connection>(cx, name_in(arn))
            .ok()
            .filter(|one| one.data.settings.connection_arn == *arn)
            .ok_or_else(|| not_found(arn))
    }

    fn render(self, cx: &Context<'_>) -> Described {
        let state = if self.connection(cx).is_ok() {
            "ACTIVE"
        } else {
            "INACTIVE"
        };
        Described {
            settings: self.settings,
            api_destination_state: state,
        }
    }
}

/// The name in an ARN of the form `...:TYPE/NAME/ID`.
fn name_in(arn: &str) -> &str {
    arn.split('/').nth(1).unwrap_or_default()
}

/// The ARN of a destination or a connection as policies name it, which is without its id.
pub fn in_policies(cx: &Context<'_>, kind: &str, arn: &str) -> String {
    arn::regional(
        cx.arn_scope,
        super::NAME,
        &format!("{kind}/{}", name_in(arn)),
    )
}

/// A destination sends its connection's credentials, so a call on it is authorized on the connection too.
pub(super) fn connection_need(
    cx: &Context<'_>,
    operation: &Operation,
    input: &serde_json::Map<String, Value>,
) -> Option<Need> {
    let stored = Record::<ApiDestinationRow>::get(cx.state, texts(input, "Name").next()?);
    let stored = stored.as_ref().map(|stored| &stored.data.settings);
    let is_kept = |member, stored: Option<&String>| {
        texts(input, member).all(|given| stored.is_some_and(|stored| stored == given))
    };
    // AWS requires no permission on the connection for an update. Quorate does if the update sends the credentials elsewhere.
    if operation.name == "UpdateApiDestination"
        && is_kept("ConnectionArn", stored.map(|it| &it.connection_arn))
        && is_kept(
            "InvocationEndpoint",
            stored.map(|it| &it.invocation_endpoint),
        )
    {
        return None;
    }
    let arn = texts(input, "ConnectionArn")
        .next()
        .or_else(|| Some(&stored?.connection_arn))?;
    Some(Need::new(
        operation.action(),
        in_policies(cx, "connection", arn),
    ))
}

/// Finds a destination by ARN. Fails if its name now belongs to another destination.
pub fn with_arn(cx: &Context<'_>, arn: &str) -> Result<Record<ApiDestinationRow>, Exception> {
    find::<ApiDestinationRow>(cx, name_in(arn))
        .ok()
        .filter(|one| one.data.settings.api_destination_arn == arn)
        .ok_or_else(|| not_found(arn))
}

/// Handles CreateApiDestination. The request type is shared with updates, but the model has already checked the required members.
pub(super) fn create(
    cx: &Context<'_>,
    request: UpdateApiDestinationRequest,
    changes: &mut Changes,
) -> Result<Described, Exception> {
    let now = cx.now.as_epoch_seconds();
    let settings = ApiDestination {
        name: request.name.clone(),
        api_destination_arn: new_arn::<ApiDestinationRow>(cx, &request.name)?,
        description: None,
        connection_arn: String::new(),
        invocation_endpoint: String::new(),
        http_method: String::new(),
        invocation_rate_limit_per_second: RATE_DEFAULT,
        creation_time: now,
        last_modified_time: now,
    };
    save(
        cx,
        Record::new(
            &request.name,
            ApiDestinationRow {
                settings,
                next_slot: Millis(0),
                is_guarded: true,
            },
        ),
        request,
        changes,
    )
}

pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateApiDestinationRequest,
    changes: &mut Changes,
) -> Result<Described, Exception> {
    save(cx, find(cx, &request.name)?, request, changes)
}

/// Applies the request and stores the destination. Omitted members keep their values.
fn save(
    cx: &Context<'_>,
    mut destination: Record<ApiDestinationRow>,
    request: UpdateApiDestinationRequest,
    changes: &mut Changes,
) -> Result<Described, Exception> {
    let old = destination.data.settings;
    let is_moved = request
        .invocation_endpoint
        .as_ref()
        .is_some_and(|url| *url != old.invocation_endpoint)
        || request
            .http_method
            .as_ref()
            .is_some_and(|method| *method != old.http_method);
    destination.data.settings = ApiDestination {
        description: request.description.or(old.description),
        connection_arn: request.connection_arn.unwrap_or(old.connection_arn),
        invocation_endpoint: request
            .invocation_endpoint
            .unwrap_or(old.invocation_endpoint),
        http_method: request.http_method.unwrap_or(old.http_method),
        invocation_rate_limit_per_second: request
            .invocation_rate_limit_per_second
            .map_or(old.invocation_rate_limit_per_second, i64::unsigned_abs),
        last_modified_time: cx.now.as_epoch_seconds(),
        ..old
    };
    let sample = destination.data.request(cx, None, "")?;
    if is_moved {
        destination.data.is_guarded = outbound::admit(cx, sample.uri()).map_err(validation)?;
    }
    changes.put(&destination);
    Ok(destination.data.render(cx))
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DescribeApiDestinationRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&find::<ApiDestinationRow>(cx, &request.name)?);
    Ok(Empty {})
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeApiDestinationRequest,
) -> Result<Described, Exception> {
    Ok(find::<ApiDestinationRow>(cx, &request.name)?
        .data
        .render(cx))
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListApiDestinationsRequest,
    paging: &Paging,
) -> Result<ListApiDestinationsResponse, Exception> {
    let connection = request.connection_arn.given();
    let found = Record::<ApiDestinationRow>::list(cx.state, request.name_prefix.or_empty())
        .filter(|one| connection.is_none_or(|arn| one.data.settings.connection_arn == arn));
    let page = paging.page(Order::Ascending, found, |one| one.id().to_owned())?;
    Ok(ListApiDestinationsResponse {
        api_destinations: page
            .items
            .into_iter()
            .map(|one| one.data.render(cx))
            .collect(),
        next_token: page.next_token,
    })
}
