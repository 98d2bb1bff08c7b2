//! The search for the records with one key, which `consume --key` and the console share. It does no I/O.
//!
//! Producers choose partitions, and no broker learns how. So a search reads all partitions, unless its
//! user names the producers' partitioner. It then reads the key's partition, and tests that statement on
//! every key there, and on the first [`SAMPLE_RECORDS`] of each other partition. Those are the oldest, so
//! they show if the topic has gained partitions since.
//!
//! Invariant: [`Evidence`] only grows, so a search that has come to cover all partitions never covers fewer again.

use std::{collections::BTreeSet, fmt, str::FromStr};

use thiserror::Error;

use crate::partitioner::Partitioner;

/// Records that are examined at the start of each partition that a search leaves out.
pub const SAMPLE_RECORDS: usize = 32;

/// A key as a person writes it, which does not say how it is stored.
#[derive(Clone, Debug)]
pub struct WantedKey {
    /// The bytes that it may stand for.
    stored: Vec<Vec<u8>>,
    /// The JSON that a key with a schema may be decoded to.
    decoded: Vec<String>,
}

impl WantedKey {
    /// `text` stands for its UTF-8. `0xff01` also stands for these bytes, and an integer for its 4 or 8
    /// big-endian bytes, as Java's serializers write them.
    #[must_use]
    pub fn new(text: &str) -> Self {
        let mut stored = vec![text.as_bytes().to_vec()];
        if let Some(bytes) = hexadecimal(text) {
            stored.push(bytes);
            let decoded = Vec::new();
            return Self { stored, decoded };
        }
        if let Some(number) = text.parse::<i64>().ok().filter(|number| number.to_string() == text) {
            stored.push(number.to_be_bytes().into());
            stored.extend(i32::try_from(number).ok().map(|number| number.to_be_bytes().into()));
        }
        let quoted = format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\""));
        let decoded = vec![without_spacing(text), quoted];
        Self { stored, decoded }
    }

    /// Whether it stands for these bytes.
    #[must_use]
    pub fn is_stored_as(&self, key: &[u8]) -> bool {
        self.stored.iter().any(|bytes| bytes == key)
    }
}

/// The bytes of `0x` and pairs of hexadecimal digits.
#[must_use]
pub fn hexadecimal(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix("0x")?.as_bytes().as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let byte = |[high, low]: &[u8; 2]| Some((digit(*high)? * 16 + digit(*low)?) as u8);
    pairs.iter().map(byte).collect()
}

/// JSON without the white space between its tokens.
fn without_spacing(json: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}

/// The default partitioner of a family of clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyHash {
    /// murmur2.
    Java,
    /// CRC-32.
    Rdkafka,
    /// FNV-1a.
    Sarama,
}

/// A text that names no [`KeyHash`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("write java for murmur2, rdkafka for CRC-32, or sarama for FNV-1a")]
pub struct UnknownKeyHash;

impl KeyHash {
    const ALL: [Self; 3] = [Self::Java, Self::Rdkafka, Self::Sarama];

    /// `None` if the key may go to any partition.
    fn partition(self, key: &[u8], partition_count: u32) -> Option<u32> {
        let of = |partitioner: Partitioner| Some(partitioner.choose("", Some(key), partition_count as usize)? as u32);
        match self {
            Self::Java => of(Partitioner::java()),
            Self::Rdkafka => of(Partitioner::rdkafka()),
            Self::Sarama => Some(fnv1a(key).cast_signed().unsigned_abs() % partition_count),
        }
    }
}

fn fnv1a(key: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    key.iter().fold(0x811c_9dc5, step)
}

impl fmt::Display for KeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Java => "java",
            Self::Rdkafka => "rdkafka",
            Self::Sarama => "sarama",
        })
    }
}

impl FromStr for KeyHash {
    type Err = UnknownKeyHash;

    fn from_str(name: &str) -> Result<Self, UnknownKeyHash> {
        (Self::ALL.into_iter().find(|hash| hash.to_string() == name)).ok_or(UnknownKeyHash)
    }
}

/// What the examined keys have shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Evidence {
    /// For each [`KeyHash`], the partition and offset of a key that it would have put elsewhere.
    pub misplaced: [Option<(u32, i64)>; 3],
    /// Whether a key was compared as JSON. Its bytes, which partitioners hash, depend on its schema.
    pub has_decoded_keys: bool,
}

