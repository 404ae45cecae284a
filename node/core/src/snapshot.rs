//! Serializes the state to a snapshot and reads it back. Rows are written in table order, and indexes are rebuilt on reading.
//! Equal states produce equal bytes, and therefore equal digests.
//!
//! The storage layer detects damage with checksums; here only parse errors are noticed.

use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;

use quorate_bugs::{Bug, is_seeded};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::codec::{self, CodecError};
use crate::command::Reply;
use crate::ids::{ClusterName, Family, RequestId, ServiceKey};
use crate::migrate::ReplayRule;
use crate::state::{
    AccessKey, CapacityProvider, Cluster, FamilyRecord, Instance, NodeRecord, PastTaskSet, Queue,
    RegisteredDefinition, Revision, Service, ServiceDeployment, ServiceEvent, ServiceTokenRecord,
    State, Task, TokenRecord, WaitingTask,
};
use crate::time::Millis;
use crate::version::StateVersion;

/// The newest snapshot format. This release also reads format 7, which the first release wrote.
///
/// Nodes read each other's snapshots, and a node that is rolled back to the previous release reads its own snapshot. A format
/// that only a newer release can read therefore needs a new [`StateVersion`], and is written only once the state has that
/// version.
///
/// Format 8 is format 7 followed by named sections, so a new table needs a name and a state version but no new format.
pub const FORMAT: u32 = 8;
/// The format of a state of version 1.
const FORMAT_WITHOUT_SECTIONS: u32 = 7;
/// The section that holds the rows of the generic table.
const ROWS: &str = "rows";
/// The section that holds the number of transactions on the generic table.
const TRANSACTIONS: &str = "transactions";

/// The size limit of a row. A row holds data from a few log entries, and an entry has at most 1 MiB.
const ROW_MAX_BYTES: usize = 16 << 20;

/// Bytes that are not a snapshot we can read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// Reading failed, or the bytes ended early.
    #[error("read snapshot")]
    Io(#[from] io::Error),
    /// The snapshot has an unsupported format.
    #[error(
        "the snapshot has format {found}, but this release reads only formats {FORMAT_WITHOUT_SECTIONS} to {FORMAT}"
    )]
    Format {
        /// The snapshot's format number.
        found: u32,
    },
    /// The state has a version that this program does not know.
    #[error("the state has version {0}, but this release supports only versions up to {newest}; run a newer release of Quorate", newest = StateVersion::NEWEST)]
    Version(StateVersion),
    /// A section of a newer program.
    #[error("the snapshot has the unknown section {0:?}; run a newer release of Quorate")]
    Section(String),
    /// A row's length exceeds the limit.
    #[error("snapshot row of {0} bytes exceeds {ROW_MAX_BYTES}")]
    RowTooLarge(usize),
    /// A row that does not parse.
    #[error(transparent)]
    Row(#[from] CodecError),
}

/// SHA-256 over what a snapshot of the state would hold. Equal indexes have equal digests on all nodes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Digest(pub [u8; 32]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl State {
    /// The digest of the state, which is equal on all replicas that applied the same entries. This serializes the whole state.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut hash = Hashing::default();
        write(self, &mut hash).expect("hashing does not fail");
        hash.finish()
    }
}

/// Makes the [`Digest`] of a state that is written to it by [`write()`]. Never fails.
#[derive(Debug, Default)]
pub struct Hashing(Sha256);

impl Hashing {
    /// The digest of what was written.
    #[must_use]
    pub fn finish(self) -> Digest {
        Digest(self.0.finalize().into())
    }
}

impl Write for Hashing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The format that `state` is written in: one that every program which knows its version can read.
#[must_use]
pub fn format_of(state: &State) -> u32 {
    if !state.follows(ReplayRule::SnapshotSections) {
        FORMAT_WITHOUT_SECTIONS
    } else {
        FORMAT
    }
}

