//! A certificate as it is stored. Its key is encrypted like a secret, and no API returns it.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::balancing::rows::{CERTIFICATE, key};
use quorate_core::table::{Row, RowKey};
use quorate_pki::ServerCertificate;
use quorate_services_base::access::texts;
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Encrypted, Record, Resource};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Limits a chain's size, because it is sent to every ingress instance.
const CHAIN_MAX_BYTES: usize = 32 << 10;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    #[default]
    Imported,
    ClusterCa,
    Acme,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    pub arn: String,
    pub source: Source,
    pub names: Vec<String>,
    pub(super) created_at_s: f64,
    pub(super) requested: Requested,
    pub issued: Option<Issued>,
    /// The thumbprint of the ACME account's key. Set once an order has begun.
    pub thumbprint: String,
    /// The challenge tokens of the order in progress.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<String>,
    /// The TXT records that the order in progress has added, as pairs of a record set's id and a value.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) dns_values: Vec<(String, String)>,
    /// Whether the last order used dns-01 and failed. The next order then tries http-01 if it can.
    pub has_dns_failed: Option<bool>,
    /// The URL of the ACME directory that imposed a rate limit, and when the limit ends.
    pub rate_limit: Option<(String, quorate_core::Millis)>,
    /// The requested key algorithm, or `None` for the default.
    pub key_algorithm: Option<String>,
    /// Why the last order failed.
    pub failure: Option<String>,
}

/// The members of RequestCertificate that DescribeCertificate repeats, and its token.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Requested {
    pub(super) validation_method: Option<String>,
    pub(super) certificate_authority_arn: Option<String>,
    pub(super) options: Option<Options>,
    pub(super) idempotency_token: Option<String>,
}

#[derive(PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Options {
    certificate_transparency_logging_preference: Option<String>,
    pub(super) export: Option<String>,
    validation_method: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Issued {
    /// The certificates in PEM, the server's own first.
    pub chain: Vec<String>,
    key: Encrypted,
    pub(super) subject: String,
    pub(super) issuer: String,
    pub(super) serial: String,
    pub(super) key_algorithm: String,
    pub not_before_s: i64,
    pub not_after_s: i64,
    /// The generation of the cluster's CA that issued the certificate.
    pub ca_generation: usize,
}

impl Requested {
    pub(super) fn is_by_dns(&self) -> bool {
        self.validation_method.as_deref() == Some("DNS") && self.certificate_authority_arn.is_none()
    }
}

impl Certificate {
    /// Whether the cluster's CA issues the certificate only because no ACME directory was configured.
    pub fn is_from_default_ca(&self) -> bool {
        self.source == Source::ClusterCa && self.requested.certificate_authority_arn.is_none()
    }

    /// Whether its orders depend on a listener on port 80.
    pub fn needs_http_challenge(&self) -> bool {
        self.source == Source::Acme && !self.requested.is_by_dns()
    }
}

impl Resource for Certificate {
    const KIND: &'static str = CERTIFICATE;
}

/// An issued certificate that a listener has.
pub struct InUse {
    /// Its first domain name.
    pub name: String,
    /// `NotBefore` and `NotAfter`.
    pub validity: (i64, i64),
    /// Why its last renewal failed.
    pub failure: Option<String>,
}

pub fn in_use(state: &quorate_core::State) -> Vec<InUse> {
    let table = state.table();
    let used = table
        .resources(CERTIFICATE, "")
        .filter(|row| table.referrer(&row.key).is_some());
    let summary = |row| {
        let Certificate {
            names,
            issued,
            failure,
            arn,
            ..
        } = Record::<Certificate>::of(row)?.data;
        Some(InUse {
            name: names.into_iter().next().unwrap_or(arn),
            validity: issued.map(|one| (one.not_before_s, one.not_after_s))?,
            failure,
        })
    };
    used.filter_map(summary).collect()
}

pub fn invalid(message: impl Into<String>) -> Exception {
    Exception::new(Kind::VALIDATION, message.into())
}

/// Checks a chain and its key, and puts them into the row.
pub fn install(
    record: &mut Record<Certificate>,
    keychain: &Keychain,
    (chain, key): (&str, &str),
    ca_generation: usize,
) -> Result<(), Exception> {
    if chain.len() > CHAIN_MAX_BYTES {
        return Err(invalid(format!(
            "A certificate with its chain can have at most {CHAIN_MAX_BYTES} bytes."
        )));
    }
    let ServerCertificate {
        names,
        subject,
        issuer,
        serial,
        not_before_s,
        not_after_s,
        key_algorithm,
        chain_pem,
    } = ServerCertificate::parse(chain, key).map_err(|error| invalid(error.to_string()))?;
    if record.data.source == Source::Imported {
        record.data.names = names;
    }
    let key = Encrypted::new(keychain, &record.key, key);
    record.data.issued = Some(Issued {
        chain: chain_pem,
        key,
        subject,
        issuer,
        serial,
        key_algorithm,
        not_before_s,
        not_after_s,
        ca_generation,
    });
    (record.data.failure, record.data.rate_limit) = (None, None);
    record.data.tokens.clear();
    Ok(())
}

pub(super) fn find(cx: &Context<'_>, arn: &str) -> Result<Record<Certificate>, Exception> {
    let found = key(arn)
        .and_then(|key| Record::<Certificate>::get(cx.state, &key.id))
        .filter(|one| one.data.arn == arn);
    found.ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("Could not find certificate {arn}."),
        )
    })
}

pub(super) fn find_tagged(
    cx: &Context<'_>,
    input: &Map<String, Value>,
) -> Result<RowKey, Exception> {
    Ok(find(
        cx,
        texts(input, "CertificateArn").next().unwrap_or_default(),
    )?
    .key)
}

/// A certificate in the form that proxies receive.
#[derive(Default)]
pub struct ProxyCertificate {
    /// Its ARN.
    pub arn: String,
    /// The domain names, in lower case.
    pub names: Vec<String>,
    /// The certificate chain. Empty until the certificate is issued.
    pub chain_pem: String,
    /// The private key. Empty if no keychain was given.
    pub key_pem: String,
    /// Set if proxies answer ACME challenges for its names.
    pub acme_thumbprint: String,
    /// The tokens of the pending ACME challenges.
    pub acme_tokens: Vec<String>,
    /// The expiry in epoch seconds, or 0 until the certificate is issued.
    pub not_after_s: i64,
}

impl ProxyCertificate {
    /// Reads a certificate's row, and decrypts its key if a keychain is given. An unreadable row gives an empty certificate.
    #[must_use]
    pub fn of(row: &Row, keychain: Option<&Keychain>) -> Self {
        let Some(Certificate {
            arn,
            names,
            issued,
            thumbprint,
            tokens,
            ..
        }) = row.read()
        else {
            return Self::default();
        };
        let key = issued
            .as_ref()
            .zip(keychain)
            .and_then(|(issued, keychain)| issued.key.decrypt(keychain, &row.key).ok());
        Self {
            arn,
            names,
            not_after_s: issued.as_ref().map_or(0, |one| one.not_after_s),
            chain_pem: issued.map(|one| one.chain.concat()).unwrap_or_default(),
            key_pem: key.unwrap_or_default(),
            acme_thumbprint: if tokens.is_empty() {
                String::new()
            } else {
                thumbprint
            },
            acme_tokens: tokens,
        }
    }
}
