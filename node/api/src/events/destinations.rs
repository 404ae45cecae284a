//! API destinations: the HTTP endpoints that rules may call, and the request for one call.

use bytes::Bytes;
use http::Uri;
use http::header::{CONTENT_TYPE, HeaderValue, USER_AGENT};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_aws::arn;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::Millis;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::connections::{self, Connection};
use crate::access::{Need, texts};
use crate::context::Context;
use crate::operation::Operation;
use crate::records::{Changes, Record, Resource};
use crate::untyped::{Request, Response, derived_id, error, items, pick, text, validation};

const RATE_DEFAULT: u64 = 300;
pub(super) const TIMES: [&str; 2] = ["CreationTime", "LastModifiedTime"];

/// Its id is its name.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Destination {
    shown: Value,
    /// When its rate limit allows the next call.
    next_slot: Millis,
}

impl Resource for Destination {
    const KIND: &'static str = "events:api-destination";
}

impl Destination {
    /// When the next call may be made.
    pub(crate) fn reserve_slot(&mut self, now: Millis) -> Millis {
        // A slot that far ahead was reserved by a wrong clock.
        let slot = if self.next_slot.since_ms(now) > 3_600_000 {
            now
        } else {
            self.next_slot.max(now)
        };
        self.next_slot = slot.plus_ms(
            1000 / self.shown["InvocationRateLimitPerSecond"]
                .as_u64()
                .unwrap_or(RATE_DEFAULT)
                .max(1),
        );
        slot
    }

    /// `parameters` are a target's `HttpParameters`.
    pub(crate) fn request(
        &self,
        cx: &Context<'_>,
        parameters: &Value,
        body: &str,
    ) -> Result<http::Request<Bytes>, Exception> {
        let pairs = |member: &str| parameters[member].as_object().into_iter().flatten();
        let mut values = items(&parameters["PathParameterValues"]).iter().chain(
            ["HeaderParameters", "QueryStringParameters"]
                .into_iter()
                .flat_map(pairs)
                .map(|(_, value)| value),
        );
        if values.any(|value| text(value).starts_with("$.")) {
            return Err(Exception::unsupported("A JSON path in HttpParameters"));
        }
        let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let mut url = text(&self.shown["InvocationEndpoint"]).to_owned();
        for value in items(&parameters["PathParameterValues"]) {
            let path_at = url
                .match_indices('/')
                .nth(2)
                .map_or(url.len(), |(at, _)| at);
            let star = url[path_at..].find('*').ok_or_else(|| {
                validation("There are more PathParameterValues than * in the path of the endpoint.")
            })?;
            url.replace_range(path_at + star..=path_at + star, &encode(text(value)));
        }
        for (name, value) in pairs("QueryStringParameters") {
            url = format!(
                "{url}{}{}={}",
                if url.contains('?') { '&' } else { '?' },
                encode(name),
                encode(text(value))
            );
        }
        let uri = url.parse::<Uri>().ok().filter(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri
                    .authority()
                    .is_some_and(|host| !host.as_str().contains('@'))
        });
        let uri = uri.ok_or_else(|| {
            validation("InvocationEndpoint must be an http or https URL without a user name.")
        })?;
        let method = text(&self.shown["HttpMethod"]);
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
        let headers = request.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/json; charset=utf-8"),
        );
        headers.insert(
            USER_AGENT,
            HeaderValue::from_static("Quorate/EventBridge/ApiDestinations"),
        );
        let own = pairs("HeaderParameters")
            .map(|(name, value)| connections::header(name, text(value)))
            .collect::<Result<Vec<_>, _>>()?;
        for (name, value) in own
            .into_iter()
            .chain(connections::headers(cx, &self.connection(cx)?)?)
        {
            headers.insert(name, value);
        }
        Ok(request)
    }

    fn connection(&self, cx: &Context<'_>) -> Result<Record<Connection>, Exception> {
        let arn = text(&self.shown["ConnectionArn"]);
        find::<Connection>(cx, name_in(arn))
            .ok()
            .filter(|one| one.data.shown["ConnectionArn"] == arn)
            .ok_or_else(|| not_found(arn))
    }

    fn render(self, cx: &Context<'_>) -> Value {
        let state = if self.connection(cx).is_ok() {
            "ACTIVE"
        } else {
            "INACTIVE"
        };
        let mut shown = self.shown;
        shown["ApiDestinationState"] = state.into();
        shown
    }
}

/// In `...:TYPE/NAME/ID`.
fn name_in(arn: &str) -> &str {
    arn.split('/').nth(1).unwrap_or_default()
}

