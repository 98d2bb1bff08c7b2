//! Times and sizes as people write and read them: `7d`, `1GiB`.
//!
//! Settings are stored and described as plain numbers, in the unit that their names state, because
//! Kafka's tools and older builds read nothing else.

use std::{borrow::Cow, time::Duration};

use time::OffsetDateTime;

use super::value::{ByteSize, Unit};

const SECOND_US: u64 = 1_000_000;
const DAY_US: u64 = 86_400 * SECOND_US;

/// Units of time, the longest first: microseconds, and spellings. The first spelling is printed.
const TIME_UNITS: [(u64, &[&str]); 7] = [
    (7 * DAY_US, &["w", "week", "weeks"]),
    (DAY_US, &["d", "day", "days"]),
    (3_600 * SECOND_US, &["h", "hr", "hrs", "hour", "hours"]),
    (60 * SECOND_US, &["m", "min", "mins", "minute", "minutes"]),
    (SECOND_US, &["s", "sec", "secs", "second", "seconds"]),
    (1_000, &["ms", "millisecond", "milliseconds"]),
    (1, &["us", "µs", "microsecond", "microseconds"]),
];

/// Units whose length depends on the calendar.
const CALENDAR_UNITS: &[&str] = &["mo", "month", "months", "y", "yr", "yrs", "year", "years"];

/// Why a time or size cannot be read. The messages do not repeat the value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnitError {
    /// It is not made of numbers with units of time.
    #[error("expected a time such as 500ms, 90s, 1h30m or 7d; the units are us, ms, s, m, h, d and w")]
    NotATime,
    /// It is not a number with a unit of size.
    #[error("expected a size such as 512KiB, 16MiB or 1GiB")]
    NotASize,
    /// It has the unit `M`.
    #[error("M may mean minutes or months: write m for minutes, or days such as 30d")]
    Ambiguous,
    /// It counts months or years.
    #[error("months and years differ in length: write days, such as 30d or 365d")]
    Calendar,
    /// It would have to be rounded.
    #[error("it is not a whole number of {unit}")]
    Inexact {
        /// The unit of the result.
        unit: &'static str,
    },
    /// It does not fit into 64 bits.
    #[error("it is too large")]
    TooLarge,
}

/// Reads a time such as `500ms`, `1.5h`, `1h30m` or `7 days`. Every number needs a unit.
///
/// # Errors
/// [`UnitError`] if the text is not a time with units, is ambiguous or too large, or would have to
/// be rounded.
pub fn parse_duration(text: &str) -> Result<Duration, UnitError> {
    let mut rest = text.trim();
    let mut total_us = 0_u64;
    loop {
        let (number, after) = split_where(rest, |c| !c.is_ascii_digit() && c != '.');
        let (unit, after) = split_where(after.trim_start(), |c| !c.is_alphabetic());
        total_us = (total_us.checked_add(multiply(number, time_unit_us(unit)?)?)).ok_or(UnitError::TooLarge)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(Duration::from_micros(total_us));
        }
    }
}

fn split_where(text: &str, ends: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(ends).unwrap_or(text.len()))
}

fn time_unit_us(unit: &str) -> Result<u64, UnitError> {
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(unit));
    match TIME_UNITS.iter().find(|(_, words)| is_among(words)) {
        _ if unit == "M" => Err(UnitError::Ambiguous),
        Some((length_us, _)) => Ok(*length_us),
        None if is_among(CALENDAR_UNITS) => Err(UnitError::Calendar),
        None => Err(UnitError::NotATime),
    }
}

/// Microseconds of a decimal number of units.
fn multiply(number: &str, unit_us: u64) -> Result<u64, UnitError> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() || fraction.contains('.') {
        return Err(UnitError::NotATime);
    }
    let digits = format!("{whole}{fraction}").parse::<u128>().ok();
    let scaled = digits.and_then(|digits| digits.checked_mul(unit_us.into()));
    let scale = u32::try_from(fraction.len()).ok().and_then(|n| 10_u128.checked_pow(n));
    let (scaled, scale) = scaled.zip(scale).ok_or(UnitError::TooLarge)?;
    if !scaled.is_multiple_of(scale) {
        return Err(UnitError::Inexact { unit: "microseconds" });
    }
    u64::try_from(scaled / scale).map_err(|_| UnitError::TooLarge)
}

