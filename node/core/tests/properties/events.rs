//! Property tests of events: no event is missing, duplicated or out of order, and every node emits the same events.

use proptest::prelude::*;
use proptest::sample::Index;
use quorate_core::{Entry, State, snapshot};

use super::reader::Reader;
use super::world::{after, next};
use super::{config, one_by_one, world};

proptest! {
    #![proptest_config(config(192))]

    #[test]
    fn a_reader_knows_all_that_is(log in world::log()) {
        let (mut state, mut reader) = (State::at_version(quorate_core::StateVersion::NEWEST), Reader::default());
        for entry in log.iter().flat_map(one_by_one) {
            let applied = next(&mut state, &entry);
            reader.consume(&applied.events, &state);
        }
    }

    /// A node that starts from a snapshot emits the same subsequent events as a node that replayed the whole log.
    #[test]
    fn two_halves_are_the_whole(log in world::log(), cut in any::<Index>()) {
        let cut = cut.index(log.len() + 1);
        let events_of = |state: &mut State, log: &[Entry]| -> Vec<_> {
            log.iter().flat_map(|entry| next(state, entry).events).collect()
        };
        let whole = events_of(&mut State::at_version(quorate_core::StateVersion::NEWEST), &log);
        let mut halves = events_of(&mut State::at_version(quorate_core::StateVersion::NEWEST), &log[..cut]);
        let mut bytes = Vec::new();
        snapshot::write(&after(&log[..cut]), &mut bytes).unwrap();
        let mut late = snapshot::read(&mut bytes.as_slice()).unwrap();
        halves.extend(events_of(&mut late, &log[cut..]));
        prop_assert_eq!(halves, whole);
    }
}
