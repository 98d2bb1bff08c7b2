//! JSON's numbers without rounding. As doubles, large integers would be equal, and 0.3 no multiple
//! of 0.1.

use std::{
    cmp::Ordering,
    fmt::{self, Display},
};

use crate::ordered_json::Json;

/// Zeros that are written out. Beyond them a number is shown with an exponent.
const ZEROS_MAX: i64 = 30;
/// Digits of a divisor: ten times a remainder must fit 128 bits.
const DIVISOR_DIGITS_MAX: usize = 37;

/// Equal numbers have equal fields.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Number {
    /// How it compares with zero.
    sign: Ordering,
    /// Without zeros at either end.
    digits: String,
    /// The power of ten of the last digit.
    exponent: i64,
}

impl Number {
    pub(super) fn of(json: &Json) -> Option<Self> {
        match json {
            Json::Number(text) => Some(Self::parse(text)),
            _ => None,
        }
    }

    /// `text` is a number of JSON.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        // The parser has refused large numbers, so an exponent that does not fit is negative.
        let exponent = i64::from(exponent.parse().unwrap_or(i32::MIN));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let padded = [whole.trim_start_matches('-'), fraction].concat();
        let trailing_zeros = padded.len() - padded.trim_end_matches('0').len();
        let digits = padded.trim_matches('0').to_owned();
        let exponent = exponent - fraction.len() as i64 + trailing_zeros as i64;
        let (sign, exponent) = match digits.as_str() {
            "" => (Ordering::Equal, 0),
            _ if whole.starts_with('-') => (Ordering::Less, exponent),
            _ => (Ordering::Greater, exponent),
        };
        Self { sign, digits, exponent }
    }

    pub(super) fn is_positive(&self) -> bool {
        self.sign.is_gt()
    }

    pub(super) fn is_integer(&self) -> bool {
        self.exponent >= 0
    }

    /// `None` if the divisor has too many digits to tell.
    #[must_use]
    pub fn is_multiple_of(&self, divisor: &Self) -> Option<bool> {
        if self.sign.is_eq() || self == divisor {
            return Some(true);
        }
        if self.exponent < divisor.exponent {
            return Some(false);
        }
        let short_digits = Some(&divisor.digits).filter(|digits| digits.len() <= DIVISOR_DIGITS_MAX)?;
        let modulus: u128 = short_digits.parse().ok()?;
        // The modulus has fewer factors of 2 and 5 than bits, so further zeros change nothing.
        let zero_count = (self.exponent - divisor.exponent).min(u128::BITS.into()) as usize;
        let digits = self.digits.bytes().chain(std::iter::repeat_n(b'0', zero_count));
        Some(digits.fold(0, |rest, digit| (rest * 10 + u128::from(digit - b'0')) % modulus) == 0)
    }

    /// Digits before the point. It is negative if zeros follow the point.
    fn magnitude(&self) -> i64 {
        self.digits.len() as i64 + self.exponent
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let by_size = (self.magnitude().cmp(&other.magnitude())).then_with(|| self.digits.cmp(&other.digits));
        let by_size = if self.sign.is_lt() { by_size.reverse() } else { by_size };
        self.sign.cmp(&other.sign).then(by_size)
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { digits, exponent, .. } = self;
        let sign = if self.sign.is_lt() { "-" } else { "" };
        let zeros = |count: i64| "0".repeat(count.unsigned_abs() as usize);
        match self.magnitude() {
            _ if self.sign.is_eq() => f.write_str("0"),
            magnitude if *exponent > ZEROS_MAX || magnitude < -ZEROS_MAX => write!(f, "{sign}{digits}e{exponent}"),
            _ if self.is_integer() => write!(f, "{sign}{digits}{}", zeros(*exponent)),
            magnitude @ ..=0 => write!(f, "{sign}0.{}{digits}", zeros(magnitude)),
            magnitude => {
                let (whole, fraction) = digits.split_at(magnitude as usize);
                write!(f, "{sign}{whole}.{fraction}")
            }
        }
    }
}
