//! The cluster's CA in all its generations, and the certificates that it issues.
//!
//! Each rotation adds a generation, which the previous generation cross-signs. A client that trusts only an older generation can
//! therefore still verify servers.

use std::time::Duration;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyUsagePurpose,
    SerialNumber, date_time_ymd,
};

use crate::key::{PrivateKey, PublicKey, Seed};
use crate::{Chain, NODE_NAME};

/// A chain reaches back this many rotations. webpki follows at most six intermediates.
const CROSS_SIGNED_MAX: usize = 5;
const HOUR: Duration = Duration::from_secs(3600);
/// Certificates are backdated and extended by this, so that a wrong clock does not stop Raft.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(24 * 3600);
/// A load balancer's certificate is long-lived, because proxies keep serving it while the control plane is down.
const BALANCER_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// Whom a certificate is for.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// The node with this id, as client and server on the peer port.
    Node(u64),
    /// An agent, as a client. Its key identifies it.
    Agent,
    /// The API listener, under these DNS names and IP addresses.
    Api(&'a [String]),
    /// A load balancer's listener, by its DNS names.
    Balancer(&'a [String]),
}

struct Authority {
    key: PrivateKey,
    fingerprint: String,
    params: CertificateParams,
    certificate: rcgen::Certificate,
}

impl Authority {
    fn new(seed: &Seed) -> Self {
        let key = PrivateKey::from_seed(seed);
        let fingerprint = key.public().fingerprint();
        let mut params = params(&format!("Quorate CA {}", &fingerprint[..16]));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params
            .self_signed(&key.pair)
            .expect("the parameters are valid");
        Self {
            key,
            fingerprint,
            params,
            certificate,
        }
    }

    fn sign(&self, mut params: CertificateParams, key: &PublicKey) -> rcgen::Certificate {
        params.use_authority_key_identifier_extension = true;
        params.serial_number = Some(serial_number());
        params
            .signed_by(key, &Issuer::from_params(&self.params, &self.key.pair))
            .expect("the parameters are valid")
    }
}

/// Every generation of the CA. The newest signs.
pub struct Authorities {
    generations: Vec<Authority>,
    first_trusted: usize,
    /// The CA certificates that are appended to every issued certificate.
    chain: Chain,
}

impl Authorities {
    /// `rotated` has the seed of each generation after the first. Certificates of generations before `first_trusted` are refused.
    #[must_use]
    pub fn new(first: &Seed, rotated: &[Seed], first_trusted: usize) -> Self {
        let generations: Vec<Authority> = [first]
            .into_iter()
            .chain(rotated)
            .map(Authority::new)
            .collect();
        let linked = &generations[rotated.len().saturating_sub(CROSS_SIGNED_MAX)..];
        let cross_signed = linked.windows(2).rev().map(|pair| {
            pair[0]
                .sign(pair[1].params.clone(), &pair[1].key.public())
                .into()
        });
        let chain = cross_signed
            .chain([linked[0].certificate.der().clone()])
            .collect();
        Self {
            generations,
            first_trusted: first_trusted.min(rotated.len()),
            chain,
        }
    }

    /// The fingerprint of the generation that signs.
    #[must_use]
    pub fn fingerprint(&self) -> &str {
        &self.newest().fingerprint
    }

    /// The number and fingerprint of each trusted generation, newest first.
    pub fn trusted(&self) -> impl Iterator<Item = (usize, &str)> {
        let all = self.generations.iter().enumerate().skip(self.first_trusted);
        all.rev()
            .map(|(number, one)| (number, one.fingerprint.as_str()))
    }

    /// The fingerprints of the trusted generations, newest first.
    #[must_use]
    pub fn trusted_fingerprints(&self) -> Vec<String> {
        self.trusted()
            .map(|(_, fingerprint)| fingerprint.to_owned())
            .collect()
    }

    /// The trusted generations as PEM, for `AWS_CA_BUNDLE`.
    #[must_use]
    pub fn bundle(&self) -> String {
        self.trusted()
            .map(|(number, _)| self.generations[number].certificate.pem())
            .collect()
    }

    /// Certifies `key` for an hour from `now`, the time since 1970, plus the clock tolerance at both ends.
    ///
    /// # Panics
    /// If a name of [`Subject::Api`] is not ASCII.
    #[must_use]
    pub fn issue(&self, key: &PublicKey, subject: Subject<'_>, now: Duration) -> Chain {
        let (name, names, usages) = match subject {
            Subject::Node(id) => (
                format!("node {id}"),
                vec![NODE_NAME.to_owned(), format!("n{id}.{NODE_NAME}")],
                vec![ServerAuth, ClientAuth],
            ),
            Subject::Agent => ("agent".to_owned(), Vec::new(), vec![ClientAuth]),
            Subject::Balancer(names) => (
                "load balancer".to_owned(),
                names
                    .iter()
                    .filter(|name| !crate::is_reserved_name(name))
                    .cloned()
                    .collect(),
                vec![ServerAuth],
            ),
            Subject::Api(names) => (
                "api".to_owned(),
                names
                    .iter()
                    .filter(|name| !name.ends_with(NODE_NAME))
                    .cloned()
                    .collect(),
                vec![ServerAuth],
            ),
        };
        let mut params = params(&format!("Quorate {name}"));
        params.subject_alt_names = CertificateParams::new(names)
            .expect("names are ASCII")
            .subject_alt_names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + now.saturating_sub(CLOCK_TOLERANCE);
        let lifetime = if matches!(subject, Subject::Balancer(_)) {
            BALANCER_LIFETIME
        } else {
            HOUR
        };
        params.not_after = epoch + now + lifetime + CLOCK_TOLERANCE;
        [self.newest().sign(params, key).into()]
            .into_iter()
            .chain(self.chain.clone())
            .collect()
    }

    fn newest(&self) -> &Authority {
        self.generations
            .last()
            .expect("there is a first generation")
    }
}

/// Certificate parameters with a random serial number. The validity period is practically unlimited until the caller sets it.
fn params(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params.serial_number = Some(serial_number());
    params
}

fn serial_number() -> SerialNumber {
    SerialNumber::from_slice(&PrivateKey::random_seed()[..16])
}
