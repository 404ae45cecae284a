//! The deployment's secret: keys of 32 bytes in a key file, the same at every node, and what is made of them. A rotation adds a key.
//!
//! What is sealed with it may stand in the log, in snapshots and on the wire between nodes: whoever has these and not the file can open
//! nothing. XChaCha20-Poly1305 (RFC 8439, with the nonce of draft-irtf-cfrg-xchacha): a nonce of 24 bytes may be drawn at random for ever.

mod file;
mod invited;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac as _};
use parking_lot::RwLock;
use quorate_core::state::Sealed;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::Sha256;

pub use self::file::KeyFileError;
pub use self::file::{remove_secret, write_secret};
pub use self::invited::TokenSecret;
pub use self::stream::{Encryptor, decrypted, decrypted_with};

/// Bytes of the secret, and of what is derived from it.
pub const KEY_BYTES: usize = 32;
/// What stands before each ciphertext.
pub const NONCE_BYTES: usize = 24;
/// Hexadecimal digits by which people compare two key files.
const FINGERPRINT_DIGITS: usize = 16;

/// What was sealed with another key file, or is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sealed with another key file, or damaged")]
pub struct NotOpened;

/// One line of a key file.
struct Key {
    root: [u8; KEY_BYTES],
    cipher: XChaCha20Poly1305,
    fingerprint: String,
}

impl Key {
    fn new(root: [u8; KEY_BYTES]) -> Arc<Self> {
        let fingerprint = hex::encode(derived(&root, "fingerprint"));
        Arc::new(Self {
            root,
            cipher: XChaCha20Poly1305::new(&derived(&root, "access keys").into()),
            fingerprint: fingerprint[..FINGERPRINT_DIGITS].to_owned(),
        })
    }

    fn open(&self, name: &str, bytes: &[u8]) -> Option<String> {
        let (nonce, msg) = bytes.split_first_chunk()?;
        let payload = Payload {
            msg,
            aad: name.as_bytes(),
        };
        String::from_utf8(self.cipher.decrypt(&XNonce::from(*nonce), payload).ok()?).ok()
    }
}

/// What a rotation changes.
struct Ring {
    /// In the order of the file.
    keys: Vec<Arc<Key>>,
    /// It seals, and it alone opens the tokens that callers show.
    current: Arc<Key>,
}

/// The secret of a deployment, at hand.
pub struct Keychain {
    /// It identifies the deployment.
    first: Arc<Key>,
    ring: RwLock<Ring>,
    /// Somebody may call though the table of access keys is empty.
    has_keys_in_settings: bool,
}

impl Keychain {
    /// The keychain of this secret.
    #[must_use]
    pub fn new(root: [u8; KEY_BYTES]) -> Self {
        let first = Key::new(root);
        Self {
            ring: RwLock::new(Ring {
                keys: vec![Arc::clone(&first)],
                current: Arc::clone(&first),
            }),
            first,
            has_keys_in_settings: false,
        }
    }

    /// The same on a node whose own settings name access keys, or do not.
    #[must_use]
    pub fn with_keys_in_settings(mut self, has_some: bool) -> Self {
        self.has_keys_in_settings = has_some;
        self
    }

    /// Whether access keys stand in the settings of this node.
    #[must_use]
    pub fn has_keys_in_settings(&self) -> bool {
        self.has_keys_in_settings
    }

