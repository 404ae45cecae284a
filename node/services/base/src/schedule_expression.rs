//! AWS's schedule expressions `cron(...)`, `rate(...)` and `at(...)`, and Quorate's `crontab(...)`. The module does no I/O.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use quorate_core::Millis;

const FIELDS: [&str; 6] = [
    "minutes",
    "hours",
    "day-of-month",
    "month",
    "day-of-week",
    "year",
];
/// The start of 2200. AWS's last year is 2199.
pub const END_OF_TIME: Millis = Millis(7_258_118_400_000);

pub enum Expression {
    Cron {
        cron: Box<Cron>,
        zone: TimeZone,
        /// It also fires in the hour that repeats when daylight saving ends.
        is_hourly: bool,
        /// A local time that daylight saving skips fires when the clock jumps, as in a crontab. In AWS it never fires.
        catches_up: bool,
    },
    Rate {
        period_ms: u64,
    },
    At(Millis),
}

impl Expression {
    /// The error names the field at fault.
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self, String> {
        let zone = zone.map_or(Ok(TimeZone::UTC), |name| {
            TimeZone::get(name)
                .map_err(|_| format!("{name:?} is not an IANA time zone, such as Europe/Berlin"))
        })?;
        match text
            .trim()
            .strip_suffix(')')
            .and_then(|text| text.split_once('('))
        {
            Some(("cron", fields)) => cron(fields, zone),
            Some(("crontab", fields)) => crontab(fields, zone),
            Some(("rate", span)) => rate(span),
            Some(("at", time)) => DateTime::strptime("%Y-%m-%dT%H:%M:%S", time)
                .and_then(|time| zone.to_timestamp(time))
                .map(|time| Self::At(Millis(time.as_millisecond().max(0) as u64)))
                .map_err(|_| {
                    "at() takes a date and a time, as in at(2030-01-31T18:00:00)".to_owned()
                }),
            _ => Err("the expression must be cron(...), rate(...) or at(...)".to_owned()),
        }
    }

    /// The first occurrence at or after `from`. A rate counts from `anchor`.
    pub fn first_from(&self, from: Millis, anchor: Millis) -> Option<Millis> {
        match self {
            Self::At(at) => Some(*at).filter(|at| *at >= from),
            Self::Rate { period_ms } => Some(
                anchor.plus_ms(
                    from.since_ms(anchor)
                        .div_ceil(*period_ms)
                        .saturating_mul(*period_ms),
                ),
            ),
            Self::Cron {
                cron,
                zone,
                is_hourly,
                catches_up,
            } => {
                let found = first_match(cron, zone, *is_hourly, from);
                let skipped = catches_up
                    .then(|| first_skipped(cron, zone, from, found?))
                    .flatten();
                skipped.or(found)
            }
        }
        .filter(|at| *at < END_OF_TIME)
    }
}

/// Searches each period of constant UTC offset in turn. As in AWS, a local time that daylight saving skips never fires, and a
/// repeated local time fires once.
fn first_match(cron: &Cron, zone: &TimeZone, is_hourly: bool, from: Millis) -> Option<Millis> {
    let mut from = Timestamp::from_second(from.0.div_ceil(1000) as i64).ok()?;
    loop {
        let offset = zone.to_offset(from);
        let offset_s = i64::from(offset.seconds());
        let local = chrono::DateTime::from_timestamp(from.as_second() + offset_s, 0)?.naive_utc();
        let found_s = cron
            .find_next_occurrence(&local, true)
            .ok()?
            .and_utc()
            .timestamp()
            - offset_s;
        let found_ms = Some(Millis(found_s as u64 * 1000)).filter(|at| *at < END_OF_TIME)?;
        let found = Timestamp::from_second(found_s).ok()?;
        from = match zone.following(from).next().map(|change| change.timestamp()) {
            Some(change) if change <= found => change,
            _ if is_hourly || zone.to_timestamp(offset.to_datetime(found)).ok()? == found => {
                return Some(found_ms);
            }
            _ => Timestamp::from_second(found_s + 1).ok()?,
        };
    }
}

