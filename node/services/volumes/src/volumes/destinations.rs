//! The operations on backup destinations: the buckets and directories that hold repositories. Only nodes access them, not agents.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, check_length};
use quorate_core::State;
use quorate_core::restoration::{Mode, Restoration};
use quorate_core::table::RowKey;
use quorate_operations::admin;
use quorate_operations::admin::DeleteBackupDestination;
use quorate_operations::admin::DestinationRequest;
use quorate_resources::Empty;
use quorate_resources::blobs::split_bucket_url;
use quorate_services_base::context::Context;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::records::{Changes, Encrypted, Record, Resource};
pub use quorate_services_base::shared_rows::backup_destination::{Address, Destination};

use super::off_site::{self, OffSite};
use super::ownership::identity;
use super::policy::BLOB_STORE;
use super::repository::BucketAccess;
use super::rows::{Job, Volume};

const REGION: &str = "us-east-1";
const TEXT_MAX: usize = 512;

/// Whether a destination has the same address and key in both states.
pub fn is_unchanged(before: &State, now: &State, name: &str) -> bool {
    let address =
        |state| Record::<Destination>::get(state, name).map(|it| (it.data.url, it.data.access_key));
    address(before) == address(now)
}

/// Records the outcome of listing a destination, either in full or for one cluster.
pub fn record_listing(
    state: &State,
    name: &str,
    failure: Option<String>,
    is_whole: bool,
    changes: &mut Changes,
) {
    let Some(mut row) = Record::<Destination>::get(state, name) else {
        return;
    };
    let listed_by = if is_whole {
        Some(identity(state).id)
    } else {
        row.data.listed_by.clone()
    };
    // Compare only whether the listing failed. The error text contains durations, so it differs each time.
    if listed_by != row.data.listed_by || failure.is_some() != row.data.failure.is_some() {
        row.data = Destination {
            listed_by,
            failure,
            ..row.data
        };
        changes.put(&row);
    }
}

/// A destination that may have backups which a restored state does not list yet.
pub fn unlisted(state: &State) -> Option<String> {
    Restoration::row(state)?;
    Record::<Destination>::list(state, "")
        .find(|it| !it.data.is_listed(state))
        .map(|it| it.key.id)
}

/// Why the destination could not be listed.
pub(super) fn failure(state: &State, name: &str) -> Option<String> {
    Record::<Destination>::get(state, name)?.data.failure
}

/// Rejects writes to a bucket or a directory while the cluster is a restore drill.
pub(super) fn check_writable(state: &State, name: &str) -> Result<(), String> {
    if name != BLOB_STORE && state.mode() == Mode::Drill {
        return Err(format!(
            "this cluster is a restore drill, so it only reads the destination {name}"
        ));
    }
    Ok(())
}

/// Finds a destination by name. Returns `None` for the cluster's blob store, which has no row.
pub(super) fn find(state: &State, name: &str) -> Result<Option<Record<Destination>>, Exception> {
    let missing = || {
        Exception::new(
            Kind::ResourceNotFound,
            format!("There is no destination {name:.64}. See: quorate volume destination ls"),
        )
    };
    (name != BLOB_STORE)
        .then(|| Record::get(state, name).ok_or_else(missing))
        .transpose()
}

fn check(request: &DestinationRequest) -> Result<(), Exception> {
    super::operations::check_name(&request.name)?;
    let of_bucket = [
        &request.region,
        &request.access_key_id,
        &request.secret_access_key,
    ];
    of_bucket
        .into_iter()
        .flatten()
        .chain([&request.url])
        .try_for_each(|text| check_length("Each member", text, TEXT_MAX))?;
    let is_plain =
        |text: &String| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    let is_directory = request.url.starts_with('/') && !request.url.contains(char::is_control);
    Err(Exception::invalid_parameter(match is_directory {
        _ if request.name == BLOB_STORE => {
            "That name is reserved for the cluster's own store. Choose another name."
        }
        true if of_bucket != [&None; 3] => {
            "A directory cannot have an access key or a region. Omit both."
        }
        false if split_bucket_url(&request.url).is_none() => {
            "A destination must be https://HOST/BUCKET[/PREFIX], or an absolute path."
        }
        false if of_bucket[1..].contains(&&None) => "A bucket needs an access key and its secret.",
        false if !of_bucket.into_iter().flatten().all(is_plain) => {
            "The access key, its secret or the region is empty, or has a space or a character outside ASCII."
        }
        _ => return Ok(()),
    }))
}

