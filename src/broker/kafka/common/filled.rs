//! Literals of structures that are `#[non_exhaustive]` in another crate.

/// `filled!(Type { field: value })` is the default of `Type` with these fields.
macro_rules! filled {
    ($Type:ty { $($field:ident: $value:expr),+ $(,)? }) => {{
        let mut filled = <$Type>::default();
        $(filled.$field = $value;)+
        filled
    }};
}

pub(in crate::kafka) use filled;
