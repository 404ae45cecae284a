//! Listeners and their certificates.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::CERTIFICATE;
use quorate_resources::Empty;
use quorate_resources::elbv2::{
    ADDRESS_TAG, Attributes, BalancerType, CertificateArn, Listener, LoadBalancer, Protocol, Rule,
};
use quorate_resources::shared_ports::overlap;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record, Unparsed};
use quorate_services_base::request::{Given, error, members};

use super::attributes::HasAttributes as _;
use super::ports::Ports;
use super::rows::{self, find, invalid, misconfigured};
use super::types::*;
use super::{actions, balancers, ssl_policies};

const LISTENERS_MAX: usize = 50;
/// A network balancer can have more listeners than on AWS, because Compose files publish ranges of ports.
const NETWORK_LISTENERS_MAX: usize = 2 * quorate_resources::extensions::PORTS_MAX;
const CERTIFICATES_MAX: usize = 25;
/// On a shared balancer, each rule can have its own certificate.
const SHARED_CERTIFICATES_MAX: usize = 1000;
const DEFAULT_POLICY: &str = "ELBSecurityPolicy-2016-08";
const ALPN_POLICIES: [&str; 5] = [
    "HTTP1Only",
    "HTTP2Only",
    "HTTP2Optional",
    "HTTP2Preferred",
    "None",
];

/// The members of CreateListener and ModifyListener. An absent member is unchanged.
struct Change {
    port: Option<i64>,
    protocol: Option<String>,
    default_actions: Vec<Action>,
    certificates: Vec<Certificate>,
    ssl_policy: Option<String>,
    alpn_policy: Vec<String>,
    mutual_authentication: Option<MutualAuthenticationAttributes>,
}

impl Change {
    /// The port and the protocol that the listener will have.
    fn socket(
        &self,
        balancer: &LoadBalancer,
        old: Option<&Listener>,
    ) -> Result<(u16, Protocol), Exception> {
        if self
            .mutual_authentication
            .as_ref()
            .is_some_and(|it| it.mode.as_deref().is_some_and(|mode| mode != "off"))
        {
            return Err(Exception::unsupported("MutualAuthentication"));
        }
        let port = self
            .port
            .map_or(old.map(|old| old.port), |port| port.try_into().ok());
        let protocol = self
            .protocol
            .given()
            .map_or(old.map(|old| old.protocol), Protocol::parse);
        let is_http = balancer.r#type == BalancerType::Application;
        port.zip(protocol.filter(|protocol| protocol.is_http() == is_http)).ok_or_else(|| {
            let allowed = if is_http { "HTTP, HTTPS" } else { "TCP, TLS, UDP, TCP_UDP" };
            invalid(format!("A listener of this load balancer needs a port, and one of the protocols {allowed}."))
        })
    }

    /// Sets all but the port and the protocol, and checks the result.
    fn apply(
        self,
        cx: &Context<'_>,
        balancer: &Record<LoadBalancer>,
        listener: &mut Record<Listener>,
    ) -> Result<(), Exception> {
        let data = &mut listener.data;
        if data.protocol.has_tls() {
            if !self.certificates.is_empty() {
                data.certificates = arns(&self.certificates).collect();
            }
            if !self.alpn_policy.is_empty() {
                data.alpn_policy = self.alpn_policy;
            }
            if let Some(new) = self
                .ssl_policy
                .given()
                .filter(|new| Some(*new) != data.ssl_policy.as_deref())
            {
                ssl_policies::check(new)?;
            }
            let policy = self.ssl_policy.given().or(data.ssl_policy.as_deref());
            data.ssl_policy = Some(policy.unwrap_or(DEFAULT_POLICY).to_owned());
            check_tls(data)?;
        } else if self.certificates.is_empty() {
            (
                data.certificates,
                data.more_certificates,
                data.ssl_policy,
                data.alpn_policy,
            ) = Default::default();
        } else {
            return Err(invalid(format!(
                "A certificate cannot be specified for {} listeners",
                data.protocol
            )));
        }
        if !self.default_actions.is_empty() || data.default_actions.is_empty() {
            let new = actions::parse(self.default_actions)?;
            actions::check_change(cx, (&data.default_actions, &new), data)?;
            data.default_actions = new;
        }
        listener.references = actions::check(cx, &data.default_actions, data.protocol)?;
        listener.references.push(balancer.key.clone());
        refer_to_certificates(cx, listener)
    }
}

fn arns(certificates: &[Certificate]) -> impl Iterator<Item = CertificateArn> {
    certificates.iter().map(|one| CertificateArn {
        certificate_arn: one.certificate_arn.or_empty().to_owned(),
    })
}

