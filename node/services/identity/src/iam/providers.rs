//! OpenID Connect providers.

use quorate_aws::exception::Exception;
use quorate_aws::paging::Paging;
use quorate_resources::Empty;
use quorate_services_base::access::Need;
use quorate_services_base::context::Context;
use quorate_services_base::identity::provider::{Provider, provider_arn, provider_id};
use quorate_services_base::records::{Changes, Record};
use quorate_services_base::request::error;
use serde::Serialize;
use serde_json::Value;

use super::request::{IamTag, Request, already_exists, check_quota, shown_tags, tag_page};

/// IAM's quotas.
const CLIENT_IDS_MAX: usize = 100;
const THUMBPRINTS_MAX: usize = 5;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CreatedProvider {
    #[serde(rename = "OpenIDConnectProviderArn")]
    arn: String,
    tags: Option<Vec<IamTag>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ShownProvider {
    url: String,
    #[serde(rename = "ClientIDList")]
    client_ids: Vec<String>,
    thumbprint_list: Vec<String>,
    create_date: f64,
    tags: Option<Vec<IamTag>>,
}

#[derive(Serialize)]
pub(super) struct ProviderList {
    #[serde(rename = "OpenIDConnectProviderList")]
    providers: Vec<ListedProvider>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ListedProvider {
    arn: String,
}

pub fn need(cx: &Context<'_>, action: String, named: &str) -> Need {
    let id = provider_id(cx.arn_scope, named);
    Need::new(action, provider_arn(cx.arn_scope, id)).tagged(
        Record::<Provider>::get(cx.state, id)
            .as_ref()
            .map(|it| &it.tags),
    )
}

fn find(cx: &Context<'_>, request: &Request) -> Result<Record<Provider>, Exception> {
    Record::find_provider(cx.state, cx.arn_scope, &request.provider_arn)
}

fn save(record: &Record<Provider>, changes: &mut Changes) -> Result<(), Exception> {
    check_quota(
        "ClientIdsPerOpenIdConnectProvider",
        record.data.client_ids.len(),
        CLIENT_IDS_MAX,
    )?;
    if record.data.thumbprints.len() > THUMBPRINTS_MAX
        || record
            .data
            .thumbprints
            .iter()
            .any(|it| hex::decode(it).is_err())
    {
        return Err(error(
            "InvalidInputException",
            format!("A provider has at most {THUMBPRINTS_MAX} thumbprints, of 40 hex digits each."),
        ));
    }
    changes.put(record);
    Ok(())
}

pub(super) fn create(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<CreatedProvider, Exception> {
    let is_url = request.url.is_ascii()
        && request.url.parse::<http::Uri>().is_ok()
        && !request.url.contains(['?', '#', '@', '*']);
    let id = request.url.strip_prefix("https://").filter(|_| is_url);
    let id = id.ok_or_else(|| {
        error(
            "InvalidInputException",
            "Url must be the issuer of the tokens: it begins with https:// and has no query.",
        )
    })?;
    if Record::<Provider>::get(cx.state, id).is_some() {
        return Err(already_exists(format!(
            "Provider with url {} already exists.",
            request.url
        )));
    }
    let provider = Provider {
        created_at: cx.now,
        client_ids: request.client_id_list.clone(),
        thumbprints: request.thumbprint_list.clone(),
        keys: None,
        sign_in: None,
        is_guarded: quorate_services_base::outbound::admit(
            cx,
            &request.url.parse().unwrap_or_default(),
        )
        .map_err(|why| error("InvalidInputException", why))?,
    };
    let mut record = Record::new(id, provider);
    request.retag(&mut record)?;
    save(&record, changes)?;
    Ok(CreatedProvider {
        arn: provider_arn(cx.arn_scope, id),
        tags: shown_tags(&record.tags),
    })
}

pub(super) fn get(cx: &Context<'_>, request: Request) -> Result<ShownProvider, Exception> {
    let Record {
        key, data, tags, ..
    } = find(cx, &request)?;
    Ok(ShownProvider {
        url: key.id,
        client_ids: data.client_ids,
        thumbprint_list: data.thumbprints,
        create_date: data.created_at.as_epoch_seconds(),
        tags: shown_tags(&tags),
    })
}

pub(super) fn list(cx: &Context<'_>, _: Request) -> Result<ProviderList, Exception> {
    let all = Record::<Provider>::list(cx.state, "").map(|it| ListedProvider {
        arn: provider_arn(cx.arn_scope, it.id()),
    });
    Ok(ProviderList {
        providers: all.collect(),
    })
}

pub(super) fn delete(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    changes.delete(&find(cx, &request)?);
    Ok(Empty {})
}

/// Changes the audiences, the thumbprints or the tags.
pub(super) fn update(
    cx: &Context<'_>,
    request: Request,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let mut record = find(cx, &request)?;
    request.retag(&mut record)?;
    record.data.client_ids.retain(|id| *id != request.client_id);
    match cx.operation {
        "AddClientIDToOpenIDConnectProvider" => record.data.client_ids.push(request.client_id),
        "UpdateOpenIDConnectProviderThumbprint" => {
            record.data.thumbprints = request.thumbprint_list;
        }
        _ => {}
    }
    save(&record, changes).map(|()| Empty {})
}

pub(super) fn list_tags(
    cx: &Context<'_>,
    request: Request,
    paging: &Paging,
) -> Result<Value, Exception> {
    tag_page(paging, find(cx, &request)?.tags)
}
