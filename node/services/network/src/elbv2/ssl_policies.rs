//! The names of AWS's TLS policies, and what the proxy serves under each.

use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_resources::elbv2::{TLS12_CIPHERS, TLS13_CIPHERS, is_tls13_only};
use quorate_services_base::context::Context;
use quorate_services_base::request::{Given as _, error};

use super::types::{Cipher, DescribeSSLPoliciesInput, DescribeSSLPoliciesOutput, SslPolicy};

const PREFIX: &str = "ELBSecurityPolicy-";
#[rustfmt::skip]
const POLICIES: [&str; 24] = [
    "2015-05", "2016-08", "FS-1-1-2019-08", "FS-1-2-2019-08", "FS-1-2-Res-2019-08", "FS-1-2-Res-2020-10", "FS-2018-06",
    "TLS-1-0-2015-04", "TLS-1-1-2017-01", "TLS-1-2-2017-01", "TLS-1-2-Ext-2018-06",
    "TLS13-1-0-2021-06", "TLS13-1-0-PQ-2025-09", "TLS13-1-1-2021-06", "TLS13-1-2-2021-06", "TLS13-1-2-Ext1-2021-06", "TLS13-1-2-Ext1-PQ-2025-09",
    "TLS13-1-2-Ext2-2021-06", "TLS13-1-2-Ext2-PQ-2025-09", "TLS13-1-2-PQ-2025-09", "TLS13-1-2-Res-2021-06", "TLS13-1-2-Res-PQ-2025-09",
    "TLS13-1-3-2021-06", "TLS13-1-3-PQ-2025-09",
];

pub(super) fn check(name: &str) -> Result<(), Exception> {
    match name.strip_prefix(PREFIX) {
        Some(known) if POLICIES.contains(&known) => Ok(()),
        Some(other) if other.contains("FIPS") => Err(Exception::unsupported("A FIPS policy")),
        _ => Err(error(
            "SSLPolicyNotFoundException",
            format!("SSL policy '{name:.100}' not found"),
        )),
    }
}

pub(super) fn describe(
    _: &Context<'_>,
    request: DescribeSSLPoliciesInput,
    paging: &Paging,
) -> Result<DescribeSSLPoliciesOutput, Exception> {
    request.names.iter().try_for_each(|name| check(name))?;
    let names = POLICIES
        .iter()
        .map(|name| format!("{PREFIX}{name}"))
        .filter(|name| {
            request.load_balancer_type.given() != Some("gateway")
                && (request.names.is_empty() || request.names.contains(name))
        });
    let page = paging
        .clamped()
        .page(Order::Ascending, names, String::clone)?;
    Ok(DescribeSSLPoliciesOutput {
        ssl_policies: page.items.into_iter().map(render).collect(),
        next_marker: page.next_token,
    })
}

fn render(name: String) -> SslPolicy {
    let has_tls12 = !is_tls13_only(&name);
    let ciphers = TLS13_CIPHERS
        .iter()
        .chain(TLS12_CIPHERS.iter().filter(|_| has_tls12));
    SslPolicy {
        name,
        ssl_protocols: has_tls12
            .then_some("TLSv1.2")
            .into_iter()
            .chain(["TLSv1.3"])
            .map(str::to_owned)
            .collect(),
        ciphers: ciphers
            .zip(1..)
            .map(|((_, name), priority)| Cipher {
                name: (*name).to_owned(),
                priority,
            })
            .collect(),
        supported_load_balancer_types: ["application", "network"].map(str::to_owned).into(),
    }
}
