//! Values as tables show them.

use std::fmt;

/// One cell of a table.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    /// Text, which is empty for an absent value.
    Text(String),
    /// A number, which sorts numerically.
    Number(f64),
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => text.fmt(f),
            Self::Number(number) => number.fmt(f),
        }
    }
}

/// A value that can be shown in a table cell.
pub trait ToCell {
    /// The value as a cell.
    fn to_cell(&self) -> Cell;
}

macro_rules! cells {
    (|$value:ident| $cell:expr, $($kind:ty),*) => {
        $(impl ToCell for $kind {
            fn to_cell(&self) -> Cell {
                let $value = self;
                $cell
            }
        })*
    };
}

cells!(|text| Cell::Text(text.to_string()), str, String, bool);
cells!(
    |number| Cell::Number(*number as f64),
    u16,
    u32,
    u64,
    usize,
    i32,
    i64
);
cells!(|number| Cell::Number(*number), f64);

impl<T: ToCell + ?Sized> ToCell for &T {
    fn to_cell(&self) -> Cell {
        T::to_cell(self)
    }
}

impl<T: ToCell> ToCell for Option<T> {
    fn to_cell(&self) -> Cell {
        self.as_ref().map_or(Cell::Text(String::new()), T::to_cell)
    }
}

/// Builds a table row, as a `Vec<String>`, from values that implement `ToCell`.
#[macro_export]
macro_rules! row {
    ($($value:expr),* $(,)?) => {
        vec![$($crate::ToCell::to_cell(&$value).to_string()),*]
    };
}

/// Seconds since 1970 as a date and time in UTC, to the second.
pub fn time(seconds: impl Into<Option<f64>>) -> String {
    let second = seconds.into().map(|seconds| seconds as i64);
    let time = second.and_then(|second| jiff::Timestamp::from_second(second).ok());
    time.map_or_else(String::new, |time| time.to_string())
}

/// The last part of an ARN (an id, a name, `family:revision`), or the text itself.
pub fn short(arn: &str) -> &str {
    arn.rsplit('/').next().unwrap_or(arn)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_whole_numbers_and_gaps() {
        let texts = row![
            short("arn:x/y"),
            3_u64,
            Some(1.5),
            None::<u64>,
            true,
            time(1.9)
        ];
        assert_eq!(texts, ["y", "3", "1.5", "", "true", "1970-01-01T00:00:01Z"]);
    }
}
