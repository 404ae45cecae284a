//! ACM's operations.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_aws::arn;
use quorate_aws::exception::Exception;
use quorate_aws::paging::{Order, Paging};
use quorate_core::balancing::rows::CERTIFICATE;
use quorate_pki::PrivateKey;
use quorate_resources::Empty;
use quorate_resources::elbv2::Listener;
use quorate_services_base::context::Context;
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::{Given, error, members};
use quorate_services_base::tags::{TagItem, pairs};
use serde::Serialize;

use super::issuance::issue_from_ca;
use super::rows::{self, Certificate, Requested, Source, find, invalid};
use super::types::*;
use crate::elbv2::settings::Settings;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Summary {
    subject_alternative_name_summaries: Option<Vec<String>>,
    in_use: bool,
    #[serde(flatten)]
    detail: CertificateDetail,
}

/// How long an `IdempotencyToken` holds.
const TOKEN_KEPT_S: f64 = 3600.0;

fn create(
    cx: &Context<'_>,
    tags: &[TagItem],
    source: Source,
) -> Result<Record<Certificate>, Exception> {
    if cx.state.table().count(CERTIFICATE)
        >= quorate_services_base::quotas::limit(cx.state, CERTIFICATE)
    {
        return Err(error(
            "LimitExceededException",
            format!(
                "There can be at most {} certificates.",
                quorate_services_base::quotas::limit(cx.state, CERTIFICATE)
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
    record.tag(pairs(tags))?;
    Ok(record)
}

fn requested(cx: &Context<'_>, arn: &impl Given) -> Result<Record<Certificate>, Exception> {
    find(cx, arn.required("CertificateArn")?)
}

pub(super) fn import(
    cx: &Context<'_>,
    request: ImportCertificateRequest,
    changes: &mut Changes,
) -> Result<ImportCertificateResponse, Exception> {
    let mut record = match request.certificate_arn.given() {
        None => create(cx, &request.tags, Source::Imported)?,
        Some(_) if !request.tags.is_empty() => return Err(Exception::unsupported("Tags")),
        Some(arn) => find(cx, arn)?,
    };
    if record.data.source != Source::Imported {
        return Err(invalid(
            "Only an imported certificate can be imported again.",
        ));
    }
    let pem = |base64: &str| {
        String::from_utf8_lossy(&STANDARD.decode(base64).unwrap_or_default()).into_owned()
    };
    rows::install(
        &mut record,
        cx.keychain,
        (
            &format!(
                "{}\n{}",
                pem(&request.certificate),
                pem(request.certificate_chain.or_empty())
            ),
            &pem(&request.private_key),
        ),
        0,
    )?;
    if status(cx, &record.data) == "EXPIRED" {
        return Err(invalid("The certificate has expired."));
    }
    changes.put(&record);
    Ok(ImportCertificateResponse {
        certificate_arn: record.data.arn,
    })
}

pub(super) fn request(
    cx: &Context<'_>,
    request: RequestCertificateRequest,
    changes: &mut Changes,
) -> Result<ImportCertificateResponse, Exception> {
    let is_acme = request.certificate_authority_arn.given().is_none()
        && Settings::of(cx.state).acme_directory.is_some();
    let mut record = create(
        cx,
        &request.tags,
        if is_acme {
            Source::Acme
        } else {
            Source::ClusterCa
        },
    )?;
    add_names(&request, is_acme, &mut record.data.names)?;
    if let Some(other) = request
        .key_algorithm
        .given()
        .filter(|given| !PrivateKey::ALGORITHMS.contains(given))
    {
        return Err(Exception::unsupported(&format!(
            "The key algorithm {other} for a requested certificate"
        )));
    }
    record.data.key_algorithm = request
        .key_algorithm
        .filter(|given| given != PrivateKey::ALGORITHMS[0]);
    record.data.requested = members!(request => Requested { validation_method, certificate_authority_arn, options, idempotency_token });
    let is_same = |other: &Record<Certificate>| {
        (&other.data.requested, &other.data.names) == (&record.data.requested, &record.data.names)
            && cx.now.as_epoch_seconds() - other.data.created_at_s < TOKEN_KEPT_S
    };
    if let Some(same) = record
        .data
        .requested
        .idempotency_token
        .given()
        .and_then(|_| Record::list(cx.state, "").find(is_same))
    {
        return Ok(ImportCertificateResponse {
            certificate_arn: same.data.arn,
        });
    }
    // Another kind of key is left to the controller, because it can take seconds to generate.
    if !is_acme && record.data.key_algorithm.is_none() {
        issue_from_ca(&mut record, cx.state, cx.keychain, cx.now, None)?;
    }
    changes.put(&record);
    Ok(ImportCertificateResponse {
        certificate_arn: record.data.arn,
    })
}

/// Validates the requested domain names, and adds each to `names` once, in lower case.
fn add_names(
    request: &RequestCertificateRequest,
    is_acme: bool,
    names: &mut Vec<String>,
) -> Result<(), Exception> {
    for name in [request.domain_name.required("DomainName")?]
        .into_iter()
        .chain(request.subject_alternative_names.iter().map(String::as_str))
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
        if is_acme && host != name && request.validation_method.given() != Some("DNS") {
            return Err(Exception::unsupported(
                "A wildcard name from an ACME directory without the ValidationMethod DNS",
            ));
        }
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Ok(())
}

fn status(cx: &Context<'_>, certificate: &Certificate) -> &'static str {
    match &certificate.issued {
        None => "PENDING_VALIDATION",
        Some(issued) if (issued.not_after_s as f64) < cx.now.as_epoch_seconds() => "EXPIRED",
        Some(_) => "ISSUED",
    }
}

fn render(cx: &Context<'_>, record: Record<Certificate>) -> CertificateDetail {
    let (status, one) = (status(cx, &record.data).to_owned(), record.data);
    let (issued, requested, is_imported) = (
        one.issued.as_ref(),
        one.requested,
        one.source == Source::Imported,
    );
    let validations = one.names.iter().map(|name| DomainValidation {
        domain_name: name.clone(),
        validation_domain: name.clone(),
        resource_record: requested
            .is_by_dns()
            .then(|| super::validation::record(name)),
        validation_method: requested.validation_method.clone(),
        validation_status: if issued.is_some() {
            "SUCCESS"
        } else {
            "PENDING_VALIDATION"
        }
        .to_owned(),
    });
    let users = Record::<Listener>::referring(cx.state, &record.key)
        .map(|listener| listener.data.load_balancer_arn);
    let kind = match &requested.certificate_authority_arn {
        _ if is_imported => "IMPORTED",
        None => "AMAZON_ISSUED",
        Some(_) => "PRIVATE",
    };
    CertificateDetail {
        certificate_arn: one.arn,
        domain_name: one.names.first().cloned(),
        domain_validation_options: (!is_imported).then(|| validations.collect()),
        subject_alternative_names: Some(one.names).filter(|names| !names.is_empty()),
        status,
        r#type: kind.to_owned(),
        certificate_authority_arn: requested.certificate_authority_arn,
        options: requested.options,
        created_at: one.created_at_s,
        imported_at: is_imported.then_some(one.created_at_s),
        subject: issued.map(|one| one.subject.clone()),
        issuer: issued.map(|one| one.issuer.clone()),
        serial: issued.map(|one| one.serial.clone()),
        not_before: issued.map(|one| one.not_before_s as f64),
        not_after: issued.map(|one| one.not_after_s as f64),
        key_algorithm: issued
            .map(|one| one.key_algorithm.as_str())
            .or(one.key_algorithm.as_deref())
            .unwrap_or(PrivateKey::ALGORITHMS[0])
            .to_owned(),
        renewal_summary: issued.and(one.failure).map(|_| RenewalSummary {
            renewal_status: "FAILED".to_owned(),
            renewal_status_reason: "OTHER".to_owned(),
            domain_validation_options: Vec::new(),
            updated_at: cx.now.as_epoch_seconds(),
        }),
        renewal_eligibility: if is_imported {
            "INELIGIBLE"
        } else {
            "ELIGIBLE"
        }
        .to_owned(),
        in_use_by: Vec::from_iter(std::collections::BTreeSet::from_iter(users)),
    }
}

pub(super) fn describe(
    cx: &Context<'_>,
    request: DescribeCertificateRequest,
) -> Result<DescribeCertificateResponse, Exception> {
    Ok(DescribeCertificateResponse {
        certificate: render(cx, requested(cx, &request.certificate_arn)?),
    })
}

pub(super) fn get(
    cx: &Context<'_>,
    request: GetCertificateRequest,
) -> Result<GetCertificateResponse, Exception> {
    let Certificate {
        issued, failure, ..
    } = requested(cx, &request.certificate_arn)?.data;
    // ACM's model has no member for the text of an ACME error, so this error message carries it.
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
    Ok(GetCertificateResponse {
        certificate: chain.first().cloned(),
        certificate_chain: (chain.len() > 1).then(|| chain[1..].concat()),
    })
}

pub(super) fn list(
    cx: &Context<'_>,
    request: ListCertificatesRequest,
    paging: &Paging,
) -> Result<ListCertificatesResponse, Exception> {
    let includes = request.includes.unwrap_or_default();
    if let Some(other) = includes.others.first() {
        return Err(Exception::unsupported(&format!("Includes.{other}")));
    }
    let passes = |wanted: &[String], value: &String| wanted.is_empty() || wanted.contains(value);
    let all = Record::list(cx.state, "").map(|record| render(cx, record));
    let found = all.filter(|one| {
        passes(&request.certificate_statuses, &one.status)
            && passes(&includes.key_types, &one.key_algorithm)
    });
    let page = paging
        .clamped()
        .page(Order::Ascending, found, |one| one.certificate_arn.clone())?;
    let summary = |detail: CertificateDetail| Summary {
        subject_alternative_name_summaries: detail.subject_alternative_names.clone(),
        in_use: !detail.in_use_by.is_empty(),
        detail,
    };
    Ok(ListCertificatesResponse {
        certificate_summary_list: page.items.into_iter().map(summary).collect(),
        next_token: page.next_token,
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: DeleteCertificateRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = requested(cx, &request.certificate_arn)?;
    if cx.state.table().referrer(&record.key).is_some() {
        return Err(error(
            "ResourceInUseException",
            format!("Certificate {} is in use.", record.data.arn),
        ));
    }
    super::validation::set_challenges(cx.state, &mut record.data, Vec::new(), changes);
    changes.delete(&record);
    Ok(Empty {})
}

pub(super) fn add_tags(
    cx: &Context<'_>,
    request: AddTagsToCertificateRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = requested(cx, &request.certificate_arn)?;
    record.tag(pairs(&request.tags))?;
    changes.put(&record);
    Ok(Empty {})
}

/// A tag that is given with a value is removed only if it has that value.
pub(super) fn remove_tags(
    cx: &Context<'_>,
    request: AddTagsToCertificateRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let (mut record, given) = (
        requested(cx, &request.certificate_arn)?,
        Vec::from_iter(pairs(&request.tags)),
    );
    record.tags.retain(|tag| {
        !given
            .iter()
            .any(|(key, value)| *key == tag.key && (value.is_empty() || *value == tag.value))
    });
    changes.put(&record);
    Ok(Empty {})
}
