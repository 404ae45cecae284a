//! The distribution of a metric's values, from which percentiles are computed. It is a DDSketch: each bin counts the values that are
//! within 2 % of the bin's value.
//!
//! The bins are sorted by key. Keys are stored and sent between nodes, so the mapping from values to keys must never change.
//! It is defined here because releases of the crate `sketches-ddsketch` differ by one in their keys.

use crate::monitoring::Bin;

/// Beyond this, the lowest bins are merged, which makes low percentiles too high. The limit covers values within a factor of 10^17.
/// Only bins with samples are stored, at 8 bytes each.
pub const BINS_MAX: usize = 1024;

const ACCURACY: f64 = 0.02;
/// The bin `key` ends at `(1 + GROWTH) ^ key`, and begins where the bin before it ends.
const GROWTH: f64 = 2.0 * ACCURACY / (1.0 - ACCURACY);

fn key_of(value: f64) -> i32 {
    (value.ln() / GROWTH.ln_1p()).ceil() as i32
}

/// The value that is within `ACCURACY` of both ends of the bin.
fn value_of(key: i32) -> f64 {
    (f64::from(key) * GROWTH.ln_1p()).exp() * (2.0 / (1.0 + (1.0 + GROWTH)))
}

/// The bin for `count` samples of a value. As in CloudWatch, negative values have no percentiles.
#[must_use]
pub fn bin(value: f64, count: f64) -> Option<Bin> {
    (value >= 0.0).then(|| Bin {
        key: key_of(value),
        count: count as f32,
    })
}

/// Adds a bin's count to a distribution.
pub fn add(bins: &mut Vec<Bin>, bin: Bin) {
    match bins.binary_search_by_key(&bin.key, |it| it.key) {
        Ok(place) => bins[place].count += bin.count,
        Err(0) if bins.len() >= BINS_MAX => bins[0].count += bin.count,
        Err(place) if bins.len() >= BINS_MAX => {
            let lowest = std::mem::replace(&mut bins[0], bin);
            bins[..place].rotate_left(1);
            bins[0].count += lowest.count;
        }
        Err(place) => bins.insert(place, bin),
    }
}

/// The lowest value that at least `percent` of the samples do not exceed. `None` for an empty distribution.
#[must_use]
pub fn percentile(bins: &[Bin], percent: f64) -> Option<f64> {
    let rank = bins.iter().map(|it| f64::from(it.count)).sum::<f64>() * percent / 100.0;
    let mut seen = 0.0;
    let found = bins.iter().find(|it| {
        seen += f64::from(it.count);
        seen >= rank
    });
    found.or(bins.last()).map(|it| value_of(it.key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_keys_keep_their_meaning() {
        for (value, key) in [(0.0, i32::MIN), (0.002, -155), (1.0, 0), (250.0, 139)] {
            assert_eq!(bin(value, 1.0).unwrap().key, key, "{value}");
        }
        assert_eq!(percentile(&[Bin { key: 0, count: 1.0 }], 50.0), Some(0.98));
    }

    #[test]
    fn high_percentiles_stay_within_two_percent_of_a_wide_distribution() {
        let mut bins = Vec::new();
        for value in (0..100_000).map(|it| it * 7919 % 100_000) {
            add(&mut bins, bin(f64::from(value), 1.0).unwrap());
        }
        assert!(bins.is_sorted_by_key(|it| it.key));
        for percent in [10.0, 50.0, 95.0, 99.9, 100.0] {
            let error = percentile(&bins, percent).unwrap() / (percent * 1000.0) - 1.0;
            assert!(error.abs() <= 0.0201, "p{percent}: {error}");
        }
        assert_eq!(percentile(&[bin(0.0, 3.0).unwrap()], 50.0), Some(0.0));
    }

    #[test]
    fn a_long_tail_does_not_raise_the_median() {
        let mut bins = vec![bin(0.002, 29_100.0).unwrap()];
        for step in 0..900 {
            let seconds = 0.005 * 2000_f64.powf(f64::from(step) / 899.0);
            add(&mut bins, bin(seconds, 1.0).unwrap());
        }
        let error = percentile(&bins, 50.0).unwrap() / 0.002 - 1.0;
        assert!(error.abs() <= 0.0201, "{error}");
    }

    #[test]
    fn the_lowest_bins_are_merged_beyond_the_limit() {
        let mut bins = Vec::new();
        for exponent in (0..2000).map(|it| it * 7919 % 2000) {
            add(&mut bins, bin(1.1_f64.powi(exponent), 1.0).unwrap());
        }
        assert_eq!(bins.len(), BINS_MAX);
        assert!(bins.is_sorted_by_key(|it| it.key));
        let error = percentile(&bins, 75.0).unwrap() / 1.1_f64.powi(1499) - 1.0;
        assert!(error.abs() <= 0.0201, "{error}");
    }
}