/// The first jump of the clock between `from` and `until` that skips a matching local time.
fn first_skipped(cron: &Cron, zone: &TimeZone, from: Millis, until: Millis) -> Option<Millis> {
    let before = Timestamp::from_millisecond(from.0 as i64 - 1).ok()?;
    let changes = zone
        .following(before)
        .map(|change| change.timestamp().as_second());
    let skips = |at_s: &i64| {
        let local = |moment_s: i64| {
            let offset = zone.to_offset(Timestamp::from_second(moment_s).ok()?);
            Some(
                chrono::DateTime::from_timestamp(at_s + i64::from(offset.seconds()), 0)?
                    .naive_utc(),
            )
        };
        let gap = local(at_s - 1).zip(local(*at_s));
        gap.is_some_and(|(start, end)| {
            cron.find_next_occurrence(&start, true)
                .is_ok_and(|it| it < end)
        })
    };
    let found_s = changes
        .take_while(|at_s| *at_s * 1000 < until.0 as i64)
        .find(skips)?;
    Some(Millis(found_s as u64 * 1000))
}

/// Parses the five fields of a crontab, or a name such as `@daily`. Sunday is 0 or 7.
fn crontab(text: &str, zone: TimeZone) -> Result<Expression, String> {
    let text = match text.trim() {
        "@hourly" => "0 * * * *",
        "@daily" | "@midnight" => "0 0 * * *",
        "@weekly" => "0 0 * * 0",
        "@monthly" => "0 0 1 * *",
        "@yearly" | "@annually" => "0 0 1 1 *",
        other => other,
    };
    let fields: [&str; 5] =
        Vec::from_iter(text.split_whitespace())
            .try_into()
            .map_err(|found: Vec<_>| {
                format!(
                    "a crontab has 5 fields ({}), and this has {}",
                    FIELDS[..5].join(" "),
                    found.len()
                )
            })?;
    // A day must match both day fields if either starts with `*`, and otherwise one of them.
    let needs_both = fields[2].starts_with('*') || fields[4].starts_with('*');
    let parser = CronParser::builder()
        .seconds(Seconds::Disallowed)
        .dom_and_dow(needs_both)
        .sloppy_ranges(true)
        .build();
    for (place, (name, field)) in FIELDS.iter().zip(fields).enumerate() {
        let mut alone = ["*"; 5];
        alone[place] = field;
        if !field
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"*/,-".contains(&it))
            || parser.parse(&alone.join(" ")).is_err()
        {
            return Err(format!("the {name} field cannot be {field:?}"));
        }
    }
    let is_hourly = fields[..2].iter().any(|it| it.starts_with('*'));
    Ok(Expression::Cron {
        cron: Box::new(
            parser
                .parse(&fields.join(" "))
                .map_err(|error| error.to_string())?,
        ),
        zone,
        is_hourly,
        catches_up: !is_hourly,
    })
}

fn rate(span: &str) -> Result<Expression, String> {
    let (value, unit) = span.trim().split_once(' ').unwrap_or((span, ""));
    let value = value.parse::<u32>().ok().filter(|value| *value > 0);
    let value = value.ok_or("the value of a rate must be a positive whole number")?;
    let unit_ms = match unit.trim() {
        "minute" | "minutes" => 60_000,
        "hour" | "hours" => 3_600_000,
        "day" | "days" => 86_400_000,
        _ => return Err("the unit of a rate must be minutes, hours or days".to_owned()),
    };
    Ok(Expression::Rate {
        period_ms: u64::from(value) * unit_ms,
    })
}

fn cron(text: &str, zone: TimeZone) -> Result<Expression, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    let mut fields: [&str; 6] = fields.try_into().map_err(|found: Vec<_>| {
        format!(
            "cron() takes 6 fields ({}), and this has {}",
            FIELDS.join(" "),
            found.len()
        )
    })?;
    if (fields[2] == "?") == (fields[4] == "?") {
        return Err("exactly one of the fields day-of-month and day-of-week must be ?".to_owned());
    }
    // The last day of the week.
    if fields[4] == "L" {
        fields[4] = "7";
    }
    let parser = CronParser::builder()
        .seconds(Seconds::Required)
        .year(Year::Required)
        .alternative_weekdays(true)
        .sloppy_ranges(true)
        .build();
    let parse = |fields: [&str; 6]| {
        let fields: Vec<String> = fields
            .iter()
            .enumerate()
            .map(|(place, field)| without_wrapping(place, field))
            .collect();
        parser.parse(&format!("0 {}", fields.join(" ")))
    };
    for (place, (name, field)) in FIELDS.iter().zip(fields).enumerate() {
        let mut alone = ["*"; 6];
        alone[place] = field;
        if !field.is_ascii() || parse(alone).is_err() {
            return Err(format!("the {name} field cannot be {field:?}"));
        }
    }
    let cron = parse(fields).map_err(|error| error.to_string())?;
    Ok(Expression::Cron {
        cron: Box::new(cron),
        zone,
        is_hourly: fields[1] == "*",
        catches_up: false,
    })
}

