//! Listeners and their certificates.

use quorate_aws::paging::Paging;
use quorate_core::balancing::rows::{BALANCER, CERTIFICATE, LISTENER, RULE, ports_of};

use super::actions;
use super::rows::{self, Stored, find, invalid, misconfigured};
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::Changes;
use crate::untyped::{Request, Response, error, items, text};

const LISTENERS_MAX: usize = 50;
const CERTIFICATES_MAX: usize = 25;
const DEFAULT_POLICY: &str = "ELBSecurityPolicy-2016-08";

pub(super) fn create(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let balancer = find(cx, BALANCER, request.required("LoadBalancerArn")?)?;
    let data = json!({"LoadBalancerArn": balancer.data["LoadBalancerArn"], "CreatedAt": cx.state.applied_index()});
    let mut listener = rows::create(cx, request, (LISTENER, "ListenerArn"), balancer.id(), data)?;
    configure(cx, request, &balancer, &mut listener)?;
    super::attributes::initialize(&mut listener);
    let others = rows::children(cx, LISTENER, &balancer);
    let settings = |one: &Stored| {
        crate::records::object(&crate::untyped::pick(
            &one.data,
            &[
                "Port",
                "Protocol",
                "DefaultActions",
                "Certificates",
                "SslPolicy",
                "AlpnPolicy",
            ],
        ))
    };
    if let Some(same) = others
        .iter()
        .find(|other| settings(other) == settings(&listener))
    {
        return Ok(json!({"Listeners": [rows::shown(same)]}));
    }
    rows::check_limit(
        others.len() + 1,
        LISTENERS_MAX,
        "TooManyListenersException",
        "listeners on a load balancer",
    )?;
    save(cx, &balancer, &listener, changes)
}

fn save(cx: &Context<'_>, balancer: &Stored, listener: &Stored, changes: &mut Changes) -> Response {
    let ports = ports_of(&listener.data);
    if rows::children(cx, LISTENER, balancer).iter().any(|other| {
        other.key != listener.key
            && ports_of(&other.data)
                .iter()
                .any(|port| ports.contains(port))
    }) {
        return Err(error(
            "DuplicateListenerException",
            "A listener already exists on this port for this load balancer",
        ));
    }
    // Writing the balancer orders concurrent calls, which could use one port.
    changes.put(balancer);
    changes.put(listener);
    Ok(json!({"Listeners": [rows::shown(listener)]}))
}

/// Takes the request's members, and checks the result.
fn configure(
    cx: &Context<'_>,
    request: &Request,
    balancer: &Stored,
    listener: &mut Stored,
) -> Result<(), Exception> {
    let data = &mut listener.data;
    for member in [
        "Port",
        "Protocol",
        "DefaultActions",
        "Certificates",
        "SslPolicy",
        "AlpnPolicy",
    ] {
        let value = request.get(member);
        if !value.is_null() && value != "" && *value != json!([]) {
            data[member] = value.clone();
        }
    }
    if request.get("MutualAuthentication")["Mode"]
        .as_str()
        .is_some_and(|mode| mode != "off")
    {
        return Err(Exception::unsupported("MutualAuthentication"));
    }
    let protocol = text(&data["Protocol"]).to_owned();
    let allowed: &[&str] = if balancer.data["Type"] == "application" {
        &["HTTP", "HTTPS"]
    } else {
        &["TCP", "TLS", "UDP", "TCP_UDP"]
    };
    if data["Port"].is_null() || !allowed.contains(&protocol.as_str()) {
        return Err(invalid(format!(
            "A listener of this load balancer needs a port, and one of the protocols {}.",
            allowed.join(", ")
        )));
    }
    if matches!(protocol.as_str(), "HTTPS" | "TLS") {
        check_tls(data)?;
    } else if !request.list("Certificates").is_empty() {
        return Err(invalid(format!(
            "A certificate cannot be specified for {protocol} listeners"
        )));
    } else {
        [
            "Certificates",
            "MoreCertificates",
            "SslPolicy",
            "AlpnPolicy",
        ]
        .into_iter()
        .for_each(|member| data[member] = Value::Null);
    }
    (data["DefaultActions"], listener.references) =
        actions::parse(cx, items(&data["DefaultActions"]), &protocol)?;
    listener.references.push(balancer.key.clone());
    refer_to_certificates(cx, listener)
}

