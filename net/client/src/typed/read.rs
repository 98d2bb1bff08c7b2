//! Reads a value where it lies in the receive buffer.

use std::{error::Error, fmt, num::NonZeroUsize};

use millrace_layout::{Description, LayoutId};
use rkyv::{
    Archived,
    api::high::HighValidator,
    bytecheck::CheckBytes,
    rancor::{Failure, Source, Trace},
    util::AlignedVec,
    validation::{Validator, archive::ArchiveValidator, shared::SharedValidator},
};

use super::{FINGERPRINT_HEADER, Fingerprint, Mismatch, Raw, TypeHeaders, Value};

/// Holds a value that lies at an unfit address. A cache line is the largest alignment in common use.
pub(crate) type AlignedBuffer = AlignedVec<64>;
/// The largest alignment of rkyv's own types, bytes.
const RKYV_ALIGNMENT: usize = 16;

/// The names and values of a record's headers.
pub trait RecordHeaders<'a>: Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
    /// Those that are left, as the record has them.
    fn encoded(&self) -> &'a [u8];
}

/// What a consumer can lend: bytes for [`Raw`], the archived form of each [`Value`](trait@Value), and
/// several [`Versions`](super::Versions).
pub trait Readable: 'static {
    /// What a record's value is lent as.
    type View: ?Sized;

    /// Whether a partition stops at a value for which [`Self::is_stated`] is false.
    #[doc(hidden)]
    const STOPS_AT_OTHERS: bool = false;

    /// Whether a record's headers name this type.
    #[doc(hidden)]
    fn is_stated<'a>(_: impl RecordHeaders<'a>) -> bool {
        false
    }

    /// Those of the derived types that it reads.
    #[doc(hidden)]
    fn descriptions() -> Vec<&'static Description> {
        Vec::new()
    }

    /// Checks a value, and lends it from `bytes` or else from the aligned copy that `copy` makes.
    #[doc(hidden)]
    fn lend<'a>(
        bytes: &'a [u8],
        headers: impl RecordHeaders<'a>,
        checks: Checks,
        copy: impl FnOnce(&[u8]) -> &'a AlignedBuffer,
    ) -> Result<&'a Self::View, Refusal>;
}

/// How values are checked. Only this crate can make one, so safe code cannot turn validation off.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    max_depth: NonZeroUsize,
    validates: bool,
}

impl Checks {
    pub(crate) fn new(max_depth: NonZeroUsize) -> Self {
        Self {
            max_depth,
            validates: true,
        }
    }

    pub(crate) fn with_validation(self) -> Self {
        Self::new(self.max_depth)
    }

    /// # Safety
    /// As for `Consumer::skip_validation`, for every value that is lent with the result.
    pub(crate) unsafe fn without_validation(self) -> Self {
        Self {
            validates: false,
            ..self
        }
    }
}

/// Why a value is not lent.
#[derive(Debug)]
pub struct Refusal {
    pub(crate) expected: &'static str,
    pub(crate) why: Refused,
}

#[derive(Debug)]
pub(crate) enum Refused {
    /// The fingerprint is not that of a type which is implemented by hand.
    OtherType(Mismatch),
    /// The record does not state the layout of a derived type, or of any type in a tuple.
    OtherLayout,
    Invalid(Fault),
}

impl Refusal {
    pub(super) fn other_layout(expected: &'static str) -> Self {
        let why = Refused::OtherLayout;
        Self { expected, why }
    }
}

/// Why validation failed, with the innermost context. rancor's own errors do not show their context, and
/// only that names the depth limit.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    text: String,
    has_context: bool,
}

impl Source for Fault {
    fn new<E: Error + Send + Sync + 'static>(source: E) -> Self {
        Self {
            text: source.to_string(),
            has_context: false,
        }
    }
}

impl Trace for Fault {
    fn trace<C: fmt::Debug + fmt::Display + Send + Sync + 'static>(mut self, context: C) -> Self {
        if !std::mem::replace(&mut self.has_context, true) {
            self.text = format!("{context} ({})", self.text);
        }
        self
    }
}

impl Readable for Raw {
    type View = [u8];

