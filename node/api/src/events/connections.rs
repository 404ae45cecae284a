//! Connections: the credentials of API destinations. Passwords, keys and the values of headers are stored encrypted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::destinations::{TIMES, find, new_record};
use crate::context::Context;
use crate::records::{Changes, Encrypted, Record, Resource};
use crate::untyped::{
    Request, Response, check_size, items, items_mut, pick, refuse_others, text, validation,
};

const AUTH_BYTES_MAX: usize = 16 << 10;

/// Its id is its name.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Connection {
    /// Without secrets.
    pub(super) shown: Value,
    /// `AuthParameters` in JSON.
    auth: Option<Encrypted>,
}

impl Resource for Connection {
    const KIND: &'static str = "events:connection";
}

fn auth_of(cx: &Context<'_>, connection: &Record<Connection>) -> Result<Value, Exception> {
    let text = connection
        .data
        .auth
        .as_ref()
        .map(|auth| auth.decrypt(cx.keychain, &connection.key))
        .transpose()?;
    Ok(text
        .and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default())
}

pub(super) fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), Exception> {
    let name_ok = HeaderName::try_from(name).ok().filter(|name| {
        !matches!(
            name.as_str(),
            "host" | "content-length" | "transfer-encoding" | "connection" | "upgrade"
        )
    });
    name_ok
        .zip(HeaderValue::try_from(value).ok())
        .ok_or_else(|| {
            validation(format!(
                "The header {name:?} cannot be set, or its value is invalid."
            ))
        })
}

/// What it adds to each request.
pub(super) fn headers(
    cx: &Context<'_>,
    connection: &Record<Connection>,
) -> Result<Vec<(HeaderName, HeaderValue)>, Exception> {
    let auth = auth_of(cx, connection)?;
    let (basic, key) = (&auth["BasicAuthParameters"], &auth["ApiKeyAuthParameters"]);
    let credentials = match (
        text(&connection.data.shown["AuthorizationType"]),
        basic["Password"].as_str(),
        key["ApiKeyValue"].as_str(),
    ) {
        ("BASIC", Some(password), _) => header(
            "authorization",
            &format!(
                "Basic {}",
                STANDARD.encode(format!("{}:{password}", text(&basic["Username"])))
            ),
        ),
        ("API_KEY", _, Some(value)) => header(text(&key["ApiKeyName"]), value),
        ("OAUTH_CLIENT_CREDENTIALS", ..) => Err(Exception::unsupported("OAuth")),
        _ => Err(validation(
            "AuthParameters must have the parameters of the AuthorizationType.",
        )),
    };
    let others = items(&auth["InvocationHttpParameters"]["HeaderParameters"])
        .iter()
        .map(|one| header(text(&one["Key"]), text(&one["Value"])));
    others.chain([credentials]).collect()
}

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let connection = new_record(cx, request, "ConnectionArn", |mut shown| {
        shown["ConnectionState"] = "AUTHORIZED".into();
        Connection { shown, auth: None }
    })?;
    save(cx, request, connection, changes)
}

pub(super) fn update(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    save(cx, request, find(cx, text(request.get("Name")))?, changes)
}

/// What the request leaves out stays.
fn save(
    cx: &Context<'_>,
    request: &Request,
    mut connection: Record<Connection>,
    changes: &mut Changes,
) -> Response {
    let (mut auth, given) = (auth_of(cx, &connection)?, request.get("AuthParameters"));
    refuse_others(
        given,
        &[
            "BasicAuthParameters",
            "ApiKeyAuthParameters",
            "InvocationHttpParameters",
        ],
    )?;
    refuse_others(&given["InvocationHttpParameters"], &["HeaderParameters"])?;
    for (group, members) in given.as_object().into_iter().flatten() {
        for (name, value) in members.as_object().into_iter().flatten() {
            auth[group][name] = value.clone();
        }
    }
    check_size("AuthParameters", &auth, AUTH_BYTES_MAX)?;
    connection.data.auth = Some(Encrypted::new(
        cx.keychain,
        &connection.key,
        &auth.to_string(),
    ));
    let shown = &mut connection.data.shown;
    for member in ["Description", "AuthorizationType"]
        .into_iter()
        .filter(|member| !request.get(member).is_null())
    {
        shown[member] = request.get(member).clone();
    }
    shown["AuthParameters"] = without_secrets(auth, shown["AuthorizationType"] == "BASIC");
    shown["LastModifiedTime"] = cx.now.as_epoch_seconds().into();
    headers(cx, &connection)?;
    changes.put(&connection);
    Ok(summary(&connection, &[]))
}

fn without_secrets(mut auth: Value, is_basic: bool) -> Value {
    let mut shown = if is_basic {
        json!({"BasicAuthParameters": pick(&auth["BasicAuthParameters"], &["Username"])})
    } else {
        json!({"ApiKeyAuthParameters": pick(&auth["ApiKeyAuthParameters"], &["ApiKeyName"])})
    };
    let mut parameters = auth["InvocationHttpParameters"].take();
    if !parameters.is_null() {
        let secret = items_mut(&mut parameters["HeaderParameters"])
            .iter_mut()
            .filter(|one| one["IsValueSecret"] != false);
        secret.for_each(|one| one["Value"] = Value::Null);
    }
    shown["InvocationHttpParameters"] = parameters;
    shown
}

fn summary(connection: &Record<Connection>, more: &[&str]) -> Value {
    pick(
        &connection.data.shown,
        &[&["ConnectionArn", "ConnectionState"], &TIMES[..], more].concat(),
    )
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let connection = find(cx, text(request.get("Name")))?;
    changes.delete(&connection);
    Ok(summary(&connection, &[]))
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    Ok(find::<Connection>(cx, text(request.get("Name")))?
        .data
        .shown)
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let is_wanted = request
        .text("ConnectionState")
        .is_none_or(|state| state == "AUTHORIZED");
    let found =
        Record::<Connection>::list(cx.state, text(request.get("NamePrefix"))).filter(|_| is_wanted);
    let page = paging.page(Order::Ascending, found, |one| one.id().to_owned())?;
    Ok(
        json!({"Connections": page.items.iter().map(|one| summary(one, &["Name", "AuthorizationType"])).collect::<Vec<_>>(), "NextToken": page.next_token}),
    )
}
