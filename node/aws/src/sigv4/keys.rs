//! Looks up access keys, in the node's settings and in the cluster's state, and derives signing keys from them.
//!
//! Deriving takes four HMACs and gives the same key all day, so derived keys are cached per access key, day, region and service.
//! An unknown key costs the same work as a known key.

use std::collections::HashMap;
use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use jiff::Timestamp;
use parking_lot::RwLock;
use quorate_resources::Millis;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::is_over;
use super::{AccessKey, CallContext, KeyFinder, Principal, is_access_key};

/// Derived keys kept per access key: two services, on the two days that a time window can touch.
const DERIVED_KEPT: usize = 4;

/// All keys that this listener knows.
pub(super) struct KeyRing {
    region: String,
    account: String,
    /// The keys from the node's settings.
    known: HashMap<String, Arc<Signer>>,
    finder: KeyFinder,
    /// Caches the keys that `finder` returned. It holds at most as many keys as the deployment has.
    found: RwLock<HashMap<String, Arc<Signer>>>,
    /// A dummy signer for unknown keys. Its signatures are discarded.
    dummy: Arc<Signer>,
}

impl KeyRing {
    /// Each of the settings' `keys` belongs to a user whose name is the key's id.
    pub(super) fn new(
        region: String,
        account: String,
        keys: &[AccessKey],
        finder: KeyFinder,
    ) -> Self {
        let signer = |id: &str, secret: &str| {
            let principal = Principal {
                arn: format!("arn:aws:iam::{account}:user/{id}"),
                account: account.clone(),
                access_key_id: id.to_owned(),
                user_id: id.to_owned(),
                context: CallContext::internal(),
            };
            Arc::new(Signer::new(secret.to_owned(), principal))
        };
        let known = keys
            .iter()
            .map(|key| (key.id.clone(), signer(&key.id, &key.secret)))
            .collect();
        let dummy = signer("", "nobody");
        Self {
            region,
            account,
            known,
            finder,
            found: RwLock::default(),
            dummy,
        }
    }

    /// The signer of a currently valid key. A cached signer is reused as long as the key's secret is unchanged.
    fn signer(&self, key_id: &str, token: Option<&str>) -> Option<Arc<Signer>> {
        if let Some(known) = self.known.get(key_id) {
            return token.is_none().then(|| Arc::clone(known));
        }
        let Some(key) = (self.finder)(key_id, token) else {
            if self.found.read().contains_key(key_id) {
                self.found.write().remove(key_id);
            }
            return None;
        };
        if token.is_some() && !self.is_good(&key.begun_by) {
            return None;
        }
        let before = self.found.read().get(key_id).cloned();
        if let Some(before) = before.filter(|signer| signer.secret == key.secret) {
            return Some(before);
        }
        let principal = Principal {
            arn: key.arn,
            account: self.account.clone(),
            context: CallContext {
                is_static: self.known.contains_key(&key.begun_by),
                session: key.session,
                ..CallContext::default()
            },
            access_key_id: key.begun_by,
            user_id: key.user_id,
        };
        let signer = Arc::new(Signer {
            expires_at: key.expires_at,
            ..Signer::new(key.secret, principal)
        });
        // Sessions are not cached, because a caller can create any number of them.
        if token.is_none() {
            let mut found = self.found.write();
            found.insert(key_id.to_owned(), Arc::clone(&signer));
        }
        Some(signer)
    }

    /// Whether the key that started a session is still valid, because a session ends with that key. `finder` checks the sessions
    /// of tasks and providers.
    fn is_good(&self, key_id: &str) -> bool {
        !is_access_key(key_id)
            || self.known.contains_key(key_id)
            || (self.finder)(key_id, None).is_some()
    }

    /// The key's principal, if `secret` is the key's secret.
    pub(super) fn owner(&self, key_id: &str, secret: &str) -> Option<Principal> {
        let known = self.signer(key_id, None);
        let expected = Sha256::digest(&known.as_ref().unwrap_or(&self.dummy).secret);
        let is_equal = bool::from(expected.as_slice().ct_eq(Sha256::digest(secret).as_slice()));
        known
            .filter(|_| is_equal)
            .map(|signer| signer.principal.clone())
    }

    pub(super) fn holder(&self, key_id: &str) -> Option<Principal> {
        Some(self.signer(key_id, None)?.principal.clone())
    }

    pub(super) fn is_valid(&self, key_id: &str, token: Option<&str>, now: Timestamp) -> bool {
        self.signer(key_id, token)
            .is_some_and(|signer| !signer.expires_at.is_some_and(|end| is_over(end, now)))
    }

    pub(super) fn region(&self) -> &str {
        &self.region
    }

    /// Computes the expected signature. If the key is known, also returns its principal and its expiry time.
    pub(super) fn sign(
        &self,
        (key_id, token): (&str, Option<&str>),
        (day, region): (&str, &str),
        service: &'static str,
        string_to_sign: &[&[u8]],
    ) -> ([u8; 32], Option<(Principal, Option<Millis>)>) {
        let known = self.signer(key_id, token);
        let mut mac = known
            .as_ref()
            .unwrap_or(&self.dummy)
            .derived(day, region, service);
        for piece in string_to_sign {
            mac.update(piece);
        }
        (
            mac.finalize().into_bytes().into(),
            known.map(|signer| (signer.principal.clone(), signer.expires_at)),
        )
    }
}