    #[inline]
    fn lend<'a>(
        bytes: &'a [u8],
        _: impl RecordHeaders<'a>,
        _: Checks,
        _: impl FnOnce(&[u8]) -> &'a AlignedBuffer,
    ) -> Result<&'a [u8], Refusal> {
        Ok(bytes)
    }
}

impl<T> Readable for T
where
    T: Value + 'static,
    Archived<T>: for<'v> CheckBytes<HighValidator<'v, Failure>> + for<'v> CheckBytes<HighValidator<'v, Fault>>,
{
    type View = Archived<T>;

    const STOPS_AT_OTHERS: bool = T::LAYOUT.is_some();

    #[inline]
    fn is_stated<'a>(headers: impl RecordHeaders<'a>) -> bool {
        let (fingerprint, layout) = (const { Fingerprint::of::<T>() }, T::LAYOUT.map(|own| own().id()));
        // Most records have no other headers.
        headers.encoded() == TypeHeaders::new(fingerprint, layout).encoded().1
            || LayoutId::of_record(headers.clone()).as_ref() == layout
                && (layout.is_some() || stated_fingerprint(headers) == Some(fingerprint.as_bytes()))
    }

    fn descriptions() -> Vec<&'static Description> {
        T::LAYOUT.iter().map(|own| own()).collect()
    }

    #[inline]
    fn lend<'a>(
        bytes: &'a [u8],
        headers: impl RecordHeaders<'a>,
        checks: Checks,
        copy: impl FnOnce(&[u8]) -> &'a AlignedBuffer,
    ) -> Result<&'a Archived<T>, Refusal> {
        let refusal = |why| Refusal { expected: T::NAME, why };
        let is_stated = match Self::is_stated(headers.clone()) {
            true => true,
            false if Self::STOPS_AT_OTHERS => return Err(refusal(Refused::OtherLayout)),
            // A type that is implemented by hand also reads its derived twin, and records without a fingerprint.
            false => {
                let checked = stated_fingerprint(headers).map(|stated| const { Fingerprint::of::<T>() }.check(stated));
                checked
                    .transpose()
                    .map_err(|it| refusal(Refused::OtherType(it)))?
                    .is_some()
            }
        };
        let alignment = align_of::<Archived<T>>();
        let is_aligned_to = |alignment| bytes.as_ptr().addr().is_multiple_of(alignment);
        // Without a fingerprint nothing says that the value is a `T`, so it is always validated.
        if !checks.validates && is_stated {
            let fits = alignment == 1 || is_aligned_to(alignment.max(RKYV_ALIGNMENT));
            let bytes = if fits { bytes } else { copy(bytes).as_slice() };
            // SAFETY: the caller of `skip_validation` vouches that the value is an archive of `T`, and
            // that the alignment chosen here is enough for all its parts.
            return Ok(unsafe { rkyv::access_unchecked::<Archived<T>>(bytes) });
        }
        // What the root points to may need more alignment than the root, and only validation finds
        // that out. This attempt uses the error type that does not allocate.
        if is_aligned_to(alignment)
            && let Ok(value) = validate::<T, Failure>(bytes, checks)
        {
            return Ok(value);
        }
        validate::<T, Fault>(copy(bytes), checks).map_err(|fault| refusal(Refused::Invalid(fault)))
    }
}

#[inline]
fn stated_fingerprint<'a>(headers: impl RecordHeaders<'a>) -> Option<&'a [u8]> {
    let stated = headers.filter(|(name, _)| *name == FINGERPRINT_HEADER.as_bytes());
    stated.last().map(|(_, value)| value.unwrap_or_default())
}

#[inline]
fn validate<T: Value, E: Source>(bytes: &[u8], checks: Checks) -> Result<&Archived<T>, E>
where
    Archived<T>: for<'v> CheckBytes<HighValidator<'v, E>>,
{
    // rkyv refuses the level that it is given.
    let bounds = ArchiveValidator::with_max_depth(bytes, Some(checks.max_depth.saturating_add(1)));
    rkyv::api::access_with_context::<Archived<T>, _, E>(bytes, &mut Validator::new(bounds, SharedValidator::new()))
}
