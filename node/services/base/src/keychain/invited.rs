//! Transfers the key file to an invited node, encrypted with a secret that only the node's join token contains.
//!
//! To join, the node presents a proof that is derived from the secret. The proof decrypts nothing, so an eavesdropper learns
//! neither the secret nor the key file.

use quorate_core::state::Sealed;
use sha2::{Digest as _, Sha256};

use super::{KEY_BYTES, Keychain, NONCE_BYTES, NotOpened, derived};

/// The name that the encrypted key file is bound to.
const NAME: &str = "key file";

/// The secret in one node's token.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenSecret([u8; KEY_BYTES]);

impl Keychain {
    /// The secret in the join token of `node`. Every node derives the same secret, and a node id is never reused.
    #[must_use]
    pub fn token_secret(&self, node: u64) -> TokenSecret {
        TokenSecret(derived(
            &self.current().root,
            &format!("join as node {node}"),
        ))
    }

    /// Encrypts the key file's content, so that only the holder of `token` can read it.
    #[must_use]
    pub fn sealed_for(&self, token: &TokenSecret, nonce: [u8; NONCE_BYTES]) -> Vec<u8> {
        let text = self.text();
        Self::new(token.0).seal(NAME, &text, nonce).bytes
    }
}

impl TokenSecret {
    /// Reads what [`TokenSecret::text`] wrote.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        super::file::parse(text).map(Self)
    }

    /// 64 hexadecimal digits.
    #[must_use]
    pub fn text(&self) -> String {
        hex::encode(self.0)
    }

    /// The proof that the node presents when it joins.
    #[must_use]
    pub fn proof(&self) -> [u8; KEY_BYTES] {
        derived(&self.0, "proof")
    }

    /// The hash that is stored in place of the proof, so that a reader of the Raft log cannot present the proof.
    #[must_use]
    pub fn hash_of(proof: &[u8]) -> [u8; KEY_BYTES] {
        Sha256::digest(proof).into()
    }

    /// Decrypts the key file's content.
    ///
    /// # Errors
    /// Fails if the data is damaged, or was encrypted for another token.
    pub fn open(&self, sealed: Vec<u8>) -> Result<String, NotOpened> {
        let keychain = Keychain::new(self.0);
        let sealed = Sealed {
            with: String::new(),
            bytes: sealed,
        };
        keychain.open(NAME, &sealed)
    }
}

impl std::fmt::Debug for TokenSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenSecret")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_key_file_opens_with_the_token_and_not_with_what_was_shown() {
        let (here, nonce) = (Keychain::new([7; 32]), [9; NONCE_BYTES]);
        let token = here.token_secret(4);
        let sealed = here.sealed_for(&token, nonce);
        let copy = TokenSecret::parse(&token.text()).unwrap();
        assert_eq!(copy.open(sealed.clone()), Ok("07".repeat(32)));
        assert_eq!(
            TokenSecret(token.proof()).open(sealed.clone()),
            Err(NotOpened)
        );
        assert_eq!(here.token_secret(5).open(sealed), Err(NotOpened));
    }
}
