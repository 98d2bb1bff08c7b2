//! Writes JSON in Avro's binary encoding: the reverse of [`value`](super::value).
//!
//! The JSON does not name the branch of a union. A value that fits several is refused, and can then be
//! written as in Avro's own JSON encoding: `{"shop.Refund": {…}}`. A number's branch may be [`Numbers::Guessed`].

use indexmap::IndexMap;
use uuid::Uuid;

use super::{
    decimal_type, logical_type,
    types::{Body, Field, Schema, Type},
};
use crate::{
    limits::{DECIMAL_DIGITS_MAX, ENCODING_STEPS_PER_BYTE, ENCODING_STEPS_START, VALUE_DEPTH_MAX},
    misfit::{self, Decimal, Misfit, Problem, listed},
    ordered_json::{Json, Members},
};

/// The branches that a number is tried in, the most exact first. A decimal is tried last.
const NUMBERS: [&str; 4] = ["int", "long", "double", "float"];

/// What becomes of a number that fits several branches of a union.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    Guessed,
    /// A guess could change the type of a stored number that nobody has edited.
    Refused,
}

/// Appends a value, which was parsed from `json_bytes` bytes.
pub(crate) fn write(
    schema: &Schema,
    json: &Json,
    json_bytes: usize,
    numbers: Numbers,
    out: &mut Vec<u8>,
) -> Result<(), Misfit> {
    // Confluent's serializers write a schema of plain bytes without the length.
    if let Type::Primitive { name, properties } = &schema.root
        && *name == "bytes"
        && decimal_type(properties).is_none()
    {
        out.extend(misfit::bytes(json)?);
        return Ok(());
    }
    let mut writer = Writer {
        schema,
        out,
        depth: 0,
        steps_left: ENCODING_STEPS_START + ENCODING_STEPS_PER_BYTE * json_bytes,
        numbers,
        is_default: false,
        defaults_used: 0,
    };
    writer.value(&schema.root, json)
}

/// Appends a variable-length zigzag number.
pub(crate) fn long(number: i64, out: &mut Vec<u8>) {
    let zigzag = (number << 1) ^ (number >> 63);
    prost_reflect::prost::encoding::encode_varint(zigzag.cast_unsigned(), out);
}

struct Writer<'a> {
    schema: &'a Schema,
    out: &'a mut Vec<u8>,
    depth: usize,
    /// Unions within unions, and defaults within defaults, can take exponential work.
    steps_left: usize,
    numbers: Numbers,
    /// The JSON is a default of the schema, in which each character of a string of bytes is a byte.
    is_default: bool,
    defaults_used: usize,
}

/// A branch of a union that takes a value.
struct Fit {
    branch: usize,
    encoded: Vec<u8>,
    defaults_used: usize,
}

