//! Verifies the tokens of OpenID Connect providers: signature, issuer, audience and times.

use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, Validation};
use quorate_aws::exception::Exception;
use quorate_aws::policy::{GOOGLE, Keys};
use quorate_core::{Millis, State};
use quorate_services_base::identity::provider::Provider;
use quorate_services_base::records::Record;
use quorate_services_base::request::error;
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The maximum size of a key set, or of any other document from a provider.
pub const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// The maximum number of keys in a key set, as in IAM.
const KEYS_MAX: usize = 100;
/// Limits the claim `sub`, because it is embedded in the session token.
const SUBJECT_BYTES_MAX: usize = 1024;
/// The maximum number of values in the claims `amr` and `aud` together.
const SESSION_VALUES_MAX: usize = 32;
/// How far the provider's clock may differ.
const CLOCK_SKEW_S: f64 = 30.0;
/// 2048 bits in base64.
const MODULUS_CHARS_MIN: usize = 342;
/// Limits the path of a nested claim, because each of its condition keys repeats the path.
const PATH_BYTES_MAX: usize = 1024;
/// The event that marks a logout token (OpenID Connect Back-Channel Logout, section 2.4).
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

fn invalid(why: impl Into<String>) -> Exception {
    error("InvalidIdentityTokenException", why)
}

/// The public signing keys of a JSON Web Key Set.
pub struct KeySet(Vec<(Jwk, DecodingKey)>);

impl KeySet {
    /// Parses a key set. Keys of unsupported types are ignored, as RFC 7517 recommends.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(bytes)
            .map_err(|_| "it is not a JSON object with a list of keys")?;
        if document.keys.len() > KEYS_MAX || bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(format!(
                "it has more than {KEYS_MAX} keys or {DOCUMENT_BYTES_MAX} bytes"
            ));
        }
        let usable = |key: Value| {
            let key: Jwk = serde_json::from_value(key).ok()?;
            let is_strong = match &key.algorithm {
                AlgorithmParameters::RSA(rsa) => rsa.n.len() >= MODULUS_CHARS_MIN,
                other => matches!(other, AlgorithmParameters::EllipticCurve(_)),
            };
            let decoding = DecodingKey::from_jwk(&key).ok()?;
            (is_strong
                && matches!(
                    key.common.public_key_use,
                    None | Some(PublicKeyUse::Signature)
                ))
            .then_some((key, decoding))
        };
        let keys: Vec<_> = document.keys.into_iter().filter_map(usable).collect();
        if keys.is_empty() {
            return Err(
                "it has no signing key of type EC, or RSA with at least 2048 bits".to_owned(),
            );
        }
        Ok(Self(keys))
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The key set as JSON, without any private key material that the input had.
    pub fn public_text(&self) -> String {
        json!({"keys": Vec::from_iter(self.0.iter().map(|(key, _)| key))}).to_string()
    }
}

/// A token that names a known provider. Nothing in it is trusted yet.
pub struct UnverifiedToken {
    text: String,
    header: Header,
    /// Its issuer.
    pub provider: Record<Provider>,
}

/// The claims of a valid token.
pub struct Claims {
    pub(super) provider: Record<Provider>,
    /// The claim `sub`.
    pub subject: String,
    pub(super) audience: String,
    /// The claim `email`, if the provider has not verified it. It can exclude a user, but never admits one.
    pub(super) unverified_email: Option<String>,
    all: Map<String, Value>,
}

impl UnverifiedToken {
    /// Parses a JWT and finds its provider. Rejects the algorithm `none` and symmetric algorithms.
    pub fn parse(state: &State, text: &str) -> Result<Self, Exception> {
        let text = text.trim();
        let decoded = jsonwebtoken::dangerous::insecure_decode::<Map<String, Value>>(text).ok();
        let decoded = decoded.filter(|it| {
            matches!(
                it.header.alg.family(),
                AlgorithmFamily::Rsa | AlgorithmFamily::Ec
            ) && it.header.crit.is_none()
        });
        let decoded = decoded.ok_or_else(|| {
            invalid(
                "The ID Token provided is not a valid JWT. It must be signed with RSA or ECDSA.",
            )
        })?;
        if is_event(&decoded.header, &decoded.claims) {
            return Err(invalid(
                "The token reports a logout or another event. Send an ID token.",
            ));
        }
        let issuer = decoded
            .claims
            .get("iss")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let provider = issuer
            .strip_prefix("https://")
            .or((issuer == GOOGLE).then_some(issuer))
            .and_then(|id| Record::get(state, id));
        let provider = provider.ok_or_else(|| {
            invalid(format!(
                "No OpenIDConnect provider found in your account for {issuer:.255}"
            ))
        })?;
        Ok(Self {
            text: text.to_owned(),
            header: decoded.header,
            provider,
        })
    }

