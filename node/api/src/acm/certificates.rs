//! ACM's operations.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_aws::arn;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::{CERTIFICATE, LISTENER};

use super::issuance::issue_from_ca;
use super::rows::{self, Certificate, Source, find, invalid};
use crate::elbv2::settings::Settings;
use quorate_aws::exception::Exception;
use serde_json::{Value, json};

use crate::context::Context;
use crate::records::{Changes, Record};
use crate::untyped::{Request, Response, error, items, pick, text};

/// How long an `IdempotencyToken` holds.
const TOKEN_KEPT_S: f64 = 3600.0;

fn create(
    cx: &Context<'_>,
    request: &Request,
    source: Source,
) -> Result<Record<Certificate>, Exception> {
    if cx.state.table().count(CERTIFICATE) >= crate::quotas::limit(cx.state, CERTIFICATE) {
        return Err(error(
            "LimitExceededException",
            format!(
                "There can be at most {} certificates.",
                crate::quotas::limit(cx.state, CERTIFICATE)
            ),
        ));
    }
    let id = uuid::Uuid::from_u128(cx.request.as_u128()).to_string();
    let arn = arn::regional(cx.arn_scope, super::NAME, &format!("certificate/{id}"));
    let mut record = Record::new(
        &id,
        Certificate {
            arn,
            source,
            created_at_s: cx.now.as_epoch_seconds(),
            ..Certificate::default()
        },
    );
    record.tag(request.tags())?;
    Ok(record)
}

fn requested(cx: &Context<'_>, request: &Request) -> Result<Record<Certificate>, Exception> {
    find(cx, request.required("CertificateArn")?)
}

pub(super) fn import(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut record = request.text("CertificateArn").map_or_else(
        || create(cx, request, Source::Imported),
        |arn| find(cx, arn),
    )?;
    if record.data.source != Source::Imported {
        return Err(invalid(
            "Only an imported certificate can be imported again.",
        ));
    }
    let pem = |member| {
        String::from_utf8_lossy(
            &STANDARD
                .decode(text(request.get(member)))
                .unwrap_or_default(),
        )
        .into_owned()
    };
    rows::install(
        &mut record,
        cx.keychain,
        (
            &format!("{}\n{}", pem("Certificate"), pem("CertificateChain")),
            &pem("PrivateKey"),
        ),
        0,
    )?;
    if status(cx, &record.data) == "EXPIRED" {
        return Err(invalid("The certificate has expired."));
    }
    changes.put(&record);
    Ok(json!({"CertificateArn": record.data.arn}))
}

pub(super) fn request(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let is_acme = request.text("CertificateAuthorityArn").is_none()
        && Settings::of(cx.state).acme_directory.is_some();
    let mut record = create(
        cx,
        request,
        if is_acme {
            Source::Acme
        } else {
            Source::ClusterCa
        },
    )?;
    for name in [request.required("DomainName")?]
        .into_iter()
        .chain(request.texts("SubjectAlternativeNames"))
        .map(str::to_lowercase)
    {
        let host = name.strip_prefix("*.").unwrap_or(&name);
        if !crate::cloudmap::is_dns_name(host)
            || host.parse::<std::net::IpAddr>().is_ok()
            || quorate_pki::is_reserved_name(host)
        {
            return Err(error(
                "InvalidParameterException",
                format!("{name:?} is not a DNS name that a certificate can be issued for."),
            ));
        }
        if is_acme && host != name {
            return Err(Exception::unsupported(
                "A wildcard name from an ACME directory",
            ));
        }
        if !record.data.names.contains(&name) {
            record.data.names.push(name);
        }
    }
    if let Some(other) = request
        .text("KeyAlgorithm")
        .filter(|given| *given != "EC_prime256v1")
    {
        return Err(Exception::unsupported(&format!(
            "The key algorithm {other} for a requested certificate"
        )));
    }
    if request.get("Options")["Export"] == "ENABLED" {
        return Err(Exception::unsupported("Options.Export"));
    }
    let members = [
        "ValidationMethod",
        "CertificateAuthorityArn",
        "Options",
        "IdempotencyToken",
    ];
    record.data.requested = crate::records::object(
        &members
            .into_iter()
            .map(|member| (member, request.get(member).clone()))
            .collect::<Value>(),
    );
    let is_same = |other: &Record<Certificate>| {
        (&other.data.requested, &other.data.names) == (&record.data.requested, &record.data.names)
            && cx.now.as_epoch_seconds() - other.data.created_at_s < TOKEN_KEPT_S
    };
    if let Some(same) = request
        .text("IdempotencyToken")
        .and_then(|_| Record::list(cx.state, "").find(is_same))
    {
        return Ok(json!({"CertificateArn": same.data.arn}));
    }
    if !is_acme {
        issue_from_ca(&mut record, cx.state, cx.keychain, cx.now)?;
    }
    changes.put(&record);
    Ok(json!({"CertificateArn": record.data.arn}))
}