/// Writes the whole state.
pub fn write(state: &State, to: &mut dyn Write) -> io::Result<()> {
    to.write_all(&format_of(state).to_be_bytes())?;
    row(to, &state.version)?;
    row(to, &(state.applied_index, state.now))?;
    table(to, state.clusters.len(), state.clusters())?;
    table(to, state.families.len(), state.families())?;
    table(to, state.definitions.len(), state.definitions())?;
    table(to, state.instances.len(), state.instances())?;
    table(to, state.tasks.len(), state.tasks())?;
    table(to, state.nodes.len(), state.nodes())?;
    let tokens = state.tokens.iter().map(|(key, _, record)| (key, record));
    table(to, state.tokens.len(), tokens)?;
    let requests = state.requests.iter();
    let requests = requests.map(|(id, at, reply)| (id, Remembered { at, reply }));
    table(to, state.requests.len(), requests)?;
    table(to, state.services.len(), state.services())?;
    table(to, state.service_events.len(), events(state))?;
    table(to, state.revisions.len(), state.revisions())?;
    table(
        to,
        state.service_deployments.len(),
        state.service_deployments(),
    )?;
    table(to, state.providers.len(), state.providers())?;
    table(to, state.waiting.len(), state.waiting_tasks())?;
    table(to, state.queues.len(), state.queues())?;
    row(to, &state.retention_clock)?;
    table(to, state.settings.len(), state.settings.iter())?;
    table(to, state.access_keys.len(), state.access_keys())?;
    let tokens = state.service_tokens.iter();
    let tokens = tokens.map(|(key, _, record)| (key, record));
    table(to, state.service_tokens.len(), tokens)?;
    let sets = state.past_task_sets.iter();
    let sets = sets.map(|(key, _, past)| (key, past));
    table(to, state.past_task_sets.len(), sets)?;
    if format_of(state) > FORMAT_WITHOUT_SECTIONS {
        write_sections(state, to)?;
    }
    Ok(())
}

/// Writes each section as a name followed by a table. An empty name ends the list.
fn write_sections(state: &State, to: &mut dyn Write) -> io::Result<()> {
    row(to, &ROWS)?;
    table(to, state.table.rows().len(), state.table.rows())?;
    row(to, &TRANSACTIONS)?;
    table(to, 1, [state.table.transactions].iter())?;
    row(to, &"")
}

fn read_sections(from: &mut dyn Read, state: &mut State) -> Result<(), SnapshotError> {
    loop {
        let name: String = read_row(from)?;
        match name.as_str() {
            "" => return Ok(()),
            ROWS => read_table(from, |row| state.table.insert(row))?,
            TRANSACTIONS => read_table(from, |count| state.table.transactions = count)?,
            _ => return Err(SnapshotError::Section(name)),
        }
    }
}

/// The deduplication record of an executed request.
#[derive(Serialize, Deserialize)]
struct Remembered<R> {
    /// The retention clock's value when the request was executed.
    at: Millis,
    /// The reply.
    reply: R,
}

fn events(state: &State) -> impl Iterator<Item = &ServiceEvent> {
    state.service_events.values().map(|event| event.as_ref())
}

/// Reads what [`write`] wrote.
pub fn read(from: &mut dyn Read) -> Result<State, SnapshotError> {
    let found = u32::from_be_bytes(exactly(from)?);
    if !(FORMAT_WITHOUT_SECTIONS..=FORMAT).contains(&found) {
        return Err(SnapshotError::Format { found });
    }
    // The version comes first, because a program that does not know it may not be able to read what follows.
    let mut state = State {
        version: read_row(from)?,
        ..State::default()
    };
    if state.version > StateVersion::NEWEST {
        return Err(SnapshotError::Version(state.version));
    }
    let (applied_index, now): (u64, Millis) = read_row(from)?;
    (state.applied_index, state.now) = (applied_index, now);
    read_table(from, |cluster: Cluster| state.put_cluster(cluster))?;
    read_table(from, |(family, record): (Family, FamilyRecord)| {
        state.put_family(family, record);
    })?;
    read_table(from, |mut definition: RegisteredDefinition| {
        definition.id.family = state.family(&definition.id.family).0;
        state.put_definition(definition);
    })?;
    read_table(from, |instance: Instance| state.put_instance(instance))?;
    read_table(from, |task: Task| state.put_task(task))?;
    read_table(from, |node: NodeRecord| state.put_node(node))?;
    read_idempotency_records(from, &mut state)?;
    read_services(from, &mut state)?;
    read_table(from, |one: CapacityProvider| state.put_provider(one))?;
    read_table(from, |task: WaitingTask| state.put_waiting(task))?;
    read_table(from, |queue: Queue| state.put_queue(queue))?;
    state.retention_clock = read_row(from)?;
    read_table(from, |(key, value): ((String, String), String)| {
        state.settings.insert(key, value);
    })?;
    read_table(from, |key: AccessKey| {
        state.access_keys.insert(key.id.clone(), Arc::new(key));
    })?;
    read_table(
        from,
        |(key, record): ((ClusterName, Arc<str>), ServiceTokenRecord)| {
            state.service_tokens.put(key, record.at, record);
        },
    )?;
    read_table(from, |(key, past): ((ServiceKey, String), PastTaskSet)| {
        state.past_task_sets.put(key, past.at, past);
    })?;
    if found > FORMAT_WITHOUT_SECTIONS {
        read_sections(from, &mut state)?;
    }
    Ok(state)
}

