//! Reading and writing the types of the Kafka protocol. [`messages`](super::messages) is made of
//! them.
//!
//! No count or length that is read is trusted. A message is read twice: first only its form is
//! checked, and nothing is allocated; then it is kept. Strings and bytes are slices of the frame.

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use thiserror::Error;
use uuid::Uuid;

use super::apis::Api;

/// Bytes of a request's string; Kafka's limit, which only the compact encoding could exceed.
pub const STRING_MAX: usize = i16::MAX as usize;
/// Elements of all arrays of a request. Most requests are handled without a pause, which takes up
/// to 4 µs for each element: with Kafka's 1,000,000 nobody else would be served for seconds.
pub const ELEMENTS_MAX: usize = 100_000;
/// Partition indexes that a ConsumerGroupHeartbeat may have beyond that. It cannot be split, and a
/// member may own all partitions of a cluster.
const OWNED_MAX: usize = 200_000;
/// Tagged fields of one structure; Kafka 4.4's limit.
const TAGS_MAX: u64 = 10_000;

/// Why bytes are not the message that they should be.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum ReadError {
    /// It ends inside a field.
    #[error("it ends inside a field")]
    Short,
    /// A count or length that its bytes cannot hold.
    #[error("a count of {count} where {left} bytes are left")]
    Count {
        /// As stated.
        count: i64,
        /// To the end.
        left: usize,
    },
    /// A number longer than its type.
    #[error("an overlong number")]
    Number,
    /// A string that no other encoding could carry.
    #[error("a string of {len} bytes, where {STRING_MAX} are the most")]
    String {
        /// As stated.
        len: usize,
    },
    /// Text that is not UTF-8.
    #[error("a string that is not UTF-8")]
    Utf8,
    /// Null for a field that cannot be null.
    #[error("null in a field that cannot be null")]
    Null,
    /// More elements of arrays than a request may have.
    #[error("more than {ELEMENTS_MAX} elements of arrays: split the request")]
    Elements,
    /// More tagged fields than a structure may have.
    #[error("more than {TAGS_MAX} tagged fields in one place")]
    Tags,
}

/// Why a message cannot be written in a version.
#[derive(Debug, Error, PartialEq, Eq, Clone, Copy)]
pub enum WriteError {
    /// A version that is not served.
    #[error("it is not served")]
    Version,
    /// A string, array or message longer than the version can say.
    #[error("a length of {0} is more than can be said")]
    TooLong(usize),
    /// The version lacks a field that is set.
    #[error("{0} is set, and not in this version")]
    Absent(&'static str),
    /// The version has no null for a field.
    #[error("{0} cannot be null in this version")]
    Null(&'static str),
}

/// An error if a field that the version lacks does not have its default.
pub(crate) fn absent(field: &'static str, is_default: bool) -> Result<(), WriteError> {
    if is_default {
        Ok(())
    } else {
        Err(WriteError::Absent(field))
    }
}

/// An error if a field is null that must not be in the version.
pub(crate) fn not_null(field: &'static str, is_allowed: bool) -> Result<(), WriteError> {
    if is_allowed {
        Ok(())
    } else {
        Err(WriteError::Null(field))
    }
}

/// What a message consists of.
pub trait Wire {
    /// Reads one.
    ///
    /// # Errors
    /// [`ReadError`].
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError>
    where
        Self: Sized;

    /// Writes it.
    ///
    /// # Errors
    /// [`WriteError`].
    fn write(&self, w: &mut Writer) -> Result<(), WriteError>;

    /// Reads one that may be null. This is how structures say it: with a byte before them.
    ///
    /// # Errors
    /// [`ReadError`].
    fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, ReadError>
    where
        Self: Sized,
    {
        if i8::read(r)? < 0 {
            Ok(None)
        } else {
            Self::read(r).map(Some)
        }
    }

    /// Writes one that may be null.
    ///
    /// # Errors
    /// [`WriteError`].
    fn write_nullable(it: Option<&Self>, w: &mut Writer) -> Result<(), WriteError>
    where
        Self: Sized,
    {
        match it {
            None => (-1_i8).write(w),
            Some(it) => {
                1_i8.write(w)?;
                it.write(w)
            }
        }
    }
}

/// Reads a message in one version.
pub struct Reader<'a> {
    frame: &'a Bytes,
    /// The part of `frame` that was not read yet; inside of a tagged field, to its end.
    left: &'a [u8],
    version: i16,
    /// Lengths are compact, and structures end with tagged fields.
    pub(super) flexible: bool,
    /// Strings, bytes and arrays are kept; otherwise they are checked, and come out empty.
    keeps: bool,
    string_max: usize,
    /// Elements of arrays that there may still be.
    elements_left: usize,
    /// Further elements of arrays of 32-bit numbers.
    indexes_left: usize,
}

impl<'a> Reader<'a> {
    /// Of a request.
    pub(super) fn new(frame: &'a Bytes, version: i16, flexible: bool) -> Self {
        Self {
            frame,
            left: frame,
            version,
            flexible,
            keeps: true,
            string_max: STRING_MAX,
            elements_left: ELEMENTS_MAX,
            indexes_left: 0,
        }
    }

