//! Limits the samples that one pass reads for alarms or scaling policies. Each is within its own budget, but thousands are not.

use quorate_proto::monitoring::SeriesRange;
use quorate_services::cloudwatch::math::search::MATCHES_MAX;

/// The samples of one pass for the cheapest items, and again for the items whose turn it is.
const SAMPLES_MAX: u64 = 1_000_000;
/// What a metric counts for, apart from its samples.
const METRIC_SAMPLES: u64 = 10;

/// The most samples that a node can return for these ranges.
pub(crate) fn samples<'a>(ranges: impl IntoIterator<Item = &'a SeriesRange>) -> u64 {
    let of_range = |range: &SeriesRange| {
        let metrics = if range.search.is_empty() {
            1
        } else {
            MATCHES_MAX as u64
        };
        let each = range.end_s.abs_diff(range.start_s) / u64::from(range.resolution_s.max(1));
        metrics * (METRIC_SAMPLES + each)
    };
    ranges.into_iter().map(of_range).sum()
}

/// The place of the costly item that comes next.
#[derive(Default)]
pub(crate) struct Turns(usize);

impl Turns {
    /// Keeps the items of this pass. Cheap items are in every pass, and costly items take turns.
    pub(crate) fn select<T>(&mut self, items: &mut Vec<T>, samples: impl Fn(&T) -> u64) {
        let mut by_cost = Vec::from_iter(items.iter().map(samples).zip(0..));
        by_cost.sort_unstable();
        let (cheap, costly) = by_cost.split_at(affordable(by_cost.iter()));
        let first = self.0 % costly.len().max(1);
        let in_turn = costly[first..].iter().chain(&costly[..first]);
        let count = affordable(in_turn.clone()).max(1);
        self.0 = first + count;
        let mut is_kept = vec![false; items.len()];
        for (_, place) in cheap.iter().chain(in_turn.take(count)) {
            is_kept[*place] = true;
        }
        let mut is_kept = is_kept.into_iter();
        items.retain(|_| is_kept.next() == Some(true));
    }
}

/// How many of the first items fit the limit.
fn affordable<'a>(items: impl Iterator<Item = &'a (u64, usize)>) -> usize {
    let sums = items.scan(0, |sum, (samples, _)| {
        *sum += samples;
        Some(*sum)
    });
    sums.take_while(|sum| *sum <= SAMPLES_MAX).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cheap_items_are_in_every_pass_and_costly_items_take_turns() {
        let (mut turns, most) = (Turns::default(), SAMPLES_MAX);
        let passes = [(); 4].map(|()| {
            let mut items = vec![3 * most, 1, most, 2 * most, 2];
            turns.select(&mut items, |it| *it);
            items
        });
        let expected = [
            [1, most, 2],
            [1, 2 * most, 2],
            [3 * most, 1, 2],
            [1, most, 2],
        ];
        assert_eq!(passes, expected);
        turns.select(&mut Vec::new(), |it| *it);
    }
}
