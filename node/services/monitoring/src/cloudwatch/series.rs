//! One node's recent metrics, in bounded memory. The module does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use quorate_aws::exception::Exception;
use quorate_proto::monitoring::{Bucket, Series, SeriesQuery, SeriesRange};

use super::math::search;
use super::metric::{self, BUILTIN_PREFIX, MetricId, TIERS};

/// The maximum number of custom series. A series takes up to 36 KB without its bins.
const CUSTOM_MAX: usize = 2_000;
/// The maximum number of series in total. Only this limit applies to series from other nodes, which may have accepted custom
/// series concurrently.
const SERIES_MAX: usize = 12_000;
/// Buckets are allocated this many at a time.
const GROWTH: usize = 16;
/// The most bins of all distributions, which take 8 bytes each. Beyond this, new samples get no percentiles.
const BINS_MAX: usize = 8 << 20;
/// Buckets are kept this much longer than promised, because a reader's window ends a little in the past.
const KEPT_LONGER_S: i64 = 10;

#[derive(Default)]
struct Stored {
    unit: String,
    /// The buckets for each of the [`TIERS`], in time order.
    tiers: [VecDeque<Bucket>; 3],
    /// The number of bins in all buckets.
    bins: usize,
}

impl Stored {
    fn insert(
        &mut self,
        tier: usize,
        bucket: &Bucket,
        now_s: i64,
        merge: fn(&mut Bucket, &Bucket),
    ) {
        let ((resolution_s, kept_s), buckets) = (TIERS[tier], &mut self.tiers[tier]);
        if bucket.time_s.abs_diff(now_s) > (kept_s + resolution_s).unsigned_abs() {
            return;
        }
        let time_s = bucket.time_s - bucket.time_s.rem_euclid(resolution_s);
        match buckets.binary_search_by_key(&time_s, |one| one.time_s) {
            Ok(place) => {
                self.bins -= buckets[place].bins.len();
                merge(&mut buckets[place], bucket);
                self.bins += buckets[place].bins.len();
            }
            Err(place) => {
                if buckets.len() == buckets.capacity() {
                    buckets.reserve_exact(GROWTH);
                }
                self.bins += bucket.bins.len();
                buckets.insert(
                    place,
                    Bucket {
                        time_s,
                        ..bucket.clone()
                    },
                );
            }
        }
    }

    fn series<'a>(
        &self,
        key: &str,
        resolution_s: i64,
        buckets: impl IntoIterator<Item = &'a Bucket>,
    ) -> Series {
        Series {
            key: key.to_owned(),
            unit: self.unit.clone(),
            resolution_s: resolution_s as u32,
            buckets: buckets.into_iter().cloned().collect(),
            matches: Vec::new(),
        }
    }
}

/// Every series by its key.
#[derive(Default)]
pub struct SeriesStore {
    series: BTreeMap<String, Stored>,
    /// Whether there were too many bins when old buckets were last dropped.
    is_out_of_bins: bool,
}

fn tier_of(resolution_s: u32) -> Option<usize> {
    TIERS
        .iter()
        .position(|(resolution, _)| *resolution == i64::from(resolution_s))
}

impl SeriesStore {
    /// The number of series.
    #[must_use]
    pub fn count(&self) -> usize {
        self.series.len()
    }

    /// Rejects points of `PutMetricData` that would exceed the limit on series, or that have another unit than their series.
    pub fn admit(&self, points: &[Series]) -> Result<(), Exception> {
        if let Some((key, stored)) = points.iter().find_map(|one| {
            self.series
                .get_key_value(&one.key)
                .filter(|(_, stored)| stored.unit != one.unit)
        }) {
            return Err(metric::invalid(format!(
                "The metric {key} has the unit {}. A metric can have only one unit.",
                stored.unit
            )));
        }
        let new: BTreeSet<&String> = points
            .iter()
            .map(|one| &one.key)
            .filter(|key| !self.series.contains_key(*key))
            .collect();
        if !new.is_empty() && new.len() > self.room() {
            return Err(quorate_services_base::request::error(
                "LimitExceededFault",
                format!(
                    "There can be at most {CUSTOM_MAX} custom metrics, and {SERIES_MAX} in all. A metric is forgotten a day after its last value."
                ),
            ));
        }
        Ok(())
    }

    /// How many more custom metrics fit.
    fn room(&self) -> usize {
        let builtin = [BUILTIN_PREFIX, metric::INSIGHTS].map(MetricId::key_prefix);
        let custom = self
            .series
            .keys()
            .filter(|key| !builtin.iter().any(|prefix| key.starts_with(prefix)))
            .count();
        CUSTOM_MAX
            .saturating_sub(custom)
            .min(SERIES_MAX.saturating_sub(self.count()))
    }

    /// Removes the new series for which there is no room, and returns their number.
    pub fn drop_surplus(&self, points: &mut Vec<Series>) -> usize {
        let (room, mut new) = (std::cell::LazyCell::new(|| self.room()), 0..);
        points
            .extract_if(.., |one| {
                !self.series.contains_key(&one.key) && new.next() >= Some(*room)
            })
            .count()
    }

    fn entry(&mut self, series: &Series) -> Option<&mut Stored> {
        if !self.series.contains_key(&series.key) && self.count() < SERIES_MAX {
            self.series.insert(
                series.key.clone(),
                Stored {
                    unit: series.unit.clone(),
                    ..Stored::default()
                },
            );
        }
        self.series.get_mut(&series.key)
    }