impl Evidence {
    fn includes(self, earlier: Self) -> bool {
        let mut pairs = self.misplaced.into_iter().zip(earlier.misplaced);
        pairs.all(|(now, before)| before.is_none() || now == before)
            && self.has_decoded_keys >= earlier.has_decoded_keys
    }
}

/// A search in one topic.
#[derive(Clone, Debug)]
pub struct KeySearch {
    key: WantedKey,
    partitioner: Option<KeyHash>,
    partition_count: u32,
    evidence: Evidence,
}

impl KeySearch {
    /// `partitioner` is what the user says of the topic's producers.
    #[must_use]
    pub fn new(key: WantedKey, partitioner: Option<KeyHash>, partition_count: u32) -> Self {
        Self {
            key,
            partitioner,
            partition_count: partition_count.max(1),
            evidence: Evidence::default(),
        }
    }

    /// Whether keys with a schema are to be decoded for [`examine`](Self::examine).
    #[must_use]
    pub fn wants_json(&self) -> bool {
        !self.key.decoded.is_empty()
    }

    /// Whether a record has the wanted key. `json` is its decoded key, if it has a schema.
    pub fn examine(&mut self, partition: u32, offset: i64, key: &[u8], json: Option<&[u8]>) -> bool {
        let earlier = self.evidence;
        for (hash, misplaced) in KeyHash::ALL.into_iter().zip(&mut self.evidence.misplaced) {
            if misplaced.is_none() && (hash.partition(key, self.partition_count)).is_some_and(|own| own != partition) {
                *misplaced = Some((partition, offset));
            }
        }
        self.evidence.has_decoded_keys |= json.is_some();
        debug_assert!(self.evidence.includes(earlier), "evidence was lost");
        self.key.is_stored_as(key) || self.key.decoded.iter().any(|text| Some(text.as_bytes()) == json)
    }

    /// What it has seen, for another part of the same search.
    #[must_use]
    pub fn evidence(&self) -> Evidence {
        self.evidence
    }

    /// Takes in what another part of the same search has seen.
    pub fn add_evidence(&mut self, other: Evidence) {
        let earlier = self.evidence;
        for (own, other) in self.evidence.misplaced.iter_mut().zip(other.misplaced) {
            *own = own.or(other);
        }
        self.evidence.has_decoded_keys |= other.has_decoded_keys;
        assert!(self.evidence.includes(earlier), "evidence was lost");
    }

    /// The partitions to read, by the evidence so far; `None` for all. Ask again after reading them.
    #[must_use]
    pub fn only(&self) -> Option<BTreeSet<u32>> {
        self.only_by(self.partitioner?)
    }

    /// The partitions into which any known partitioner puts the key, which are worth reading first.
    #[must_use]
    pub fn likely(&self) -> BTreeSet<u32> {
        let each = KeyHash::ALL.into_iter().filter_map(|hash| self.partitions_by(hash));
        each.flatten().collect()
    }

    fn partitions_by(&self, hash: KeyHash) -> Option<BTreeSet<u32>> {
        (self
            .key
            .stored
            .iter()
            .map(|key| hash.partition(key, self.partition_count)))
        .collect()
    }

    fn only_by(&self, hash: KeyHash) -> Option<BTreeSet<u32>> {
        let fits = self.evidence.misplaced[hash as usize].is_none() && !self.evidence.has_decoded_keys;
        (self.partitions_by(hash)).filter(|partitions| fits && partitions.len() < self.partition_count as usize)
    }

    /// Sentences that say what the search covers, what it leaves out, and why.
    #[must_use]
    pub fn coverage(&self) -> String {
        let count = self.partition_count;
        if count == 1 {
            return "The search covers the topic's only partition.".to_owned();
        }
        let Some(hash) = self.partitioner else {
            return format!("The search covers all {count} partitions.");
        };
        if let Some(only) = self.only() {
            return format!(
                "The search covers only {} of {count}, where the partitioner {hash} puts this key. Of the others, only \
                 the first records were read. They fit that partitioner, but a later record that a producer has put \
                 elsewhere is not found.",
                named(&only)
            );
        }
        let reason = match self.evidence.misplaced[hash as usize] {
            Some((partition, offset)) => format!(
                ", because the key at offset {offset} of partition {partition} is not where the partitioner {hash} \
                 puts it: partitions were added, or a producer chooses them in another way"
            ),
            None if self.evidence.has_decoded_keys => {
                ", because the keys have a schema, and a partitioner hashes their stored bytes".to_owned()
            }
            None => format!(", because the partitioner {hash} may put this key into any of them"),
        };
        format!("The search covers all {count} partitions{reason}.")
    }

