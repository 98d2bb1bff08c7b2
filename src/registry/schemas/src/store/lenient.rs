//! Reads the members of requests and records as leniently as Confluent's registry does, since clients rely on that.

use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::value::RawValue;

/// Clients send `null` for an empty collection.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(value: D) -> Result<T, D::Error> {
    Option::deserialize(value).map(Option::unwrap_or_default)
}

/// A string, or else a number or a boolean as it was written: `1.10` is not `1.1`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
pub(super) struct Text(pub(super) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let json = Box::<RawValue>::deserialize(value)?;
        let json = json.get();
        match json.as_bytes().first() {
            Some(b'"') => serde_json::from_str(json).map(Self).map_err(D::Error::custom),
            Some(b'-' | b'0'..=b'9' | b't' | b'f') => Ok(Self(json.to_owned())),
            _ => Err(D::Error::custom(
                "expected a string, a number or a boolean, and not a list, an object or null",
            )),
        }
    }
}

/// A whole number, which may be in quotes.
#[derive(Clone, Copy)]
struct Number(i32);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(value: D) -> Result<Self, D::Error> {
        let Text(digits) = Text::deserialize(value)?;
        let refusal = |_| D::Error::custom(format_args!("`{digits}` is not a whole number of 32 bits"));
        digits.trim().parse().map(Self).map_err(refusal)
    }
}

pub(super) fn number<'de, D: Deserializer<'de>>(value: D) -> Result<i32, D::Error> {
    Number::deserialize(value).map(|Number(number)| number)
}

pub(crate) fn optional_number<'de, D: Deserializer<'de>>(value: D) -> Result<Option<i32>, D::Error> {
    Ok(Option::deserialize(value)?.map(|Number(number)| number))
}