    /// Whether one of the keys has signed it. If not, the provider may have rotated them.
    #[must_use]
    pub fn is_signed_by(&self, keys: &KeySet) -> bool {
        self.signed_claims(keys).is_some()
    }

    fn signed_claims(&self, keys: &KeySet) -> Option<Map<String, Value>> {
        let Header { alg, kid, .. } = &self.header;
        // Times are validated separately, because the library would read the machine's clock.
        let mut validation = Validation::new(*alg);
        (
            validation.validate_exp,
            validation.validate_nbf,
            validation.validate_aud,
        ) = (false, false, false);
        validation.required_spec_claims.clear();
        let fits = |(key, decoding): &&(Jwk, DecodingKey)| {
            let is_for_algorithm = key.common.key_algorithm.is_none_or(|own| {
                own.to_string()
                    .parse::<Algorithm>()
                    .is_ok_and(|own| own == *alg)
            });
            decoding.family() == alg.family()
                && is_for_algorithm
                && (kid.is_none() || key.common.key_id.is_none() || key.common.key_id == *kid)
        };
        keys.0.iter().filter(fits).find_map(|(_, key)| {
            Some(
                jsonwebtoken::decode(&self.text, key, &validation)
                    .ok()?
                    .claims,
            )
        })
    }

    /// Verifies the signature with the provider's `keys`, and then validates the claims.
    pub fn verify(self, keys: &KeySet, now: Millis) -> Result<Claims, Exception> {
        let all = self.signed_claims(keys).ok_or_else(|| {
            invalid("Couldn't verify the token's signature with any key of its provider.")
        })?;
        check_times(&all, now)?;
        check_audience_types(&all)?;
        let subject = all
            .get("sub")
            .and_then(Value::as_str)
            .filter(|it| (1..=SUBJECT_BYTES_MAX).contains(&it.len()))
            .ok_or_else(|| {
                invalid(format!(
                    "Missing a required claim: sub, of at most {SUBJECT_BYTES_MAX} bytes"
                ))
            })?;
        let mut claims = Claims {
            provider: self.provider,
            subject: subject.to_owned(),
            audience: String::new(),
            unverified_email: None,
            all,
        };
        claims.check_session_claims()?;
        // Users can often choose their e-mail address, so it must be verified. `xms_edov` is Microsoft Entra's claim for that.
        if ["email_verified", "xms_edov"]
            .iter()
            .all(|name| claims.get(name) != ["true"])
        {
            claims.unverified_email = claims.get("email").pop();
            claims
                .all
                .retain(|name, _| !name.eq_ignore_ascii_case("email"));
        }
        // As in IAM, the authorized party stands for the audience.
        let audiences = claims.get(if claims.all.contains_key("azp") {
            "azp"
        } else {
            "aud"
        });
        claims.audience = audiences
            .iter()
            .find(|it| claims.provider.data.client_ids.contains(it))
            .cloned()
            .ok_or_else(|| {
                invalid(format!(
                    "Incorrect token audience: [{:.255}] has none of the provider's client ids",
                    audiences.join(", ")
                ))
            })?;
        match claims
            .all
            .keys()
            .find(|name| name.starts_with("https://aws.amazon.com/"))
        {
            Some(name) => Err(Exception::unsupported(&format!("The claim {name:.128}"))),
            None => Ok(claims),
        }
    }
}

/// Validates the types of `aud` and `azp`. A token needs `aud` even if it has `azp` (OpenID Connect Core, section 2).
fn check_audience_types(all: &Map<String, Value>) -> Result<(), Exception> {
    let has_audience = match all.get("aud") {
        Some(Value::Array(items)) => !items.is_empty() && items.iter().all(Value::is_string),
        other => other.is_some_and(Value::is_string),
    };
    if !has_audience {
        return Err(invalid(
            "Missing a required claim: aud, as a string or a list of strings",
        ));
    }
    if all.get("azp").is_some_and(|it| !it.is_string()) {
        return Err(invalid("The claim azp must be a string."));
    }
    Ok(())
}