struct Signer {
    secret: String,
    principal: Principal,
    expires_at: Option<Millis>,
    /// The cached signing keys, oldest first.
    derived: RwLock<Vec<Derived>>,
}

struct Derived {
    day: String,
    region: String,
    service: &'static str,
    mac: Hmac<Sha256>,
}

impl Signer {
    fn new(secret: String, principal: Principal) -> Self {
        Self {
            secret,
            principal,
            expires_at: None,
            derived: RwLock::new(Vec::with_capacity(DERIVED_KEPT)),
        }
    }

    fn derived(&self, day: &str, region: &str, service: &'static str) -> Hmac<Sha256> {
        let is_it = |derived: &&Derived| {
            derived.service == service && derived.day == day && derived.region == region
        };
        if let Some(derived) = self.derived.read().iter().find(is_it) {
            return derived.mac.clone();
        }
        let mac = derive(&self.secret, day, region, service);
        let mut kept = self.derived.write();
        if !kept.iter().any(|derived| is_it(&derived)) {
            if kept.len() == DERIVED_KEPT {
                kept.remove(0);
            }
            kept.push(Derived {
                day: day.to_owned(),
                region: region.to_owned(),
                service,
                mac: mac.clone(),
            });
        }
        mac
    }
}

/// The signing key of a scope.
pub(super) fn derive(secret: &str, day: &str, region: &str, service: &str) -> Hmac<Sha256> {
    let mut key = keyed(format!("AWS4{secret}").as_bytes());
    for part in [day, region, service, "aws4_request"] {
        key.update(part.as_bytes());
        key = keyed(&key.finalize().into_bytes());
    }
    key
}

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes a key of any length")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sigv4::KnownKey;

    #[test]
    fn derived_keys_are_kept_but_not_without_end() {
        let key = AccessKey {
            id: "AK".into(),
            secret: "secret".into(),
        };
        let nobody: KeyFinder = Arc::new(|_, _| None);
        let ring = KeyRing::new("us-east-1".into(), "000000000000".into(), &[key], nobody);
        let sign = |day: &str| {
            ring.sign(("AK", None), (day, ring.region()), "ecs", &[b"text"])
                .0
        };
        let first = sign("20261101");
        for day in 2..20 {
            assert_ne!(sign(&format!("202611{day:02}")), first);
        }
        assert_eq!(sign("20261101"), first);
        assert_eq!(ring.known["AK"].derived.read().len(), DERIVED_KEPT);
    }

    #[test]
    fn a_key_that_is_found_signs_as_long_as_it_is_found_and_with_its_secret_of_now() {
        let secret = Arc::new(RwLock::new(Some("one".to_owned())));
        let held = Arc::clone(&secret);
        let finder: KeyFinder = Arc::new(move |id, _| {
            let secret = held.read().clone().filter(|_| id == "AKIA1")?;
            Some(KnownKey {
                secret,
                begun_by: id.to_owned(),
                arn: "arn:aws:iam::000000000000:user/ci".into(),
                user_id: "AIDACI".into(),
                expires_at: None,
                session: Default::default(),
            })
        });
        let ring = KeyRing::new("us-east-1".into(), "000000000000".into(), &[], finder);
        let sign = |id: &str| ring.sign((id, None), ("20261101", ring.region()), "ecs", &[b"text"]);
        let (first, principal) = sign("AKIA1");
        let (principal, _) = principal.expect("it is found");
        assert_eq!(principal.arn, "arn:aws:iam::000000000000:user/ci");
        assert_eq!(sign("AKIA1").0, first);
        assert_eq!(sign("AKIA2").1, None);
        *secret.write() = Some("two".to_owned());
        assert_ne!(sign("AKIA1").0, first);
        *secret.write() = None;
        assert_eq!(sign("AKIA1").1, None);
        assert!(ring.found.read().is_empty());
    }

    #[test]
    fn a_session_ends_with_the_key_that_it_was_begun_by() {
        let is_there = Arc::new(RwLock::new(true));
        let held = Arc::clone(&is_there);
        let finder: KeyFinder = Arc::new(move |id, token| {
            let is_known = token.is_some() || id == "AKIA1" && *held.read();
            is_known.then(|| KnownKey {
                secret: "s".to_owned(),
                begun_by: "AKIA1".to_owned(),
                arn: "arn:aws:sts::000000000000:assumed-role/deploy/ci".into(),
                user_id: "AROA:ci".into(),
                expires_at: None,
                session: Default::default(),
            })
        });
        let ring = KeyRing::new("us-east-1".into(), "000000000000".into(), &[], finder);
        let who = || {
            let signed = ring.sign(
                ("ASIA1", Some("t")),
                ("20261101", ring.region()),
                "ecs",
                &[b"text"],
            );
            signed.1.map(|(principal, _)| principal.access_key_id)
        };
        assert_eq!(who().as_deref(), Some("AKIA1"));
        *is_there.write() = false;
        assert_eq!(who(), None);
    }
}