    /// For a search that has read all partitions to their ends: a sentence that names the one partitioner
    /// that would have spared most of them.
    #[must_use]
    pub fn shortcut(&self) -> Option<String> {
        let mut fitting = (KeyHash::ALL.into_iter()).filter(|hash| self.evidence.misplaced[*hash as usize].is_none());
        let hash = fitting.next().filter(|hash| self.partitioner != Some(*hash))?;
        let only = self.only_by(hash).filter(|_| fitting.next().is_none())?;
        Some(format!(
            "Every key that was read fits the partitioner {hash}: name it to read only {}.",
            named(&only)
        ))
    }
}

/// "partition 3", or "partitions 3, 8 and 9".
fn named(partitions: &BTreeSet<u32>) -> String {
    let numbers: Vec<_> = partitions.iter().map(u32::to_string).collect();
    match numbers.split_last() {
        Some((last, others @ [_, ..])) => format!("partitions {} and {last}", others.join(", ")),
        _ => format!("partition {}", numbers.concat()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(key: &str, partitioner: Option<KeyHash>, partition_count: u32) -> KeySearch {
        KeySearch::new(WantedKey::new(key), partitioner, partition_count)
    }

    #[test]
    fn a_text_stands_for_each_way_to_store_it_and_for_no_longer_key() {
        for (text, key, json, expected) in [
            ("order-12", &b"order-12"[..], None, true),
            ("order-12", b"order-120", None, false),
            ("", b"", None, true),
            ("0xDEadbeef", b"\xde\xad\xbe\xef", None, true),
            ("0xdeadbeef", b"0xdeadbeef", None, true),
            ("0xabc", b"\xab", None, false),
            ("0x+1", b"\x01", None, false),
            ("-2", b"\xff\xff\xff\xfe", None, true),
            ("258", b"\0\0\0\0\0\0\x01\x02", None, true),
            ("007", b"\0\0\0\x07", None, false),
            ("4294967297", b"\0\0\0\x01", None, false),
            ("7", b"\0", Some("7"), true),
            (r#"a "b""#, b"\0", Some(r#""a \"b\"""#), true),
            (r#"{ "id": "\" a" }"#, b"\0", Some(r#"{"id":"\" a"}"#), true),
            (r#"{"id":"a b"}"#, b"\0", Some(r#"{"id":"ab"}"#), false),
        ] {
            let found = search(text, None, 1).examine(0, 0, key, json.map(str::as_bytes));
            assert_eq!(found, expected, "{text} as {key:?}");
        }
    }

    /// The vectors of FNV's reference code.
    #[test]
    fn fnv1a_is_the_published_hash() {
        assert_eq!(fnv1a(b""), 0x811c_9dc5);
        assert_eq!(fnv1a(b"a"), 0xe40c_292c);
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
    }

    #[test]
    fn the_oldest_keys_show_that_partitions_were_added() {
        for hash in KeyHash::ALL {
            for (before, now) in [(1, 2), (6, 12), (99, 100), (100, 100)] {
                let mut search = search("wanted", Some(hash), now);
                for offset in 0..100 {
                    let key = format!("key-{offset}");
                    let partition = hash.partition(key.as_bytes(), before).expect("it is not empty");
                    search.examine(partition, offset, key.as_bytes(), None);
                }
                assert_eq!(search.only().is_some(), before == now, "{hash}, {before} to {now}");
            }
        }
    }

    #[test]
    fn all_partitions_are_read_where_the_bytes_or_their_place_are_unknown() {
        assert_eq!(search("a", None, 9).only(), None);
        assert_eq!(search("", Some(KeyHash::Rdkafka), 9).only(), None);
        let mut decoded = search("a", Some(KeyHash::Java), 9);
        let partition = KeyHash::Java.partition(b"b", 9).expect("Java hashes every key");
        decoded.examine(partition, 0, b"b", None);
        assert!(decoded.only().is_some());
        decoded.examine(partition, 1, b"b", Some(b"1"));
        assert_eq!(decoded.only(), None);
    }
}
