//! Positions in partitions as options name them: words, offsets, times, and durations before now.

use std::time::Duration;

use chrono::DateTime;
use indicatif::HumanDuration;
use millrace_broker::host::clock::now_ms;
use millrace_client::requests::tell;
use millrace_settings::units::{UnitError, parse_duration};
use thiserror::Error;

use crate::requests::offsets::Place;

/// How far the clock that a time comes from may be ahead of this machine's.
pub const CLOCK_MARGIN_MS: i64 = 60_000;
/// A smaller number is more likely a time in seconds, or an offset, than one before 2001.
const MILLISECONDS_MIN: i64 = 1_000_000_000_000;
/// Beside RFC 3339: without seconds, with short zones, and as `date` and `date -R` print them.
const TIME_FORMS: [&str; 8] = [
    "%FT%T%.f %#z",
    "%F %T%.f %#z",
    "%FT%R %#z",
    "%F %R %#z",
    "%Y%m%dT%H%M%S%#z",
    "%a %b %e %T %#z %Y",
    "%a %b %e %r %#z %Y",
    "%a, %d %b %Y %T %#z",
];

/// Why a text is not a valid position.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PlaceError {
    #[error(
        "write beginning, end, an offset such as 42, a time such as 2026-01-31T12:00:00Z, or a duration before now \
         such as 90s, 15m, 1h or 7d"
    )]
    Unknown,
    #[error("it has no time zone: add Z for UTC or an offset such as +01:00, as in 2026-01-31T12:00:00Z")]
    NoZone,
    #[error(
        "an offset is not negative: `consume --last N` prints the last records, and a duration has a unit, as in 1h"
    )]
    Negative,
    #[error("a place is not relative to the current offset: write the offset itself, without a +")]
    Relative,
    #[error(transparent)]
    Duration(UnitError),
}

/// Reads what [`Place`] does, and also `now`, a date, which begins at midnight UTC, and a duration
/// before now: `1h`, `-1h` or `1h ago`. A number without a unit is an offset.
pub fn place(text: &str) -> Result<Place, PlaceError> {
    place_at(text, now_ms())
}

/// A time that has passed, ms since 1970: what [`place`] reads, with Kafka's milliseconds in place of offsets.
pub fn past_time(text: &str) -> Result<i64, String> {
    let place = place(text).map(|place| match place {
        Place::Offset(ms @ MILLISECONDS_MIN..) => Place::Time(ms),
        other => other,
    });
    match place {
        Ok(Place::Time(ms)) if ms > now_ms() + CLOCK_MARGIN_MS => {
            Err("it is in the future by this machine's clock: check its time zone (Z is UTC)".into())
        }
        Ok(Place::Time(ms)) => Ok(ms),
        Err(error @ (PlaceError::NoZone | PlaceError::Duration(_))) => Err(error.to_string()),
        _ => Err("write a time such as 2026-01-31T12:00:00Z, a duration before now such as 2h, or now".into()),
    }
}

fn place_at(text: &str, now_ms: i64) -> Result<Place, PlaceError> {
    let text = text.trim();
    // Rust's parser reads +100 as 100.
    if text.starts_with('+') {
        return Err(PlaceError::Relative);
    }
    let completed = |rest: &str| format!("{text}{rest}").parse::<Place>().ok();
    if let Some(place) = completed("").or_else(|| completed("T00:00:00Z")) {
        return Ok(place);
    }
    let with_offset = text.replace("UTC", "+0000").replace("GMT", "+0000");
    let time = TIME_FORMS
        .iter()
        .find_map(|form| DateTime::parse_from_str(&with_offset, form).ok());
    // A year of two digits would be read as one of the first century.
    if let Some(ms @ 0..) = time.map(|time| time.timestamp_millis()) {
        return Ok(Place::Time(ms));
    }
    if text == "now" {
        return Ok(Place::Time(now_ms));
    }
    // Guessing the zone could move a group, or delete records, by hours too far.
    if completed("Z").or_else(|| completed(":00Z")).is_some() {
        return Err(PlaceError::NoZone);
    }
    if text.parse::<i64>().is_ok() {
        return Err(PlaceError::Negative);
    }
    let duration = text.strip_prefix('-').or(text.strip_suffix(" ago")).unwrap_or(text);
    let duration = parse_duration(duration).map_err(|error| match error {
        UnitError::NotATime => PlaceError::Unknown,
        error => PlaceError::Duration(error),
    })?;
    let duration_ms = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    // Negative times mean other things in ListOffsets.
    Ok(Place::Time((now_ms - duration_ms).max(0)))
}

/// Warns of a time in the future, which is usually a local time with a Z or a mistyped year.
/// `effect` says what the command does with such a time.
pub fn warn_of_future(option: &str, place: Place, effect: &str) {
    let Place::Time(time_ms) = place else { return };
    let ahead_ms = time_ms.saturating_sub(now_ms());
    if ahead_ms > CLOCK_MARGIN_MS {
        let ahead = HumanDuration(Duration::from_millis(ahead_ms.cast_unsigned()));
        tell(format_args!(
            "millrace: the time of {option} is {ahead} in the future by this machine's clock, so {effect}. Check its \
             time zone (Z is UTC), or write end for the end"
        ));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_in_every_spelling_that_names_its_zone() {
        for text in [
            "2020-01-02T18:56Z",
            "2020-01-02 18:56:00 UTC",
            "2020-01-02T19:56:00+0100",
            "2020-01-02 19:56:00.000+01",
            "2020-01-02 13:56 -05:00",
            "20200102T185600Z",
            "Thu Jan  2 18:56:00 UTC 2020",
            "Thu Jan  2 06:56:00 PM UTC 2020",
            "Thu, 02 Jan 2020 18:56:00 GMT",
            "1577991360000",
        ] {
            assert_eq!(past_time(text), Ok(1_577_991_360_000), "{text}");
        }
        for text in [
            "Thu Jan  2 18:56:00 CST 2020",
            "2020-01-02 18:56 UTC+1",
            "20-01-02 18:56Z",
            "1577991360",
        ] {
            assert!(past_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_count_back_from_now_and_numbers_stay_offsets() {
        const NOW: i64 = 100_000_000;
        for (text, expected) in [
            ("beginning", Ok(Place::Beginning)),
            ("3600", Ok(Place::Offset(3600))),
            ("1970-01-01T01:00:01+01:00", Ok(Place::Time(1000))),
            ("1970-01-02", Ok(Place::Time(86_400_000))),
            ("now", Ok(Place::Time(NOW))),
            ("1h", Ok(Place::Time(NOW - 3_600_000))),
            ("-1h30m", Ok(Place::Time(NOW - 5_400_000))),
            ("90s ago", Ok(Place::Time(NOW - 90_000))),
            ("7d", Ok(Place::Time(0))),
            ("2026-01-31T12:00:00", Err(PlaceError::NoZone)),
            ("2026-01-31 12:00", Err(PlaceError::NoZone)),
            ("-10", Err(PlaceError::Negative)),
            ("+100", Err(PlaceError::Relative)),
            ("2026-02-30", Err(PlaceError::Unknown)),
            ("99999999999999999999", Err(PlaceError::Unknown)),
            ("1M", Err(PlaceError::Duration(UnitError::Ambiguous))),
            ("1x", Err(PlaceError::Unknown)),
            ("", Err(PlaceError::Unknown)),
        ] {
            assert_eq!(place_at(text, NOW), expected, "{text:?}");
        }
    }
}