pub(super) fn create(
    cx: &Context<'_>,
    request: CreateListenerInput,
    changes: &mut Changes,
) -> Result<CreateListenerOutput, Exception> {
    let balancer = balancers::requested(cx, &request.load_balancer_arn)?;
    let change = members!(request => Change { port, protocol, default_actions, certificates, ssl_policy, alpn_policy, mutual_authentication });
    let (port, protocol) = change.socket(&balancer.data, None)?;
    let mut listener = rows::create(cx, balancer.id(), &request.tags, |listener_arn| Listener {
        listener_arn,
        load_balancer_arn: request.load_balancer_arn,
        port,
        protocol,
        default_actions: Vec::new(),
        certificates: Vec::new(),
        more_certificates: Vec::new(),
        ssl_policy: None,
        alpn_policy: Vec::new(),
        created_at: cx.state.applied_index(),
        gateway_port: None,
        is_private: false,
        bind_address: None,
        attributes: Attributes::default(),
    })?;
    change.apply(cx, &balancer, &mut listener)?;
    listener.data.initialize_attributes();
    listener.data.bind_address = bind_address(cx, &balancer.data, &listener)?;
    let others = rows::children::<Listener>(cx, &balancer.key);
    let settings = |one: Listener| {
        (
            one.port,
            one.protocol,
            one.default_actions,
            one.certificates,
            one.ssl_policy,
            one.alpn_policy,
            one.bind_address,
        )
    };
    let wanted = settings(listener.data.clone());
    if let Some(same) = others
        .iter()
        .find(|other| settings(other.data.clone()) == wanted)
    {
        return Ok(CreateListenerOutput {
            listeners: vec![same.data.clone()],
        });
    }
    rows::check_limit(
        others.len() + 1,
        if protocol.is_http() {
            LISTENERS_MAX
        } else {
            NETWORK_LISTENERS_MAX
        },
        "TooManyListenersException",
        "listeners on a load balancer",
    )?;
    save(cx, &balancer, listener, changes)
}

fn bind_address(
    cx: &Context<'_>,
    balancer: &LoadBalancer,
    listener: &Record<Listener>,
) -> Result<Option<std::net::Ipv4Addr>, Exception> {
    let Some(tag) = listener.tags.iter().find(|tag| tag.key == ADDRESS_TAG) else {
        return Ok(None);
    };
    let fits = !listener.data.protocol.is_http()
        && balancer.stable_address.is_none()
        && quorate_services_base::access::Subject::of(cx).is_unrestricted();
    tag.value.parse().ok().filter(|_| fits).map(Some).ok_or_else(|| invalid(format!("The tag {ADDRESS_TAG} must be an IPv4 address. Only an administrator can set it, and only on a listener of an internet-facing network balancer.")))
}

pub(super) fn modify(
    cx: &Context<'_>,
    request: ModifyListenerInput,
    changes: &mut Changes,
) -> Result<CreateListenerOutput, Exception> {
    let mut listener = requested(cx, &request.listener_arn)?;
    let balancer = find::<LoadBalancer>(cx, &listener.data.load_balancer_arn)?;
    let change = members!(request => Change { port, protocol, default_actions, certificates, ssl_policy, alpn_policy, mutual_authentication });
    let (port, protocol) = change.socket(&balancer.data, Some(&listener.data))?;
    if port != listener.data.port {
        listener.data.created_at = cx.state.applied_index();
    }
    (listener.data.port, listener.data.protocol) = (port, protocol);
    change.apply(cx, &balancer, &mut listener)?;
    save(cx, &balancer, listener, changes)
}

fn save(
    cx: &Context<'_>,
    balancer: &Record<LoadBalancer>,
    mut listener: Record<Listener>,
    changes: &mut Changes,
) -> Result<CreateListenerOutput, Exception> {
    let conflicts = |other: &Record<Listener>| {
        other.key != listener.key && overlap(&other.data, &listener.data)
    };
    if rows::children(cx, &balancer.key).iter().any(conflicts) {
        return Err(error(
            "DuplicateListenerException",
            "A listener already exists on this port for this load balancer",
        ));
    }
    let socket = |one: &Record<Listener>| (one.data.port, one.data.protocol);
    if Record::at(cx.state, &listener.key).is_none_or(|old| socket(&old) != socket(&listener)) {
        let ports = Ports::of(cx);
        ports.place(cx, &balancer.data, &mut listener.data)?;
        ports.check_names(cx, balancer, &listener)?;
        rows::lock_names(cx, changes);
    }
    // Writing the balancer serializes concurrent calls, so that two listeners cannot take the same port.
    changes.put(balancer);
    changes.put(&listener);
    Ok(CreateListenerOutput {
        listeners: vec![listener.data],
    })
}

