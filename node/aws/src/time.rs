//! Conversion of the state's times for responses.

use jiff::Timestamp;
use quorate_resources::Millis;

/// `at` as a calendar time, saturating at the year 9999.
#[must_use]
pub fn timestamp(at: Millis) -> Timestamp {
    let ms = i64::try_from(at.0).unwrap_or(i64::MAX);
    Timestamp::from_millisecond(ms).unwrap_or(Timestamp::MAX)
}