    /// Adds samples. Returns the number of series that did not fit.
    pub fn add(&mut self, points: &[Series], now_s: i64) -> usize {
        let (mut dropped, is_out_of_bins) = (0, self.is_out_of_bins);
        for series in points {
            let Some(stored) = self.entry(series) else {
                dropped += 1;
                continue;
            };
            for mut bucket in series.buckets.iter().cloned() {
                bucket.bins.retain(|_| !is_out_of_bins);
                (0..TIERS.len())
                    .for_each(|tier| stored.insert(tier, &bucket, now_s, metric::combine));
            }
        }
        dropped
    }

    /// Takes from another node's series the buckets that are missing or have fewer samples here.
    pub fn restore(&mut self, copies: &[Series], now_s: i64) {
        for series in copies {
            if let Some((tier, stored)) = tier_of(series.resolution_s).zip(self.entry(series)) {
                series
                    .buckets
                    .iter()
                    .for_each(|bucket| stored.insert(tier, bucket, now_s, metric::keep_fuller));
            }
        }
    }

    /// Drops old buckets, and series that have none left.
    pub fn expire(&mut self, now_s: i64) {
        self.series.retain(|_, stored| {
            for (buckets, (resolution_s, kept_s)) in stored.tiers.iter_mut().zip(TIERS) {
                let is_old = |oldest: &mut Bucket| {
                    oldest.time_s + resolution_s + KEPT_LONGER_S < now_s - kept_s
                };
                while let Some(old) = buckets.pop_front_if(is_old) {
                    stored.bins -= old.bins.len();
                }
            }
            stored.tiers.iter().any(|buckets| !buckets.is_empty())
        });
        self.is_out_of_bins = self.series.values().map(|it| it.bins).sum::<usize>() > BINS_MAX;
    }

    /// Answers a query. For a query of ranges, returns one series per range, in the same order.
    #[must_use]
    pub fn query(&self, query: &SeriesQuery) -> Vec<Series> {
        if !query.ranges.is_empty() {
            let keys = self.keys_to_search(&query.ranges);
            return self.read_ranges(&query.ranges, &search::find(&keys, &query.ranges));
        }
        let first = Bound::Excluded(query.after.as_str().max(&query.prefix));
        let found = self
            .series
            .range::<str, _>((first, Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(&query.prefix))
            .take(query.limit as usize);
        if query.has_buckets {
            return found
                .flat_map(|(key, stored)| {
                    stored
                        .tiers
                        .iter()
                        .zip(TIERS)
                        .map(|(buckets, (resolution_s, _))| {
                            stored.series(key, resolution_s, buckets)
                        })
                })
                .collect();
        }
        found
            .map(|(key, stored)| stored.series(key, TIERS[2].0, stored.tiers[2].back()))
            .collect()
    }

    /// The keys among which the searches of `ranges` look. They are copied, so that a search needs no lock on the store.
    #[must_use]
    pub fn keys_to_search(&self, ranges: &[SeriesRange]) -> Vec<String> {
        if ranges.iter().all(|range| range.search.is_empty()) {
            return Vec::new();
        }
        self.series.keys().cloned().collect()
    }

    /// One series for each range. `found` has the keys that each range's search has found.
    #[must_use]
    pub fn read_ranges(&self, ranges: &[SeriesRange], found: &[Vec<&str>]) -> Vec<Series> {
        let read = |(range, found): (&SeriesRange, &Vec<&str>)| {
            self.range(&range.key, range).unwrap_or_else(|| Series {
                matches: found
                    .iter()
                    .filter_map(|key| self.range(key, range))
                    .collect(),
                ..Series::default()
            })
        };
        ranges.iter().zip(found).map(read).collect()
    }

    fn range(&self, key: &str, range: &SeriesRange) -> Option<Series> {
        let stored = self.series.get(key)?;
        let buckets = stored.tiers[tier_of(range.resolution_s)?].iter();
        Some(stored.series(
            key,
            range.resolution_s.into(),
            buckets.filter(|bucket| (range.start_s..range.end_s).contains(&bucket.time_s)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(key: &str, time_s: i64) -> Series {
        Series {
            key: key.to_owned(),
            buckets: vec![metric::sample(time_s, 1.0, 1.0)],
            ..Series::default()
        }
    }

    #[test]
    fn a_series_stays_bounded_and_is_forgotten_after_a_day() {
        let mut store = SeriesStore::default();
        for now_s in (0..200_000).step_by(10) {
            store.add(&[point("a", now_s)], now_s);
            store.expire(now_s);
        }
        assert_eq!(
            store.series["a"].tiers.each_ref().map(VecDeque::len),
            [93, 182, 289]
        );
        store.expire(200_000 + 87_000);
        assert_eq!(store.count(), 0);
    }

    #[test]
    fn restoring_twice_counts_nothing_twice() {
        let (mut store, mut restarted) = (SeriesStore::default(), SeriesStore::default());
        store.add(&[point("a", 1), point("a", 2), point("b", 70)], 70);
        restarted.add(&[point("b", 70)], 70);
        let everything = SeriesQuery {
            limit: 9,
            has_buckets: true,
            ..SeriesQuery::default()
        };
        (0..2).for_each(|_| restarted.restore(&store.query(&everything), 70));
        assert_eq!(restarted.query(&everything), store.query(&everything));
    }

    #[test]
    fn custom_series_are_limited() {
        let mut store = SeriesStore::default();
        store.add(
            &(0..CUSTOM_MAX)
                .map(|number| point(&number.to_string(), 0))
                .collect::<Vec<_>>(),
            0,
        );
        assert!(store.admit(&[point("0", 0)]).is_ok() && store.admit(&[point("new", 0)]).is_err());
    }
}