/// Validates the claims `exp`, `nbf` and `iat`.
fn check_times(all: &Map<String, Value>, now: Millis) -> Result<(), Exception> {
    let now_s = now.as_epoch_seconds();
    let time = |name: &str| all.get(name).map(Value::as_f64);
    let expires_s = time("exp")
        .flatten()
        .ok_or_else(|| invalid("Missing a required claim: exp"))?;
    if now_s >= expires_s + CLOCK_SKEW_S {
        return Err(error(
            "ExpiredTokenException",
            format!(
                "Token expired: current date/time {now_s:.0} must be before the expiration date/time {expires_s:.0}"
            ),
        ));
    }
    if !all.contains_key("iat") {
        return Err(invalid("Missing a required claim: iat"));
    }
    if ["nbf", "iat"]
        .into_iter()
        .filter_map(time)
        .any(|at| at.is_none_or(|at| at > now_s + CLOCK_SKEW_S))
    {
        return Err(invalid(
            "The token is not valid yet. Check the clocks of the provider and of the nodes.",
        ));
    }
    Ok(())
}

/// Whether a token is a security event token (RFC 8417), which a provider signs with the same keys as its ID tokens.
fn is_event(header: &Header, claims: &Map<String, Value>) -> bool {
    let media_type = header
        .typ
        .as_deref()
        .unwrap_or_default()
        .to_ascii_lowercase();
    matches!(
        media_type.trim_start_matches("application/"),
        "logout+jwt" | "secevent+jwt"
    ) || claims
        .get("events")
        .is_some_and(|it| it.get(LOGOUT_EVENT).is_some())
}

/// The strings, numbers and booleans of a value or a list.
fn texts(value: &Value) -> Vec<String> {
    let items = value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice);
    let text = |item: &Value| match item {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(item.to_string()),
        _ => None,
    };
    items.iter().filter_map(text).collect()
}

impl Claims {
    /// Limits the claims `amr` and `aud`, which are embedded in the session token as `sub` is.
    fn check_session_claims(&self) -> Result<(), Exception> {
        let values = [self.get("amr"), self.get("aud")].concat();
        if values.len() > SESSION_VALUES_MAX || values.concat().len() > SUBJECT_BYTES_MAX {
            return Err(invalid(format!(
                "The claims amr and aud may together have {SESSION_VALUES_MAX} values and {SUBJECT_BYTES_MAX} bytes."
            )));
        }
        Ok(())
    }

    /// The strings, numbers and booleans of a claim. A name such as `realm_access.roles` can lead into an object.
    #[must_use]
    pub fn get(&self, name: &str) -> Vec<String> {
        let nested = || {
            let mut path = name.split('.');
            let first = self.all.get(path.next()?)?;
            path.try_fold(first, |value, member| value.get(member))
        };
        self.all
            .get(name)
            .or_else(nested)
            .map(texts)
            .unwrap_or_default()
    }

    /// Whether the provider left a claim's values out of the token, as Microsoft Entra does for a user with over 200 groups.
    /// `_claim_names` lists such claims (OpenID Connect Core, section 5.6.2). Like a condition key, `name` ignores case.
    pub(super) fn is_withheld(&self, name: &str) -> bool {
        let path = format!("{}.", name.to_ascii_lowercase());
        let covers = |claim: &String| path.starts_with(&format!("{}.", claim.to_ascii_lowercase()));
        let listed = self.all.get("_claim_names").and_then(Value::as_object);
        let is_elsewhere = listed.is_some_and(|claims| claims.keys().any(covers))
            || name.eq_ignore_ascii_case("groups") && self.get("hasgroups") == ["true"];
        is_elsewhere && self.get(name).is_empty()
    }

    /// Adds the condition keys for the members of an object. `prefix` is empty, or the object's path followed by a dot.
    fn add_keys(&self, prefix: &str, members: &Map<String, Value>, keys: &mut Keys) {
        for (name, value) in members {
            let path = format!("{prefix}{name}");
            // Keys ignore case, so `SUB` must not add a value to `sub`.
            let lower = name.to_ascii_lowercase();
            let is_hidden = if prefix.is_empty() {
                ["aud", "oaud", "iss"].contains(&&*lower)
            } else {
                path.len() > PATH_BYTES_MAX || self.all.contains_key(&path)
            };
            if is_hidden || lower != *name && members.contains_key(&lower) {
                continue;
            }
            if let Value::Object(inner) = value {
                self.add_keys(&format!("{path}."), inner, keys);
            }
            for text in texts(value) {
                keys.add(format!("{}:{path}", self.provider.id()), text);
            }
        }
    }

    /// The condition keys `PROVIDER:CLAIM`, for each claim except `iss`. A nested claim is named by its path.
    pub(super) fn condition_keys(&self) -> Keys {
        let id = self.provider.id();
        let mut keys = Keys::default();
        self.add_keys("", &self.all, &mut keys);
        keys.add(format!("{id}:aud"), &self.audience);
        self.get("aud")
            .into_iter()
            .for_each(|value| keys.add(format!("{id}:oaud"), value));
        keys
    }
}