/// The ARN of a destination or a connection as policies name it, which is without its id.
pub(crate) fn in_policies(cx: &Context<'_>, kind: &str, arn: &str) -> String {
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
    let stored = Record::<Destination>::get(cx.state, texts(input, "Name").next()?);
    let is_kept = |member| {
        texts(input, member).all(|given| {
            stored
                .as_ref()
                .is_some_and(|it| it.data.shown[member] == given)
        })
    };
    // AWS asks nothing of an update. One that sends the credentials elsewhere needs them here.
    if operation.name == "UpdateApiDestination"
        && is_kept("ConnectionArn")
        && is_kept("InvocationEndpoint")
    {
        return None;
    }
    let arn = texts(input, "ConnectionArn")
        .next()
        .or_else(|| stored.as_ref()?.data.shown["ConnectionArn"].as_str())?;
    Some(Need::new(
        operation.action(),
        in_policies(cx, "connection", arn),
    ))
}

fn not_found(what: &str) -> Exception {
    Exception::new(Kind::ResourceNotFound, format!("{what} does not exist."))
}

/// A destination or a connection.
pub(super) fn find<T: Resource>(cx: &Context<'_>, name: &str) -> Result<Record<T>, Exception> {
    Record::get(cx.state, name).ok_or_else(|| {
        not_found(&format!(
            "The {} {name}",
            T::KIND.trim_start_matches("events:")
        ))
    })
}

/// A destination or a connection that the request names, from an object with its name, its ARN and its creation time.
pub(super) fn new_record<T: Resource>(
    cx: &Context<'_>,
    request: &Request,
    arn_member: &str,
    make: impl FnOnce(Value) -> T,
) -> Result<Record<T>, Exception> {
    let (name, kind) = (
        text(request.get("Name")),
        T::KIND.trim_start_matches("events:"),
    );
    if find::<T>(cx, name).is_ok() {
        return Err(error(
            "ResourceAlreadyExistsException",
            format!("The {kind} {name} already exists."),
        ));
    }
    if cx.state.table().count(T::KIND) >= crate::quotas::limit(cx.state, T::KIND) {
        return Err(error(
            "LimitExceededException",
            format!(
                "An account can have at most {} of the type {kind}.",
                crate::quotas::limit(cx.state, T::KIND)
            ),
        ));
    }
    let arn = arn::regional(
        cx.arn_scope,
        super::NAME,
        &format!("{kind}/{name}/{}", derived_id("id", cx.request)),
    );
    Ok(Record::new(
        name,
        make(json!({"Name": name, arn_member: arn, "CreationTime": cx.now.as_epoch_seconds()})),
    ))
}

pub(crate) fn with_arn(cx: &Context<'_>, arn: &str) -> Result<Record<Destination>, Exception> {
    find::<Destination>(cx, name_in(arn))
        .ok()
        .filter(|one| one.data.shown["ApiDestinationArn"] == arn)
        .ok_or_else(|| not_found(arn))
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let destination = new_record(cx, request, "ApiDestinationArn", |mut shown| {
        shown["InvocationRateLimitPerSecond"] = RATE_DEFAULT.into();
        Destination {
            shown,
            ..Destination::default()
        }
    })?;
    save(cx, request, destination, changes)
}

pub(super) fn update(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    save(cx, request, find(cx, text(request.get("Name")))?, changes)
}

fn save(
    cx: &Context<'_>,
    request: &Request,
    mut destination: Record<Destination>,
    changes: &mut Changes,
) -> Response {
    let members = [
        "Description",
        "ConnectionArn",
        "InvocationEndpoint",
        "HttpMethod",
        "InvocationRateLimitPerSecond",
    ];
    for member in members
        .into_iter()
        .filter(|member| !request.get(member).is_null())
    {
        destination.data.shown[member] = request.get(member).clone();
    }
    destination.data.shown["LastModifiedTime"] = cx.now.as_epoch_seconds().into();
    destination.data.request(cx, &Value::Null, "")?;
    changes.put(&destination);
    Ok(pick(
        &destination.data.render(cx),
        &[["ApiDestinationArn", "ApiDestinationState"], TIMES].concat(),
    ))
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    changes.delete(&find::<Destination>(cx, text(request.get("Name")))?);
    Ok(json!({}))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    Ok(find::<Destination>(cx, text(request.get("Name")))?
        .data
        .render(cx))
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let connection = request.text("ConnectionArn");
    let found = Record::<Destination>::list(cx.state, text(request.get("NamePrefix")))
        .filter(|one| connection.is_none_or(|arn| one.data.shown["ConnectionArn"] == arn));
    let page = paging.page(Order::Ascending, found, |one| one.id().to_owned())?;
    let summaries = page.items.into_iter().map(|one| {
        let mut shown = one.data.render(cx);
        shown["Description"] = Value::Null;
        shown
    });
    Ok(json!({"ApiDestinations": summaries.collect::<Vec<_>>(), "NextToken": page.next_token}))
}