    /// With the limits of this API's requests.
    pub(super) fn of_api(self, api: Api) -> Self {
        let is_heartbeat = api == Api::ConsumerGroupHeartbeat;
        Self {
            indexes_left: if is_heartbeat { OWNED_MAX } else { 0 },
            ..self
        }
    }

    /// Of a request whose form is to be checked.
    pub(super) fn checking(frame: &'a Bytes, version: i16, flexible: bool) -> Self {
        Self {
            keeps: false,
            ..Self::new(frame, version, flexible)
        }
    }

    /// For a response, which is bounded by its bytes alone.
    pub(super) fn of_response(self) -> Self {
        Self {
            string_max: usize::MAX,
            elements_left: usize::MAX,
            ..self
        }
    }

    /// Elements of the arrays of a request that were read.
    pub(super) fn elements(&self) -> usize {
        ELEMENTS_MAX - self.elements_left
    }

    /// Bytes that were read.
    pub(super) fn position(&self) -> usize {
        self.frame.len() - self.left.len()
    }

    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    /// Reads a field of any type.
    #[inline]
    pub(crate) fn read<T: Wire>(&mut self) -> Result<T, ReadError> {
        T::read(self)
    }

    #[inline]
    fn fixed<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let (bytes, left) = self.left.split_first_chunk().ok_or(ReadError::Short)?;
        self.left = left;
        Ok(*bytes)
    }

    fn slice(&mut self, len: usize) -> Result<&'a [u8], ReadError> {
        let (bytes, left) = self.left.split_at_checked(len).ok_or(ReadError::Count {
            count: i64::try_from(len).unwrap_or(i64::MAX),
            left: self.left.len(),
        })?;
        self.left = left;
        Ok(bytes)
    }

    /// The same bytes as a part of the frame.
    fn keep(&self, bytes: &[u8]) -> Bytes {
        if self.keeps {
            self.frame.slice_ref(bytes)
        } else {
            Bytes::new()
        }
    }

    fn unsigned_varint(&mut self) -> Result<u64, ReadError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(ReadError::Number)
    }

    /// A length or count; `None` for null. Where it is not compact it has the type `T`.
    fn length<T: Wire + Into<i64>>(&mut self) -> Result<Option<usize>, ReadError> {
        let count = if self.flexible {
            self.unsigned_varint()?.cast_signed() - 1
        } else {
            T::read(self)?.into()
        };
        match usize::try_from(count) {
            Ok(len) => Ok(Some(len)),
            Err(_) if count == -1 => Ok(None),
            Err(_) => Err(ReadError::Count {
                count,
                left: self.left.len(),
            }),
        }
    }

    /// Reads the tagged fields that a structure ends with; `known` takes those that it knows.
    pub(crate) fn tags(
        &mut self,
        mut known: impl FnMut(&mut Self, u64) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if !self.flexible {
            return Ok(());
        }
        let count = self.unsigned_varint()?;
        if count > TAGS_MAX {
            return Err(ReadError::Tags);
        }
        for _ in 0..count {
            let tag = self.unsigned_varint()?;
            let len = self.unsigned_varint()?;
            let field = self.slice(usize::try_from(len).map_err(|_| ReadError::Number)?)?;
            let behind = std::mem::replace(&mut self.left, field);
            known(self, tag)?;
            self.left = behind;
        }
        Ok(())
    }

    pub(crate) fn skip_tags(&mut self) -> Result<(), ReadError> {
        self.tags(|_, _| Ok(()))
    }
}

/// Fields of bytes that consist of several pieces. Such a field holds only its first piece, and is recognised by
/// that piece's address, which no other field may have.
#[derive(Debug, Default)]
pub struct Continuations(BTreeMap<usize, Vec<Bytes>>);

impl Continuations {
    /// Notes that the field with `first` goes on with `rest`.
    ///
    /// # Panics
    /// `first` is empty, and `rest` is not.
    pub fn push(&mut self, first: &Bytes, rest: Vec<Bytes>) {
        if !rest.is_empty() {
            assert!(!first.is_empty(), "an empty piece has no address of its own");
            self.0.insert(first.as_ptr().addr(), rest);
        }
    }

