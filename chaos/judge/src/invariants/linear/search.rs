//! The Wing and Gong linearizability search with Lowe's memoization, for a single object.
//!
//! A history may have any length, because the search stores only the length of the linearized prefix and a bitmap of the
//! operations after it. Operations that never returned are not tracked: each may take effect at any time after its call, never,
//! or even more than once. In rare cases this accepts an incorrect history, but it never rejects a correct one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The number of configurations that a search visits before it gives up.
const CONFIGURATIONS_MAX: usize = 200_000;

/// An operation on one object, from its call to its return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Operation<O> {
    /// When the operation was called.
    pub(super) from_us: u64,
    /// When the operation returned. `u64::MAX` means that it never returned and may not have taken effect.
    pub(super) to_us: u64,
    /// The write that was made or the value that was read.
    pub(super) what: O,
}

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// There is an order in which each operation happens between its call and its return.
    Linearizable,
    /// No valid order exists.
    Not,
    /// The search gave up because there were too many orders to try.
    Unknown,
}

/// The sequential specification of an object.
pub(super) trait Object {
    /// The object's state.
    type State: Copy + Ord;
    /// A read or write of the object.
    type What;

    /// The possible states after applying `what` to `state`. Empty if the operation is impossible in that state.
    fn after(state: Self::State, what: &Self::What) -> Vec<Self::State>;

    /// Removes operations that cannot affect the result. Every operation that never returned adds orders to try.
    fn simplify(_operations: &mut Vec<Operation<Self::What>>) {}
}

/// Searches for a valid order of `operations`, starting from any of `states`.
pub(super) fn search<T: Object>(operations: &[Operation<T::What>], states: &[T::State]) -> Verdict {
    let (lost, mut returned): (Vec<_>, Vec<_>) =
        operations.iter().partition(|one| one.to_us == u64::MAX);
    returned.sort_by_key(|one| one.from_us);
    let mut seen: BTreeSet<(Linearized, T::State)> = states
        .iter()
        .map(|state| (Linearized::default(), *state))
        .collect();
    let mut waiting: Vec<(Linearized, T::State)> = seen.iter().copied().collect();
    let mut is_exhaustive = true;
    while let Some((done, state)) = waiting.pop() {
        if done.first == returned.len() {
            return Verdict::Linearizable;
        }
        if seen.len() > CONFIGURATIONS_MAX {
            return Verdict::Unknown;
        }
        let (next, first_return) = done.candidates(&returned);
        // `waiting` is a stack. The operation that returned earliest is tried first, and operations that never returned are tried last.
        let late = lost.iter().filter(|one| one.from_us <= first_return);
        let mut steps: Vec<(Linearized, &T::What)> = late.map(|one| (done, &one.what)).collect();
        for position in next {
            match done.with(position) {
                Some(done) => steps.push((done, &returned[position].what)),
                None => is_exhaustive = false,
            }
        }
        for (done, what) in steps {
            for state in T::after(state, what) {
                if seen.insert((done, state)) {
                    waiting.push((done, state));
                }
            }
        }
    }
    if is_exhaustive {
        Verdict::Not
    } else {
        Verdict::Unknown
    }
}

/// The set of completed operations that have been linearized: a prefix, plus some operations after it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Linearized {
    /// The position of the first operation that is not linearized.
    first: usize,
    /// Bit `i` is set if the operation at `first + i` is linearized.
    bitmap: u128,
}

impl Linearized {
    fn has(self, position: usize) -> bool {
        self.bitmap & bit(position - self.first) != 0
    }

    /// Adds an operation to the set. Returns `None` if it is too far after `first` to fit in the bitmap.
    fn with(self, position: usize) -> Option<Self> {
        let mask = bit(position - self.first);
        if mask == 0 {
            return None;
        }
        let bitmap = self.bitmap | mask;
        let row = bitmap.trailing_ones();
        Some(Self {
            first: self.first + row as usize,
            bitmap: bitmap.checked_shr(row).unwrap_or_default(),
        })
    }

    /// Returns the operations that may be linearized next, latest return first, and the earliest of their return times. An
    /// operation is not a candidate if another remaining operation returned before it was called.
    fn candidates<O>(self, returned: &[&Operation<O>]) -> (Vec<usize>, u64) {
        let (mut next, mut first_return) = (Vec::new(), u64::MAX);
        for (position, operation) in returned.iter().enumerate().skip(self.first) {
            if operation.from_us > first_return {
                break;
            }
            if !self.has(position) {
                first_return = first_return.min(operation.to_us);
                next.push(position);
            }
        }
        next.retain(|position| returned[*position].from_us <= first_return);
        next.sort_by_key(|position| Reverse(returned[*position].to_us));
        (next, first_return)
    }
}