    /// That of the first key. By this people and nodes tell deployments apart; it gives nothing away.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.first.fingerprint
    }

    /// Whether one of its keys has this fingerprint.
    #[must_use]
    pub fn has(&self, fingerprint: &str) -> bool {
        self.key(fingerprint).is_some()
    }

    /// Whether this is the text of a key file of the same deployment.
    #[must_use]
    pub fn holds(&self, text: &str) -> bool {
        file::parse_all(text).is_some_and(|roots| roots[0] == self.first.root)
    }

    /// Seals with this key from now on. Returns whether it has the key.
    pub fn select(&self, fingerprint: &str) -> bool {
        let Some(current) = self.key(fingerprint) else {
            return false;
        };
        self.ring.write().current = current;
        true
    }

    fn key(&self, fingerprint: &str) -> Option<Arc<Key>> {
        let ring = self.ring.read();
        ring.keys
            .iter()
            .find(|key| key.fingerprint == fingerprint)
            .cloned()
    }

    fn current(&self) -> Arc<Key> {
        Arc::clone(&self.ring.read().current)
    }

    /// That of the key which seals.
    #[must_use]
    pub fn current_fingerprint(&self) -> String {
        self.current().fingerprint.clone()
    }

    /// Seals a text for one name, with a nonce that was never used before. It opens under that name only.
    #[must_use]
    pub fn seal(&self, name: &str, text: &str, nonce: [u8; NONCE_BYTES]) -> Sealed {
        let (key, msg, aad) = (self.current(), text.as_bytes(), name.as_bytes());
        let sealed = key
            .cipher
            .encrypt(&XNonce::from(nonce), Payload { msg, aad });
        let sealed = sealed.expect("memory can hold what is sealed twice");
        Sealed {
            with: key.fingerprint.clone(),
            bytes: [nonce.as_slice(), &sealed].concat(),
        }
    }

    /// The text that was sealed for this name.
    ///
    /// # Errors
    /// [`NotOpened`].
    pub fn open(&self, name: &str, sealed: &Sealed) -> Result<String, NotOpened> {
        let key = self.key(&sealed.with);
        key.as_ref()
            .unwrap_or(&self.first)
            .open(name, &sealed.bytes)
            .ok_or(NotOpened)
    }

    /// Encrypts `content` as a URL-safe token, which opens only under `name`.
    pub fn seal_token(&self, name: &str, content: &impl Serialize) -> String {
        let text = serde_json::to_string(content).expect("a token has only string keys");
        URL_SAFE_NO_PAD.encode(self.seal(name, &text, crate::entropy::bytes()).bytes)
    }

    /// The content of a token, if the key in use made it under `name`.
    pub fn open_token<T: DeserializeOwned>(&self, name: &str, token: &str) -> Option<T> {
        let bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        serde_json::from_str(&self.current().open(name, &bytes)?).ok()
    }

    /// The same with any key, and that key's fingerprint. Whoever has an old key file can have made the token.
    pub fn open_token_with_any_key<T: DeserializeOwned>(
        &self,
        name: &str,
        token: &str,
    ) -> Option<(String, T)> {
        let (key, text) = self.token_key(name, token)?;
        Some((key.fingerprint.clone(), serde_json::from_str(&text).ok()?))
    }

    /// The key that opens a token, and the token's text.
    fn token_key(&self, name: &str, token: &str) -> Option<(Arc<Key>, String)> {
        let (bytes, ring) = (URL_SAFE_NO_PAD.decode(token).ok()?, self.ring.read());
        let mut keys = ring.keys.iter().rev();
        keys.find_map(|key| Some((Arc::clone(key), key.open(name, &bytes)?)))
    }

    /// A key for one purpose; two purposes know nothing of each other. A rotation does not change it.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; KEY_BYTES] {
        derived(&self.first.root, purpose)
    }

    /// The same from the key in use and from each newer one, the newest last.
    #[must_use]
    pub fn derive_from_unreplaced(&self, purpose: &str) -> Vec<[u8; KEY_BYTES]> {
        let ring = self.ring.read();
        let keys = ring
            .keys
            .iter()
            .skip_while(|key| key.root != ring.current.root);
        keys.map(|key| derived(&key.root, purpose)).collect()
    }

    /// The same from the key that made a token.
    pub fn derive_for_token(&self, name: &str, token: &str, purpose: &str) -> [u8; KEY_BYTES] {
        let key = self
            .token_key(name, token)
            .map_or_else(|| self.current(), |(key, _)| key);
        derived(&key.root, purpose)
    }

    /// The same from each key, by its fingerprint.
    pub fn derive_from_each(&self, purpose: &str) -> Vec<(String, [u8; KEY_BYTES])> {
        let ring = self.ring.read();
        ring.keys
            .iter()
            .map(|key| (key.fingerprint.clone(), derived(&key.root, purpose)))
            .collect()
    }
}

fn derived(root: &[u8; KEY_BYTES], purpose: &str) -> [u8; KEY_BYTES] {
    let mut mac: Hmac<Sha256> =
        hmac::KeyInit::new_from_slice(root).expect("HMAC takes a key of any length");
    mac.update(b"quorate ");
    mac.update(purpose.as_bytes());
    mac.finalize().into_bytes().into()
}