fn check_tls(data: &mut Value) -> Result<(), Exception> {
    let [only] = items(&data["Certificates"]) else {
        return Err(misconfigured(
            "An HTTPS or TLS listener needs exactly one default certificate. Add others with AddListenerCertificates.",
        ));
    };
    data["Certificates"] = json!([{"CertificateArn": only["CertificateArn"]}]);
    let policy = data["SslPolicy"]
        .as_str()
        .unwrap_or(DEFAULT_POLICY)
        .to_owned();
    if !policy.starts_with("ELBSecurityPolicy-") || policy.len() > 100 {
        return Err(error(
            "SSLPolicyNotFoundException",
            "The name of an SSL policy begins with ELBSecurityPolicy-.",
        ));
    }
    if policy.contains("FIPS") {
        return Err(Exception::unsupported("A FIPS policy"));
    }
    data["SslPolicy"] = policy.into();
    match items(&data["AlpnPolicy"]) {
        [] => Ok(()),
        [only]
            if data["Protocol"] == "TLS"
                && [
                    "HTTP1Only",
                    "HTTP2Only",
                    "HTTP2Optional",
                    "HTTP2Preferred",
                    "None",
                ]
                .contains(&text(only)) =>
        {
            Ok(())
        }
        _ => Err(error(
            "ALPNPolicyNotSupportedException",
            "A TLS listener takes one of HTTP1Only, HTTP2Only, HTTP2Optional, HTTP2Preferred and None.",
        )),
    }
}

fn refer_to_certificates(cx: &Context<'_>, listener: &mut Stored) -> Result<(), Exception> {
    listener.references.retain(|key| key.kind != CERTIFICATE);
    for one in ["Certificates", "MoreCertificates"]
        .iter()
        .flat_map(|member| items(&listener.data[member]))
    {
        let arn = text(&one["CertificateArn"]);
        listener.references.push(
            find(cx, CERTIFICATE, arn)
                .map_err(|_| rows::not_found(CERTIFICATE, arn))?
                .key,
        );
    }
    Ok(())
}

pub(super) fn requested(cx: &Context<'_>, request: &Request) -> Result<Stored, Exception> {
    find(cx, LISTENER, request.required("ListenerArn")?)
}

pub(super) fn describe(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let found = match (
        rows::named(cx, request, LISTENER, "ListenerArns")?,
        request.text("LoadBalancerArn"),
    ) {
        (Some(found), None) => found,
        (None, Some(arn)) => rows::children(cx, LISTENER, &find(cx, BALANCER, arn)?),
        _ => {
            return Err(invalid(
                "You must specify either listener ARNs or a load balancer ARN",
            ));
        }
    };
    rows::page(paging, "Listeners", found, rows::shown)
}

pub(super) fn modify(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut listener = requested(cx, request)?;
    let balancer = find(cx, BALANCER, text(&listener.data["LoadBalancerArn"]))?;
    if request
        .get("Port")
        .as_u64()
        .is_some_and(|port| listener.data["Port"] != port)
    {
        // Of two balancers that want a port, the one that had it first keeps it.
        listener.data["CreatedAt"] = cx.state.applied_index().into();
    }
    configure(cx, request, &balancer, &mut listener)?;
    save(cx, &balancer, &listener, changes)
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let listener = requested(cx, request)?;
    rows::children(cx, RULE, &listener)
        .iter()
        .for_each(|rule| changes.delete(rule));
    changes.delete(&listener);
    Ok(json!({}))
}

pub(super) fn add_certificates(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    change_certificates(cx, request, changes, true)?;
    Ok(
        json!({"Certificates": request.list("Certificates").iter().map(|one| json!({"CertificateArn": one["CertificateArn"], "IsDefault": false})).collect::<Value>()}),
    )
}

pub(super) fn remove_certificates(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
) -> Response {
    change_certificates(cx, request, changes, false).map(|()| json!({}))
}

fn change_certificates(
    cx: &Context<'_>,
    request: &Request,
    changes: &mut Changes,
    is_added: bool,
) -> Result<(), Exception> {
    let mut listener = requested(cx, request)?;
    if listener.data["Certificates"].is_null() {
        return Err(invalid("Only HTTPS and TLS listeners have certificates."));
    }
    let mut arns: Vec<&Value> = items(&listener.data["MoreCertificates"])
        .iter()
        .map(|one| &one["CertificateArn"])
        .collect();
    for given in request
        .list("Certificates")
        .iter()
        .map(|one| &one["CertificateArn"])
    {
        if !is_added
            && !arns.contains(&given)
            && listener.data["Certificates"][0]["CertificateArn"] == *given
        {
            return Err(error(
                "OperationNotPermittedException",
                "The default certificate cannot be removed.",
            ));
        }
        arns.retain(|arn| *arn != given);
        arns.extend(is_added.then_some(given));
        rows::check_limit(
            arns.len(),
            CERTIFICATES_MAX,
            "TooManyCertificatesException",
            "further certificates on a listener",
        )?;
    }
    listener.data["MoreCertificates"] = arns
        .into_iter()
        .map(|arn| json!({"CertificateArn": arn}))
        .collect();
    refer_to_certificates(cx, &mut listener)?;
    changes.put(&listener);
    Ok(())
}

pub(super) fn describe_certificates(cx: &Context<'_>, request: &Request, _: &Paging) -> Response {
    let listener = requested(cx, request)?;
    let all = [("Certificates", true), ("MoreCertificates", false)].into_iter().flat_map(|(member, is_default)| {
        items(&listener.data[member]).iter().map(move |one| json!({"CertificateArn": one["CertificateArn"], "IsDefault": is_default}))
    });
    Ok(json!({"Certificates": all.collect::<Value>()}))
}