impl Writer<'_> {
    fn spend(&mut self, steps: usize) -> Result<(), Misfit> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(Problem::TooComplex)?;
        Ok(())
    }

    fn value(&mut self, of: &Type, json: &Json) -> Result<(), Misfit> {
        self.spend(1 + json.as_str().map_or(0, str::len))?;
        match of {
            Type::Primitive { name, properties } => self.primitive(name, properties, json),
            Type::Union(branches) => self.union(branches, json),
            Type::Array { items, .. } => {
                let all = misfit::list(json)?;
                self.block(all.iter().enumerate(), |writer, (index, item)| {
                    writer.value(items, item).map_err(|misfit| misfit.in_item(index))
                })
            }
            Type::Map { values, .. } => self.block(misfit::object(json)?.iter(), |writer, (key, value)| {
                writer.spend(key.len())?;
                writer.delimited(key.as_bytes());
                writer.value(values, value).map_err(|misfit| misfit.in_member(key))
            }),
            Type::Named(index) => self.named(*index, json),
        }
    }

    fn nested(&mut self, write: impl FnOnce(&mut Self) -> Result<(), Misfit>) -> Result<(), Misfit> {
        if self.depth == VALUE_DEPTH_MAX {
            return Err(Problem::TooDeep.into());
        }
        self.depth += 1;
        let written = write(self);
        self.depth -= 1;
        written
    }

    fn block<T>(
        &mut self,
        mut items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut Self, T) -> Result<(), Misfit>,
    ) -> Result<(), Misfit> {
        if items.len() > 0 {
            long(items.len() as i64, self.out);
        }
        self.nested(|writer| items.try_for_each(|item| write(writer, item)))?;
        long(0, self.out);
        Ok(())
    }

    fn delimited(&mut self, bytes: &[u8]) {
        long(bytes.len() as i64, self.out);
        self.out.extend_from_slice(bytes);
    }

    fn primitive(&mut self, name: &str, properties: &Members, json: &Json) -> Result<(), Misfit> {
        // Dates and times are their stored numbers, which a user may not expect.
        let whole = |min, max| match (json.as_number(), logical_type(properties)) {
            (Some(number), _) if (min..=max).contains(&number) => Ok(number),
            (None, Some(logical)) => Err(Misfit::unexpected(format_args!("a whole number ({logical})"), json)),
            _ => Err(Misfit::unexpected(
                format_args!("a whole number from {min} to {max}"),
                json,
            )),
        };
        match name {
            "null" if *json == Json::Null => {}
            "null" => return Err(Misfit::unexpected("null", json)),
            "boolean" => self.out.push(misfit::boolean(json)?.into()),
            "int" => long(whole(i64::from(i32::MIN), i64::from(i32::MAX))?, self.out),
            "long" => long(whole(i64::MIN, i64::MAX)?, self.out),
            "float" => self.out.extend(misfit::float::<f32>(json)?.to_le_bytes()),
            "double" => self.out.extend(misfit::float::<f64>(json)?.to_le_bytes()),
            "string" => {
                if logical_type(properties) == Some("uuid") && !self.is_default {
                    uuid(json)?;
                }
                self.delimited(misfit::text(json)?.as_bytes());
            }
            "bytes" => {
                let bytes = self.bytes(None, properties, json)?;
                self.delimited(&bytes);
            }
            other => unreachable!("{other} is not among the primitive types"),
        }
        Ok(())
    }

    /// The contents of `bytes`, or of a `fixed` of some size.
    fn bytes(&self, size: Option<usize>, properties: &Members, json: &Json) -> Result<Vec<u8>, Misfit> {
        let bytes = if self.is_default {
            let bytes: Result<_, _> = misfit::text(json)?.chars().map(u8::try_from).collect();
            bytes.map_err(|_| Misfit::unexpected("a string of characters up to U+00FF", json))?
        } else if size == Some(16) && logical_type(properties) == Some("uuid") {
            uuid(json)?.into_bytes().into()
        } else if let Some(of) = decimal_type(properties) {
            let number = Decimal::of(json).and_then(|number| number.with_scale(of.scale));
            let number = number.filter(|number| number.precision() <= of.precision);
            let unscaled = number.ok_or_else(|| Misfit::unexpected(of, json))?.unscaled();
            let sign = if unscaled[0] < 0x80 { 0 } else { 0xff };
            let padding = size.unwrap_or(0).min(DECIMAL_DIGITS_MAX).saturating_sub(unscaled.len());
            [vec![sign; padding], unscaled].concat()
        } else {
            misfit::bytes(json)?
        };
        match size.filter(|size| *size != bytes.len()) {
            Some(size) => Err(Misfit::unexpected(format_args!("a value of {size} bytes"), json)),
            None => Ok(bytes),
        }
    }

    fn named(&mut self, index: usize, json: &Json) -> Result<(), Misfit> {
        let definition = &self.schema.definitions[index];
        match &definition.body {
            Body::Record { fields, .. } => {
                let members = misfit::object(json)?;
                self.spend(members.len())?;
                // A name with a typing error is also missing, but this message helps more.
                if let Some(unknown) = members.keys().find(|name| !fields.contains_key(*name))
                    && !self.is_default
                {
                    let owner = self.schema.name(index).to_string();
                    let fields = listed(fields.keys());
                    return Err(Misfit::from(Problem::Unknown { owner, fields }).in_member(unknown));
                }
                self.nested(|writer| writer.fields(fields, members))?;
            }
            Body::Enum { symbols, .. } => {
                let position = json.as_str().and_then(|symbol| symbols.get_index_of(symbol));
                let unknown = || Misfit::unexpected(format_args!("one of {}", listed(symbols)), json);
                long(position.ok_or_else(unknown)? as i64, self.out);
            }
            Body::Fixed { size } => {
                let bytes = self.bytes(Some(*size as usize), &definition.properties, json)?;
                self.spend(bytes.len())?;
                self.out.extend(bytes);
            }
        }
        Ok(())
    }

    fn fields(&mut self, fields: &IndexMap<String, Field>, members: &Members) -> Result<(), Misfit> {
        for (name, field) in fields {
            let written = match (members.get(name), &field.default) {
                (Some(given), _) => self.value(&field.field_type, given),
                (None, Some(default)) => {
                    self.defaults_used += 1;
                    let was_default = std::mem::replace(&mut self.is_default, true);
                    let written = self.value(&field.field_type, default);
                    self.is_default = was_default;
                    written
                }
                (None, None) => Err(Problem::Missing.into()),
            };
            written.map_err(|misfit| misfit.in_member(name))?;
        }
        Ok(())
    }

    fn union(&mut self, branches: &[Type], json: &Json) -> Result<(), Misfit> {
        self.spend(branches.len())?;
        let mut candidates = Vec::from_iter((0..branches.len()).filter(|at| self.has_kind(&branches[*at], json)));
        let is_number = matches!(json, Json::Number(_));
        if is_number && !self.is_default {
            let rank = |name: String| NUMBERS.iter().position(|known| *known == name).unwrap_or(NUMBERS.len());
            candidates.sort_by_key(|at| rank(self.name_of(&branches[*at])));
        }
        let mut fits = Vec::new();
        let mut misfits = Vec::new();
        for branch in candidates {
            match self.attempt(branch, &branches[branch], json)? {
                Ok(fit) => fits.push(fit),
                Err(misfit) => misfits.push(misfit),
            }
        }
        if (is_number && self.numbers == Numbers::Guessed) || self.is_default {
            fits.truncate(1);
        }
        // Decoding writes all fields of a record.
        fits.sort_by_key(|fit| fit.defaults_used > 0);
        let mut fits = fits.into_iter();
        match (fits.next(), fits.next()) {
            (Some(one), Some(other)) if (one.defaults_used > 0) == (other.defaults_used > 0) => {
                let one = self.name_of(&branches[one.branch]);
                let other = self.name_of(&branches[other.branch]);
                Err(Problem::Ambiguous { one, other }.into())
            }
            (Some(fit), _) => {
                long(fit.branch as i64, self.out);
                self.out.extend(fit.encoded);
                self.defaults_used += fit.defaults_used;
                Ok(())
            }
            (None, _) => self.labelled(branches, json, misfits),
        }
    }

    /// Writes a value that names its branch. `misfits` say why it fits no branch as it is.
    fn labelled(&mut self, branches: &[Type], json: &Json, misfits: Vec<Misfit>) -> Result<(), Misfit> {
        if let Some(members) = json.as_object().filter(|members| members.len() == 1)
            && let Some((label, inner)) = members.first()
            && let Some(branch) = branches.iter().position(|branch| self.name_of(branch) == *label)
        {
            long(branch as i64, self.out);
            let written = self.value(&branches[branch], inner);
            return written.map_err(|misfit| misfit.in_member(label));
        }
        // The branch that was meant knows the value's fields, and follows it furthest.
        let nearness = |misfit: &Misfit| {
            let levels = misfit.path.matches(['.', '[']).count();
            (levels, !matches!(misfit.problem, Problem::Unknown { .. }))
        };
        Err(misfits.into_iter().rev().max_by_key(nearness).unwrap_or_else(|| {
            let names = listed(branches.iter().map(|branch| self.name_of(branch)));
            Misfit::unexpected(format_args!("of one of the types {names}"), json)
        }))
    }

    /// Tries a branch, and appends nothing. The outer error ends the search for a branch.
    fn attempt(&mut self, branch: usize, of: &Type, json: &Json) -> Result<Result<Fit, Misfit>, Misfit> {
        let start = self.out.len();
        let defaults_before = self.defaults_used;
        let written = self.value(of, json);
        let fit = Fit {
            branch,
            encoded: self.out.split_off(start),
            defaults_used: self.defaults_used - defaults_before,
        };
        self.defaults_used = defaults_before;
        match written {
            Err(misfit) if matches!(misfit.problem, Problem::Ambiguous { .. } | Problem::TooComplex) => Err(misfit),
            written => Ok(written.map(|()| fit)),
        }
    }

    /// Whether values of a type can be this kind of JSON.
    fn has_kind(&self, of: &Type, json: &Json) -> bool {
        let is_decimal = |properties| decimal_type(properties).is_some();
        match (of, json) {
            (Type::Primitive { name, .. }, Json::Null) => *name == "null",
            (Type::Primitive { name, .. }, Json::Bool(_)) => *name == "boolean",
            (Type::Primitive { name, properties }, Json::Number(_)) => NUMBERS.contains(name) || is_decimal(properties),
            (Type::Primitive { name, .. }, Json::String(_)) => matches!(*name, "string" | "bytes" | "float" | "double"),
            (Type::Array { .. }, Json::Array(_)) | (Type::Map { .. }, Json::Object(_)) => true,
            (Type::Named(index), _) => {
                let definition = &self.schema.definitions[*index];
                match (&definition.body, json) {
                    (Body::Record { .. }, _) => matches!(json, Json::Object(_)),
                    (Body::Fixed { .. }, Json::Number(_)) => is_decimal(&definition.properties),
                    _ => matches!(json, Json::String(_)),
                }
            }
            _ => false,
        }
    }

    /// What Avro's JSON encoding calls a branch.
    fn name_of(&self, branch: &Type) -> String {
        match branch {
            Type::Named(index) => self.schema.name(*index).to_string(),
            unnamed => self.schema.describe(unnamed),
        }
    }
}

fn uuid(json: &Json) -> Result<Uuid, Misfit> {
    let hyphenated = json
        .as_str()
        .and_then(|text| text.parse::<uuid::fmt::Hyphenated>().ok());
    let unexpected = || Misfit::unexpected("a UUID such as \"123e4567-e89b-12d3-a456-426614174000\"", json);
    hyphenated.map(Uuid::from).ok_or_else(unexpected)
}
