//! Connections: the credentials of API destinations. Passwords, keys and the values of headers are stored encrypted.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue};
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::Document;
use quorate_resources::events::{self, ApiKeyAuth, AuthParameters, BasicAuth};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Encrypted, Record, Resource};
use quorate_services_base::request::{Given as _, check_size, refuse_others, validation};
use serde::{Deserialize, Serialize};

use super::named::{find, new_arn};
use super::types::*;

const AUTH_BYTES_MAX: usize = 16 << 10;
const AUTHORIZED: &str = "AUTHORIZED";

/// A stored connection. The row's id is its name.
#[derive(Serialize, Deserialize)]
pub struct Connection {
    #[serde(rename = "shown")]
    pub(super) settings: events::Connection,
    /// [`AuthParameters`] in JSON.
    auth: Option<Encrypted>,
}

impl Resource for Connection {
    const KIND: &'static str = "events:connection";
}

fn auth_of(cx: &Context<'_>, connection: &Record<Connection>) -> Result<AuthParameters, Exception> {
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
        .zip(HeaderValue::from_bytes(value.as_bytes()).ok())
        .ok_or_else(|| {
            validation(format!(
                "The header {name:?} cannot be set, or its value is invalid."
            ))
        })
}

/// The headers that the connection adds to each request.
pub(super) fn headers(
    cx: &Context<'_>,
    connection: &Record<Connection>,
) -> Result<Vec<(HeaderName, HeaderValue)>, Exception> {
    let auth = auth_of(cx, connection)?;
    let (basic, key) = (
        auth.basic_auth_parameters.unwrap_or_default(),
        auth.api_key_auth_parameters.unwrap_or_default(),
    );
    let credentials = match (
        connection.data.settings.authorization_type.as_str(),
        basic.password,
        key.api_key_value,
    ) {
        ("BASIC", Some(password), _) => header(
            "authorization",
            &format!(
                "Basic {}",
                STANDARD.encode(format!("{}:{password}", basic.username.or_empty()))
            ),
        ),
        ("API_KEY", _, Some(value)) => header(key.api_key_name.or_empty(), &value),
        ("OAUTH_CLIENT_CREDENTIALS", ..) => Err(Exception::unsupported("OAuth")),
        _ => Err(validation(
            "AuthParameters must have the parameters of the AuthorizationType.",
        )),
    };
    let others = auth
        .invocation_http_parameters
        .and_then(|one| one.header_parameters)
        .unwrap_or_default();
    others
        .iter()
        .map(|one| header(one.key.or_empty(), one.value.or_empty()))
        .chain([credentials])
        .collect()
}

/// Handles CreateConnection. The request type is shared with updates, but the model has already checked the required members.
pub(super) fn create(
    cx: &Context<'_>,
    request: UpdateConnectionRequest,
    changes: &mut Changes,
) -> Result<events::Connection, Exception> {
    let now = cx.now.as_epoch_seconds();
    let settings = events::Connection {
        name: request.name.clone(),
        connection_arn: new_arn::<Connection>(cx, &request.name)?,
        description: None,
        kms_key_identifier: None,
        connection_state: AUTHORIZED.to_owned(),
        authorization_type: String::new(),
        auth_parameters: AuthParameters::default(),
        creation_time: now,
        last_modified_time: now,
    };
    save(
        cx,
        Record::new(
            &request.name,
            Connection {
                settings,
                auth: None,
            },
        ),
        request,
        changes,
    )
}

pub(super) fn update(
    cx: &Context<'_>,
    request: UpdateConnectionRequest,
    changes: &mut Changes,
) -> Result<events::Connection, Exception> {
    save(cx, find(cx, &request.name)?, request, changes)
}

/// Applies the request and stores the connection. Omitted members keep their values.
fn save(
    cx: &Context<'_>,
    mut connection: Record<Connection>,
    request: UpdateConnectionRequest,
    changes: &mut Changes,
) -> Result<events::Connection, Exception> {
    let mut auth = auth_of(cx, &connection)?;
    merge(&mut auth, request.auth_parameters.unwrap_or_default())?;
    check_size("AuthParameters", &auth, AUTH_BYTES_MAX)?;
    connection.data.auth = Some(Encrypted::new(
        cx.keychain,
        &connection.key,
        Document::of(&auth).text(),
    ));
    let settings = &mut connection.data.settings;
    settings.description = request.description.or(settings.description.take());
    settings.kms_key_identifier = request
        .kms_key_identifier
        .or(settings.kms_key_identifier.take())
        .filter(|id| !id.is_empty());
    if let Some(kind) = request.authorization_type {
        settings.authorization_type = kind;
    }
    settings.auth_parameters = without_secrets(auth, settings.authorization_type == "BASIC");
    settings.last_modified_time = cx.now.as_epoch_seconds();
    headers(cx, &connection)?;
    changes.put(&connection);
    Ok(connection.data.settings)
}

