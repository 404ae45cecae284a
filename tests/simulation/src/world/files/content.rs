//! The contents of simulated files. Tracks which writes have been fsynced, so that a power loss can drop or tear the other writes.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::SmallRng;

/// The unit in which the device writes, in bytes.
const SECTOR: usize = 512;

/// Identifies a file independently of its name.
pub(super) type Inode = u64;

/// All files, by number.
#[derive(Default)]
pub(super) struct Contents {
    files: BTreeMap<Inode, Content>,
    next: Inode,
}

/// One file.
#[derive(Default)]
pub(super) struct Content {
    /// The bytes that a read returns, including unsynced writes.
    visible: Vec<u8>,
    /// The changes since the last fsync, in order. Undoing them yields the durable contents.
    unsynced: Vec<UndoRecord>,
    /// The durable contents after a failed fsync, when they can no longer be derived by undoing `unsynced`.
    diverged: Option<Vec<u8>>,
    /// The number of open handles.
    handles: usize,
}

enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

/// A change, with the data needed to undo it.
struct UndoRecord {
    change: Change,
    length: usize,
    /// The offset and the bytes that the change overwrote or truncated.
    lost: (usize, Vec<u8>),
}

impl Contents {
    /// Creates an empty file.
    pub(super) fn create(&mut self) -> Inode {
        self.next += 1;
        self.files.insert(self.next, Content::default());
        self.next
    }

    /// Creates a file whose contents are already durable.
    pub(super) fn put(&mut self, bytes: Vec<u8>) -> Inode {
        let inode = self.create();
        if let Some(content) = self.files.get_mut(&inode) {
            content.visible = bytes;
        }
        inode
    }

    pub(super) fn get(&self, inode: Inode) -> Option<&Content> {
        self.files.get(&inode)
    }

    pub(super) fn get_mut(&mut self, inode: Inode) -> Option<&mut Content> {
        self.files.get_mut(&inode)
    }

    /// Counts a newly opened handle.
    pub(super) fn hold(&mut self, inode: Inode) {
        if let Some(content) = self.files.get_mut(&inode) {
            content.handles += 1;
        }
    }

    /// Counts a closed handle.
    pub(super) fn release(&mut self, inode: Inode) {
        if let Some(content) = self.files.get_mut(&inode) {
            content.handles = content.handles.saturating_sub(1);
        }
    }

    /// Closes all handles, as happens when the process dies.
    pub(super) fn release_all(&mut self) {
        for content in self.files.values_mut() {
            content.handles = 0;
        }
    }

    /// Deletes the files that have neither a name nor an open handle.
    pub(super) fn drop_nameless(&mut self, named: &BTreeSet<Inode>) {
        self.files
            .retain(|inode, content| content.handles > 0 || named.contains(inode));
    }

    /// Simulates a power loss. Each file in `named` keeps its fsynced data and a random part of its unsynced writes, and other
    /// files are deleted. Returns each file's length before and after.
    pub(super) fn lose_power(
        &mut self,
        rng: &mut SmallRng,
        named: &BTreeSet<Inode>,
    ) -> BTreeMap<Inode, (usize, usize)> {
        self.files.retain(|inode, _| named.contains(inode));
        let lose = |(inode, content): (&Inode, &mut Content)| {
            let visible = content.visible.len();
            content.lose_power(rng);
            (*inode, (visible, content.visible.len()))
        };
        self.files.iter_mut().map(lose).collect()
    }
}

impl Content {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.visible
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.change(Change::Write {
            offset,
            bytes: bytes.to_vec(),
        });
    }

    pub(super) fn set_len(&mut self, length: usize) {
        self.change(Change::Length(length));
    }

    fn change(&mut self, change: Change) {
        let length = self.visible.len();
        let lost = match &change {
            Change::Write { offset, bytes } => *offset..(offset + bytes.len()).min(length),
            Change::Length(shorter) => *shorter..length,
        };
        let before = self.visible.get(lost.clone()).unwrap_or_default().to_vec();
        change.apply(&mut self.visible);
        self.unsynced.push(UndoRecord {
            change,
            length,
            lost: (lost.start, before),
        });
    }

    /// Makes all pending writes durable.
    pub(super) fn sync(&mut self) {
        let done = self.unsynced.drain(..);
        match &mut self.diverged {
            Some(durable) => done.for_each(|done| done.change.apply(durable)),
            None => drop(done),
        }
    }

    /// Simulates a failed fsync as on Linux: the pending writes stay readable, but no later fsync makes them durable.
    pub(super) fn forget_unsynced(&mut self) {
        self.diverged = Some(self.durable());
        self.unsynced.clear();
    }

    /// The contents that are certain to survive a power loss.
    fn durable(&self) -> Vec<u8> {
        self.diverged.clone().unwrap_or_else(|| {
            let mut durable = self.visible.clone();
            self.unsynced
                .iter()
                .rev()
                .for_each(|done| done.undo(&mut durable));
            durable
        })
    }

    fn lose_power(&mut self, rng: &mut SmallRng) {
        let mut durable = self.durable();
        let unsynced = std::mem::take(&mut self.unsynced);
        let mut changes = unsynced.iter().map(|done| &done.change);
        match rng.random_range(0..4) {
            // No unsynced write survives.
            0 => {}
            // All writes survive, because the kernel had already flushed them.
            1 => changes.for_each(|change| change.apply(&mut durable)),
            // A prefix of the writes survives, and the next write is torn.
            2 => {
                let whole = rng.random_range(0..=unsynced.len());
                for change in changes.by_ref().take(whole) {
                    change.apply(&mut durable);
                }
                if let Some(torn) = changes.next() {
                    torn.apply_head(&mut durable, rng);
                }
            }
            // A random subset of the sectors survives.
            _ => changes.for_each(|change| change.apply_some(&mut durable, rng)),
        }
        (self.visible, self.diverged) = (durable, None);
    }
}