fn status(cx: &Context<'_>, certificate: &Certificate) -> &'static str {
    match &certificate.issued {
        None => "PENDING_VALIDATION",
        Some(issued) if (issued.not_after_s as f64) < cx.now.as_epoch_seconds() => "EXPIRED",
        Some(_) => "ISSUED",
    }
}

fn render(cx: &Context<'_>, record: &Record<Certificate>) -> Value {
    let (one, requested) = (&record.data, Value::Object(record.data.requested.clone()));
    let (issued, is_imported) = (one.issued.as_ref(), one.source == Source::Imported);
    let validations = one.names.iter().map(|name| json!({
        "DomainName": name, "ValidationMethod": requested["ValidationMethod"], "ValidationStatus": if issued.is_some() { "SUCCESS" } else { "PENDING_VALIDATION" },
    }));
    let listeners = cx
        .state
        .table()
        .referrers_of_kind(&record.key, LISTENER)
        .map(Record::<Value>::of);
    let users: std::collections::BTreeSet<String> = listeners
        .map(|listener| text(&listener.data["LoadBalancerArn"]).to_owned())
        .collect();
    json!({
        "CertificateArn": one.arn, "DomainName": one.names.first(), "SubjectAlternativeNames": (!one.names.is_empty()).then_some(&one.names), "Status": status(cx, one),
        "Type": if is_imported { "IMPORTED" } else if requested["CertificateAuthorityArn"].is_null() { "AMAZON_ISSUED" } else { "PRIVATE" },
        "CertificateAuthorityArn": requested["CertificateAuthorityArn"], "Options": requested["Options"],
        "DomainValidationOptions": (!is_imported).then(|| validations.collect::<Value>()),
        "CreatedAt": one.created_at_s, "ImportedAt": is_imported.then_some(one.created_at_s),
        "Subject": issued.map(|one| &one.subject), "Issuer": issued.map(|one| &one.issuer), "Serial": issued.map(|one| &one.serial),
        "NotBefore": issued.map(|one| one.not_before_s), "NotAfter": issued.map(|one| one.not_after_s),
        "KeyAlgorithm": issued.map_or("EC_prime256v1", |one| &one.key_algorithm),
        "RenewalSummary": issued.and(one.failure.as_ref()).map(|_| json!({"RenewalStatus": "FAILED", "RenewalStatusReason": "OTHER", "DomainValidationOptions": [], "UpdatedAt": cx.now.as_epoch_seconds()})),
        "RenewalEligibility": if is_imported { "INELIGIBLE" } else { "ELIGIBLE" }, "InUseBy": users,
    })
}

pub(super) fn describe(cx: &Context<'_>, request: &Request) -> Response {
    Ok(json!({"Certificate": render(cx, &requested(cx, request)?)}))
}

pub(super) fn get(cx: &Context<'_>, request: &Request) -> Response {
    let Certificate {
        issued, failure, ..
    } = requested(cx, request)?.data;
    // ACM's model has no member for the text of an ACME error, so this is where it shows.
    let pending = || {
        error(
            "RequestInProgressException",
            format!(
                "The certificate is not issued yet. {}",
                failure.unwrap_or_default()
            ),
        )
    };
    let chain = issued.ok_or_else(pending)?.chain;
    Ok(
        json!({"Certificate": chain[0], "CertificateChain": (chain.len() > 1).then(|| chain[1..].concat())}),
    )
}

pub(super) fn list(cx: &Context<'_>, request: &Request, paging: &Paging) -> Response {
    let includes = request.get("Includes");
    if let Some(other) = includes
        .as_object()
        .and_then(|all| all.keys().find(|name| *name != "keyTypes"))
    {
        return Err(Exception::unsupported(&format!("Includes.{other}")));
    }
    let filters = [
        ("Status", request.list("CertificateStatuses")),
        ("KeyAlgorithm", items(&includes["keyTypes"])),
    ];
    let all = Record::list(cx.state, "").map(|record| render(cx, &record));
    let found = all.filter(|one| {
        filters
            .iter()
            .all(|(member, wanted)| wanted.is_empty() || wanted.contains(&one[member]))
    });
    let page = paging.clamped().page(Order::Ascending, found, |one| {
        text(&one["CertificateArn"]).to_owned()
    })?;
    let summary = |one: &Value| {
        let mut summary = pick(
            one,
            &[
                "CertificateArn",
                "DomainName",
                "Status",
                "Type",
                "KeyAlgorithm",
                "RenewalEligibility",
                "NotBefore",
                "NotAfter",
                "CreatedAt",
                "ImportedAt",
            ],
        );
        (summary["SubjectAlternativeNameSummaries"], summary["InUse"]) = (
            one["SubjectAlternativeNames"].clone(),
            (!items(&one["InUseBy"]).is_empty()).into(),
        );
        summary
    };
    Ok(
        json!({"CertificateSummaryList": page.items.iter().map(summary).collect::<Value>(), "NextToken": page.next_token}),
    )
}

pub(super) fn delete(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let record = requested(cx, request)?;
    if cx.state.table().referrer(&record.key).is_some() {
        return Err(error(
            "ResourceInUseException",
            format!("Certificate {} is in use.", record.data.arn),
        ));
    }
    changes.delete(&record);
    Ok(json!({}))
}

pub(super) fn add_tags(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let mut record = requested(cx, request)?;
    record.tag(request.tags())?;
    changes.put(&record);
    Ok(json!({}))
}

/// A tag that is given with a value is removed only if it has that value.
pub(super) fn remove_tags(cx: &Context<'_>, request: &Request, changes: &mut Changes) -> Response {
    let (mut record, given) = (requested(cx, request)?, request.tags());
    record.tags.retain(|tag| {
        !given
            .iter()
            .any(|(key, value)| *key == tag.key && (value.is_empty() || *value == tag.value))
    });
    changes.put(&record);
    Ok(json!({}))
}