fn check_tls(listener: &Listener) -> Result<(), Exception> {
    if listener.certificates.len() != 1 {
        return Err(misconfigured(
            "An HTTPS or TLS listener needs exactly one default certificate. Add others with AddListenerCertificates.",
        ));
    }
    match &listener.alpn_policy[..] {
        [] => Ok(()),
        [only] if listener.protocol == Protocol::Tls && ALPN_POLICIES.contains(&only.as_str()) => {
            Ok(())
        }
        _ => Err(error(
            "ALPNPolicyNotSupportedException",
            "A TLS listener takes one of HTTP1Only, HTTP2Only, HTTP2Optional, HTTP2Preferred and None.",
        )),
    }
}

fn refer_to_certificates(
    cx: &Context<'_>,
    listener: &mut Record<Listener>,
) -> Result<(), Exception> {
    listener.references.retain(|key| key.kind != CERTIFICATE);
    for CertificateArn {
        certificate_arn: arn,
    } in listener
        .data
        .certificates
        .iter()
        .chain(&listener.data.more_certificates)
    {
        let found = rows::find_as::<Unparsed>(cx, CERTIFICATE, arn);
        listener
            .references
            .push(found.map_err(|_| rows::not_found(CERTIFICATE, arn))?.key);
    }
    Ok(())
}

pub(super) fn requested(cx: &Context<'_>, arn: &impl Given) -> Result<Record<Listener>, Exception> {
    find(cx, arn.required("ListenerArn")?)
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeListenersInput,
    paging: &Paging,
) -> Result<DescribeListenersOutput, Exception> {
    let found = match (
        rows::named(cx, &request.listener_arns, &[])?,
        request.load_balancer_arn.given(),
    ) {
        (Some(found), None) => found,
        (None, Some(arn)) => rows::children(cx, &find::<LoadBalancer>(cx, arn)?.key),
        _ => {
            return Err(invalid(
                "You must specify either listener ARNs or a load balancer ARN",
            ));
        }
    };
    let page = rows::page(paging, found)?;
    Ok(DescribeListenersOutput {
        listeners: page.items.into_iter().map(|one| one.data).collect(),
        next_marker: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteListenerInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let listener = requested(cx, &request.listener_arn)?;
    rows::children::<Rule>(cx, &listener.key)
        .iter()
        .for_each(|rule| changes.delete(rule));
    changes.delete(&listener);
    Ok(Empty {})
}

fn shown(
    arns: impl IntoIterator<Item = CertificateArn>,
    is_default: bool,
) -> impl Iterator<Item = Certificate> {
    arns.into_iter().map(move |one| Certificate {
        certificate_arn: Some(one.certificate_arn),
        is_default: Some(is_default),
    })
}

pub(super) fn add_certificates(
    cx: &Context<'_>,
    request: AddListenerCertificatesInput,
    changes: &mut Changes,
) -> Result<AddListenerCertificatesOutput, Exception> {
    change_certificates(cx, &request, changes, true)?;
    Ok(AddListenerCertificatesOutput {
        certificates: shown(arns(&request.certificates), false).collect(),
    })
}

pub(super) fn remove_certificates(
    cx: &Context<'_>,
    request: AddListenerCertificatesInput,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    change_certificates(cx, &request, changes, false).map(|()| Empty {})
}

fn change_certificates(
    cx: &Context<'_>,
    request: &AddListenerCertificatesInput,
    changes: &mut Changes,
    is_added: bool,
) -> Result<(), Exception> {
    let mut listener = requested(cx, &request.listener_arn)?;
    let Listener {
        certificates,
        more_certificates: more,
        ..
    } = &mut listener.data;
    if certificates.is_empty() {
        return Err(invalid("Only HTTPS and TLS listeners have certificates."));
    }
    for given in arns(&request.certificates) {
        if !is_added && !more.contains(&given) && certificates.contains(&given) {
            return Err(error(
                "OperationNotPermittedException",
                "The default certificate cannot be removed.",
            ));
        }
        more.retain(|arn| *arn != given);
        more.extend(is_added.then_some(given));
        rows::check_limit(
            more.len(),
            if rows::is_shared(&listener.key) {
                SHARED_CERTIFICATES_MAX
            } else {
                CERTIFICATES_MAX
            },
            "TooManyCertificatesException",
            "further certificates on a listener",
        )?;
    }
    refer_to_certificates(cx, &mut listener)?;
    changes.put(&listener);
    Ok(())
}

pub(super) fn describe_certificates(
    cx: &Context<'_>,
    request: DescribeListenerCertificatesInput,
    _: &Paging,
) -> Result<DescribeListenerCertificatesOutput, Exception> {
    let listener = requested(cx, &request.listener_arn)?.data;
    let all = shown(listener.certificates, true).chain(shown(listener.more_certificates, false));
    Ok(DescribeListenerCertificatesOutput {
        certificates: all.collect(),
    })
}
