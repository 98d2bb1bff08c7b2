//! Values of settings: the text forms that Kafka takes, and the Rust types that checked text is
//! read into.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use millrace_net::text::Secret;
use tracing_subscriber::filter::{LevelFilter, Targets};

use super::units;

/// Type and bounds of a value.
#[derive(Clone, Copy, Debug)]
pub enum ValueKind {
    /// A 32-bit integer between two bounds, both included.
    Int(i64, i64),
    /// A 64-bit integer between two bounds, both included.
    Long(i64, i64),
    /// A 32-bit integer: the first value, or one from the second to the third.
    IntOr(i64, i64, i64),
    /// `true` or `false`, in any case.
    Bool,
    /// Any text.
    Text,
    /// Bytes, with a unit or without (`1GiB`); at least so many.
    Size(u64),
    /// A number from 0 to 1.
    Ratio,
    /// Any texts, separated by commas.
    List,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// Any of these words, or none, separated by commas.
    ListOf(&'static [&'static str]),
    /// Replicas as PARTITION:BROKER, separated by commas, or `*` for all.
    Replicas,
    /// A level of the log, or levels by module.
    Levels,
    /// Any text, which is never shown.
    Password,
    /// A number above 0, with a fraction or without.
    Positive,
}

impl ValueKind {
    /// Kafka's number for the type (ConfigDef.Type in DescribeConfigs, KIP-569).
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Bool => 1,
            Self::Text | Self::Size(_) | Self::OneOf(_) | Self::Levels => 2,
            Self::Int(..) | Self::IntOr(..) => 3,
            Self::Long(..) => 5,
            Self::Ratio | Self::Positive => 6,
            Self::List | Self::ListOf(_) | Self::Replicas => 7,
            Self::Password => 9,
        }
    }

    /// Whether IncrementalAlterConfigs may append to values and subtract from them.
    #[must_use]
    pub(crate) fn is_list(self) -> bool {
        matches!(self, Self::List | Self::ListOf(_) | Self::Replicas)
    }

    /// Whether values must not be shown.
    #[must_use]
    pub fn is_secret(self) -> bool {
        matches!(self, Self::Password)
    }

    /// A value as users may see it.
    pub(super) fn shown(self, value: &str) -> &str {
        if self.is_secret() && !value.is_empty() || is_url_with_login(value) {
            Secret::HIDDEN
        } else {
            value
        }
    }

    /// Checks a value as Kafka's `ConfigDef` does. Returns it in canonical form: trimmed, numbers
    /// without units and booleans as Rust prints them, sets without duplicates.
    pub(super) fn check(self, name: &str, value: &str) -> Result<String, String> {
        let text = value.trim();
        let invalid = |expected: String| Err(format!("Invalid value {value} for configuration {name}: {expected}"));
        if let Err(reason) = units::check_rate(name, text) {
            return invalid(reason);
        }
        let plain = match self {
            Self::Int(..) | Self::Long(..) | Self::Positive => units::plain(name, text),
            _ => Ok(text.into()),
        };
        let text = match &plain {
            Ok(plain) => plain.as_ref(),
            Err(error) => return invalid(error.to_string()),
        };
        let one_of = |allowed: &[&str]| {
            let named: Vec<&str> = allowed.iter().copied().filter(|word| !word.is_empty()).collect();
            format!("String must be one of: {}", named.join(", "))
        };
        match self {
            Self::Int(min, max) | Self::Long(min, max) => match text.parse::<i64>() {
                Ok(n) if n >= min && n <= max => Ok(n.to_string()),
                Ok(n) if units::has_unit(value) => invalid(format!("it is {n}, and must be between {min} and {max}")),
                Ok(_) => invalid(format!("it must be between {min} and {max}")),
                Err(_) => {
                    let or_unit = match Unit::of(name) {
                        Some(Unit::Bytes) => ", or a size such as 16MiB",
                        Some(_) => ", or a time such as 90s or 7d",
                        None => "",
                    };
                    invalid(format!("expected a whole number from {min} to {max}{or_unit}"))
                }
            },
            Self::IntOr(other, min, max) => match text.parse::<i64>() {
                Ok(n) if n == other || (n >= min && n <= max) => Ok(n.to_string()),
                _ => invalid(format!("Value must be between {min} and {max} or equal to {other}")),
            },
            Self::Bool => match text.to_ascii_lowercase().as_str() {
                known @ ("true" | "false") => Ok(known.into()),
                _ => invalid("Expected value to be either true or false".into()),
            },
            Self::Size(min) => match text.parse::<ByteSize>() {
                Ok(size) if size.0 >= min => Ok(text.into()),
                Ok(_) => invalid(format!("it must be at least {}", ByteSize(min))),
                Err(_) => invalid("expected a size, for example 512MiB or 2GiB".into()),
            },
            Self::Ratio => match text.parse::<f64>() {
                Ok(n) if (0.0..=1.0).contains(&n) => Ok(text.into()),
                _ => invalid("expected a number from 0 to 1".into()),
            },
            Self::Positive => match text.parse::<f64>() {
                Ok(n) if n > 0.0 => Ok(text.into()),
                _ => invalid("expected a number above 0".into()),
            },
            Self::OneOf(allowed) if !allowed.contains(&text) => invalid(one_of(allowed)),
            Self::Text | Self::Password | Self::OneOf(_) => Ok(text.into()),
            Self::Levels => {
                // `Targets` takes an unknown word for a module, and none for `error`.
                let is_level = |word: &str| !word.is_empty() && word.parse::<LevelFilter>().is_ok();
                let levels: Vec<&str> = elements(text).collect();
                let is_known = !levels.is_empty() && levels.iter().all(|l| l.contains('=') || is_level(l));
                let levels = levels.join(",");
                if is_known && levels.parse::<Targets>().is_ok() {
                    Ok(levels)
                } else {
                    invalid(
                        "expected error, warn, info, debug, trace or off, or levels by module such as \
                         info,millrace_engine=debug"
                            .into(),
                    )
                }
            }
            Self::List => Ok(elements(text).collect::<Vec<_>>().join(",")),
            Self::ListOf(allowed) => {
                let mut set = Vec::new();
                for element in elements(text) {
                    if element.is_empty() {
                        return Err(format!("Configuration '{name}' values must not be empty."));
                    }
                    if !allowed.contains(&element) {
                        return invalid(one_of(allowed));
                    }
                    if !set.contains(&element) {
                        set.push(element);
                    }
                }
                Ok(set.join(","))
            }
            Self::Replicas => {
                let is_number = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
                let is_replica = |s: &str| s.split_once(':').is_some_and(|(p, b)| is_number(p) && is_number(b));
                let list: Vec<&str> = elements(text).filter(|s| !s.is_empty()).collect();
                if list == ["*"] || list.iter().all(|s| is_replica(s)) {
                    Ok(list.join(","))
                } else {
                    invalid(
                        "it must be the literal '*' or a list of replicas in the following format: \
                         [partitionId]:[brokerId],[partitionId]:[brokerId],..."
                            .into(),
                    )
                }
            }
        }
    }
}