/// Splits each range that runs past the end of its field, such as the hours `22-2`. The parser does that only for weekdays.
fn without_wrapping(place: usize, field: &str) -> String {
    const MONTHS: [&str; 12] = [
        "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
    ];
    let number = |text: &str| {
        text.parse().ok().or(MONTHS
            .iter()
            .position(|name| name.eq_ignore_ascii_case(text))
            .map(|index| index + 1))
    };
    let split = |item: &str| {
        let ((from, to), (first, last)) = (
            item.split_once('-')?,
            *[(0, 59), (0, 23), (1, 31), (1, 12)].get(place)?,
        );
        let (to, step) = to.split_once('/').unwrap_or((to, "1"));
        let (from, to, step) = (
            number(from)?,
            number(to)?,
            step.parse().ok().filter(|step| *step > 0)?,
        );
        (from > to && from <= last).then(|| {
            Vec::from_iter(
                (from..=last)
                    .chain(first..=to)
                    .step_by(step)
                    .map(|it: usize| it.to_string()),
            )
            .join(",")
        })
    };
    let items: Vec<String> = field
        .split(',')
        .map(|item| split(item).unwrap_or_else(|| item.to_owned()))
        .collect();
    items.join(",")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// `EXPRESSION | ZONE | FROM | the next occurrences`, in UTC.
    const OCCURRENCES: &str = "
        cron(0/20 8-9 * * ? *)       | UTC           | 2027-01-01T09:20 | 2027-01-01T09:20 2027-01-01T09:40 2027-01-02T08:00
        cron(0 22-3/2 * * ? *)       | UTC           | 2027-01-01T09:20 | 2027-01-01T22:00 2027-01-02T00:00 2027-01-02T02:00
        cron(0 7 ? * MON-FRI *)      | Europe/Berlin | 2027-01-01T07:00 | 2027-01-04T06:00 2027-01-05T06:00
        cron(0 7 ? * 2-6 *)          | Europe/Berlin | 2027-01-01T07:00 | 2027-01-04T06:00 2027-01-05T06:00
        cron(0 0 ? * 1,7 *)          | UTC           | 2027-01-01T00:00 | 2027-01-02T00:00 2027-01-03T00:00 2027-01-09T00:00
        cron(0 0 ? * SUN-SAT *)      | UTC           | 2027-01-01T00:01 | 2027-01-02T00:00 2027-01-03T00:00 2027-01-04T00:00
        cron(0 0 ? * FRI-MON *)      | UTC           | 2027-01-03T00:00 | 2027-01-03T00:00 2027-01-04T00:00 2027-01-08T00:00
        cron(0 23-1 * * ? *)         | UTC           | 2027-01-01T00:01 | 2027-01-01T01:00 2027-01-01T23:00 2027-01-02T00:00
        cron(0 0 1 NOV-JAN ? *)      | UTC           | 2027-01-01T00:00 | 2027-01-01T00:00 2027-11-01T00:00 2027-12-01T00:00
        cron(0 0 L * ? *)            | UTC           | 2028-02-01T00:00 | 2028-02-29T00:00 2028-03-31T00:00
        cron(0 0 3W * ? *)           | UTC           | 2027-01-01T00:00 | 2027-01-04T00:00 2027-02-03T00:00
        cron(0 0 ? * 3#2 *)          | UTC           | 2027-01-01T00:00 | 2027-01-12T00:00 2027-02-09T00:00
        cron(15 10 ? * 6L 2027)      | UTC           | 2027-12-01T00:00 | 2027-12-31T10:15 never
        cron(0 0 ? * L *)            | UTC           | 2027-01-01T00:00 | 2027-01-02T00:00 2027-01-09T00:00
        cron(0 0 30 FEB ? *)         | UTC           | 2027-01-01T00:00 | never
        cron(30 2 * * ? *)           | Europe/Berlin | 2027-03-27T00:00 | 2027-03-27T01:30 2027-03-29T00:30
        cron(30 2 * * ? *)           | Europe/Berlin | 2027-10-31T00:00 | 2027-10-31T00:30 2027-11-01T01:30
        cron(30 * * * ? *)           | Europe/Berlin | 2027-10-31T00:00 | 2027-10-31T00:30 2027-10-31T01:30 2027-10-31T02:30
        crontab(*/20 8 * * 1-5)      | UTC           | 2027-01-01T08:30 | 2027-01-01T08:40 2027-01-04T08:00
        crontab(0 0 * * 0)           | UTC           | 2027-01-01T00:00 | 2027-01-03T00:00 2027-01-10T00:00
        crontab(0 0 * * 6-7)         | UTC           | 2027-01-01T00:00 | 2027-01-02T00:00 2027-01-03T00:00 2027-01-09T00:00
        crontab(0 0 5 * mon)         | UTC           | 2027-01-01T00:00 | 2027-01-04T00:00 2027-01-05T00:00 2027-01-11T00:00
        crontab(0 0 */2 * 1)         | UTC           | 2027-01-01T00:00 | 2027-01-11T00:00 2027-01-25T00:00
        crontab(@monthly)            | UTC           | 2027-01-02T00:00 | 2027-02-01T00:00
        crontab(30 2 * * *)          | Europe/Berlin | 2027-03-27T00:00 | 2027-03-27T01:30 2027-03-28T01:00 2027-03-29T00:30
        crontab(30 2 * * *)          | Europe/Berlin | 2027-10-31T00:00 | 2027-10-31T00:30 2027-11-01T01:30
        rate(2 days)                 | Europe/Berlin | 2027-03-27T00:01 | 2027-03-29T00:00 2027-03-31T00:00
        at(2027-07-01T12:00:00)      | Asia/Kolkata  | 2027-01-01T00:00 | 2027-07-01T06:30 never";

    fn time(text: &str) -> Millis {
        Millis(
            format!("{text}Z")
                .parse::<Timestamp>()
                .unwrap()
                .as_millisecond() as u64,
        )
    }

    #[test]
    fn expressions_occur_as_in_aws() {
        for line in OCCURRENCES.trim().lines() {
            let parts: Vec<&str> = line.split('|').map(str::trim).collect();
            let (expression, mut from) = (
                Expression::parse(parts[0], Some(parts[1])).expect(line),
                time(parts[2]),
            );
            for expected in parts[3].split(' ') {
                let found = expression.first_from(from, time("2027-03-27T00:00"));
                assert_eq!(
                    found,
                    (expected != "never").then(|| time(expected)),
                    "{line}: {expected}"
                );
                from = found.unwrap_or(from).plus_ms(1);
            }
        }
    }

    #[test]
    fn an_invalid_expression_names_its_field() {
        for (text, expected) in [
            ("cron(60 * * * ? *)", "minutes field"),
            ("cron(0/0 * * * ? *)", "minutes field"),
            ("cron(0 24 * * ? *)", "hours field"),
            ("cron(0 0 32 * ? *)", "day-of-month field"),
            ("cron(0 0 1 13 ? *)", "month field"),
            ("cron(0 0 ? * 8 *)", "day-of-week field"),
            ("cron(0 0 ? * 0 *)", "day-of-week field"),
            ("cron(0 0 ? * 2 soon)", "year field"),
            ("cron(0 0 * * * *)", "must be ?"),
            ("cron(0 0 * * *)", "this has 5"),
            ("crontab(0 3 * * ? *)", "this has 6"),
            ("crontab(0 25 * * *)", "hours field"),
            ("rate(0 minutes)", "value"),
            ("rate(5 seconds)", "unit"),
            ("at(tomorrow)", "a date and a time"),
            ("0 0 * * *", "cron(...)"),
        ] {
            let why = Expression::parse(text, None).err().expect(text);
            assert!(why.contains(expected), "{text}: {why}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_field_panics(field in "[0-9LW#*/,?+é-]{1,6}|MON|SUN#5", place in 0..6_usize) {
            let mut fields = if place == 4 { ["0", "0", "?", "*", "*", "*"] } else { ["0", "0", "*", "*", "?", "*"] };
            fields[place] = &field;
            if let Ok(expression) = Expression::parse(&format!("cron({})", fields.join(" ")), Some("America/Nuuk")) {
                let from = time("2027-01-01T00:00");
                proptest::prop_assert!(expression.first_from(from, from).is_none_or(|at| at >= from));
            }
        }
    }
}
