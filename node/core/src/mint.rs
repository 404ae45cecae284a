//! Generates ids deterministically from a seed. The shell chooses the seed, so every id is reproducible.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use crate::ids::{ContainerId, InstanceId, RequestId, TaskId};

/// A source of ids. Equal seeds produce the same sequence.
#[derive(Clone, Debug)]
pub struct IdGenerator {
    from: Source,
    count: u64,
    /// The first eight digits of the last task's id.
    lead: Option<u32>,
}

#[derive(Clone, Debug)]
enum Source {
    Seed([u8; 32]),
    /// The last number of each kind, by its letter.
    Counting(BTreeMap<u8, u64>),
}

impl IdGenerator {
    /// Creates a generator from `seed`.
    #[must_use]
    pub const fn new(seed: [u8; 32]) -> Self {
        Self {
            from: Source::Seed(seed),
            count: 0,
            lead: None,
        }
    }

    /// Creates a generator of readable ids for test scripts: a letter for the kind, and a number that starts after `count`. These
    /// ids are guessable.
    #[must_use]
    pub const fn counting(count: u64) -> Self {
        Self {
            from: Source::Counting(BTreeMap::new()),
            count,
            lead: None,
        }
    }

    fn next(&mut self, kind: u8) -> u128 {
        let seed = match &mut self.from {
            Source::Counting(last) => {
                let last = last.entry(kind).or_insert(self.count);
                *last += 1;
                return u128::from(kind) << 64 | u128::from(*last);
            }
            Source::Seed(seed) => seed,
        };
        let mut hash = Sha256::new();
        hash.update(seed);
        hash.update(self.count.to_be_bytes());
        self.count += 1;
        let bytes = hash.finalize();
        u128::from_be_bytes(bytes[..16].try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Generates a task id. The first eight hex digits are sequential, so tasks that start together are adjacent in the state's
    /// persistent maps. Inserting them then copies one tree path instead of one path per task.
    pub fn task(&mut self) -> TaskId {
        const REST: u32 = 96;
        let id = self.next(b't');
        if let Source::Counting(_) = self.from {
            return TaskId::from_u128(id);
        }
        let lead = self
            .lead
            .map_or((id >> REST) as u32, |last| last.wrapping_add(1));
        self.lead = Some(lead);
        let rest = id & (u128::MAX >> (u128::BITS - REST));
        TaskId::from_u128(u128::from(lead) << REST | rest)
    }

    /// A new container id.
    pub fn container(&mut self) -> ContainerId {
        ContainerId::from_u128(self.next(b'c'))
    }

    /// A new instance id.
    pub fn instance(&mut self) -> InstanceId {
        InstanceId::from_u128(self.next(b'i'))
    }

    /// A new request id.
    pub fn request(&mut self) -> RequestId {
        RequestId::from_u128(self.next(b'r'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_of_one_mint_follow_each_other_and_cannot_be_guessed() {
        let ids = |seed| {
            let mut mint = IdGenerator::new([seed; 32]);
            [mint.task(), mint.task(), mint.task()].map(TaskId::as_u128)
        };
        let [first, second, third] = ids(1);
        let lead = |id: u128| (id >> 96) as u32;
        assert_eq!(lead(second), lead(first).wrapping_add(1));
        assert_eq!(lead(third), lead(first).wrapping_add(2));
        let rest = |id: u128| id << 32;
        assert!(rest(first).abs_diff(rest(second)) > 1 << 64);
        assert_eq!(ids(1), [first, second, third]);
        assert_ne!(ids(2), [first, second, third]);
    }
}