fn read_idempotency_records(from: &mut dyn Read, state: &mut State) -> Result<(), SnapshotError> {
    read_table(
        from,
        |(key, record): ((ClusterName, Arc<str>), TokenRecord)| {
            if !is_seeded(Bug::TokensNotInSnapshot) {
                state.tokens.put(key, record.at, record);
            }
        },
    )?;
    read_table(
        from,
        |(request, Remembered { at, reply }): (RequestId, Remembered<Reply>)| {
            state.requests.put(request, at, reply);
        },
    )
}

fn read_services(from: &mut dyn Read, state: &mut State) -> Result<(), SnapshotError> {
    read_table(from, |service: Service| state.put_service(service))?;
    read_table(from, |event: ServiceEvent| state.put_event(event))?;
    read_table(from, |revision: Revision| state.put_revision(revision))?;
    read_table(from, |deployment: ServiceDeployment| {
        state.put_service_deployment(deployment);
    })
}

fn table<T: Serialize>(
    to: &mut dyn Write,
    count: usize,
    rows: impl Iterator<Item = T>,
) -> io::Result<()> {
    to.write_all(&(count as u64).to_be_bytes())?;
    for one in rows {
        row(to, &one)?;
    }
    Ok(())
}

fn row<T: Serialize>(to: &mut dyn Write, value: &T) -> io::Result<()> {
    let bytes = codec::encode(value);
    let length = u32::try_from(bytes.len()).expect("no row has 4 GiB: see ROW_MAX_BYTES");
    to.write_all(&length.to_be_bytes())?;
    to.write_all(&bytes)
}

fn read_table<T: DeserializeOwned>(
    from: &mut dyn Read,
    mut take: impl FnMut(T),
) -> Result<(), SnapshotError> {
    let count = u64::from_be_bytes(exactly(from)?);
    for _ in 0..count {
        take(read_row(from)?);
    }
    Ok(())
}

fn read_row<T: DeserializeOwned>(from: &mut dyn Read) -> Result<T, SnapshotError> {
    let length = u32::from_be_bytes(exactly(from)?) as usize;
    if length > ROW_MAX_BYTES {
        return Err(SnapshotError::RowTooLarge(length));
    }
    // Grow the buffer as bytes arrive, so that a corrupt length cannot cause a large allocation.
    let mut bytes = Vec::new();
    from.take(length as u64).read_to_end(&mut bytes)?;
    if bytes.len() < length {
        return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
    }
    Ok(codec::decode("snapshot row", &bytes)?)
}

fn exactly<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use super::*;
    use crate::apply;
    use crate::command::{Command, Entry, Item};
    use crate::documents::Document;

    /// Different releases read each other's snapshots and compare their digests, so the encoding must not change.
    #[test]
    fn a_request_is_written_as_it_always_was() {
        let (at, reply) = (Millis(5), &Reply::Done);
        let row = (RequestId::from_u128(7), Remembered { at, reply });
        let mut bytes = b"\x92\xc4\x10".to_vec();
        bytes.extend(7_u128.to_be_bytes());
        bytes.extend(b"\x82\xa2at\x05\xa5reply\xa4Done");
        assert_eq!(codec::encode(&row), bytes);
    }

    #[test]
    fn revisions_share_the_name_of_their_family() {
        let mut state = State::default();
        for index in 1..=3_u64 {
            let command = Command::RegisterDefinition {
                family: "web".parse().unwrap(),
                document: Document::default(),
                spec: Arc::default(),
                tags: Vec::new(),
                registered_by: String::new(),
                owner: None,
            };
            let item = Item {
                request: RequestId::from_u128(index.into()),
                command,
                by: None,
            };
            let (at, items) = (Millis(index), vec![item]);
            apply(&mut state, index, &Entry { at, items });
        }
        let mut bytes = Vec::new();
        write(&state, &mut bytes).unwrap();
        let again = read(&mut bytes.as_slice()).unwrap();
        assert_eq!(again, state);
        for state in [state, again] {
            let names = state.definitions().map(|one| one.id.family.as_str());
            let texts: BTreeSet<*const u8> = names.map(str::as_ptr).collect();
            assert_eq!((state.definitions().count(), texts.len()), (3, 1));
        }
    }
}
