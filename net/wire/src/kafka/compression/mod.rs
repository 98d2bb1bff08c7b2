//! Decompresses and compresses record batches. The codecs are libraries; this module bounds the
//! size of their output, however small the input is. Each codec is a feature of this crate.

// The code that the codecs share is partly unused without some of them.
#![cfg_attr(
    not(all(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd")),
    allow(unused, clippy::never_loop, clippy::match_single_binding)
)]

mod bounds;

use std::{
    cell::RefCell,
    fmt::Display,
    io::{self, Read, Write},
};

use bytes::{Bytes, BytesMut};
use thiserror::Error;
#[cfg(feature = "zstd")]
use zstd::stream::raw::{DParameter, InBuffer, Operation, OutBuffer};

#[cfg(feature = "zstd")]
use self::bounds::zstd_window;
pub use self::bounds::{USUAL_MEMORY, memory, output_max};

/// Why records were not unpacked or packed.
#[derive(Debug, Error, PartialEq, Eq, Clone)]
pub enum CompressionError {
    /// The codec's complaint.
    #[error("codec {codec}: {reason}")]
    Codec {
        /// Number of the codec in the attributes of a batch.
        codec: i16,
        /// The error of the codec.
        reason: String,
    },
    /// More would come out than is allowed.
    #[error("records unpack to more than {limit} bytes")]
    TooLarge {
        /// Most bytes that were allowed.
        limit: usize,
    },
}

impl CompressionError {
    fn codec(codec: i16, reason: impl Display) -> Self {
        Self::Codec {
            codec,
            reason: reason.to_string(),
        }
    }

    fn missing(codec: i16) -> Self {
        let feature = match codec {
            1 => "gzip",
            2 => "snappy",
            3 => "lz4",
            4 => "zstd",
            _ => return Self::codec(codec, "no such codec"),
        };
        Self::codec(
            codec,
            format_args!("this program was built without it: enable the feature `{feature}`"),
        )
    }
}

/// Bytes unpacked at once, where the codec allows it.
const PIECE: usize = 64 << 10;
/// Memory for one piece of snappy, which comes out as a whole, that is kept for the next batch.
const KEPT: usize = 1 << 20;

/// What the framing of snappy-java begins with.
const SNAPPY_JAVA: &[u8] = b"\x82SNAPPY\0";
/// Bytes of a block in that framing; snappy-java's default.
const SNAPPY_BLOCK: usize = 32 << 10;

/// The largest window that zstd unpacks by default, as a power of two.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;
/// Bytes that a decoder of zstd may keep for the next batch.
const ZSTD_KEPT: u64 = 8 << 20;

/// Unpacks batches one after the other, in memory that is used again.
#[derive(Default)]
pub struct Unpacker {
    out: Vec<u8>,
    /// The most [memory] that a batch has taken since `zstd` was made.
    memory_max: u64,
    /// zstd has refused a batch, which may have taken more memory than its headers state.
    has_failed: bool,
    #[cfg(feature = "zstd")]
    zstd: Option<zstd::stream::raw::Decoder<'static>>,
    #[cfg(feature = "snappy")]
    snappy: snap::raw::Decoder,
}

/// A batch that is being unpacked.
pub struct Unpacking<'a> {
    codec: i16,
    source: Decompressing<'a>,
    out: &'a mut Vec<u8>,
    has_failed: &'a mut bool,
    left: usize,
    limit: usize,
}

