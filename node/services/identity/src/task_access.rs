//! How an application in a task reaches this cluster's services and those of AWS, with no key in its definition.
//!
//! Tasks can get the endpoints of the cluster's services as variables. The cluster can also be an OpenID Connect issuer, whose
//! tokens AWS exchanges for the credentials of an AWS role.

use jsonwebtoken::jwk::{Jwk, PublicKeyUse, ThumbprintHash};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::restoration::Mode;
use quorate_core::state::Task;
use quorate_core::table::RowKey;
use quorate_operations::admin;
use quorate_operations::admin::ConfigureTaskAccess;
use quorate_pki::PrivateKey;
use quorate_services_base::context::Context;
use quorate_services_base::entropy;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Encrypted, Record, Resource};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::iam::task_roles::TaskRoles;

const ID: &str = "cluster";
/// The path of the discovery document below the issuer's URL.
pub const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// The path of the key set below the issuer's URL.
pub const KEYS_PATH: &str = "/.well-known/jwks.json";
/// The audience that AWS's guides use for STS.
const AUDIENCE: &str = "sts.amazonaws.com";
const TOKEN_LIFETIME_S: u64 = 3600;
/// IAM's limit for the URL of a provider.
const URL_BYTES_MAX: usize = 255;

/// The settings of a cluster. Without this row, both features are off.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskAccess {
    /// Tasks with a role get the endpoints of the cluster's services.
    pub has_endpoints: bool,
    /// Set while tasks can get identity tokens.
    pub issuer: Option<Issuer>,
}

impl Resource for TaskAccess {
    const KIND: &'static str = "quorate:task-access";
}

/// The cluster as an OpenID Connect issuer.
#[derive(Serialize, Deserialize)]
pub struct Issuer {
    url: String,
    /// The seeds of the next key, of the key that signs, and after a rotation of the previous key. All are published, so that
    /// exported documents stay valid through one rotation.
    keys: Vec<Encrypted>,
}

impl TaskAccess {
    /// The current settings.
    #[must_use]
    pub fn of(state: &State) -> Self {
        Self::record(state).data
    }

    fn record(state: &State) -> Record<Self> {
        Record::get(state, ID).unwrap_or_else(|| Record::new(ID, Self::default()))
    }

    /// Turns the endpoints on, as in a new cluster.
    pub fn put_defaults(state: &State, changes: &mut Changes) {
        let mut record = Self::record(state);
        record.data.has_endpoints = true;
        changes.put(&record);
    }
}

fn row_key() -> RowKey {
    RowKey::new(TaskAccess::KIND, ID)
}

fn new_key(keychain: &Keychain) -> Encrypted {
    Encrypted::new(keychain, &row_key(), &hex::encode(entropy::bytes::<32>()))
}

fn open_key(keychain: &Keychain, seed: &Encrypted) -> Result<(EncodingKey, Jwk), Exception> {
    let damaged = || Exception::server("The key of the OpenID Connect issuer is damaged.");
    let seed =
        hex::FromHex::from_hex(seed.decrypt(keychain, &row_key())?).map_err(|_| damaged())?;
    let key = EncodingKey::from_ec_der(&PrivateKey::from_seed(&seed).der());
    let mut public = Jwk::from_encoding_key(&key, Algorithm::ES256).map_err(|_| damaged())?;
    public.common.key_id = Some(
        public
            .thumbprint(ThumbprintHash::SHA256)
            .map_err(|_| damaged())?,
    );
    public.common.public_key_use = Some(PublicKeyUse::Signature);
    Ok((key, public))
}

impl Issuer {
    /// The discovery document.
    #[must_use]
    pub fn discovery(&self) -> Value {
        json!({
            "issuer": self.url,
            "jwks_uri": format!("{}{KEYS_PATH}", self.url),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
            "claims_supported": ["iss", "sub", "aud", "iat", "exp", "cluster", "service", "family", "role", "task"],
        })
    }

    /// The public keys, as a JSON Web Key Set.
    pub fn key_set(&self, keychain: &Keychain) -> Result<Value, Exception> {
        let keys = self.keys.iter().map(|it| Ok(open_key(keychain, it)?.1));
        Ok(json!({"keys": keys.collect::<Result<Vec<_>, Exception>>()?}))
    }
}

