//! The rows of the image registry. Each row refers to the next, so the state machine refuses to delete a row that is still needed:
//!
//! ```text
//! tag -> image -> child image, layer -> blob
//! ```
//!
//! The keys of tags, images and layers are parts under the repository's name. Each has its own row kind, so deleting one key
//! deletes all of a repository's rows of that kind.

use std::collections::BTreeSet;

use quorate_aws::exception::Exception;
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_resources::blobs::Blob;
pub use quorate_resources::images::{Image, RegistrySettings, Replication, Scanning, Tag};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::records::{Changes, Record, Resource};
use crate::request::error;
use crate::shared_rows::blobs;

#[derive(Serialize, Deserialize)]
pub struct Repository {
    pub created_at: Millis,
    pub mutability: String,
    pub exclusions: Vec<ExclusionFilter>,
    pub scan_on_push: bool,
    pub encryption: Encryption,
    pub policy: Option<String>,
    pub lifecycle_policy: Option<String>,
    /// The policy of the last StartLifecyclePolicyPreview.
    pub previewed_policy: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExclusionFilter {
    pub filter: String,
    filter_type: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Encryption {
    pub encryption_type: String,
    pub kms_key: Option<String>,
}

/// Says that a repository has a blob. Access is decided by repository.
#[derive(Serialize, Deserialize)]
pub struct Layer {
    /// When the layer may be garbage-collected. Set while no image uses it.
    pub collect_at: Option<Millis>,
}

impl Resource for Repository {
    const KIND: &'static str = "ecr:repository";
}

impl Resource for Layer {
    const KIND: &'static str = "ecr:layer";
}

/// The registry's settings, or their defaults.
pub fn settings(state: &State) -> Record<RegistrySettings> {
    Record::get(state, RegistrySettings::ID)
        .unwrap_or_else(|| Record::new(RegistrySettings::ID, RegistrySettings::default()))
}

pub fn key<T: Resource>(repository: &str, name: &str) -> RowKey {
    RowKey::new(T::KIND, repository).part(name)
}

/// A tag, image or layer of a repository.
pub fn get<T: Resource>(state: &State, repository: &str, name: &str) -> Option<Record<T>> {
    Record::at(state, &key::<T>(repository, name))
}

/// All tags, images or layers of a repository, sorted by name.
pub fn all<'a, T: Resource>(
    state: &'a State,
    repository: &str,
) -> impl Iterator<Item = Record<T>> + use<'a, T> {
    state
        .table()
        .parts(&key::<T>(repository, ""), "")
        .filter_map(Record::of)
}

pub fn image_count(state: &State, repository: &str) -> usize {
    state
        .table()
        .parts(&key::<Image>(repository, ""), "")
        .count()
}

/// Finds a repository, and validates the request's `registry_id`.
pub fn repository(
    cx: &Context<'_>,
    registry_id: Option<&String>,
    name: &str,
) -> Result<Record<Repository>, Exception> {
    check_registry(cx, registry_id)?;
    Record::try_at(cx.state, &RowKey::new(Repository::KIND, name))?
        .ok_or_else(|| no_repository(name, &cx.arn_scope.account))
}

pub fn no_repository(name: &str, account: &str) -> Exception {
    error(
        "RepositoryNotFoundException",
        format!(
            "The repository with name '{name}' does not exist in the registry with id '{account}'"
        ),
    )
}

pub fn check_registry(cx: &Context<'_>, id: Option<&String>) -> Result<(), Exception> {
    match id
        .filter(|id| **id != cx.arn_scope.account && !settings(cx.state).data.aliases.contains(*id))
    {
        Some(id) => Err(Exception::invalid_parameter(format!(
            "This registry has the id {}, not {id}. To accept both: quorate registry configure --alias {id}",
            cx.arn_scope.account
        ))),
        None => Ok(()),
    }
}

/// Finds an image by digest or tag.
pub fn image(state: &State, repository: &str, reference: &str) -> Option<Record<Image>> {
    match get::<Tag>(state, repository, reference) {
        Some(tag) => get(state, repository, tag.data.digest.as_str()),
        None => get(state, repository, reference),
    }
}

/// A blob that the repository has, unless every copy of it is lost.
pub fn blob(state: &State, repository: &str, digest: &str) -> Option<Blob> {
    state.table().get(&key::<Layer>(repository, digest))?;
    state
        .table()
        .read(digest)
        .filter(|blob| blobs::is_available(state, blob))
}

impl Record<Image> {
    pub fn tag_names(&self, state: &State) -> Vec<String> {
        state
            .table()
            .referrers_of_kind(&self.key, Tag::KIND)
            .map(|row| row.key.part.clone())
            .collect()
    }

    /// The digest of an index that lists this image.
    pub fn parent<'a>(&self, state: &'a State) -> Option<&'a str> {
        state
            .table()
            .referrers_of_kind(&self.key, Image::KIND)
            .next()
            .map(|row| row.key.part.as_str())
    }

    /// Whether `test` holds for the digest of every blob that a pull needs.
    pub fn has_all(&self, state: &State, test: impl Fn(&str) -> bool) -> bool {
        let (mut open, mut seen) = (Vec::from_iter(&self.references), BTreeSet::new());
        while let Some(key) = open.pop() {
            match key.kind.as_str() {
                Layer::KIND if !test(&key.part) => return false,
                Image::KIND if seen.insert(key) => open.extend(
                    state
                        .table()
                        .get(key)
                        .iter()
                        .flat_map(|row| &row.value.references),
                ),
                _ => {}
            }
        }
        true
    }

    pub fn is_complete(&self, state: &State) -> bool {
        self.has_all(state, |digest| blob(state, self.id(), digest).is_some())
    }

    /// Deletes the image and its tags.
    pub fn delete(&self, state: &State, changes: &mut Changes) {
        Record::<Tag>::referring(state, &self.key).for_each(|tag| changes.delete(&tag));
        changes.delete(self);
    }
}