    pub(super) fn unless_empty(self) -> Option<Arc<Self>> {
        (!self.0.is_empty()).then(|| Arc::new(self))
    }
}

/// Writes a message in one version, or finds out how long it will be.
pub struct Writer {
    /// `None` if only lengths are wanted.
    out: Option<BytesMut>,
    /// What stands before `out`.
    pieces: Vec<Bytes>,
    /// Bytes from which on a field becomes a piece of its own instead of being copied.
    piece_min: usize,
    copied: usize,
    /// Bytes of fields that are pieces.
    shared: usize,
    continuations: Option<Arc<Continuations>>,
    /// How many of those are written.
    continued: usize,
    /// Codes of the errors that were measured, and how often each is there.
    errors: Vec<(i16, u32)>,
    version: i16,
    flexible: bool,
}

impl Writer {
    /// Finds out lengths.
    pub(super) fn measure(version: i16, flexible: bool, piece_min: usize) -> Self {
        Self {
            out: None,
            pieces: Vec::new(),
            piece_min,
            copied: 0,
            shared: 0,
            continuations: None,
            continued: 0,
            errors: Vec::new(),
            version,
            flexible,
        }
    }

    /// Writes what `self` has measured, after the bytes in `out`.
    pub(super) fn write_measured(&self, mut out: BytesMut) -> Self {
        out.reserve(self.copied);
        Self {
            out: Some(out),
            continuations: self.continuations.clone(),
            ..Self::measure(self.version, self.flexible, self.piece_min)
        }
    }

    pub(super) fn continuing(self, continuations: Option<Arc<Continuations>>) -> Self {
        Self { continuations, ..self }
    }

    pub(super) fn has_continued_all(&self) -> bool {
        self.continued == self.continuations.as_ref().map_or(0, |all| all.0.len())
    }

    /// All bytes so far.
    pub(super) fn len(&self) -> usize {
        self.copied + self.shared
    }

    /// Codes of the errors that were measured, and how often each is there.
    pub(super) fn take_errors(&mut self) -> Vec<(i16, u32)> {
        std::mem::take(&mut self.errors)
    }

    /// Writes an error code, and counts it if it stands for an error.
    pub(crate) fn error_code(&mut self, code: i16) -> Result<(), WriteError> {
        if code != 0 && self.out.is_none() {
            match self.errors.iter_mut().find(|(known, _)| *known == code) {
                Some((_, count)) => *count += 1,
                None => self.errors.push((code, 1)),
            }
        }
        code.write(self)
    }

    /// What was written, in order, and the last of it.
    pub(super) fn finish(self) -> (Vec<Bytes>, BytesMut) {
        (self.pieces, self.out.unwrap_or_default())
    }

    pub(crate) fn version(&self) -> i16 {
        self.version
    }

    #[inline]
    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.copied += bytes.len();
        if let Some(out) = &mut self.out {
            out.extend_from_slice(bytes);
        }
    }

    /// Writes a field of bytes with its length.
    fn put_field(&mut self, first: &Bytes) -> Result<(), WriteError> {
        let all = self.continuations.clone().filter(|_| !first.is_empty());
        let rest = all.as_ref().and_then(|all| all.0.get(&first.as_ptr().addr()));
        self.continued += usize::from(rest.is_some());
        let rest = rest.map_or(&[][..], Vec::as_slice);
        self.length::<i32>(Some(first.len() + rest.iter().map(Bytes::len).sum::<usize>()))?;
        match first.len() < self.piece_min {
            true => self.put(first),
            false => self.put_piece(first),
        }
        rest.iter().for_each(|piece| self.put_piece(piece));
        Ok(())
    }

    fn put_piece(&mut self, bytes: &Bytes) {
        self.shared += bytes.len();
        if let Some(out) = &mut self.out {
            if !out.is_empty() {
                self.pieces.push(out.split().freeze());
            }
            self.pieces.push(bytes.clone());
        }
    }

    #[inline]
    fn unsigned_varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.put(&[value.to_le_bytes()[0] | 0x80]);
            value >>= 7;
        }
        self.put(&[value.to_le_bytes()[0]]);
    }

    /// A length or count, `None` for null. Where it is not compact it has the type `T`.
    fn length<T: Wire + TryFrom<i64>>(&mut self, len: Option<usize>) -> Result<(), WriteError> {
        let too_long = || WriteError::TooLong(len.unwrap_or(0));
        let count = len.map_or(Ok(-1), i32::try_from).map_err(|_| too_long())?;
        if self.flexible {
            self.unsigned_varint(count.cast_unsigned().wrapping_add(1));
            return Ok(());
        }
        T::try_from(i64::from(count)).map_err(|_| too_long())?.write(self)
    }

    /// The tagged fields that a structure ends with, in the order of their tags: tag, whether it is
    /// set, and value.
    #[inline]
    pub(crate) fn tags(&mut self, fields: &[(u32, bool, &dyn Wire)]) -> Result<(), WriteError> {
        if !self.flexible {
            return Ok(());
        }
        let set = fields.iter().filter(|(_, is_set, _)| *is_set);
        self.unsigned_varint(set.clone().map(|_| 1).sum());
        for (tag, _, value) in set {
            let mut measured = Self::measure(self.version, self.flexible, usize::MAX);
            value.write(&mut measured)?;
            let len = measured.len();
            self.unsigned_varint(*tag);
            self.unsigned_varint(u32::try_from(len).map_err(|_| WriteError::TooLong(len))?);
            value.write(self)?;
        }
        Ok(())
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {$(
        impl Wire for $number {
            #[inline]
            fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
                r.fixed().map(Self::from_be_bytes)
            }

            #[inline]
            fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
                w.put(&self.to_be_bytes());
                Ok(())
            }
        }
    )*};
}