enum Decompressing<'a> {
    #[cfg(feature = "gzip")]
    Gzip(Box<flate2::bufread::MultiGzDecoder<&'a [u8]>>),
    /// `None` after the end of the frame.
    #[cfg(feature = "lz4")]
    Lz4(Option<lz4::Decoder<&'a [u8]>>),
    #[cfg(feature = "zstd")]
    Zstd {
        decoder: &'a mut zstd::stream::raw::Decoder<'static>,
        packed: &'a [u8],
        /// It has come to a frame's end.
        whole: bool,
    },
    /// In the framing of snappy-java (`\x82SNAPPY\0`, two versions, then pieces of `length u32 |
    /// raw`), or one raw piece.
    #[cfg(feature = "snappy")]
    Snappy {
        decoder: &'a mut snap::raw::Decoder,
        packed: &'a [u8],
        framed: bool,
    },
    /// Gives the lifetime a use in a build without codecs.
    #[cfg(not(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd")))]
    None(&'a std::convert::Infallible),
}

impl Decompressing<'_> {
    /// Whether it fills a buffer of any size. Snappy's pieces come out whole.
    fn is_streaming(&self) -> bool {
        cfg_select! {
            feature = "snappy" => !matches!(self, Self::Snappy { .. }),
            _ => true,
        }
    }
}

impl Unpacker {
    /// Memory that it still has from before it was [given back](Unpackers::give_back).
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.memory_max + self.out.capacity() as u64
    }

    /// Begins to unpack with Kafka's codec number (1 gzip, 2 snappy, 3 lz4, 4 zstd) to at most
    /// `limit` bytes.
    ///
    /// # Errors
    /// [`CompressionError::Codec`].
    pub fn begin<'a>(
        &'a mut self,
        codec: i16,
        packed: &'a [u8],
        limit: usize,
    ) -> Result<Unpacking<'a>, CompressionError> {
        let failed = |e: io::Error| CompressionError::codec(codec, e);
        let source = match codec {
            #[cfg(feature = "gzip")]
            1 => Decompressing::Gzip(Box::new(flate2::bufread::MultiGzDecoder::new(packed))),
            #[cfg(feature = "snappy")]
            2 => {
                let rest = packed.strip_prefix(SNAPPY_JAVA).and_then(|r| r.get(8..));
                Decompressing::Snappy {
                    decoder: &mut self.snappy,
                    packed: rest.unwrap_or(packed),
                    framed: rest.is_some(),
                }
            }
            #[cfg(feature = "lz4")]
            3 => Decompressing::Lz4(Some(lz4::Decoder::new(packed).map_err(failed)?)),
            #[cfg(feature = "zstd")]
            4 => {
                let decoder = match &mut self.zstd {
                    Some(used) => {
                        used.reinit().map_err(failed)?;
                        used
                    }
                    none => none.insert(zstd::stream::raw::Decoder::new().map_err(failed)?),
                };
                // Further frames may not need more than the first has stated.
                let window = zstd_window(packed).unwrap_or(0).max(ZSTD_KEPT);
                let log = u64::BITS - (window - 1).leading_zeros();
                decoder
                    .set_parameter(DParameter::WindowLogMax(log.min(ZSTD_WINDOW_LOG_MAX)))
                    .map_err(failed)?;
                Decompressing::Zstd {
                    decoder,
                    packed,
                    whole: false,
                }
            }
            _ => return Err(CompressionError::missing(codec)),
        };
        Ok(Unpacking {
            codec,
            source,
            out: &mut self.out,
            has_failed: &mut self.has_failed,
            left: limit,
            limit,
        })
    }
}

impl Unpacking<'_> {
    /// The next bytes, many of them where there are; `None` after the last.
    ///
    /// # Errors
    /// [`CompressionError`].
    pub fn next_piece(&mut self) -> Result<Option<&[u8]>, CompressionError> {
        let failed = |e: io::Error| CompressionError::codec(self.codec, e);
        let too_large = CompressionError::TooLarge { limit: self.limit };
        if self.source.is_streaming() {
            self.out.resize(PIECE, 0);
        }
        let unpacked: usize = loop {
            break match &mut self.source {
                #[cfg(feature = "gzip")]
                Decompressing::Gzip(reader) => read_some(reader, self.out).map_err(failed)?,
                #[cfg(feature = "lz4")]
                Decompressing::Lz4(reader) => unpack_lz4(reader, self.out).map_err(failed)?,
                #[cfg(feature = "zstd")]
                Decompressing::Zstd { decoder, packed, whole } => {
                    let unpacked = unpack_zstd(decoder, packed, whole, self.out);
                    *self.has_failed |= unpacked.is_err();
                    unpacked.map_err(failed)?
                }
                #[cfg(feature = "snappy")]
                Decompressing::Snappy { packed: [], .. } => 0,
                #[cfg(feature = "snappy")]
                Decompressing::Snappy {
                    decoder,
                    packed,
                    framed,
                } => {
                    let raw = next_of_snappy(packed, *framed)
                        .ok_or_else(|| CompressionError::codec(2, "a framed piece is cut short"))?;
                    // The stated length is looked at before memory is taken for it.
                    let len = snap::raw::decompress_len(raw).map_err(|e| CompressionError::codec(2, e))?;
                    if len > self.left {
                        return Err(too_large);
                    }
                    if self.out.len() < len || self.out.len() > KEPT.max(len) {
                        *self.out = vec![0; len.max(PIECE)];
                    }
                    let unpacked = decoder
                        .decompress(raw, self.out)
                        .map_err(|e| CompressionError::codec(2, e))?;
                    if unpacked == 0 {
                        continue;
                    }
                    unpacked
                }
                #[cfg(not(any(feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd")))]
                Decompressing::None(never) => match **never {},
            };
        };
        self.left = self.left.checked_sub(unpacked).ok_or(too_large)?;
        Ok((unpacked > 0).then(|| &self.out[..unpacked]))
    }
}