/// The elements of a list; an empty text has none.
fn elements(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).skip(usize::from(list.is_empty()))
}

/// Unit of a number. Names of settings state it: `log.retention.ms`, `journal.bytes`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Unit {
    /// `us`
    Microseconds,
    /// `ms`
    Milliseconds,
    /// `seconds`
    Seconds,
    /// `minutes`
    Minutes,
    /// `bytes`
    Bytes,
}

impl Unit {
    /// The unit that a setting's name states.
    #[must_use]
    pub(super) fn of(name: &str) -> Option<Self> {
        // Kafka's names for these settings omit the unit.
        if name.ends_with(".throttled.rate") || name.ends_with(".buffer.size") {
            return Some(Self::Bytes);
        }
        name.split('.').find_map(|part| match part {
            "us" => Some(Self::Microseconds),
            "ms" => Some(Self::Milliseconds),
            "seconds" => Some(Self::Seconds),
            "minutes" => Some(Self::Minutes),
            "bytes" => Some(Self::Bytes),
            _ => None,
        })
    }

    /// The unit's name in the plural.
    #[must_use]
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Microseconds => "microseconds",
            Self::Milliseconds => "milliseconds",
            Self::Seconds => "seconds",
            Self::Minutes => "minutes",
            Self::Bytes => "bytes",
        }
    }

    /// `count` of it, if it is a unit of time.
    #[must_use]
    pub(super) fn duration(self, count: u64) -> Option<Duration> {
        match self {
            Self::Microseconds => Some(Duration::from_micros(count)),
            Self::Milliseconds => Some(Duration::from_millis(count)),
            Self::Seconds => Some(Duration::from_secs(count)),
            Self::Minutes => count.checked_mul(60).map(Duration::from_secs),
            Self::Bytes => None,
        }
    }
}

