//! The request type that IAM's handlers share, and helpers for their responses.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::paging::{Order, Paging};
use quorate_core::documents::{Tag, Tags};
use quorate_services_base::context::Context;
use quorate_services_base::identity::rows::{Entity, EntityKind};
use quorate_services_base::records::Record;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// All but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The union of all operations' members. Validation has already removed the members that the called operation does not have.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Request {
    pub(super) user_name: Option<String>,
    pub(super) group_name: Option<String>,
    pub(super) role_name: Option<String>,
    pub(super) instance_profile_name: String,
    pub(super) path: Option<String>,
    pub(super) path_prefix: String,
    pub(super) description: Option<String>,
    pub(super) max_session_duration: Option<u64>,
    pub(super) permissions_boundary: Option<String>,
    pub(super) policy_name: String,
    pub(super) policy_arn: String,
    #[serde(alias = "AssumeRolePolicyDocument")]
    pub(super) policy_document: Option<String>,
    pub(super) version_id: String,
    pub(super) set_as_default: bool,
    pub(super) scope: String,
    pub(super) only_attached: bool,
    pub(super) entity_filter: Option<String>,
    pub(super) policy_usage_filter: String,
    pub(super) access_key_id: String,
    pub(super) status: String,
    pub(super) url: String,
    #[serde(rename = "OpenIDConnectProviderArn")]
    pub(super) provider_arn: String,
    #[serde(rename = "ClientID")]
    pub(super) client_id: String,
    #[serde(rename = "ClientIDList")]
    pub(super) client_id_list: Vec<String>,
    pub(super) thumbprint_list: Vec<String>,
    tags: Vec<IamTag>,
    tag_keys: Vec<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct IamTag {
    key: String,
    value: String,
}

impl Request {
    /// The role, group or user that the request names, in that order. Without a name it is the calling user.
    pub(super) fn named<'a>(&'a self, cx: &'a Context<'_>) -> (EntityKind, &'a str) {
        match (&self.role_name, &self.group_name) {
            (Some(name), _) => (EntityKind::Role, name),
            (_, Some(name)) => (EntityKind::Group, name),
            _ => (
                EntityKind::User,
                self.user_name
                    .as_deref()
                    .unwrap_or_else(|| calling_user(cx)),
            ),
        }
    }

    pub(super) fn entity(&self, cx: &Context<'_>) -> Result<Record<Entity>, Exception> {
        let (kind, name) = self.named(cx);
        kind.find(cx.state, name)
    }

    /// Adds the request's tags and removes its tag keys.
    pub(super) fn retag<T: serde::de::DeserializeOwned>(
        &self,
        record: &mut Record<T>,
    ) -> Result<(), Exception> {
        record.untag(&self.tag_keys);
        record.tag(
            self.tags
                .iter()
                .map(|tag| (tag.key.clone(), tag.value.clone())),
        )
    }
}

/// The calling user's name, or an empty string if the caller is a session.
pub(super) fn calling_user<'a>(cx: &Context<'a>) -> &'a str {
    cx.caller
        .arn
        .split_once(":user/")
        .map_or("", |(_, name)| name)
}

/// Renders one page of `items` as the response's `member`. The items must be sorted by key.
pub(super) fn page<T, S: Serialize>(
    paging: &Paging,
    member: &str,
    items: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> String,
    show: impl Fn(T) -> S,
) -> Result<Value, Exception> {
    let page = paging
        .clamped()
        .page(Order::Ascending, items.into_iter(), key)?;
    let items: Vec<S> = page.items.into_iter().map(show).collect();
    Ok(json!({member: items, "IsTruncated": page.next_token.is_some(), "Marker": page.next_token}))
}

pub(super) fn tag_page(paging: &Paging, mut tags: Tags) -> Result<Value, Exception> {
    tags.sort_by(|a, b| a.key.cmp(&b.key));
    page(paging, "Tags", &tags, |tag| tag.key.clone(), shown_tag)
}

/// Renders the tags, or returns `None` if there are no tags.
pub(super) fn shown_tags(tags: &Tags) -> Option<Vec<IamTag>> {
    (!tags.is_empty()).then(|| tags.iter().map(shown_tag).collect())
}

fn shown_tag(tag: &Tag) -> IamTag {
    IamTag {
        key: tag.key.clone(),
        value: tag.value.clone(),
    }
}

/// IAM returns documents URL-encoded.
pub(super) fn encoded(document: &str) -> String {
    utf8_percent_encode(document, RESERVED).to_string()
}

pub(super) fn already_exists(text: String) -> Exception {
    Exception::new(Kind::Modeled("EntityAlreadyExistsException"), text)
}

pub(super) fn delete_conflict(text: impl Into<String>) -> Exception {
    Exception::new(Kind::Modeled("DeleteConflictException"), text.into())
}

/// Rejects a count above one of IAM's quotas.
pub(super) fn check_quota(quota: &str, count: usize, max: usize) -> Result<(), Exception> {
    if count > max {
        return Err(Exception::new(
            Kind::LimitExceeded,
            format!("Cannot exceed quota for {quota}: {max}"),
        ));
    }
    Ok(())
}