numbers!(i8, i16, u16, i32, i64, f64);

impl Wire for bool {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        r.fixed().map(|[byte]| byte != 0)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.put(&[u8::from(*self)]);
        Ok(())
    }
}

impl Wire for Uuid {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        r.fixed().map(Self::from_bytes)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        w.put(self.as_bytes());
        Ok(())
    }
}

impl Wire for ByteString {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        Self::read_nullable(r)?.ok_or(ReadError::Null)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        Self::write_nullable(Some(self), w)
    }

    fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, ReadError> {
        let Some(len) = r.length::<i16>()? else { return Ok(None) };
        if len > r.string_max {
            return Err(ReadError::String { len });
        }
        let bytes = r.slice(len)?;
        Self::from_utf8(r.keep(bytes)).map(Some).map_err(|_| ReadError::Utf8)
    }

    fn write_nullable(it: Option<&Self>, w: &mut Writer) -> Result<(), WriteError> {
        w.length::<i16>(it.map(Self::len))?;
        w.put(it.map_or("", |it| it.as_str()).as_bytes());
        Ok(())
    }
}

impl Wire for Bytes {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        Self::read_nullable(r)?.ok_or(ReadError::Null)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        Self::write_nullable(Some(self), w)
    }

    fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, ReadError> {
        let Some(len) = r.length::<i32>()? else { return Ok(None) };
        let bytes = r.slice(len)?;
        Ok(Some(r.keep(bytes)))
    }

    fn write_nullable(it: Option<&Self>, w: &mut Writer) -> Result<(), WriteError> {
        match it {
            Some(it) => w.put_field(it),
            None => w.length::<i32>(None),
        }
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        Self::read_nullable(r)?.ok_or(ReadError::Null)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        Self::write_nullable(Some(self), w)
    }

    fn read_nullable(r: &mut Reader<'_>) -> Result<Option<Self>, ReadError> {
        let Some(count) = r.length::<i32>()? else {
            return Ok(None);
        };
        // Every element takes at least a byte.
        if count > r.left.len() {
            return Err(ReadError::Count {
                count: i64::try_from(count).unwrap_or(i64::MAX),
                left: r.left.len(),
            });
        }
        match r.indexes_left.checked_sub(count) {
            Some(left) if size_of::<T>() == size_of::<i32>() => r.indexes_left = left,
            _ => r.elements_left = r.elements_left.checked_sub(count).ok_or(ReadError::Elements)?,
        }
        if !r.keeps {
            (0..count).try_for_each(|_| T::read(r).map(drop))?;
            return Ok(Some(Self::new()));
        }
        let mut elements = Self::with_capacity(count);
        for _ in 0..count {
            elements.push(T::read(r)?);
        }
        Ok(Some(elements))
    }

    fn write_nullable(it: Option<&Self>, w: &mut Writer) -> Result<(), WriteError> {
        w.length::<i32>(it.map(Self::len))?;
        it.into_iter().flatten().try_for_each(|element| element.write(w))
    }
}

impl<T: Wire> Wire for Option<T> {
    fn read(r: &mut Reader<'_>) -> Result<Self, ReadError> {
        T::read_nullable(r)
    }

    fn write(&self, w: &mut Writer) -> Result<(), WriteError> {
        T::write_nullable(self.as_ref(), w)
    }
}
