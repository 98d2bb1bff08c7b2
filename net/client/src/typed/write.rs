//! Writes a value at the end of a batch's buffer.

use bytes::BytesMut;
use rkyv::{
    Serialize,
    api::high::{HighSerializer, to_bytes_in},
    rancor::BoxedError,
    ser::{Positional, Writer, allocator::ArenaHandle},
};

use super::{Described, Fingerprint, Raw, Value};

/// What a `Producer<T>` can send: bytes or text for [`Raw`], and otherwise `T` itself.
pub trait Encode<T> {
    /// The value of the fingerprint header, if records have one.
    const FINGERPRINT: Option<Fingerprint>;
    /// The layout of a derived type, which the producer publishes.
    const DESCRIPTION: Described = None;

    /// The encoded length, if it is known without encoding.
    fn encoded_len(&self) -> Option<usize>;

    /// Appends the value to a batch.
    ///
    /// # Errors
    /// That of the type's `Serialize`.
    fn encode(&self, out: ValueWriter<'_>) -> Result<(), BoxedError>;
}

impl<V: AsRef<[u8]> + ?Sized> Encode<Raw> for V {
    const FINGERPRINT: Option<Fingerprint> = None;

    #[inline]
    fn encoded_len(&self) -> Option<usize> {
        Some(self.as_ref().len())
    }

    #[inline]
    fn encode(&self, mut out: ValueWriter<'_>) -> Result<(), BoxedError> {
        out.write(self.as_ref())
    }
}

impl<T: Value + for<'w, 'a> Serialize<ValueSerializer<'w, 'a>>> Encode<T> for T {
    const FINGERPRINT: Option<Fingerprint> = Some(Fingerprint::of::<T>());
    const DESCRIPTION: Described = T::LAYOUT;

    #[inline]
    fn encoded_len(&self) -> Option<usize> {
        None
    }

    #[inline]
    fn encode(&self, out: ValueWriter<'_>) -> Result<(), BoxedError> {
        // Its scratch space is an arena that the thread keeps.
        to_bytes_in(self, out).map(drop)
    }
}

/// The type of a value that is always absent, which every producer can send. See
/// [`Record::tombstone`](crate::producer::Record::tombstone).
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Tombstone {}

impl<T> Encode<T> for Tombstone {
    const FINGERPRINT: Option<Fingerprint> = None;

    fn encoded_len(&self) -> Option<usize> {
        match *self {}
    }

    fn encode(&self, _: ValueWriter<'_>) -> Result<(), BoxedError> {
        match *self {}
    }
}

/// The serializer of values. `#[derive(rkyv::Serialize)]` supports it.
pub type ValueSerializer<'w, 'a> = HighSerializer<ValueWriter<'w>, ArenaHandle<'a>, BoxedError>;

/// The end of a batch. Positions count from the start of the value, so an archive has the same bytes
/// as one from `rkyv::to_bytes`, wherever it lies in the batch.
#[derive(Debug)]
pub struct ValueWriter<'a> {
    batch: &'a mut BytesMut,
    start: usize,
}

impl<'a> ValueWriter<'a> {
    /// A value that begins at the end of `batch`.
    #[inline]
    pub fn new(batch: &'a mut BytesMut) -> Self {
        let start = batch.len();
        Self { batch, start }
    }
}

impl Positional for ValueWriter<'_> {
    #[inline]
    fn pos(&self) -> usize {
        self.batch.len() - self.start
    }
}

impl<E> Writer<E> for ValueWriter<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), E> {
        self.batch.extend_from_slice(bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(rkyv::Archive, Serialize)]
    struct Order {
        note: String,
        amounts: Vec<u64>,
    }

    impl Value for Order {
        const NAME: &str = "test.Order";
        const VERSION: u32 = 1;
    }

    #[test]
    fn an_archive_does_not_depend_on_its_place_in_the_batch() {
        let order = Order {
            note: "longer than an inline string".to_owned(),
            amounts: vec![1, 2, 3],
        };
        let alone = rkyv::to_bytes::<BoxedError>(&order).expect("serializable");
        for before in 0..9 {
            let mut batch = BytesMut::zeroed(before);
            order.encode(ValueWriter::new(&mut batch)).expect("serializable");
            assert_eq!(batch[before..], alone[..], "after {before} bytes");
        }
    }
}
