//! The RSA key that signs the messages of topics. The leader generates it when the first message needs it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{Command, State};
use quorate_pki::{PrivateKey, to_pem};
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Encrypted, Record, Resource};
use quorate_services_base::request::derived_id;
use serde::{Deserialize, Serialize};

const ID: &str = "cluster";

/// The signing key and its certificate. As with SNS, a subscriber trusts the certificate because of the URL that serves it.
#[derive(Serialize, Deserialize)]
pub struct SigningKey {
    /// In PEM.
    pub certificate: String,
    key: Encrypted,
}

impl Resource for SigningKey {
    const KIND: &'static str = "sns:signing-key";
}

impl SigningKey {
    /// The stored key, or `None` if it has not been generated yet.
    #[must_use]
    pub fn of(state: &State) -> Option<Self> {
        state.table().read(ID)
    }

    /// The command that stores a newly generated key.
    #[must_use]
    pub fn store(cx: &Context<'_>, key: &PrivateKey) -> Command {
        let mut changes = Changes::default();
        changes.put(&Record::new(
            ID,
            Self {
                certificate: key.self_signed().iter().map(to_pem).collect(),
                key: Encrypted::new(
                    cx.keychain,
                    &RowKey::new(Self::KIND, ID),
                    &STANDARD.encode(key.der()),
                ),
            },
        ));
        changes.into_command()
    }

    /// Where the API serves the certificate. Subscribers cache it by its URL.
    #[must_use]
    pub fn path(&self) -> String {
        format!(
            "/{}.pem",
            derived_id("SimpleNotificationService", &self.certificate)
        )
    }

    pub(super) fn der(&self, cx: &Context<'_>) -> Result<Vec<u8>, Exception> {
        Ok(STANDARD
            .decode(
                self.key
                    .decrypt(cx.keychain, &RowKey::new(Self::KIND, ID))?,
            )
            .unwrap_or_default())
    }
}
