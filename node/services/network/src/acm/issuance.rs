//! Issues a certificate from the cluster's CA, and retires it once ACME has replaced it.

use std::time::Duration;

use quorate_aws::exception::Exception;
use quorate_core::{Millis, State};
use quorate_pki::{PrivateKey, Subject, to_pem};
use quorate_resources::elbv2::Listener;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Record};

use super::rows::{self, Certificate, Source};

/// Gives the record a new chain, for `key` or else for a new P-256 key.
pub fn issue_from_ca(
    record: &mut Record<Certificate>,
    state: &State,
    keychain: &Keychain,
    now: Millis,
    key: Option<PrivateKey>,
) -> Result<(), Exception> {
    let (settings, key) = (
        quorate_services_base::shared_rows::security_settings::SecuritySettings::of(state),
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

/// Once ACME has issued `new`, takes the cluster CA's certificates for the same names off the shared balancer's listeners. Proxies
/// would otherwise serve whichever certificate expires last. A listener's default certificate stays, because it ranks lowest.
pub fn retire_replaced(state: &State, new: &Record<Certificate>, changes: &mut Changes) {
    if new.data.source != Source::Acme || new.data.issued.is_none() {
        return;
    }
    for mut listener in Record::<Listener>::referring(state, &new.key)
        .filter(|it| crate::elbv2::rows::is_shared(&it.key))
    {
        let attached = listener.data.more_certificates.iter().filter_map(|it| {
            Record::<Certificate>::at(
                state,
                &quorate_core::balancing::rows::key(&it.certificate_arn)?,
            )
        });
        let replaced = Vec::from_iter(
            attached.filter(|it| it.data.is_from_default_ca() && it.data.names == new.data.names),
        );
        for old in &replaced {
            listener
                .data
                .more_certificates
                .retain(|it| it.certificate_arn != old.data.arn);
            if listener
                .data
                .certificates
                .iter()
                .all(|it| it.certificate_arn != old.data.arn)
            {
                listener.references.retain(|it| *it != old.key);
            }
        }
        if !replaced.is_empty() {
            changes.put(&listener);
        }
    }
}