/// Whether a value is written as a number with a unit, whether or not that is a known one.
pub(super) fn has_unit(value: &str) -> bool {
    let value = value.trim();
    value.starts_with(|c: char| c.is_ascii_digit()) && value.ends_with(char::is_alphabetic)
}

/// Reads the bytes of one second, such as `50MiB`. The error is for users.
pub fn parse_rate(text: &str) -> Result<ByteSize, String> {
    check_not_bits(text)?;
    text.parse()
        .map_err(|_| "write the bytes of one second, such as 50MiB".into())
}

/// Fails for a rate in bits, such as `400Mb`, which would be read as eight times as much.
fn check_not_bits(rate: &str) -> Result<(), String> {
    let unit = rate.trim().trim_start_matches(|c: char| !c.is_alphabetic());
    match ["Kb", "Mb", "Gb", "Tb", "Kib", "Mib", "Gib", "Tib"].contains(&unit) {
        true => Err(format!(
            "{unit} means bits, and rates are in bytes: divide by 8, and write {}iB",
            &unit[..1]
        )),
        false => Ok(()),
    }
}

/// As [`check_not_bits`], if the setting is a rate.
pub(super) fn check_rate(name: &str, value: &str) -> Result<(), String> {
    match name.split('.').any(|part| matches!(part, "rate" | "second")) {
        true => check_not_bits(value),
        false => Ok(()),
    }
}

/// The value of a setting as a plain number, if it is a time or size with a unit. Any other value
/// is returned as it is.
///
/// # Errors
/// [`UnitError`] if the value has a unit and cannot be converted.
pub fn plain<'a>(name: &str, value: &'a str) -> Result<Cow<'a, str>, UnitError> {
    let Some(unit) = Unit::of(name).filter(|_| has_unit(value)) else {
        return Ok(value.into());
    };
    let count = match unit.duration(1) {
        Some(one) => {
            let (time_us, unit_us) = (parse_duration(value)?.as_micros(), one.as_micros());
            if !time_us.is_multiple_of(unit_us) {
                return Err(UnitError::Inexact { unit: unit.name() });
            }
            time_us / unit_us
        }
        None if check_rate(name, value).is_err() => return Err(UnitError::NotASize),
        None => match value.replace(char::is_whitespace, " ").trim().parse::<ByteSize>() {
            Ok(size) => size.0.into(),
            Err(parse_size::Error::PosOverflow) => return Err(UnitError::TooLarge),
            Err(_) => return Err(UnitError::NotASize),
        },
    };
    Ok(count.to_string().into())
}

/// The plain number of a setting in a form that is easier to read: `7d`, `1GiB`, `no limit`. `None`
/// if there is no such form.
#[must_use]
pub fn readable(name: &str, value: &str) -> Option<String> {
    let unit = Unit::of(name)?;
    let is_off = value == "-1" && (name.contains("retention.") || name.contains(".idle."));
    if is_off || value.parse() == Ok(i64::MAX) || value.parse() == Ok(f64::MAX) {
        return Some("no limit".into());
    }
    let count: u64 = value.parse().ok()?;
    match unit.duration(1) {
        Some(one) => readable_time(count, one.as_micros()),
        None => readable_size(count),
    }
}

fn readable_time(count: u64, unit_us: u128) -> Option<String> {
    let mut left_us = u128::from(count) * unit_us;
    let mut text = String::new();
    // People think of retention in days, also beyond a week.
    for (length_us, words) in &TIME_UNITS[1..] {
        let length_us = u128::from(*length_us);
        if length_us <= unit_us && text.is_empty() {
            return None;
        }
        if left_us >= length_us {
            text += &format!("{}{}", left_us / length_us, words[0]);
            left_us %= length_us;
        }
    }
    Some(text)
}

fn readable_size(bytes: u64) -> Option<String> {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (bits, unit) = units.into_iter().find(|(bits, _)| bytes >> bits > 0)?;
    let count = bytes as f64 / (1_u64 << bits) as f64;
    // Quarters have at most two decimals.
    Some(match bytes.is_multiple_of(1 << (bits - 2)) {
        true => format!("{count}{unit}"),
        false => format!("about {count:.1}{unit}"),
    })
}

/// A time in ms since 1970, in UTC. Producers choose their timestamps: one that is no valid date stays a number.
pub fn time_text(timestamp: i64) -> String {
    let Ok(time) = OffsetDateTime::from_unix_timestamp(timestamp / 1000) else {
        return timestamp.to_string();
    };
    let (hour, minute, second) = time.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}Z", time.date())
}

