//! The deployment's secret: 32 bytes in a key file, the same at every node, and what is made of them.
//!
//! What is sealed with it may stand in the log, in snapshots and on the wire between nodes: whoever has these and not the file can open
//! nothing. XChaCha20-Poly1305 (RFC 8439, with the nonce of draft-irtf-cfrg-xchacha): a nonce of 24 bytes may be drawn at random for ever.

mod file;
mod invited;
mod stream;
#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use hmac::{Hmac, Mac as _};
use quorate_core::state::Sealed;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::Sha256;

pub use self::file::KeyFileError;
pub use self::file::{remove_secret, write_secret};
pub use self::invited::TokenSecret;
pub use self::stream::{Encryptor, decrypted};

/// Bytes of the secret, and of what is derived from it.
const KEY_BYTES: usize = 32;
/// What stands before each ciphertext.
const NONCE_BYTES: usize = 24;
/// Hexadecimal digits by which people compare two key files.
const FINGERPRINT_DIGITS: usize = 16;

/// What was sealed with another key file, or is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("sealed with another key file, or damaged")]
pub struct NotOpened;

/// The secret of a deployment, at hand.
pub struct Keychain {
    root: [u8; KEY_BYTES],
    cipher: XChaCha20Poly1305,
    fingerprint: String,
    /// Somebody may call though the table of access keys is empty.
    has_keys_in_settings: bool,
}

impl Keychain {
    /// The keychain of this secret.
    #[must_use]
    pub fn new(root: [u8; KEY_BYTES]) -> Self {
        let cipher = derived(&root, "access keys");
        let fingerprint = hex::encode(derived(&root, "fingerprint"));
        Self {
            root,
            cipher: XChaCha20Poly1305::new(&cipher.into()),
            fingerprint: fingerprint[..FINGERPRINT_DIGITS].to_owned(),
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

    /// By this people and nodes tell key files apart; it gives nothing away.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Whether this is what the key file holds.
    #[must_use]
    pub fn holds(&self, text: &str) -> bool {
        file::parse(text) == Some(self.root)
    }

    /// Seals a text for one name, with a nonce that was never used before. It opens under that name only.
    #[must_use]
    pub fn seal(&self, name: &str, text: &str, nonce: [u8; NONCE_BYTES]) -> Sealed {
        let (msg, aad) = (text.as_bytes(), name.as_bytes());
        let sealed = self
            .cipher
            .encrypt(&XNonce::from(nonce), Payload { msg, aad });
        let sealed = sealed.expect("memory can hold what is sealed twice");
        Sealed {
            with: self.fingerprint.clone(),
            bytes: [nonce.as_slice(), &sealed].concat(),
        }
    }

    /// The text that was sealed for this name.
    ///
    /// # Errors
    /// [`NotOpened`].
    pub fn open(&self, name: &str, sealed: &Sealed) -> Result<String, NotOpened> {
        let (nonce, msg) = sealed.bytes.split_first_chunk().ok_or(NotOpened)?;
        let aad = name.as_bytes();
        let opened = self
            .cipher
            .decrypt(&XNonce::from(*nonce), Payload { msg, aad });
        let opened = opened.map_err(|_| NotOpened)?;
        String::from_utf8(opened).map_err(|_| NotOpened)
    }

    /// Encrypts `content` as a URL-safe token, which opens only under `name`.
    pub(crate) fn seal_token(&self, name: &str, content: &impl Serialize) -> String {
        let text = serde_json::to_string(content).expect("a token has only string keys");
        URL_SAFE_NO_PAD.encode(self.seal(name, &text, crate::entropy::bytes()).bytes)
    }

    /// The content of a token, if this deployment made it under `name`.
    pub(crate) fn open_token<T: DeserializeOwned>(&self, name: &str, token: &str) -> Option<T> {
        let sealed = Sealed {
            with: self.fingerprint.clone(),
            bytes: URL_SAFE_NO_PAD.decode(token).ok()?,
        };
        serde_json::from_str(&self.open(name, &sealed).ok()?).ok()
    }

    /// A key for one purpose; two purposes know nothing of each other.
    #[must_use]
    pub fn derive(&self, purpose: &str) -> [u8; KEY_BYTES] {
        derived(&self.root, purpose)
    }
}

fn derived(root: &[u8; KEY_BYTES], purpose: &str) -> [u8; KEY_BYTES] {
    let mut mac: Hmac<Sha256> =
        hmac::KeyInit::new_from_slice(root).expect("HMAC takes a key of any length");
    mac.update(b"quorate ");
    mac.update(purpose.as_bytes());
    mac.finalize().into_bytes().into()
}