/// A mask with only the given bit set, or 0 if the bit is out of range.
fn bit(position: usize) -> u128 {
    let position = u32::try_from(position).unwrap_or(u32::MAX);
    1_u128.checked_shl(position).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A number that is written and read.
    struct Register;

    #[derive(Clone, Debug, PartialEq, Eq)]
    enum What {
        Write(u8),
        Read(u8),
    }

    impl Object for Register {
        type State = u8;
        type What = What;

        fn after(state: u8, what: &What) -> Vec<u8> {
            match what {
                What::Write(value) => vec![*value],
                What::Read(value) if *value == state => vec![state],
                What::Read(_) => Vec::new(),
            }
        }
    }

    fn verdict(operations: &[(u64, u64, What)]) -> Verdict {
        let operations: Vec<_> = operations
            .iter()
            .map(|(from_us, to_us, what)| Operation {
                from_us: *from_us,
                to_us: *to_us,
                what: what.clone(),
            })
            .collect();
        search::<Register>(&operations, &[0])
    }

    #[test]
    fn overlapping_operations_find_their_order() {
        use What::{Read, Write};
        let history = [
            (1, 9, Write(1)),
            (2, 8, Write(2)),
            (3, 4, Read(2)),
            (5, 6, Read(1)),
            (10, 11, Read(1)),
        ];
        assert_eq!(verdict(&history), Verdict::Linearizable);
    }

    #[test]
    fn a_stale_read_and_a_read_that_goes_back_have_no_order() {
        use What::{Read, Write};
        assert_eq!(verdict(&[(1, 2, Write(1)), (3, 4, Read(0))]), Verdict::Not);
        let back = [(1, 20, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))];
        assert_eq!(verdict(&back), Verdict::Not);
    }

    #[test]
    fn what_never_returned_may_have_happened_late_or_never() {
        use What::{Read, Write};
        let never = u64::MAX;
        assert_eq!(
            verdict(&[(1, never, Write(1)), (2, 3, Read(0)), (4, 5, Read(1))]),
            Verdict::Linearizable
        );
        assert_eq!(
            verdict(&[(1, never, Write(1)), (2, 3, Read(0)), (4, 5, Read(0))]),
            Verdict::Linearizable
        );
        assert_eq!(
            verdict(&[(1, never, Write(1)), (2, 3, Read(1)), (4, 5, Read(0))]),
            Verdict::Not
        );
    }

    #[test]
    fn a_history_of_any_length_is_searched_as_long_as_not_too_much_happens_at_once() {
        use What::{Read, Write};
        // Each write overlaps the next, so the history cannot be split. One write never returns and stays pending throughout.
        let mut history = vec![(1, u64::MAX, Write(9))];
        for number in 0..1_000 {
            let (at, value) = (number * 10, u8::try_from(number % 7).unwrap());
            history.push((at + 2, at + 14, Write(value)));
        }
        history.push((20_000, 20_001, Read(9)));
        assert_eq!(verdict(&history), Verdict::Linearizable);
        history.push((20_002, 20_003, Read(8)));
        assert_eq!(verdict(&history), Verdict::Not);
        let crowd: Vec<_> = (0..200).map(|number| (1, 500 + number, Read(1))).collect();
        assert_eq!(verdict(&crowd), Verdict::Unknown, "too many at a time");
    }

    #[test]
    fn a_search_against_all_orders_of_small_histories() {
        use What::{Read, Write};
        // Compare the search with brute force on every history of four operations over a few times and values.
        let kinds = [Write(1), Write(2), Read(0), Read(1)];
        let spans = [(1, 4), (2, 3), (5, 6), (2, u64::MAX)];
        for number in 0..4_usize.pow(4) {
            let pick = |position: u32| (number / 4_usize.pow(position)) % 4;
            let history: Vec<_> = (0..4)
                .map(|position| {
                    (
                        spans[position as usize].0,
                        spans[position as usize].1,
                        kinds[pick(position)].clone(),
                    )
                })
                .collect();
            let expected = if any_order(&history, 0, 0) {
                Verdict::Linearizable
            } else {
                Verdict::Not
            };
            assert_eq!(verdict(&history), expected, "{history:?}");
        }
    }

    fn any_order(history: &[(u64, u64, What)], done: u8, state: u8) -> bool {
        let open = |position: &usize| done & (1 << position) == 0;
        if (0..4)
            .filter(open)
            .all(|position| history[position].1 == u64::MAX)
        {
            return true;
        }
        (0..4).filter(open).any(|position| {
            let may = (0..4)
                .filter(open)
                .all(|other| other == position || history[other].1 >= history[position].0);
            let next = Register::after(state, &history[position].2);
            may && next
                .first()
                .is_some_and(|next| any_order(history, done | 1 << position, *next))
        })
    }
}