impl UndoRecord {
    fn undo(&self, to: &mut Vec<u8>) {
        to.resize(self.length, 0);
        let (offset, bytes) = &self.lost;
        put(to, *offset, bytes);
    }
}

impl Change {
    fn apply(&self, to: &mut Vec<u8>) {
        match self {
            Self::Write { offset, bytes } => put(to, *offset, bytes),
            Self::Length(length) => to.resize(*length, 0),
        }
    }

    fn apply_head(&self, to: &mut Vec<u8>, rng: &mut SmallRng) {
        match self {
            Self::Write { offset, bytes } => {
                let head = rng.random_range(0..=bytes.len());
                put(to, *offset, &bytes[..head]);
            }
            Self::Length(_) => {}
        }
    }

    fn apply_some(&self, to: &mut Vec<u8>, rng: &mut SmallRng) {
        match self {
            Self::Write { offset, bytes } => {
                let mut at = 0;
                while at < bytes.len() {
                    let end = (at + SECTOR - (offset + at) % SECTOR).min(bytes.len());
                    if rng.random_bool(0.5) {
                        put(to, offset + at, &bytes[at..end]);
                    }
                    at = end;
                }
            }
            Self::Length(_) if rng.random_bool(0.5) => self.apply(to),
            Self::Length(_) => {}
        }
    }
}

fn put(to: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    let end = offset + bytes.len();
    if to.len() < end {
        to.resize(end, 0);
    }
    to[offset..end].copy_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn what_was_synced_survives_and_what_was_not_never_damages_it() {
        for seed in 0..200 {
            let mut rng = SmallRng::seed_from_u64(seed);
            let mut content = Content::default();
            content.write(0, &[1; 1500]);
            content.sync();
            content.write(1500, &[2; 2000]);
            content.write(3500, &[3; 100]);
            content.lose_power(&mut rng);
            assert_eq!(content.bytes()[..1500], [1; 1500]);
            assert!(
                content.bytes()[1500..]
                    .iter()
                    .all(|byte| [0, 2, 3].contains(byte))
            );
            assert!(content.bytes().len() <= 3600);
        }
    }

    #[test]
    fn what_was_written_over_or_cut_off_is_still_on_the_disk() {
        let mut outcomes = BTreeSet::new();
        for seed in 0..50 {
            let mut content = Content::default();
            content.write(0, b"before");
            content.sync();
            content.write(2, b"after and longer");
            content.set_len(3);
            content.lose_power(&mut SmallRng::seed_from_u64(seed));
            outcomes.insert(content.bytes().to_vec());
        }
        assert!(outcomes.contains(&b"before"[..]));
        assert!(outcomes.contains(&b"bea"[..]));
        assert!(outcomes.contains(&b"beafter and longer"[..]));
    }

    #[test]
    fn a_file_without_a_name_lives_as_long_as_somebody_holds_it() {
        let mut contents = Contents::default();
        let (held, free) = (contents.create(), contents.create());
        contents.hold(held);
        contents.drop_nameless(&BTreeSet::new());
        assert!(contents.get(held).is_some() && contents.get(free).is_none());
        contents.release(held);
        contents.drop_nameless(&BTreeSet::from([held]));
        assert!(contents.get(held).is_some());
        contents.drop_nameless(&BTreeSet::new());
        assert!(contents.get(held).is_none());
    }

    #[test]
    fn after_a_failed_sync_a_later_one_keeps_nothing_of_it() {
        let mut content = Content::default();
        content.write(0, b"one");
        content.forget_unsynced();
        content.sync();
        assert_eq!(content.bytes(), b"one");
        content.lose_power(&mut SmallRng::seed_from_u64(1));
        assert_eq!(content.bytes(), b"");
    }
}