/// A new identity token for a task that has a role.
pub fn identity_token(
    roles: &TaskRoles<'_>,
    keychain: &Keychain,
    task: &Task,
) -> Result<String, Exception> {
    // A drill has the keys of the original cluster, and so could act with the original's AWS roles.
    if roles.state.mode() != Mode::Active {
        return Err(Exception::client(
            "A restored cluster issues no identity tokens until it has replaced the original cluster.",
        ));
    }
    let issuer = TaskAccess::of(roles.state).issuer;
    let off = || Exception::client("The cluster's OpenID Connect issuer is off.");
    let issuer = issuer.ok_or_else(off)?;
    let (key, public) = open_key(keychain, issuer.keys.get(1).ok_or_else(off)?)?;
    let role = roles.role_name(task)?;
    let (cluster, family) = (&task.cluster, &task.definition.family);
    let service = task.service.as_ref().map(|it| &it.name);
    let workload = service.map_or_else(|| format!("family:{family}"), |it| format!("service:{it}"));
    let now_s = roles.now.0 / 1000;
    let claims = quorate_resources::without_nulls(&json!({
        "iss": issuer.url,
        "sub": format!("role:{role}:cluster:{cluster}:{workload}"),
        "aud": AUDIENCE,
        "iat": now_s,
        "exp": now_s + TOKEN_LIFETIME_S,
        "cluster": cluster,
        "service": service,
        "family": family,
        "role": role,
        "task": task.id.to_string(),
    }));
    let mut header = Header::new(Algorithm::ES256);
    header.kid = public.common.key_id;
    jsonwebtoken::encode(&header, &claims, &key)
        .map_err(|error| Exception::server(format!("The token cannot be signed: {error}")))
}

/// Handles ConfigureTaskAccess.
pub fn configure(
    cx: &Context<'_>,
    request: ConfigureTaskAccess,
    changes: &mut Changes,
) -> Result<admin::TaskAccess, Exception> {
    let mut record = TaskAccess::record(cx.state);
    let settings = &mut record.data;
    settings.has_endpoints = request.endpoints.unwrap_or(settings.has_endpoints);
    settings.issuer.take_if(|_| request.remove_issuer);
    if let Some(url) = request.issuer_url {
        let keys = settings.issuer.take().map(|it| it.keys);
        settings.issuer = Some(Issuer {
            url: parse_url(&url)?,
            keys: keys.unwrap_or_else(|| vec![new_key(cx.keychain), new_key(cx.keychain)]),
        });
    }
    if request.rotate_key {
        let issuer = settings.issuer.as_mut();
        let issuer = issuer.ok_or_else(|| {
            Exception::invalid_parameter("The issuer is off, so it has no key to rotate.")
        })?;
        issuer.keys.truncate(2);
        issuer.keys.insert(0, new_key(cx.keychain));
    }
    changes.put(&record);
    shown(cx, &record.data)
}

/// Handles DescribeTaskAccess.
pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::TaskAccess, Exception> {
    shown(cx, &TaskAccess::of(cx.state))
}

fn shown(cx: &Context<'_>, settings: &TaskAccess) -> Result<admin::TaskAccess, Exception> {
    let issuer = settings.issuer.as_ref();
    Ok(admin::TaskAccess {
        endpoints: settings.has_endpoints,
        issuer_url: issuer.map(|it| it.url.clone()),
        discovery: issuer.map(Issuer::discovery),
        key_set: issuer.map(|it| it.key_set(cx.keychain)).transpose()?,
    })
}

/// OpenID Connect requires HTTPS, and forbids a query and a fragment. Plain HTTP on loopback serves tests.
fn parse_url(text: &str) -> Result<String, Exception> {
    let url = text.trim_end_matches('/');
    let is_valid = url.parse::<http::Uri>().is_ok_and(|it| {
        let is_local =
            it.scheme_str() == Some("http") && matches!(it.host(), Some("127.0.0.1" | "localhost"));
        is_local || it.scheme_str() == Some("https")
    });
    if !is_valid || url.len() > URL_BYTES_MAX || url.contains(['?', '#', '@']) {
        return Err(Exception::invalid_parameter(format!(
            "The issuer's URL must have the form https://HOST[/PATH], and at most {URL_BYTES_MAX} characters."
        )));
    }
    Ok(url.to_owned())
}
