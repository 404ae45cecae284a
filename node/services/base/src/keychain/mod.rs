//! The deployment's root keys, and the keys derived from them. Every node has the same key file of 32-byte keys. A rotation adds a key.
//!
//! To *seal* is to encrypt and authenticate, and to *open* is to verify and decrypt. Sealed values may appear in the Raft log, in
//! snapshots and on the network, because they cannot be read without the key file.
//!
//! The cipher is XChaCha20-Poly1305 (RFC 8439, with the nonce of draft-irtf-cfrg-xchacha). Its 24-byte nonce is long enough to be
//! chosen at random indefinitely.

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
pub use self::stream::{Encryptor, FileKey, decrypted, decrypted_with};

/// The length of a root key, and of a derived key.
pub const KEY_BYTES: usize = 32;
/// The length of the nonce that precedes each ciphertext.
pub const NONCE_BYTES: usize = 24;
/// Hexadecimal digits by which people compare two key files.
const FINGERPRINT_DIGITS: usize = 16;

/// Decryption failed: the value was sealed with another key file, or is damaged.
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

/// The part of a keychain that a rotation changes.
struct Ring {
    /// In the order of the file.
    keys: Vec<Arc<Key>>,
    /// The key that seals new values. Callers' tokens are accepted only with this key.
    current: Arc<Key>,
}

/// The keys of a deployment, in memory.
pub struct Keychain {
    /// The first key, which identifies the deployment.
    first: Arc<Key>,
    ring: RwLock<Ring>,
    /// Whether the node's settings define access keys, which work even if the table of access keys is empty.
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

    /// Records whether this node's settings define access keys.
    #[must_use]
    pub fn with_keys_in_settings(mut self, has_some: bool) -> Self {
        self.has_keys_in_settings = has_some;
        self
    }

    /// Whether this node's settings define access keys.
    #[must_use]
    pub fn has_keys_in_settings(&self) -> bool {
        self.has_keys_in_settings
    }

    /// The first key's fingerprint, which identifies the deployment. It reveals nothing about the key.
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

    /// The fingerprint of the current key.
    #[must_use]
    pub fn current_fingerprint(&self) -> String {
        self.current().fingerprint.clone()
    }

    /// Encrypts `text` and binds it to `name`, so that it decrypts only under that name. The nonce must never be reused.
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
    /// Fails if the value is damaged, or was sealed with another key file or name.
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

    /// Decrypts a token with any key, and also returns that key's fingerprint. Anyone with an old key file could have forged such a token.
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

    /// Derives a key for one purpose. Keys for different purposes are independent. A rotation does not change the result.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; KEY_BYTES] {
        derived(&self.first.root, purpose)
    }

    /// Derives a key for `purpose` from the current key and from each newer key, the newest last.
    #[must_use]
    pub fn derive_from_unreplaced(&self, purpose: &str) -> Vec<[u8; KEY_BYTES]> {
        let ring = self.ring.read();
        let keys = ring
            .keys
            .iter()
            .skip_while(|key| key.root != ring.current.root);
        keys.map(|key| derived(&key.root, purpose)).collect()
    }

    /// Derives a key for `purpose` from the key that sealed `token`.
    pub fn derive_for_token(&self, name: &str, token: &str, purpose: &str) -> [u8; KEY_BYTES] {
        let key = self
            .token_key(name, token)
            .map_or_else(|| self.current(), |(key, _)| key);
        derived(&key.root, purpose)
    }

    /// Derives a key for `purpose` from every key, paired with that key's fingerprint.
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
