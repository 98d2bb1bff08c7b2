//! Why JSON cannot be encoded, and the readers of scalars that the formats share. They take what
//! [`Json`](crate::json::Json) writes.

use std::{
    fmt::{self, Display},
    str::FromStr,
};

use base64::prelude::{BASE64_STANDARD, Engine};
use num_bigint::BigInt;
use thiserror::Error;

use crate::{
    limits::{DECIMAL_DIGITS_MAX, VALUE_DEPTH_MAX},
    ordered_json::{Json, Members},
};

/// Bytes of a value or a key that a message quotes.
const SHOWN_BYTES_MAX: usize = 60;
/// Names that a message lists.
const LISTED_MAX: usize = 20;

/// A part of a JSON value that does not fit its type.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{} {problem}", if path.is_empty() { "it" } else { path })]
pub struct Misfit {
    /// As `jq` writes it, such as `.items[2].count`. It is empty for the whole value.
    pub path: String,
    pub problem: Problem,
}

/// Each text continues a sentence that begins with a field's path.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Problem {
    #[error("must be {expected}, not {found}")]
    Unexpected { expected: String, found: String },
    #[error("is missing, and has no default: add it")]
    Missing,
    #[error("is no field of {owner}: remove it, or use one of {fields}")]
    Unknown { owner: String, fields: String },
    #[error("fits both {one} and {other}: name its type, as in {{\"{one}\": …}}")]
    Ambiguous { one: String, other: String },
    #[error("is in a oneof with {other}: remove one of them")]
    SecondOfOneof { other: String },
    #[error(
        "is stored as {stored}, which the line has rounded: use a tool that keeps large numbers, such as jq 1.7. If the \
         change is meant, remove the stored bytes from the line"
    )]
    Rounded { stored: String },
    /// A keyword of a JSON Schema does not hold.
    #[error("must be corrected: {reason}")]
    Invalid { reason: String },
    /// A keyword of a JSON Schema cannot be checked.
    #[error("cannot be checked: {reason}; simplify the schema")]
    Undecided { reason: String },
    #[error("nests deeper than {VALUE_DEPTH_MAX} levels")]
    TooDeep,
    #[error("takes too much work to encode: give all its fields, and name the types in its unions")]
    TooComplex,
}

impl From<Problem> for Misfit {
    fn from(problem: Problem) -> Self {
        let path = String::new();
        Self { path, problem }
    }
}

impl Misfit {
    pub(crate) fn unexpected(expected: impl Display, found: &Json) -> Self {
        let found = match found {
            Json::Array(_) => "a list".to_owned(),
            Json::Object(_) => "an object".to_owned(),
            scalar => shown(&scalar.to_string()),
        };
        let expected = expected.to_string();
        Problem::Unexpected { expected, found }.into()
    }

    /// The same, seen from the object that has it under `name`.
    pub(crate) fn in_member(mut self, name: &str) -> Self {
        let is_word = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let name = if is_word {
            name.to_owned()
        } else {
            Json::from(name).to_string()
        };
        self.path.insert_str(0, &format!(".{}", shown(&name)));
        self
    }

    /// The same, seen from the list that has it at `index`.
    pub(crate) fn in_item(mut self, index: usize) -> Self {
        self.path.insert_str(0, &format!("[{index}]"));
        self
    }
}

pub(crate) fn shown(text: &str) -> String {
    match text.len() > SHOWN_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)]),
        false => text.to_owned(),
    }
}

/// The first names, with commas between them.
pub(crate) fn listed<T: Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let mut list = Vec::from_iter(names.by_ref().take(LISTED_MAX).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => {}
        more => list += &format!(" and {more} more"),
    }
    list
}

pub(crate) fn object(json: &Json) -> Result<&Members, Misfit> {
    json.as_object().ok_or_else(|| Misfit::unexpected("an object", json))
}

pub(crate) fn list(json: &Json) -> Result<&[Json], Misfit> {
    json.as_array().ok_or_else(|| Misfit::unexpected("a list", json))
}

pub(crate) fn text(json: &Json) -> Result<&str, Misfit> {
    json.as_str().ok_or_else(|| Misfit::unexpected("a string", json))
}

pub(crate) fn boolean(json: &Json) -> Result<bool, Misfit> {
    match json {
        Json::Bool(truth) => Ok(*truth),
        _ => Err(Misfit::unexpected("true or false", json)),
    }
}

pub(crate) fn bytes(json: &Json) -> Result<Vec<u8>, Misfit> {
    let decoded = json.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
    decoded.ok_or_else(|| Misfit::unexpected("a string of Base64, with padding", json))
}

/// A whole number of a type with this range.
pub(crate) fn whole<T: FromStr + Display>(json: &Json, min: T, max: T) -> Result<T, Misfit> {
    (json.as_number()).ok_or_else(|| Misfit::unexpected(format_args!("a whole number from {min} to {max}"), json))
}

pub(crate) fn float<T: FromStr + Into<f64> + Copy>(json: &Json) -> Result<T, Misfit> {
    let number = match json {
        Json::String(word) if matches!(&**word, "NaN" | "Infinity" | "-Infinity") => word.parse().ok(),
        _ => json.as_number().filter(|number: &T| (*number).into().is_finite()),
    };
    let bits = 8 * size_of::<T>();
    number.ok_or_else(|| Misfit::unexpected(format_args!("a floating-point number of {bits} bits"), json))
}

/// A decimal number, with the digits as they were written.
pub(crate) struct Decimal {
    is_negative: bool,
    /// Without the point, and without zeros before them.
    digits: String,
    /// Places after the point.
    pub(crate) scale: usize,
}

impl Decimal {
    /// Reads a string or a number without an exponent.
    pub(crate) fn of(json: &Json) -> Option<Self> {
        let (Json::String(text) | Json::Number(text)) = json else {
            return None;
        };
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [whole, fraction].concat();
        let is_valid = !whole.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        (is_valid && digits.len() <= DECIMAL_DIGITS_MAX).then(|| Self {
            is_negative: text.starts_with('-'),
            digits: digits.trim_start_matches('0').to_owned(),
            scale: fraction.len(),
        })
    }

    /// The same number with so many places. `None` if it would have to be rounded.
    pub(crate) fn with_scale(mut self, scale: usize) -> Option<Self> {
        if scale > DECIMAL_DIGITS_MAX {
            return None;
        }
        if !self.digits.is_empty() {
            for _ in scale..self.scale {
                self.digits.pop().filter(|digit| *digit == '0')?;
            }
            self.digits += &"0".repeat(scale.saturating_sub(self.scale));
        }
        Some(Self { scale, ..self })
    }

    pub(crate) fn precision(&self) -> usize {
        self.digits.len().max(1)
    }

    /// The number without its point, in big-endian two's complement.
    pub(crate) fn unscaled(&self) -> Vec<u8> {
        let magnitude = BigInt::parse_bytes(self.digits.as_bytes(), 10).unwrap_or_default();
        (if self.is_negative { -magnitude } else { magnitude }).to_signed_bytes_be()
    }
}

/// What a decimal type takes.
#[derive(Clone, Copy)]
pub(crate) struct DecimalType {
    pub(crate) precision: usize,
    pub(crate) scale: usize,
}

impl Display for DecimalType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.precision - self.scale;
        let after = self.scale;
        write!(
            f,
            "a decimal with at most {before} digits before its point and {after} after it"
        )
    }
}
