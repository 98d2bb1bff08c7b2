//! Whether a value keeps its meaning under another logical type. Avro's own resolution ignores them,
//! and would read the same bytes as another amount or time.

use std::fmt::{self, Display};

use millrace_values::ordered_json::{Json, Members};

use crate::limits::NAME_BYTES_MAX;

const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
/// What Connect's converter for Avro writes for a decimal that states no precision.
const CONNECT_PRECISION: u32 = 64;

/// A primitive or fixed type, with what its bytes mean.
#[derive(Clone, Copy)]
pub(super) struct Meaning<'a> {
    /// A primitive's name, or `fixed`.
    base: &'static str,
    logical: Option<LogicalType<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LogicalType<'a> {
    Decimal {
        precision: u32,
        scale: u32,
        /// Whether a fixed type has room for the digits. Some libraries ignore a decimal that does not fit.
        fits: bool,
    },
    Other(&'a str),
}

impl<'a> Meaning<'a> {
    pub(super) fn of_primitive(name: &'static str, properties: &'a Members) -> Self {
        Self {
            base: name,
            logical: LogicalType::of(properties, u32::MAX),
        }
    }

    pub(super) fn of_fixed(size: u32, properties: &'a Members) -> Self {
        let bits_without_sign = f64::from(size) * 8.0 - 1.0;
        Self {
            base: "fixed",
            logical: LogicalType::of(properties, (bits_without_sign * std::f64::consts::LOG10_2) as u32),
        }
    }

    /// Whether a reader of this type gets each value as `written` has meant it. A plain number may gain
    /// a unit, and lose it.
    pub(super) fn reads(self, written: Self) -> bool {
        use LogicalType::{Decimal, Other};
        match (self.logical, written.logical) {
            // Not all bytes are UTF-8.
            _ if self.base == "string" && written.base == "bytes" => false,
            (
                Some(Decimal { precision, scale, fits }),
                Some(Decimal {
                    precision: written_precision,
                    scale: written_scale,
                    fits: written_fits,
                }),
            ) if self.base == written.base => {
                precision >= written_precision && scale == written_scale && fits == written_fits
            }
            (Some(read), Some(other)) => read == other && self.is_encoded() == written.is_encoded(),
            // Not every old number is a time of day, and not every old text a UUID.
            (Some(Other("time-millis" | "time-micros" | "uuid")), None) => false,
            _ => !self.is_encoded() && !written.is_encoded(),
        }
    }

    /// Whether the bytes encode a value of another kind.
    fn is_encoded(self) -> bool {
        let is_known = matches!(
            self.logical,
            Some(LogicalType::Decimal { .. } | LogicalType::Other("big-decimal" | "duration" | "uuid"))
        );
        is_known && matches!(self.base, "bytes" | "fixed")
    }
}

impl<'a> LogicalType<'a> {
    /// An invalid decimal is ignored, as the specification demands.
    fn of(properties: &'a Members, digits_max: u32) -> Option<Self> {
        let name = properties.get("logicalType").and_then(Json::as_str);
        let (precision, scale) = match name.or_else(|| unit_of_connect(properties))? {
            "decimal" => (number(properties, "precision")?, number(properties, "scale")),
            CONNECT_DECIMAL => {
                let Some(Json::Object(parameters)) = properties.get("connect.parameters") else {
                    return None;
                };
                let precision = number(parameters, "connect.decimal.precision").unwrap_or(CONNECT_PRECISION);
                (precision, number(parameters, "scale"))
            }
            name => return (name.len() <= NAME_BYTES_MAX).then_some(Self::Other(name)),
        };
        let scale = scale.unwrap_or(0);
        let fits = precision <= digits_max;
        (precision >= scale.max(1)).then_some(Self::Decimal { precision, scale, fits })
    }
}

fn number(properties: &Members, name: &str) -> Option<u32> {
    match properties.get(name)? {
        // Some tools put their numbers in quotes.
        Json::Number(digits) | Json::String(digits) => digits.parse().ok(),
        _ => None,
    }
}

/// Debezium and older converters name their units only for Kafka Connect. Some are those of Avro's logical types.
fn unit_of_connect(properties: &Members) -> Option<&str> {
    let name = properties.get("connect.name")?.as_str()?;
    match name {
        "io.debezium.time.Date" | "org.apache.kafka.connect.data.Date" => Some("date"),
        "io.debezium.time.Time" | "org.apache.kafka.connect.data.Time" => Some("time-millis"),
        "io.debezium.time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" => Some("timestamp-millis"),
        "io.debezium.time.MicroTimestamp" => Some("timestamp-micros"),
        "io.debezium.time.NanoTimestamp" => Some("timestamp-nanos"),
        _ => (name == CONNECT_DECIMAL || name.starts_with("io.debezium.time.")).then_some(name),
    }
}

impl Display for Meaning<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.logical {
            None => write!(f, "plain {}", self.base),
            Some(LogicalType::Other(name)) => write!(f, "`{name}`"),
            Some(LogicalType::Decimal { precision, scale, fits }) => {
                let remark = if fits { "" } else { ", which its size cannot hold" };
                write!(f, "a decimal with precision {precision} and scale {scale}{remark}")
            }
        }
    }
}
