//! Which partition a key belongs to.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc};

type Choose = dyn Fn(&str, Option<&[u8]>, usize) -> Option<usize> + Send + Sync;

/// Chooses the partition of a record that names none. All producers of a topic must use the same
/// partitioner, or the records of a key are not in order.
///
/// ```
/// use millrace_client::{ProducerConfig, producer::Partitioner};
///
/// let beside_rdkafka = ProducerConfig::new().partitioner(Partitioner::rdkafka());
/// let by_first_byte = ProducerConfig::new().partitioner(Partitioner::custom(|_topic, key, count| {
///     Some(usize::from(*key?.first()?) % count)
/// }));
/// ```
#[derive(Clone, Default)]
pub struct Partitioner(PartitionerKind);

#[derive(Default)]
enum PartitionerKind {
    #[default]
    Java,
    Rdkafka,
    /// The wrapper keeps `ProducerConfig` unwind safe. A panic of the function changes no state of
    /// the producer.
    Custom(AssertUnwindSafe<Arc<Choose>>),
}

impl Clone for PartitionerKind {
    fn clone(&self) -> Self {
        match self {
            Self::Java => Self::Java,
            Self::Rdkafka => Self::Rdkafka,
            Self::Custom(choose) => Self::Custom(AssertUnwindSafe(Arc::clone(choose))),
        }
    }
}

impl Partitioner {
    /// The default of Java's client, and of this one: the key's [`murmur2`]. An empty key is hashed
    /// like any other. librdkafka calls this partitioner `murmur2_random`.
    #[must_use]
    pub fn java() -> Self {
        Self(PartitionerKind::Java)
    }

    /// The default of librdkafka, and so of rust-rdkafka and confluent-kafka: `consistent_random`,
    /// the key's CRC-32. An empty key counts as no key.
    #[must_use]
    pub fn rdkafka() -> Self {
        Self(PartitionerKind::Rdkafka)
    }

    /// Calls `choose` with the topic, the key and the number of partitions, which is at least 1. It
    /// returns a partition below that number, or `None` to have the record spread like those without
    /// a key. Any other result fails `send` with [`Error::Config`](crate::Error::Config).
    ///
    /// `choose` runs under the producer's lock, so it must be quick and must not call the producer.
    #[must_use]
    pub fn custom(choose: impl Fn(&str, Option<&[u8]>, usize) -> Option<usize> + Send + Sync + 'static) -> Self {
        Self(PartitionerKind::Custom(AssertUnwindSafe(Arc::new(choose))))
    }

    /// The partition of a record, which may be out of range; `None` if any will do.
    #[inline]
    pub(crate) fn choose(&self, topic: &str, key: Option<&[u8]>, count: usize) -> Option<usize> {
        match &self.0 {
            PartitionerKind::Java => key.map(|key| partition_of(key, count)),
            PartitionerKind::Rdkafka => {
                (key.filter(|key| !key.is_empty())).map(|key| crc32fast::hash(key) as usize % count)
            }
            PartitionerKind::Custom(choose) => (choose.0)(topic, key, count),
        }
    }
}

impl fmt::Debug for Partitioner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            PartitionerKind::Java => "Java",
            PartitionerKind::Rdkafka => "Rdkafka",
            PartitionerKind::Custom(_) => "Custom",
        })
    }
}

/// The hash of Kafka's `Utils.murmur2`: MurmurHash2, 32 bits, with a seed of its own.
#[must_use]
pub fn murmur2(key: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ key.len() as u32;
    let (words, rest) = key.as_chunks::<4>();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(M);
        k ^= k >> 24;
        hash = hash.wrapping_mul(M) ^ k.wrapping_mul(M);
    }
    if !rest.is_empty() {
        for (n, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * n);
        }
        hash = hash.wrapping_mul(M);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(M);
    hash ^ hash >> 15
}

/// The partition that Java's client chooses for a key in a topic with `count` partitions.
#[must_use]
pub fn partition_of(key: &[u8], count: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % count
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values of Kafka's `UtilsTest.testMurmur2`.
    #[test]
    fn hashes_are_those_of_java() {
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }
}
