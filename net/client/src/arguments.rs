//! What calls take as a topic's name or as a key.
//!
//! The parameter `Form` only keeps the implementations apart, and is always inferred.

use bytestring::ByteString;

/// The `Form` of the types that a standard trait converts.
#[derive(Debug)]
pub enum Converted {}

/// The `Form` of the other types.
#[derive(Debug)]
pub enum Listed {}

/// A topic's name: `&str`, `String` or `ByteString`, or a reference to one of them.
pub trait TopicName<Form> {
    /// The name.
    fn into_name(self) -> ByteString;
}

impl<T: Into<ByteString>> TopicName<Converted> for T {
    fn into_name(self) -> ByteString {
        self.into()
    }
}

macro_rules! listed_names {
    ($($name:ty),*) => {$(
        impl TopicName<Listed> for $name {
            fn into_name(self) -> ByteString {
                ByteString::from(&self[..])
            }
        }
    )*};
}

listed_names!(&&str, &String, &&String, &ByteString);

/// A key: anything that is `AsRef<[u8]>`, or the `Option<&[u8]>` of a record that was read.
pub trait Key<Form> {
    /// Its bytes; `None` for no key.
    fn as_key(&self) -> Option<&[u8]>;
}

impl<T: AsRef<[u8]> + ?Sized> Key<Converted> for T {
    #[inline]
    fn as_key(&self) -> Option<&[u8]> {
        Some(self.as_ref())
    }
}

impl<T: AsRef<[u8]>> Key<Listed> for Option<T> {
    #[inline]
    fn as_key(&self) -> Option<&[u8]> {
        self.as_ref().map(T::as_ref)
    }
}