fn read_some(reader: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
    loop {
        match reader.read(out) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

#[cfg(feature = "lz4")]
fn unpack_lz4(reader: &mut Option<lz4::Decoder<&[u8]>>, out: &mut [u8]) -> io::Result<usize> {
    let Some(decoder) = reader else { return Ok(0) };
    let unpacked = read_some(decoder, out)?;
    if unpacked == 0
        && let Some(decoder) = reader.take()
    {
        // It takes the end of what is packed for the frame's end, unless it is asked.
        decoder.finish().1?;
    }
    Ok(unpacked)
}

/// Fills `out`, or comes to the end of what is packed.
#[cfg(feature = "zstd")]
fn unpack_zstd(
    decoder: &mut zstd::stream::raw::Decoder<'static>,
    packed: &mut &[u8],
    whole: &mut bool,
    out: &mut [u8],
) -> io::Result<usize> {
    let mut unpacked = 0;
    while unpacked < out.len() {
        if packed.is_empty() && *whole {
            break;
        }
        let mut from = InBuffer::around(packed);
        let mut to = OutBuffer::around(&mut out[unpacked..]);
        let hint = decoder.run(&mut from, &mut to)?;
        let (read, wrote) = (from.pos(), to.pos());
        *packed = &packed[read..];
        *whole = hint == 0;
        unpacked += wrote;
        if read == 0 && wrote == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete frame"));
        }
    }
    Ok(unpacked)
}

/// The next raw piece; `None` if it is cut short.
fn next_of_snappy<'a>(packed: &mut &'a [u8], framed: bool) -> Option<&'a [u8]> {
    if !framed {
        return Some(std::mem::take(packed));
    }
    let (len, rest) = packed.split_first_chunk::<4>()?;
    let (raw, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
    *packed = rest;
    Some(raw)
}

/// Unpackers of a shard that are not in use; several batches may be under way.
#[derive(Default)]
pub struct Unpackers(RefCell<Vec<Unpacker>>);

/// Decompressors that are kept for reuse.
const UNPACKERS_KEPT: usize = 4;

impl Unpackers {
    /// One for a batch.
    #[must_use]
    pub fn take(&self) -> Unpacker {
        self.0.borrow_mut().pop().unwrap_or_default()
    }

    /// Keeps a decompressor for reuse, unless its batch took much `memory`.
    pub fn give_back(&self, mut unpacker: Unpacker, memory: u64) {
        if memory > USUAL_MEMORY || unpacker.has_failed {
            return;
        }
        #[cfg(feature = "zstd")]
        if unpacker.zstd.is_some() {
            unpacker.memory_max = unpacker.memory_max.max(memory);
        }
        if unpacker.out.capacity() > KEPT {
            unpacker.out = Vec::new();
        }
        let mut kept = self.0.borrow_mut();
        if kept.len() < UNPACKERS_KEPT {
            kept.push(unpacker);
        }
    }
}

/// Codec number of snappy.
pub const SNAPPY: i16 = 2;
/// Codec number of LZ4.
pub const LZ4: i16 = 3;

/// Whether this is an LZ4 frame whose blocks depend on each other or on a dictionary, which Java's
/// clients do not read. The byte after its magic number says so (LZ4 frame format, "FLG").
#[must_use]
pub fn has_dependent_lz4_blocks(packed: &[u8]) -> bool {
    let (independent, dictionary) = (1 << 5, 1);
    let flags = packed
        .strip_prefix(&0x184D_2204_u32.to_le_bytes())
        .and_then(|rest| rest.first());
    flags.is_some_and(|flags| flags & (independent | dictionary) != independent)
}

