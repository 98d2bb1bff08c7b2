//! A record that is to be sent.

use crate::{arguments::Key, typed::Tombstone};

/// A record that is to be sent. It borrows its parts, which `send` encodes before it returns.
#[derive(Debug)]
#[must_use]
pub struct Record<'a, V: ?Sized = [u8]> {
    pub(super) topic: &'a str,
    pub(super) partition: Option<i32>,
    pub(super) timestamp_ms: Option<i64>,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a V>,
    pub(super) headers: &'a [(&'a str, Option<&'a [u8]>)],
    pub(super) binary_headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

impl<V: ?Sized> Clone for Record<'_, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V: ?Sized> Copy for Record<'_, V> {}

impl<'a> Record<'a, Tombstone> {
    /// A record without a value, which deletes its key from a compacted topic. Every producer can send it.
    pub fn tombstone(topic: &'a str, key: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self::nullable(topic, None).key(key)
    }
}

impl<'a, V: ?Sized> Record<'a, V> {
    /// A record without a key. The value is the producer's type, or bytes or text if that is
    /// [`Raw`](crate::Raw).
    pub fn new(topic: &'a str, value: &'a V) -> Self {
        Self::nullable(topic, Some(value))
    }

    /// As [`new`](Self::new). `None` is a null value, as in a [`tombstone`](Record::tombstone).
    pub fn nullable(topic: &'a str, value: Option<&'a V>) -> Self {
        Self {
            topic,
            partition: None,
            timestamp_ms: None,
            key: None,
            value,
            headers: &[],
            binary_headers: &[],
        }
    }

    /// Sets the key, from which the producer's partitioner chooses. Records without a key go
    /// to one partition after the other, batch by batch.
    pub fn key<Form>(mut self, key: &'a (impl Key<Form> + ?Sized)) -> Self {
        self.key = key.as_key();
        self
    }

    /// Sets the partition, whatever the key.
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the timestamp, in ms since 1970. Otherwise it is the time of the call to `send`.
    pub fn timestamp_ms(mut self, timestamp_ms: i64) -> Self {
        self.timestamp_ms = Some(timestamp_ms);
        self
    }

    /// Sets the names and values of the headers.
    pub fn headers(self, headers: &'a [(&'a str, Option<&'a [u8]>)]) -> Self {
        Self { headers, ..self }
    }

    /// Sets headers whose names are bytes, as a consumer lends them. They follow those of
    /// [`headers`](Self::headers). Java's client replaces what is not UTF-8 in a name.
    pub fn binary_headers(self, binary_headers: &'a [(&'a [u8], Option<&'a [u8]>)]) -> Self {
        Self { binary_headers, ..self }
    }

    /// The names and values of all its headers.
    #[inline]
    pub(super) fn all_headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone + use<'a, V> {
        let named = self.headers.iter().map(|(name, value)| (name.as_bytes(), *value));
        named.chain(self.binary_headers.iter().copied())
    }

    /// Bytes of the key and the headers, without their lengths.
    pub(super) fn envelope_bytes(&self) -> usize {
        let len = |field: Option<&[u8]>| field.map_or(0, <[u8]>::len);
        let headers = self.all_headers().map(|(name, value)| name.len() + len(value));
        len(self.key) + headers.sum::<usize>()
    }
}
