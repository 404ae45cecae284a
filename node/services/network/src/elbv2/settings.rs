//! Quorate's own operations for load balancing: the domain of balancers' names, the ACME directory, and the ingress instances.

use quorate_aws::exception::Exception;
use quorate_core::State;
use quorate_core::balancing::ProxyRole;
use quorate_core::network::ADDRESS_ATTRIBUTE;
use quorate_operations::admin;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Resource};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

const ID: &str = "cluster";
const DEFAULT_DOMAIN: &str = "elb.internal";
/// Leaves room for a balancer's label.
const DOMAIN_MAX_BYTES: usize = 200;
const URL_MAX_BYTES: usize = 1024;
const ROOTS_MAX_BYTES: usize = 16 << 10;

/// The load balancing settings. In a request, an absent member is unchanged and an empty member is reset.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Settings {
    domain: Option<String>,
    /// The URL of the ACME directory that issues requested certificates.
    pub acme_directory: Option<String>,
    /// The PEM root certificates that verify the ACME directory's TLS certificate, instead of the machine's roots.
    pub acme_roots: Option<String>,
}

impl Resource for Settings {
    const KIND: &'static str = "quorate:load-balancing";
}

impl Settings {
    /// The current settings.
    pub fn of(state: &State) -> Self {
        Record::<Self>::get(state, ID)
            .map(|record| record.data)
            .unwrap_or_default()
    }

    /// The domain under which new load balancers get their DNS names.
    pub fn domain(&self) -> &str {
        self.domain.as_deref().unwrap_or(DEFAULT_DOMAIN)
    }
}

pub fn configure(
    cx: &Context<'_>,
    given: admin::ConfigureLoadBalancing,
    changes: &mut Changes,
) -> Result<admin::LoadBalancing, Exception> {
    if (given.acme_directory.is_some() || given.acme_roots.is_some())
        && !quorate_services_base::access::Subject::of(cx).is_unrestricted()
    {
        return Err(Exception::new(
            quorate_aws::exception::Kind::AccessDenied,
            "Only an administrator can set the ACME directory, because it decides where nodes connect.",
        ));
    }
    let mut record =
        Record::get(cx.state, ID).unwrap_or_else(|| Record::new(ID, Settings::default()));
    let settings = &mut record.data;
    let domain = given.domain.map(|domain| domain.to_lowercase());
    for (stored, given) in [
        (&mut settings.domain, domain),
        (&mut settings.acme_directory, given.acme_directory),
        (&mut settings.acme_roots, given.acme_roots),
    ] {
        *stored = given.or(stored.take()).filter(|text| !text.is_empty());
    }
    let wrong = if settings.domain().len() > DOMAIN_MAX_BYTES
        || !crate::cloudmap::is_dns_name(settings.domain())
    {
        format!("domain must be a DNS name of at most {DOMAIN_MAX_BYTES} characters.")
    } else if settings.acme_directory.as_ref().is_some_and(|url| {
        !url.starts_with("https://")
            || url.len() > URL_MAX_BYTES
            || !url.bytes().all(|byte| byte.is_ascii_graphic())
    }) {
        format!("acmeDirectory must be an https URL of at most {URL_MAX_BYTES} characters.")
    } else if settings.acme_roots.as_ref().is_some_and(|pem| {
        pem.len() > ROOTS_MAX_BYTES
            || !pem.contains("BEGIN CERTIFICATE")
            || pem.contains("PRIVATE KEY")
    }) {
        format!("acmeRoots must be certificates in PEM, of at most {ROOTS_MAX_BYTES} bytes.")
    } else {
        changes.put(&record);
        return Ok(render(cx, &record.data));
    };
    Err(Exception::invalid_parameter(wrong))
}

pub fn describe(cx: &Context<'_>, _: IgnoredAny) -> Result<admin::LoadBalancing, Exception> {
    Ok(render(cx, &Settings::of(cx.state)))
}

fn render(cx: &Context<'_>, settings: &Settings) -> admin::LoadBalancing {
    let instances = cx
        .state
        .ingress_instances()
        .map(|one| admin::IngressInstance {
            instance_id: one.id.to_string(),
            hostname: one.hostname.to_string(),
            address: one
                .attribute("quorate.ingress-address")
                .or(one.attribute(ADDRESS_ATTRIBUTE))
                .map(str::to_owned),
            agent_connected: one.connected,
            checks_targets: one.proxy_role() == ProxyRole::Checker,
        });
    admin::LoadBalancing {
        domain: settings.domain().to_owned(),
        acme_directory: settings.acme_directory.clone(),
        ingress_instances: instances.collect(),
    }
}