/// Unpacks all of a batch, as [`Unpacker::begin`].
///
/// # Errors
/// [`CompressionError`].
pub fn decompress(codec: i16, packed: &[u8], limit: usize) -> Result<Bytes, CompressionError> {
    let mut unpacker = Unpacker::default();
    let mut pieces = unpacker.begin(codec, packed, limit)?;
    let mut out = BytesMut::new();
    while let Some(piece) = pieces.next_piece()? {
        out.extend_from_slice(piece);
    }
    Ok(out.freeze())
}

/// How hard to pack, in Kafka's numbers: 1 to 9 or −1 for gzip, 1 to 17 for lz4, −131,072 to 22 for
/// zstd. Snappy has none.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Level(pub i32);

impl Level {
    /// For codecs without levels.
    pub const DEFAULT: Self = Self(0);

    #[cfg(feature = "gzip")]
    fn of_gzip(self) -> flate2::Compression {
        u32::try_from(self.0).map_or_else(|_| flate2::Compression::default(), flate2::Compression::new)
    }

    /// Kafka's default, 9, is its fast compressor; any other its high one. The library has the fast
    /// one below 3, and nothing beyond 12.
    fn of_lz4(self) -> u32 {
        match self.0 {
            9 => 0,
            level => level.clamp(3, 12) as u32,
        }
    }

    /// Levels from 20 on have tables of the size of their input, some hundred MiB for the largest
    /// batches.
    fn of_zstd(self, plain: usize) -> i32 {
        if plain > ULTRA_MAX { self.0.min(19) } else { self.0 }
    }
}

/// Bytes up to which zstd may use its levels from 20 on.
const ULTRA_MAX: usize = 8 << 20;

/// Packs with Kafka's codec number; 0 gives the bytes as they are.
///
/// # Errors
/// [`CompressionError::Codec`].
pub fn compress(codec: i16, level: Level, plain: &[u8]) -> Result<Bytes, CompressionError> {
    match codec {
        0 => Ok(Bytes::copy_from_slice(plain)),
        #[cfg(feature = "zstd")]
        4 => zstd::bulk::compress(plain, level.of_zstd(plain.len()))
            .map(Bytes::from)
            .map_err(|e| CompressionError::codec(codec, e)),
        _ => {
            let mut packer = Packer::new(codec, level, plain.len())?;
            packer.push(plain)?;
            packer.finish()
        }
    }
}

/// The highest level of zstd for a batch in pieces. The tables of higher ones take tens of MiB and more.
const ZSTD_PIECES_LEVEL_MAX: i32 = 9;

/// Packs one batch, whose records come in pieces.
pub struct Packer {
    codec: i16,
    sink: Sink,
}

