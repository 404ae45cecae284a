//! Limits the time and the memory of one evaluation. Each step is charged before it is computed.

use super::functions::{Grid, TimeSeries};

/// The cost of a time series apart from its periods. It keeps arrays of empty series small.
const SERIES_COST: i64 = 100;
/// The most time series that an alarm or a policy may handle. Every leader repeats their evaluation.
const STORED_SERIES_MAX: i64 = 10_000;

/// What an evaluation may still compute, in values.
pub(super) struct Budget {
    limit: i64,
    spent: i64,
}

impl Budget {
    /// The budget of a request, and of one pass over a stored alarm or policy.
    pub(super) const EVALUATION: Self = Self {
        limit: 5_000_000,
        spent: 0,
    };

    /// The budget for checking an alarm or a policy without data. What passes also fits [`Self::EVALUATION`] over `periods`.
    pub(super) fn stored(periods: i64) -> Self {
        let series = Self::EVALUATION.limit / SERIES_COST.saturating_add(periods.max(0));
        Self {
            limit: series.min(STORED_SERIES_MAX) * SERIES_COST,
            spent: 0,
        }
    }

    /// Charges for `count` time series that each have the periods of `grid`.
    pub(super) fn charge(&mut self, count: usize, grid: Grid) -> Result<(), String> {
        self.spend(count, grid.periods())
    }

    /// Charges for an operation that yields up to one time series for each operand, with the periods of the finest operand.
    pub(super) fn charge_operands<'a>(
        &mut self,
        operands: impl Iterator<Item = &'a TimeSeries>,
    ) -> Result<(), String> {
        let (count, periods) = operands.fold((0, 0), |(count, periods), series| {
            (
                count + 1,
                series
                    .grid
                    .periods()
                    .max(series.points.len() as i64)
                    .max(periods),
            )
        });
        self.spend(count, periods)
    }

    fn spend(&mut self, count: usize, periods: i64) -> Result<(), String> {
        self.spent = self
            .spent
            .saturating_add((count as i64).saturating_mul(SERIES_COST.saturating_add(periods)));
        if self.spent > self.limit {
            return Err(format!(
                "the queries compute more than {} values, where each time series counts as {SERIES_COST} more. Use fewer metrics, a longer period or a shorter time range",
                self.limit
            ));
        }
        Ok(())
    }
}