/// A number of bytes. Written with a unit, 1k, 1KB and 1KiB are all 1,024 bytes, as for the JVM's
/// and containers' options.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct ByteSize(pub u64);

impl ByteSize {
    /// The size as a length of something in memory.
    #[must_use]
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl FromStr for ByteSize {
    type Err = parse_size::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_size::Config::new().with_binary().parse_size(text).map(Self)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
        let fits = |bits: u32| self.0 != 0 && self.0.is_multiple_of(1 << bits);
        match units.into_iter().find(|(bits, _)| fits(*bits)) {
            Some((bits, unit)) => write!(f, "{}{unit}", self.0 >> bits),
            None => write!(f, "{} bytes", self.0),
        }
    }
}

/// A number with a fraction. It is never NaN.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Decimal(f64);

impl Eq for Decimal {}

impl Decimal {
    /// The number.
    #[must_use]
    pub fn get(self) -> f64 {
        self.0
    }
}

/// A type that checked text is read into.
pub(super) trait Value: Sized {
    /// Reads text in canonical form; `None` if the type cannot hold it.
    fn read(text: &str, unit: Option<Unit>) -> Option<Self>;
}

/// Reads the checked text of a setting.
///
/// # Panics
/// If the setting's type cannot hold every value that its [`ValueKind`] allows: a test reads the
/// smallest and the largest of each.
pub(super) fn read<V: Value>(name: &str, text: &str) -> V {
    V::read(text, Unit::of(name)).unwrap_or_else(|| panic!("the type of {name} cannot hold {text:?}"))
}

macro_rules! parsed {
    ($($Type:ty),+) => {$(
        impl Value for $Type {
            fn read(text: &str, _: Option<Unit>) -> Option<Self> {
                text.parse().ok()
            }
        }
    )+};
}

parsed!(bool, i16, i32, i64, u64, usize, String, PathBuf, ByteSize);

impl Value for Secret {
    fn read(text: &str, _: Option<Unit>) -> Option<Self> {
        Some(text.into())
    }
}

impl Value for Decimal {
    fn read(text: &str, _: Option<Unit>) -> Option<Self> {
        text.parse().ok().filter(|number: &f64| !number.is_nan()).map(Self)
    }
}

impl Value for Duration {
    fn read(text: &str, unit: Option<Unit>) -> Option<Self> {
        unit?.duration(text.parse().ok()?)
    }
}

/// Negative numbers mean that there is no limit.
macro_rules! unlimited_if_negative {
    ($($Type:ty),+) => {$(
        impl Value for Option<$Type> {
            fn read(text: &str, unit: Option<Unit>) -> Option<Self> {
                if text.starts_with('-') { Some(None) } else { Value::read(text, unit).map(Some) }
            }
        }
    )+};
}

unlimited_if_negative!(Duration, ByteSize);

/// An empty text means that the setting is not set.
macro_rules! unset_if_empty {
    ($($Type:ty),+) => {$(
        impl Value for Option<$Type> {
            fn read(text: &str, unit: Option<Unit>) -> Option<Self> {
                if text.is_empty() { Some(None) } else { Value::read(text, unit).map(Some) }
            }
        }
    )+};
}

unset_if_empty!(String, PathBuf, Secret);

impl<V: Value> Value for Vec<V> {
    fn read(text: &str, unit: Option<Unit>) -> Option<Self> {
        elements(text).map(|element| V::read(element, unit)).collect()
    }
}

