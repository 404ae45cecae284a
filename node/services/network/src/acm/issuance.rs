//! Issues a certificate from the cluster's CA.

use std::time::Duration;

use quorate_aws::exception::Exception;
use quorate_core::{Millis, State};
use quorate_pki::{PrivateKey, Subject, to_pem};
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::Record;

use super::rows::{self, Certificate};

/// Gives the record a new chain, for `key` or else for a new P-256 key.
pub fn issue_from_ca(
    record: &mut Record<Certificate>,
    state: &State,
    keychain: &Keychain,
    now: Millis,
    key: Option<PrivateKey>,
) -> Result<(), Exception> {
    let (settings, key) = (
        quorate_services_base::security_settings::Settings::of(state),
        key.unwrap_or_else(|| PrivateKey::from_seed(&quorate_services_base::entropy::bytes())),
    );
    let chain = settings.authorities(keychain)?.issue(
        &key.public(),
        Subject::Balancer(&record.data.names),
        Duration::from_millis(now.0),
    );
    rows::install(
        record,
        keychain,
        (&chain.iter().map(to_pem).collect::<String>(), &key.pem()),
        settings.generation(),
    )
}
