//! When an access key expires, and when it was last used. Both are rows of the generic table, by the key's id.

use quorate_operations::admin::ExpireAccessKey;
use quorate_resources::Empty;

use quorate_aws::exception::{Exception, Kind};
use quorate_core::table::RowKey;
use quorate_core::{Millis, State};
use quorate_operations::admin;
use quorate_services_base::context::Context;
use quorate_services_base::identity::key_times::{EXPIRY, LAST_USE, Time};
pub use quorate_services_base::identity::key_times::{expires_at, is_expired, last_used_at};
use quorate_services_base::records::{Changes, Record};

use crate::access_keys;

/// A key's use is recorded at most this often, because each record is an entry in the Raft log.
const USE_PRECISION_MS: u64 = 15 * 60_000;
const TTL_MAX_S: u64 = 10 * 366 * 86_400;
/// The maximum number of keys in one `RecordAccessKeyUse` call.
pub const KEYS_MAX: usize = 1000;

fn put(state: &State, key: RowKey, at: Millis, changes: &mut Changes) {
    changes.put(&match Record::at(state, &key) {
        Some(stored) => stored.replaced(Time { at }),
        None => Record::with_key(key, Time { at }),
    });
}

pub(crate) fn check_not_expired(cx: &Context<'_>, id: &str) -> Result<(), Exception> {
    if is_expired(cx.state, id, cx.now) {
        return Err(Exception::invalid_parameter(format!(
            "The access key {id} has expired. Delete it, and make a new one."
        )));
    }
    Ok(())
}

/// Whether a use of the key at this time is worth recording.
#[must_use]
pub fn is_use_news(state: &State, id: &str, now: Millis) -> bool {
    state.access_key(id).is_some()
        && last_used_at(state, id).is_none_or(|at| now.since_ms(at) >= USE_PRECISION_MS)
}

/// Handles ExpireAccessKey. Expiry is permanent, both for the key and for everything that was issued with it.
pub fn expire(
    cx: &Context<'_>,
    request: ExpireAccessKey,
    changes: &mut Changes,
) -> Result<admin::OneAccessKey, Exception> {
    let id = &request.access_key_id;
    let key = cx.state.access_key(id).ok_or_else(|| {
        Exception::new(
            Kind::ResourceNotFound,
            format!("There is no access key {id:.128}. Keys in a node's settings cannot expire."),
        )
    })?;
    check_not_expired(cx, id)?;
    if request
        .ttl_seconds
        .is_some_and(|ttl| !(1..=TTL_MAX_S).contains(&ttl))
    {
        return Err(Exception::invalid_parameter(
            "A key's lifetime must be between one second and ten years.",
        ));
    }
    let (row, at) = (
        RowKey::new(EXPIRY, id),
        request.ttl_seconds.map(|ttl| cx.now.plus_ms(ttl * 1000)),
    );
    match at {
        Some(at) => put(cx.state, row, at, changes),
        None => changes.delete_key(row),
    }
    let mut access_key = access_keys::shown_with_times(cx, key);
    access_key.expiry_date = at.map(Millis::as_epoch_seconds);
    Ok(admin::OneAccessKey { access_key })
}

/// RecordAccessKeyUse, which nodes call. It also removes the rows of deleted keys.
pub fn record_use(
    cx: &Context<'_>,
    request: admin::RecordAccessKeyUse,
    changes: &mut Changes,
) -> Result<Empty, Exception> {
    if request.access_key_ids.len() > KEYS_MAX {
        return Err(Exception::invalid_parameter(format!(
            "A call can name at most {KEYS_MAX} keys."
        )));
    }
    for id in request
        .access_key_ids
        .iter()
        .filter(|id| is_use_news(cx.state, id, cx.now))
    {
        put(cx.state, RowKey::new(LAST_USE, id), cx.now, changes);
    }
    let rows = [EXPIRY, LAST_USE]
        .into_iter()
        .flat_map(|kind| cx.state.table().resources(kind, ""));
    for row in rows
        .filter(|row| cx.state.access_key(&row.key.id).is_none())
        .take(KEYS_MAX)
    {
        changes.delete_key(row.key.clone());
    }
    Ok(Empty {})
}