/// Validates the request.
pub fn address_of(request: &DestinationRequest) -> Result<Address, Exception> {
    check(request)?;
    Ok(
        match request
            .access_key_id
            .clone()
            .zip(request.secret_access_key.clone())
        {
            Some(access_key) => Address::Bucket(BucketAccess {
                url: request.url.clone(),
                region: region(request),
                access_key,
            }),
            None => Address::Directory(request.url.clone().into()),
        },
    )
}

fn region(request: &DestinationRequest) -> String {
    request.region.clone().unwrap_or_else(|| REGION.to_owned())
}

/// Adds or replaces the destination's row.
pub fn store(
    request: &DestinationRequest,
    state: &State,
    keychain: &Keychain,
    changes: &mut Changes,
) -> Result<(), Exception> {
    check(request)?;
    let key = RowKey::new(Destination::KIND, &request.name);
    let secret = request
        .secret_access_key
        .as_ref()
        .map(|secret| Encrypted::new(keychain, &key, secret));
    let destination = Destination {
        url: request.url.clone(),
        region: region(request),
        access_key: request.access_key_id.clone().zip(secret),
        listed_by: None,
        failure: None,
    };
    changes.put(&Record::upsert(state, &request.name, destination));
    Ok(())
}

/// Parses the input of CheckBackupDestination, which is the same as the input of PutBackupDestination.
pub fn to_check(_: &Context<'_>, input: Input) -> Result<Address, Exception> {
    address_of(&input.read()?)
}

fn check_not_off_site(state: &State, name: &str) -> Result<(), Exception> {
    if name == off_site::DESTINATION && OffSite::of(state).is_some() {
        return Err(Exception::new(
            Kind::ResourceInUse,
            "The off-site backup uses that destination. Change it with: quorate backup offsite",
        ));
    }
    Ok(())
}

pub fn put(
    cx: &Context<'_>,
    request: DestinationRequest,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    if cx.state.mode() == Mode::Active {
        check_not_off_site(cx.state, &request.name)?;
    }
    store(&request, cx.state, cx.keychain, changes)?;
    Ok(Empty {})
}

pub fn delete(
    cx: &Context<'_>,
    DeleteBackupDestination { name }: DeleteBackupDestination,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    let destination = find(cx.state, &name)?.ok_or_else(|| {
        Exception::invalid_parameter("The cluster's own store cannot be removed.")
    })?;
    check_not_off_site(cx.state, &name)?;
    let me = identity(cx.state);
    let volume = Record::<Volume>::list(cx.state, "").find(|it| {
        it.data
            .backups
            .iter()
            .any(|backup| backup.destination == name && it.data.is_own(&me, backup))
    });
    let job = || {
        Record::<Job>::list(cx.state, "")
            .flat_map(|it| it.data.volumes)
            .find(|it| it.policy.destination == name)
            .map(|it| it.name)
    };
    if let Some(user) = volume.map(|it| it.key.id).or_else(job) {
        return Err(Exception::new(
            Kind::ResourceInUse,
            format!(
                "The volume {user} has backups at this destination. Delete those backups first."
            ),
        ));
    }
    // The files of other clusters stay, and are listed again if the destination is added again.
    for mut volume in Record::<Volume>::list(cx.state, "") {
        let before = volume.data.backups.clone();
        volume.data.backups.retain_mut(|backup| {
            backup
                .off_site_copy
                .take_if(|_| name == off_site::DESTINATION);
            backup.destination != name
        });
        if volume.data.backups != before {
            changes.put(&volume);
        }
    }
    changes.delete(&destination);
    Ok(Empty {})
}

pub fn describe(cx: &Context<'_>, _: Empty) -> Result<admin::BackupDestinationList, Exception> {
    Ok(admin::BackupDestinationList {
        destinations: Record::<Destination>::list(cx.state, "")
            .map(|it| (it.key.id, it.data.url))
            .collect(),
    })
}

/// Refuses a destination that was assigned to another cluster.
pub(super) fn check_owner(
    state: &State,
    name: &str,
    cluster: &quorate_core::ids::ClusterName,
) -> Result<(), Exception> {
    let owner = Record::<Destination>::get(state, name).and_then(|it| state.table().owner(&it.key));
    match owner.filter(|it| *it != cluster) {
        Some(owner) => Err(Exception::invalid_parameter(format!(
            "The destination {name} belongs to the cluster {owner}. Choose another destination."
        ))),
        None => Ok(()),
    }
}