/// As [`time_text`], with milliseconds, for a time that is typed in again.
pub fn exact_time_text(timestamp: i64) -> String {
    time_text(timestamp).replace('Z', &format!(".{:03}Z", timestamp.rem_euclid(1000)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_with_units_become_numbers_in_the_unit_of_the_name() {
        for (name, value, number) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", " 7 Days ", "604800000"),
            ("retention.ms", "1w", "604800000"),
            ("retention.ms", "1h 30m", "5400000"),
            ("retention.ms", "1.5H", "5400000"),
            ("retention.ms", "0s", "0"),
            ("spin.us", "2ms", "2000"),
            ("offsets.retention.minutes", "2d", "2880"),
            ("leader.imbalance.check.interval.seconds", "5min", "300"),
            ("segment.bytes", "1GiB", "1073741824"),
            ("segment.bytes", "1.5 mb", "1572864"),
            ("segment.bytes", "1\u{a0}MiB", "1048576"),
            ("leader.replication.throttled.rate", "10MiB", "10485760"),
            ("log.cleaner.dedupe.buffer.size", "1M", "1048576"),
            // These have no unit, or their settings take none.
            ("retention.ms", "-1", "-1"),
            ("log.cleaner.io.max.bytes.per.second", "1e12", "1e12"),
            ("broker.rack", "1a", "1a"),
            ("num.partitions", "1k", "1k"),
        ] {
            assert_eq!(plain(name, value).as_deref(), Ok(number), "{name}={value}");
        }
    }

    #[test]
    fn nothing_is_guessed_or_rounded() {
        let inexact = |unit| UnitError::Inexact { unit };
        for (name, value, error) in [
            ("retention.ms", "1M", UnitError::Ambiguous),
            ("retention.ms", "1 month", UnitError::Calendar),
            ("retention.ms", "1y", UnitError::Calendar),
            ("retention.ms", "1GiB", UnitError::NotATime),
            ("retention.ms", "1,5h", UnitError::NotATime),
            ("retention.ms", "1.2.3h", UnitError::NotATime),
            ("retention.ms", "1 2h", UnitError::NotATime),
            ("retention.ms", "1h-5m", UnitError::NotATime),
            ("retention.ms", "1500us", inexact("milliseconds")),
            ("offsets.retention.minutes", "90s", inexact("minutes")),
            ("spin.us", "0.5us", inexact("microseconds")),
            ("retention.ms", "99999999999d", UnitError::TooLarge),
            ("retention.ms", "18446744073709551615us 1us", UnitError::TooLarge),
            ("retention.bytes", "7d", UnitError::NotASize),
            ("retention.bytes", "1,5GiB", UnitError::NotASize),
            ("retention.bytes", "99999999999GiB", UnitError::TooLarge),
        ] {
            assert_eq!(plain(name, value), Err(error), "{name}={value}");
        }
        for text in ["", "5", "h", "1h30"] {
            assert_eq!(parse_duration(text), Err(UnitError::NotATime), "{text}");
        }
    }

    #[test]
    fn numbers_that_are_hard_to_read_get_another_form() {
        for (name, value, text) in [
            ("retention.ms", "1209600000", Some("14d")),
            ("retention.ms", "1234567", Some("20m34s567ms")),
            ("retention.ms", "999", None),
            ("retention.ms", "0", None),
            ("retention.ms", "-1", Some("no limit")),
            ("remote.copy.lag.bytes", "-1", None),
            ("flush.ms", "9223372036854775807", Some("no limit")),
            ("offsets.retention.minutes", "10080", Some("7d")),
            ("segment.bytes", "1610612736", Some("1.5GiB")),
            ("max.message.bytes", "1048588", Some("about 1.0MiB")),
            ("max.message.bytes", "1000", None),
            ("num.partitions", "4096", None),
        ] {
            assert_eq!(readable(name, value).as_deref(), text, "{name}={value}");
        }
    }

    proptest! {
        #[test]
        fn a_time_that_is_shown_can_be_typed_again(ms in 1_000_u64..1 << 50) {
            let shown = readable("retention.ms", &ms.to_string()).expect("a second or more");
            prop_assert_eq!(parse_duration(&shown), Ok(Duration::from_millis(ms)));
        }

        #[test]
        fn no_text_panics(text in "([0-9.]{0,45} ?[dµsMwé]{0,2}){0,4}") {
            _ = (plain("retention.ms", &text), plain("retention.bytes", &text));
        }
    }
}