/// An enum whose variants are the words that a setting takes.
macro_rules! words {
    ($(#[$attribute:meta])* $vis:vis enum $Words:ident {$(
        $(#[$of_word:meta])* $Word:ident = $text:literal $(| $later:literal)*,
    )+}) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        $vis enum $Words {$($(#[$of_word])* $Word,)+}

        impl $Words {
            /// All words, as they are written.
            $vis const WORDS: &[&str] = &[$($text),+];

            /// The word, as it is written.
            #[must_use]
            #[allow(dead_code, reason = "not every private enum is printed")]
            $vis fn name(self) -> &'static str {
                match self {
                    $(Self::$Word => $text,)+
                }
            }
        }

        impl $crate::value::Value for $Words {
            fn read(text: &str, _: Option<$crate::value::Unit>) -> Option<Self> {
                match text {
                    $($text $(| $later)* => Some(Self::$Word),)+
                    _ => None,
                }
            }
        }
    };
}

pub(super) use words;

/// Whether a value is a URL with a user name or password, which logs and support bundles must not have.
fn is_url_with_login(value: &str) -> bool {
    value.starts_with("http") && value.split_once("://").is_some_and(|(_, rest)| rest.contains('@'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_units_whatever_they_are_called() {
        for (text, bytes) in [
            ("1048576", 1 << 20),
            ("64MiB", 64 << 20),
            ("64 MB", 64 << 20),
            ("2g", 2 << 30),
            ("1.5g", 3 << 29),
            ("1KB", 1024),
        ] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
        }
        for text in ["", "x", "-1", "99999999999g", "1XB"] {
            assert!(text.parse::<ByteSize>().is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_the_largest_unit_that_is_exact() {
        for (bytes, shown) in [
            (0, "0 bytes"),
            (1000, "1000 bytes"),
            (1024, "1KiB"),
            (64 << 20, "64MiB"),
            ((1 << 30) + 1024, "1048577KiB"),
            (3 << 40, "3TiB"),
        ] {
            assert_eq!(ByteSize(bytes).to_string(), shown);
        }
    }

    #[test]
    fn times_are_read_in_the_unit_that_the_name_states() {
        for (name, text, time) in [
            ("spin.us", "5", Some(Duration::from_micros(5))),
            ("log.retention.ms", "5", Some(Duration::from_millis(5))),
            (
                "leader.imbalance.check.interval.seconds",
                "5",
                Some(Duration::from_secs(5)),
            ),
            ("offsets.retention.minutes", "5", Some(Duration::from_secs(300))),
            ("connections.max.idle.ms", "-1", None),
        ] {
            assert_eq!(read::<Option<Duration>>(name, text), time, "{name}");
        }
        assert_eq!(Duration::read("5", Unit::of("group.max.size")), None, "without a unit");
    }

    #[test]
    fn lists_are_read_by_element() {
        assert_eq!(read::<Vec<String>>("peers", ""), Vec::<String>::new());
        assert_eq!(read::<Vec<String>>("peers", "1@a:1,2@b:2"), ["1@a:1", "2@b:2"]);
        let kept = ValueKind::List.check("peers", " 1@a:1 , 2@b:2");
        assert_eq!(kept.as_deref(), Ok("1@a:1,2@b:2"));
    }

    #[test]
    fn levels_are_for_all_modules_or_for_one() {
        for (value, levels) in [
            ("WARN", "WARN"),
            ("info, millrace_engine=debug", "info,millrace_engine=debug"),
        ] {
            assert_eq!(ValueKind::Levels.check("logging.level", value).as_deref(), Ok(levels));
        }
    }

    #[test]
    fn what_a_kind_does_not_allow_is_refused_with_what_it_does() {
        for (kind, value, why) in [
            (ValueKind::Int(1, 9), "10", "between 1 and 9"),
            (ValueKind::Long(0, 9), "x", "a whole number from 0 to 9"),
            (ValueKind::IntOr(-1, 1, 9), "0", "between 1 and 9 or equal to -1"),
            (ValueKind::Bool, "yes", "true or false"),
            (ValueKind::Size(64 << 20), "63MiB", "at least 64MiB"),
            (ValueKind::Size(0), "much", "for example 512MiB"),
            (ValueKind::Ratio, "1.1", "from 0 to 1"),
            (ValueKind::Positive, "0", "above 0"),
            (ValueKind::Positive, "NaN", "above 0"),
            (ValueKind::OneOf(&["a", "b"]), "c", "one of: a, b"),
            (ValueKind::ListOf(&["a", "b"]), "a,", "must not be empty"),
            (ValueKind::Replicas, "1", "[partitionId]:[brokerId]"),
            (ValueKind::Levels, "", "error, warn, info"),
            (ValueKind::Levels, "warning", "error, warn, info"),
            (ValueKind::Levels, "info,millrace_engine", "levels by module"),
            (ValueKind::Levels, "info,", "error, warn, info"),
        ] {
            let refused = kind.check("some.setting", value).expect_err(value);
            assert!(refused.contains(why) && refused.contains("some.setting"), "{refused}");
        }
    }
}
