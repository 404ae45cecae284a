//! The shared balancer and its listeners.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::State;
use quorate_operations as api;
use quorate_resources::elbv2::{
    ActionKind, Listener, LoadBalancer, NOT_EXPOSED, Rule, SHARED_BALANCER, Scheme,
};
use quorate_services_base::records::Record;

use super::address::{Address, HTTP_PORT};
use super::certificates::{self, Chosen};
use super::{by_arn, claims, in_use, shared, unreadable};
use crate::apps::steps::Steps;

pub(super) type Balancer = Record<LoadBalancer>;

pub(super) fn balancer_named(state: &State, name: &str) -> Option<Balancer> {
    ["app", "net"]
        .iter()
        .find_map(|kind| Record::list(state, &format!("{kind}/{name}/")).last())
}

/// Finds or creates the public or the internal shared balancer.
pub(crate) fn balancer(steps: &mut Steps<'_>, is_private: bool) -> Result<Balancer, Exception> {
    let (name, scheme) = if is_private {
        (format!("{SHARED_BALANCER}-internal"), Scheme::Internal)
    } else {
        (SHARED_BALANCER.to_owned(), Scheme::InternetFacing)
    };
    if balancer_named(&steps.state, &name).is_none() {
        let body = api::elbv2::CreateLoadBalancer {
            name: name.clone(),
            scheme: scheme.to_string(),
            ..Default::default()
        };
        shared(steps, |it| it.write(&body))?;
    }
    let balancer =
        balancer_named(&steps.state, &name).ok_or_else(|| unreadable("load balancer"))?;
    if is_private && balancer.data.scheme != scheme {
        return Err(Exception::invalid_parameter(format!(
            "The load balancer {name} is not internal."
        )));
    }
    Ok(balancer)
}

pub(super) fn on_port(state: &State, balancer: &Balancer, port: u16) -> Option<Record<Listener>> {
    Record::<Listener>::referring(state, &balancer.key).find(|it| it.data.port == port)
}

/// The default actions of a new listener.
pub(super) fn not_found() -> Vec<api::elbv2::Action> {
    vec![api::elbv2::Action {
        r#type: "fixed-response".into(),
        fixed_response_config: api::elbv2::FixedResponseActionConfig {
            status_code: "404".into(),
            message_body: NOT_EXPOSED.to_owned(),
        },
        ..Default::default()
    }]
}

/// Finds or creates the listener and the certificate for an address.
pub(crate) fn listen(
    steps: &mut Steps<'_>,
    balancer: &Balancer,
    address: &Address,
) -> Result<(Record<Listener>, Option<Chosen>), Exception> {
    if !address.has_usual_port() && on_port(&steps.state, balancer, address.port).is_none() {
        claims::check_port(steps, &balancer.data.load_balancer_arn, address.port)?;
    }
    let host = address.or_host(&balancer.data.dns_name).host;
    let certificate = address
        .has_tls
        .then(|| certificates::ensure(steps, balancer, &host))
        .transpose()?;
    let listener = ensure(
        steps,
        balancer,
        address.port,
        certificate.as_ref().map(|it| &*it.arn),
    )?;
    Ok((listener, certificate))
}

/// Finds or creates a listener. The listener serves HTTPS if a certificate is given.
pub(super) fn ensure(
    steps: &mut Steps<'_>,
    balancer: &Balancer,
    port: u16,
    certificate: Option<&str>,
) -> Result<Record<Listener>, Exception> {
    let protocol = if certificate.is_some() {
        "HTTPS"
    } else {
        "HTTP"
    };
    let certificates = Vec::from_iter(certificate.map(|arn| api::elbv2::Certificate {
        certificate_arn: arn.to_owned(),
    }));
    let Some(found) = on_port(&steps.state, balancer, port) else {
        let body = api::elbv2::CreateListener {
            load_balancer_arn: balancer.data.load_balancer_arn.clone(),
            port: Some(port.into()),
            protocol: protocol.to_owned(),
            certificates,
            default_actions: not_found(),
            ..Default::default()
        };
        shared(steps, |it| it.write(&body)).map_err(|why| match why.kind() {
            Kind::AccessDenied => why,
            _ => in_use(why.message()),
        })?;
        return on_port(&steps.state, balancer, port).ok_or_else(|| unreadable("listener"));
    };
    if found.data.protocol.as_str() != protocol {
        return Err(in_use(format!(
            "Port {port} already serves {}.",
            found.data.protocol
        )));
    }
    let mut attached = found
        .data
        .certificates
        .iter()
        .chain(&found.data.more_certificates);
    if certificate.is_some_and(|arn| attached.all(|it| it.certificate_arn != arn)) {
        steps.write(&api::elbv2::AddListenerCertificates {
            listener_arn: found.data.listener_arn.clone(),
            certificates,
        })?;
    }
    Ok(found)
}

/// Deletes a listener that serves nothing, which frees its port. The listener for ACME's challenges stays.
pub(super) fn remove_if_unused(steps: &mut Steps<'_>, arn: &str) {
    let Some(listener) = by_arn::<Listener>(&steps.state, arn) else {
        return;
    };
    let has_no_default = listener.data.default_actions.iter().all(|it| {
        matches!(&it.kind, ActionKind::FixedResponse { fixed_response_config: it } if it.message_body.as_deref() == Some(NOT_EXPOSED))
    });
    let has_rules = Record::<Rule>::referring(&steps.state, &listener.key)
        .next()
        .is_some();
    let answers_challenges =
        listener.data.port == HTTP_PORT && certificates::has_acme(&steps.state);
    if has_no_default && !has_rules && !answers_challenges {
        steps.remove(&api::elbv2::DeleteListener {
            listener_arn: arn.to_owned(),
        });
    }
}