fn merge(auth: &mut AuthParameters, given: AuthParameters) -> Result<(), Exception> {
    refuse_others(&given.others)?;
    if let Some(new) = given.basic_auth_parameters {
        let old = auth.basic_auth_parameters.take().unwrap_or_default();
        auth.basic_auth_parameters = Some(BasicAuth {
            username: new.username.or(old.username),
            password: new.password.or(old.password),
        });
    }
    if let Some(new) = given.api_key_auth_parameters {
        let old = auth.api_key_auth_parameters.take().unwrap_or_default();
        auth.api_key_auth_parameters = Some(ApiKeyAuth {
            api_key_name: new.api_key_name.or(old.api_key_name),
            api_key_value: new.api_key_value.or(old.api_key_value),
        });
    }
    if let Some(new) = given
        .invocation_http_parameters
        .filter(|new| *new != Default::default())
    {
        refuse_others(&new.others)?;
        let kept = auth.invocation_http_parameters.get_or_insert_default();
        kept.header_parameters = new.header_parameters.or(kept.header_parameters.take());
        kept.others.extend(new.others);
    }
    Ok(())
}

fn without_secrets(auth: AuthParameters, is_basic: bool) -> AuthParameters {
    let mut parameters = auth.invocation_http_parameters;
    let headers = parameters
        .iter_mut()
        .flat_map(|one| one.header_parameters.get_or_insert_default());
    headers
        .filter(|one| one.is_value_secret != Some(false))
        .for_each(|one| one.value = None);
    AuthParameters {
        basic_auth_parameters: is_basic.then(|| BasicAuth {
            password: None,
            ..auth.basic_auth_parameters.unwrap_or_default()
        }),
        api_key_auth_parameters: (!is_basic).then(|| ApiKeyAuth {
            api_key_value: None,
            ..auth.api_key_auth_parameters.unwrap_or_default()
        }),
        invocation_http_parameters: parameters,
        ..AuthParameters::default()
    }
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DescribeConnectionRequest,
    changes: &mut Changes,
) -> Result<events::Connection, Exception> {
    let connection = find::<Connection>(cx, &request.name)?;
    changes.delete(&connection);
    Ok(connection.data.settings)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Described {
    #[serde(flatten)]
    settings: events::Connection,
    /// A placeholder for policies that name the secret. The credentials are in the connection's row, and not in Secrets Manager.
    secret_arn: String,
    last_authorized_time: f64,
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeConnectionRequest,
) -> Result<Described, Exception> {
    let settings = find::<Connection>(cx, &request.name)?.data.settings;
    let secret = format!(
        "secret:events!{}",
        settings
            .connection_arn
            .rsplit(':')
            .next()
            .unwrap_or_default()
    );
    Ok(Described {
        secret_arn: quorate_aws::arn::regional(cx.arn_scope, "secretsmanager", &secret),
        last_authorized_time: settings.last_modified_time,
        settings,
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListConnectionsRequest,
    paging: &Paging,
) -> Result<ListConnectionsResponse, Exception> {
    let is_wanted = request
        .connection_state
        .given()
        .is_none_or(|state| state == AUTHORIZED);
    let found =
        Record::<Connection>::list(cx.state, request.name_prefix.or_empty()).filter(|_| is_wanted);
    let page = paging.page(
        Order::Ascending,
        found.map(|one| one.data.settings),
        |one| one.name.clone(),
    )?;
    Ok(ListConnectionsResponse {
        connections: page.items,
        next_token: page.next_token,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_value_may_contain_utf8_but_no_line_break() {
        let (_, value) = header("x-city", "Zürich").unwrap();
        assert_eq!(value.as_bytes(), "Zürich".as_bytes());
        assert!(header("x-city", "a\r\nb: c").is_err());
    }
}
