//! The certificates of host names on the shared balancer.

use quorate_aws::exception::Exception;
use quorate_core::{Millis, State};
use quorate_operations as api;
use quorate_resources::elbv2::Listener;
use quorate_services_base::records::Record;
use quorate_services_network::acm::rows::{Certificate, Source};
use quorate_services_network::elbv2::settings::Settings;

use super::address::HTTP_PORT;
use super::listeners::{self, Balancer};
use super::{by_arn, shared};
use crate::apps::steps::Steps;

/// The certificate that serves a host name.
#[derive(Default)]
pub(crate) struct Chosen {
    pub(crate) arn: String,
    /// Whether these steps requested the certificate for this host name alone.
    pub(crate) is_own: bool,
}

pub(super) fn has_acme(state: &State) -> bool {
    Settings::of(state).acme_directory.is_some()
}

fn parent(host: &str) -> &str {
    host.split_once('.').unwrap_or_default().1
}

pub(super) fn of_listener(state: &State, listener: &Listener) -> Vec<Record<Certificate>> {
    let all = listener
        .certificates
        .iter()
        .chain(&listener.more_certificates);
    all.filter_map(|it| by_arn(state, &it.certificate_arn))
        .collect()
}

/// Chooses among the certificates that cover `host`, and prefers an issued certificate. Once ACME is configured, a certificate that
/// the cluster's CA issued by default counts only for the domains that no public CA serves.
pub(super) fn best(
    state: &State,
    all: impl IntoIterator<Item = Record<Certificate>>,
    host: &str,
) -> Option<Certificate> {
    let names = [host.to_owned(), format!("*.{}", parent(host))];
    let wants_acme =
        has_acme(state) && !matches!(host.rsplit('.').next(), Some("internal" | "localhost"));
    all.into_iter()
        .filter(|it| it.data.names.iter().any(|name| names.contains(name)))
        .filter(|it| !(wants_acme && it.data.is_from_default_ca()))
        .min_by_key(|it| {
            (
                it.data.issued.is_none(),
                state.table().referrer(&it.key).is_none(),
            )
        })
        .map(|it| it.data)
}

/// Finds a certificate for `host` that has not expired.
pub(crate) fn find(state: &State, now: Millis, host: &str) -> Option<Certificate> {
    let valid = Record::<Certificate>::list(state, "").filter(|it| {
        it.data
            .issued
            .as_ref()
            .is_none_or(|issued| issued.not_after_s as f64 >= now.as_epoch_seconds())
    });
    best(state, valid, host)
}

/// Finds or requests a certificate. Generated names share a wildcard certificate, unless ACME's HTTP challenge has to prove them.
pub(super) fn ensure(
    steps: &mut Steps<'_>,
    balancer: &Balancer,
    host: &str,
) -> Result<Chosen, Exception> {
    let found = find(&steps.state, steps.cx.now, host);
    let has_acme = has_acme(&steps.state);
    if has_acme && found.as_ref().is_none_or(Certificate::needs_http_challenge) {
        listeners::ensure(steps, balancer, HTTP_PORT, None).map_err(|why| {
            Exception::new(why.kind(), format!("{} ACME needs an HTTP listener on port 80: free the port, or import a certificate.", why.message()))
        })?;
    }
    if let Some(found) = found {
        return Ok(Chosen {
            arn: found.arn,
            is_own: false,
        });
    }
    let request = |steps: &mut Steps<'_>, name: &str| {
        steps.call(&api::acm::RequestCertificate {
            domain_name: name.to_owned(),
        })
    };
    let is_own = has_acme || parent(host) != balancer.data.dns_name;
    let requested = if is_own {
        request(steps, host)
    } else {
        shared(steps, |it| request(it, &format!("*.{}", parent(host))))
    };
    Ok(Chosen {
        arn: requested?.certificate_arn,
        is_own,
    })
}

/// The listener's certificates that were requested for a cluster's route to `host`.
pub(super) fn requested_for(state: &State, listener: &Listener, host: &str) -> Vec<String> {
    of_listener(state, listener)
        .into_iter()
        // Other routes may rely on a wildcard certificate.
        .filter(|it| {
            it.data.source != Source::Imported && it.data.names == [host] && !host.contains('*')
        })
        .filter(|it| quorate_services_base::ownership::of_row(state, &it.key).is_some())
        .map(|it| it.data.arn)
        .collect()
}

/// Takes a certificate off a listener, and deletes it unless another listener has it.
pub(super) fn remove(steps: &mut Steps<'_>, listener: &str, arn: &str) {
    if let Some(Record { data, .. }) = by_arn::<Listener>(&steps.state, listener) {
        if data.certificates.iter().any(|it| it.certificate_arn == arn)
            && let Some(next) = data
                .more_certificates
                .iter()
                .find(|it| it.certificate_arn != arn)
        {
            steps.remove(&api::elbv2::ModifyListener {
                listener_arn: listener.to_owned(),
                certificates: vec![api::elbv2::Certificate {
                    certificate_arn: next.certificate_arn.clone(),
                }],
                ..Default::default()
            });
        }
        steps.remove(&api::elbv2::RemoveListenerCertificates {
            listener_arn: listener.to_owned(),
            certificates: vec![api::elbv2::Certificate {
                certificate_arn: arn.to_owned(),
            }],
        });
    }
    steps.remove(&api::acm::DeleteCertificate {
        certificate_arn: arn.to_owned(),
    });
}