enum Sink {
    #[cfg(feature = "gzip")]
    Gzip(Box<flate2::write::GzEncoder<Vec<u8>>>),
    /// In the framing of snappy-java, which Kafka's clients read.
    #[cfg(feature = "snappy")]
    Snappy(Vec<u8>),
    #[cfg(feature = "lz4")]
    Lz4(lz4::Encoder<Vec<u8>>),
    #[cfg(feature = "zstd")]
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl Sink {
    /// `None` for a codec that this build lacks.
    fn new(codec: i16, level: Level, plain_bytes: usize) -> Option<io::Result<Self>> {
        match codec {
            #[cfg(feature = "gzip")]
            1 => Some(Ok(Self::Gzip(Box::new(flate2::write::GzEncoder::new(
                Vec::new(),
                level.of_gzip(),
            ))))),
            // The framing's version, and the lowest version that can read it.
            #[cfg(feature = "snappy")]
            2 => Some(Ok(Self::Snappy([SNAPPY_JAVA, &[0, 0, 0, 1, 0, 0, 0, 1]].concat()))),
            #[cfg(feature = "lz4")]
            3 => Some(
                lz4::EncoderBuilder::new()
                    .level(level.of_lz4())
                    // Kafka's clients read no others.
                    .block_mode(lz4::BlockMode::Independent)
                    .build(Vec::new())
                    .map(Self::Lz4),
            ),
            #[cfg(feature = "zstd")]
            4 => {
                let encoder = zstd::stream::write::Encoder::new(Vec::new(), level.0.min(ZSTD_PIECES_LEVEL_MAX));
                // Without a stated length librdkafka guesses, and may give up at a third of what it could read.
                Some(encoder.and_then(|mut encoder| {
                    encoder.set_pledged_src_size(Some(plain_bytes as u64))?;
                    Ok(Self::Zstd(encoder))
                }))
            }
            _ => None,
        }
    }

    fn push(&mut self, plain: &[u8]) -> io::Result<usize> {
        match *self {
            #[cfg(feature = "gzip")]
            Self::Gzip(ref mut encoder) => encoder.write_all(plain).map(|()| encoder.get_ref().len()),
            #[cfg(feature = "snappy")]
            Self::Snappy(ref mut out) => pack_snappy(plain, out).map(|()| out.len()).map_err(io::Error::other),
            #[cfg(feature = "lz4")]
            Self::Lz4(ref mut encoder) => encoder.write_all(plain).map(|()| encoder.writer().len()),
            #[cfg(feature = "zstd")]
            Self::Zstd(ref mut encoder) => encoder.write_all(plain).map(|()| encoder.get_ref().len()),
        }
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            #[cfg(feature = "gzip")]
            Self::Gzip(encoder) => encoder.finish(),
            #[cfg(feature = "snappy")]
            Self::Snappy(out) => Ok(out),
            #[cfg(feature = "lz4")]
            Self::Lz4(encoder) => {
                let (out, finished) = encoder.finish();
                finished.map(|()| out)
            }
            #[cfg(feature = "zstd")]
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

impl Packer {
    /// Begins to pack exactly `plain_bytes` with Kafka's codec number, which is not 0.
    ///
    /// # Errors
    /// [`CompressionError::Codec`].
    pub fn new(codec: i16, level: Level, plain_bytes: usize) -> Result<Self, CompressionError> {
        let sink = Sink::new(codec, level, plain_bytes).ok_or_else(|| CompressionError::missing(codec))?;
        let packer = sink.map(|sink| Self { codec, sink });
        packer.map_err(|e| CompressionError::codec(codec, e))
    }

    /// Takes the next bytes. Returns the length of what has come out so far.
    ///
    /// # Errors
    /// [`CompressionError::Codec`].
    pub fn push(&mut self, plain: &[u8]) -> Result<usize, CompressionError> {
        (self.sink.push(plain)).map_err(|e| CompressionError::codec(self.codec, e))
    }

    /// The packed records.
    ///
    /// # Errors
    /// [`CompressionError::Codec`].
    pub fn finish(self) -> Result<Bytes, CompressionError> {
        let packed = self.sink.finish().map(Bytes::from);
        packed.map_err(|e| CompressionError::codec(self.codec, e))
    }
}

#[cfg(feature = "snappy")]
fn pack_snappy(plain: &[u8], out: &mut Vec<u8>) -> Result<(), snap::Error> {
    let mut encoder = snap::raw::Encoder::new();
    for block in plain.chunks(SNAPPY_BLOCK) {
        let packed = encoder.compress_vec(block)?;
        let len = u32::try_from(packed.len()).expect("a block is small");
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(&packed);
    }
    Ok(())
}

#[cfg(all(test, feature = "gzip", feature = "snappy", feature = "lz4", feature = "zstd"))]
mod tests {
    use super::{bounds::ZSTD_BLOCK_MAX, *};

    /// Kafka's default levels, by number of the codec.
    const DEFAULTS: [Level; 5] = [Level::DEFAULT, Level(-1), Level::DEFAULT, Level(9), Level(3)];

    #[test]
    fn memory_is_what_a_batch_states() {
        let plain = vec![7; 3 << 20];
        let least = 4 * PIECE as u64;
        let of = |codec, packed: &[u8]| memory(codec, packed, 128 << 20) - least;
        assert_eq!(of(1, &compress(1, DEFAULTS[1], &plain).expect("packs")), 0);
        assert_eq!(
            of(2, &compress(2, DEFAULTS[2], &plain).expect("packs")),
            SNAPPY_BLOCK as u64
        );
        let lz4 = |size| {
            let mut packer = lz4::EncoderBuilder::new()
                .block_size(size)
                .build(Vec::new())
                .expect("made");
            packer.write_all(&plain).expect("packs");
            packer.finish().0
        };
        assert_eq!(of(3, &lz4(lz4::BlockSize::Max64KB)), 128 << 10);
        let long_blocks = lz4(lz4::BlockSize::Max4MB);
        assert_eq!(of(3, &long_blocks), 256 * long_blocks.len() as u64, "it fills no block");
        let zstd = |window_log, states_size| {
            let mut packer = zstd::stream::Encoder::new(Vec::new(), 3).expect("made");
            packer.window_log(window_log).expect("a valid one");
            if states_size {
                packer.set_pledged_src_size(Some(plain.len() as u64)).expect("a size");
            }
            packer.write_all(&plain).expect("packs");
            packer.finish().expect("packs")
        };
        assert_eq!(of(4, &zstd(27, false)), 128 << 20);
        assert_eq!(of(4, &zstd(20, false)), 1 << 20);
        assert!(
            of(4, &zstd(23, false)) <= plain.len() as u64 + ZSTD_BLOCK_MAX,
            "it does not fill its window"
        );
        assert_eq!(
            of(4, &[zstd(10, false), zstd(20, false)].concat()),
            1 << 20,
            "all frames count"
        );
        assert_eq!(of(4, &zstd(27, true)), plain.len() as u64, "all in one segment");
        for packed in [zstd(27, false), zstd(20, true)] {
            assert!(decompress(4, &packed, plain.len()).expect("unpacks") == plain);
        }
    }

    #[test]
    fn levels_trade_size_for_time() {
        let plain: Vec<u8> = (0..60_000_u32)
            .flat_map(|n| (n % 977 * (n % 13)).to_be_bytes())
            .collect();
        let size = |codec, level| {
            let packed = compress(codec, Level(level), &plain).expect("packs");
            assert!(
                decompress(codec, &packed, plain.len()).expect("unpacks") == plain,
                "codec {codec}, level {level}"
            );
            packed.len()
        };
        assert!(size(1, 1) > size(1, 9));
        assert_eq!(size(1, -1), size(1, 6));
        assert!(size(3, 9) > size(3, 12), "9 is lz4's fast one");
        assert_eq!(size(3, 12), size(3, 17));
        size(3, 1);
        assert!(size(4, -131_072) > size(4, 3));
        assert!(size(4, 3) > size(4, 22));
        assert_eq!(Level(22).of_zstd(ULTRA_MAX), 22);
        assert_eq!(Level(22).of_zstd(ULTRA_MAX + 1), 19);
        assert_eq!(Level(-5).of_zstd(ULTRA_MAX + 1), -5);
    }

    #[test]
    fn what_is_packed_unpacks_and_bombs_are_refused() {
        let plain = vec![7_u8; 1 << 20];
        for codec in 1..=4 {
            let packed = compress(codec, DEFAULTS[codec as usize], &plain).expect("packs");
            assert!(packed.len() < plain.len() / 10, "codec {codec}");
            assert!(output_max(codec, &packed) >= plain.len() as u64, "codec {codec}");
            assert_eq!(
                decompress(codec, &packed, plain.len()).expect("unpacks"),
                plain,
                "codec {codec}"
            );
            assert_eq!(
                decompress(codec, &packed, plain.len() - 1),
                Err(CompressionError::TooLarge { limit: plain.len() - 1 }),
                "codec {codec}"
            );
            assert!(
                decompress(codec, b"garbage garbage garbage", 100).is_err(),
                "codec {codec}"
            );
            for cut in [1, packed.len() / 2, packed.len() - 1] {
                let short = decompress(codec, &packed[..cut], plain.len());
                assert!(short.is_err(), "codec {codec} unpacks {cut} bytes of {}", packed.len());
            }
        }
    }

    #[test]
    fn an_unpacker_is_used_again_whatever_came_before() {
        let mut unpacker = Unpacker::default();
        let plain: Vec<u8> = (0..300_000_u32).flat_map(|n| (n / 7).to_be_bytes()).collect();
        for _ in 0..3 {
            for codec in 1..=4 {
                for len in [0, 1, PIECE - 1, PIECE, PIECE + 1, plain.len()] {
                    let packed = compress(codec, DEFAULTS[codec as usize], &plain[..len]).expect("packs");
                    // One that is given up half-way.
                    let half = unpacker.begin(codec, &packed[..packed.len() / 2], plain.len());
                    _ = half.map(|mut h| h.next_piece().map(|p| p.map(<[u8]>::len)));
                    let mut pieces = unpacker.begin(codec, &packed, len).expect("begins");
                    let mut out = Vec::new();
                    while let Some(piece) = pieces.next_piece().expect("unpacks") {
                        out.extend_from_slice(piece);
                    }
                    assert!(out == plain[..len], "codec {codec}, {len} bytes");
                }
            }
        }
    }
}
