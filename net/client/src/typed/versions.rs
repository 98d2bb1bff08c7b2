//! A tuple of [`Value`]s as a consumer's type, which reads the records of each.

use std::convert::Infallible;

use millrace_layout::Description;
use rkyv::Archived;

use super::{
    Value,
    read::{AlignedBuffer, Checks, Readable, RecordHeaders, Refusal},
};

/// A value by the place of its type in the consumer's tuple. A `match` needs no arms for places that
/// the tuple does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is a place in the tuple")]
pub enum Version<A, B, C = Infallible, D = Infallible> {
    First(A),
    Second(B),
    Third(C),
    Fourth(D),
}

/// A tuple of two to four [`Value`]s. See [`Record::version`](crate::consumer::Record::version).
pub trait Versions: Readable<View = [u8]> {
    /// A [`Version`] of references to the archived types.
    type Version<'a>;

    /// Finds out which of the types a value has.
    ///
    /// # Safety
    /// [`Readable::lend`] of this tuple must have returned `lent` for the same headers.
    unsafe fn version<'a>(lent: &'a [u8], headers: impl RecordHeaders<'a>) -> Self::Version<'a>;
}

macro_rules! tuples {
    ($(($($value:ident $place:ident),+))*) => {$(
        impl<$($value: Value + Readable<View = Archived<$value>>),+> Readable for ($($value,)+) {
            type View = [u8];

            const STOPS_AT_OTHERS: bool = true;

            fn lend<'a>(
                bytes: &'a [u8],
                headers: impl RecordHeaders<'a>,
                checks: Checks,
                copy: impl FnOnce(&[u8]) -> &'a AlignedBuffer,
            ) -> Result<&'a [u8], Refusal> {
                let mut lent = bytes;
                $(if $value::is_stated(headers.clone()) {
                    $value::lend(bytes, headers, checks, |bytes| {
                        let copy = copy(bytes);
                        lent = copy.as_slice();
                        copy
                    })?;
                    return Ok(lent);
                })+
                let names = [$($value::NAME),+];
                Err(Refusal::other_layout(names[names.len() - 1]))
            }

            #[inline]
            fn is_stated<'a>(headers: impl RecordHeaders<'a>) -> bool {
                $($value::is_stated(headers.clone()))||+
            }

            fn descriptions() -> Vec<&'static Description> {
                [$($value::descriptions()),+].concat()
            }
        }

        impl<$($value: Value + Readable<View = Archived<$value>>),+> Versions for ($($value,)+) {
            type Version<'a> = Version<$(&'a Archived<$value>),+>;

            #[inline]
            unsafe fn version<'a>(lent: &'a [u8], headers: impl RecordHeaders<'a>) -> Self::Version<'a> {
                $(if $value::is_stated(headers.clone()) {
                    // SAFETY: `lend` has chosen the same type, and has checked these bytes at this address.
                    return Version::$place(unsafe { rkyv::access_unchecked::<Archived<$value>>(lent) });
                })+
                unreachable!("`lend` has found the type")
            }
        }
    )*};
}

tuples! {
    (A First, B Second)
    (A First, B Second, C Third)
    (A First, B Second, C Third, D Fourth)
}
