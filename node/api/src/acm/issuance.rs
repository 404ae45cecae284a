//! Which certificates the leader has to issue or renew, and the commands that record each step.

use std::time::Duration;

use quorate_aws::exception::Exception;
use quorate_core::documents::Document;
use quorate_core::{Command, Millis, State};
use quorate_pki::{PrivateKey, Subject, to_pem};

use super::rows::{self, Certificate, Source};
use crate::elbv2::settings::Settings;
use crate::keychain::Keychain;
use crate::records::{Changes, Record};
use crate::security;

const FAILURE_MAX_CHARS: usize = 500;

/// An ACME server.
pub struct AcmeDirectory {
    /// The URL of its directory.
    pub url: String,
    /// PEM roots to verify it with, in place of the machine's.
    pub roots: Option<String>,
}

/// A certificate that is pending, has passed two thirds of its life, or is of a CA that was rotated.
pub struct Order {
    /// The id of its row.
    pub id: String,
    /// Its DNS names.
    pub names: Vec<String>,
    /// `None`: the cluster's CA issues it.
    pub directory: Option<AcmeDirectory>,
}

impl Order {
    /// All that are due.
    #[must_use]
    pub fn due(state: &State, now: Millis) -> Vec<Self> {
        let order = |record: Record<Certificate>| {
            let Certificate {
                source,
                names,
                issued,
                ..
            } = record.data;
            let is_current = issued.is_some_and(|one| {
                let is_old = now.as_epoch_seconds() as i64
                    > one.not_after_s - (one.not_after_s - one.not_before_s) / 3;
                !is_old
                    && (source != Source::ClusterCa
                        || one.ca_generation == security::Settings::of(state).generation())
            });
            let directory = match source {
                _ if is_current => return None,
                Source::Imported => return None,
                Source::ClusterCa => None,
                Source::Acme => {
                    let settings = Settings::of(state);
                    Some(AcmeDirectory {
                        url: settings.acme_directory?,
                        roots: settings.acme_roots,
                    })
                }
            };
            Some(Self {
                id: record.key.id,
                names,
                directory,
            })
        };
        Record::list(state, "").filter_map(order).collect()
    }

    /// Makes proxies answer the challenges for its names.
    pub fn begin(&self, state: &State, thumbprint: &str) -> Result<Command, Exception> {
        self.change(state, |record| {
            thumbprint.clone_into(&mut record.data.thumbprint);
            Ok(())
        })
    }

    /// Stores what an ACME server issued.
    pub fn complete(
        &self,
        state: &State,
        keychain: &Keychain,
        chain_pem: &str,
        key: &PrivateKey,
    ) -> Result<Command, Exception> {
        self.change(state, |record| {
            rows::install(record, keychain, (chain_pem, &key.pem()), 0)
        })
    }

    /// Issues it from the cluster's CA.
    pub fn renew(
        &self,
        state: &State,
        keychain: &Keychain,
        now: Millis,
    ) -> Result<Command, Exception> {
        self.change(state, |record| issue_from_ca(record, state, keychain, now))
    }

    /// Records why it was not issued.
    pub fn fail(&self, state: &State, why: &str) -> Result<Command, Exception> {
        self.change(state, |record| {
            record.data.failure = Some(why.chars().take(FAILURE_MAX_CHARS).collect());
            Ok(())
        })
    }

    fn change(
        &self,
        state: &State,
        edit: impl FnOnce(&mut Record<Certificate>) -> Result<(), Exception>,
    ) -> Result<Command, Exception> {
        let mut record = Record::get(state, &self.id)
            .ok_or_else(|| rows::invalid("The certificate was deleted."))?;
        edit(&mut record)?;
        let mut changes = Changes::default();
        changes.put(&record);
        Ok(Command::Transact(Box::new(
            changes.into_transaction(Document::default()),
        )))
    }
}

pub(super) fn issue_from_ca(
    record: &mut Record<Certificate>,
    state: &State,
    keychain: &Keychain,
    now: Millis,
) -> Result<(), Exception> {
    let (settings, key) = (
        security::Settings::of(state),
        PrivateKey::from_seed(&crate::entropy::bytes()),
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
