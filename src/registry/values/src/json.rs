//! Appends JSON to a buffer, up to a limit.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Serialize;

use crate::{error::ValueError, limits::VALUE_DEPTH_MAX};

/// The JSON of one value.
pub(crate) struct Json<'a> {
    out: &'a mut Vec<u8>,
    /// The length that `out` may reach.
    end: usize,
    pub(crate) bytes_max: usize,
    depth: usize,
}

impl<'a> Json<'a> {
    pub(crate) fn new(out: &'a mut Vec<u8>, bytes_max: usize) -> Self {
        Self {
            end: out.len().saturating_add(bytes_max),
            out,
            bytes_max,
            depth: 0,
        }
    }

    /// Fails unless there is room for so many more bytes.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<(), ValueError> {
        match self.out.len().saturating_add(bytes) > self.end {
            true => Err(ValueError::TooLarge {
                bytes_max: self.bytes_max,
            }),
            false => Ok(()),
        }
    }

    pub(crate) fn raw(&mut self, json: &[u8]) -> Result<(), ValueError> {
        self.check_room(json.len())?;
        self.out.extend_from_slice(json);
        Ok(())
    }

    /// Begins an object or array.
    pub(crate) fn open(&mut self, bracket: u8) -> Result<(), ValueError> {
        self.depth += 1;
        if self.depth > VALUE_DEPTH_MAX {
            return Err(ValueError::TooDeep);
        }
        self.raw(&[bracket])
    }

    pub(crate) fn close(&mut self, bracket: u8) -> Result<(), ValueError> {
        self.depth -= 1;
        self.raw(&[bracket])
    }

    /// Begins an element of the open object or array. No value ends with an opening bracket.
    pub(crate) fn element(&mut self) -> Result<(), ValueError> {
        match self.out.last() {
            Some(b'{' | b'[') => Ok(()),
            _ => self.raw(b","),
        }
    }

    /// Begins a member of the open object.
    pub(crate) fn key(&mut self, name: &str) -> Result<(), ValueError> {
        self.element()?;
        self.text(name)?;
        self.raw(b":")
    }

    /// A number or a boolean.
    pub(crate) fn scalar(&mut self, value: impl Serialize) -> Result<(), ValueError> {
        serde_json::to_writer(&mut *self.out, &value).expect("a vector takes any scalar");
        self.check_room(0)
    }

    /// JSON has no numbers for NaN and the infinities, so they get Protobuf's strings.
    pub(crate) fn float(&mut self, value: impl Serialize + Into<f64> + Copy) -> Result<(), ValueError> {
        match value.into() {
            f64::INFINITY => self.text("Infinity"),
            f64::NEG_INFINITY => self.text("-Infinity"),
            wide if wide.is_nan() => self.text("NaN"),
            _ => self.scalar(value),
        }
    }

    pub(crate) fn text(&mut self, text: &str) -> Result<(), ValueError> {
        // An escape has up to six bytes. Only a text that may not fit is measured.
        if self.check_room(text.len().saturating_mul(6)).is_err() {
            let escaped_len = |byte| match byte {
                b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 8 | 12 => 2,
                0..0x20 => 6,
                _ => 1,
            };
            self.check_room(text.bytes().map(escaped_len).sum())?;
        }
        self.scalar(text)
    }

    /// Bytes as a string in Base64.
    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> Result<(), ValueError> {
        let len = bytes.len().div_ceil(3) * 4;
        self.raw(b"\"")?;
        self.check_room(len)?;
        let start = self.out.len();
        self.out.resize(start + len, 0);
        (BASE64_STANDARD.encode_slice(bytes, &mut self.out[start..])).expect("the length was calculated");
        self.raw(b"\"")
    }

    /// The string of a decimal number, from its unscaled value in big-endian two's complement.
    pub(crate) fn decimal(&mut self, unscaled: &[u8], scale: usize) -> Result<(), ValueError> {
        // The conversion takes quadratic time. 512 bytes hold PostgreSQL's 1,000 digits.
        const BYTES_MAX: usize = 512;
        if unscaled.len() > BYTES_MAX {
            return Err(ValueError::mismatch(format_args!(
                "a decimal has more than {BYTES_MAX} bytes"
            )));
        }
        self.check_room(scale)?;
        let number = num_bigint::BigInt::from_signed_bytes_be(unscaled).to_string();
        let (sign, digits) = number.split_at(usize::from(number.starts_with('-')));
        let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
        let whole = if whole.is_empty() { "0" } else { whole };
        let (point, zeros) = (if scale > 0 { "." } else { "" }, "0".repeat(scale - fraction.len()));
        self.text(&[sign, whole, point, &zeros, fraction].concat())
    }
}
