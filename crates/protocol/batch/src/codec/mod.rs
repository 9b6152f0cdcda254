//! The compression codecs of record batches, and the limit on the decompressed size.
//!
//! Decompression always streams and always has a limit ([`DecompressionLimit`]), because a kilobyte from a client can
//! expand to gigabytes. Besides the output so far, no codec allocates more than its window.

pub(crate) mod direct;
mod gzip;
mod lz4;
mod snappy;
mod zstd;

use std::borrow::Cow;
use std::fmt;
use std::io::{self, Read};

pub(crate) use lz4::repair_header as repair_lz4_header;

use crate::error::BatchError;

/// A codec, with its number in a batch's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Codec {
    /// Not compressed.
    #[default]
    None = 0,
    /// gzip (RFC 1952).
    Gzip = 1,
    /// Snappy in the framing of snappy-java ("xerial"), or raw.
    Snappy = 2,
    /// LZ4 in its frame format.
    Lz4 = 3,
    /// Zstandard.
    Zstd = 4,
}

impl Codec {
    /// All codecs, by number.
    pub const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    /// The codec with this number in the attributes.
    pub const fn from_id(id: u8) -> Option<Codec> {
        Some(match id {
            0 => Codec::None,
            1 => Codec::Gzip,
            2 => Codec::Snappy,
            3 => Codec::Lz4,
            4 => Codec::Zstd,
            _ => return None,
        })
    }

    /// The number in the attributes.
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// The name in `compression.type`.
    pub const fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }

    /// The codec with this name in `compression.type` ("uncompressed" is none).
    pub fn from_name(name: &str) -> Option<Codec> {
        if name == "uncompressed" {
            return Some(Codec::None);
        }
        Codec::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// Compresses a payload that is not a record batch, at the default level.
    pub fn compress(self, input: &[u8]) -> Result<Vec<u8>, BatchError> {
        pack(Compression::new(self), input)
    }

    /// Decompresses a payload that is not a record batch. The limit does not apply to an uncompressed one.
    pub fn decompress(self, input: &[u8], limit: DecompressionLimit) -> Result<Cow<'_, [u8]>, BatchError> {
        match self {
            Codec::None => Ok(Cow::Borrowed(input)),
            _ => Unpacker::new(self, input, limit)?.read_to_end().map(Cow::Owned),
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How to compress: a codec and its level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Compression {
    codec: Codec,
    level: Option<i32>,
}

impl Compression {
    /// No compression.
    pub const NONE: Compression = Compression::new(Codec::None);

    /// This codec at its default level.
    pub const fn new(codec: Codec) -> Compression {
        Compression { codec, level: None }
    }

    /// This codec at this level, clamped to the codec's range: 1 to 9 for gzip, -131072 to 22 for zstd. Snappy has no
    /// levels. The LZ4 encoder has only one, so `compression.lz4.level` is accepted and has no effect.
    pub fn with_level(codec: Codec, level: i32) -> Compression {
        let level = match codec {
            // -1 selects zlib's default level.
            Codec::Gzip => (level != -1).then(|| level.clamp(1, 9)),
            Codec::Zstd => Some(level.clamp(-131_072, 22)),
            Codec::None | Codec::Snappy | Codec::Lz4 => None,
        };
        Compression { codec, level }
    }

    /// The codec.
    pub const fn codec(self) -> Codec {
        self.codec
    }
}

/// The maximum decompressed size of one batch's records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DecompressionLimit(u64);

impl DecompressionLimit {
    /// The decompressed size that is always allowed.
    pub const ALWAYS_ALLOWED_BYTES: u64 = 64 * 1024 * 1024;
    /// The compression ratio that is always allowed.
    pub const ALWAYS_ALLOWED_RATIO: u64 = 200;

    /// A limit of exactly this many bytes.
    pub const fn bytes(bytes: u64) -> DecompressionLimit {
        DecompressionLimit(bytes)
    }

    /// The limit for a stored batch. It assumes a size of at least 1 MiB, because compaction may have shrunk the batch
    /// since it was accepted.
    pub fn for_stored(packed: usize) -> DecompressionLimit {
        DecompressionLimit::for_packed(packed.max(1024 * 1024))
    }

    /// The default limit for this compressed size: the larger of 64 MiB and 200 times the compressed size.
    pub const fn for_packed(packed: usize) -> DecompressionLimit {
        let by_ratio = (packed as u64).saturating_mul(DecompressionLimit::ALWAYS_ALLOWED_RATIO);
        if by_ratio > DecompressionLimit::ALWAYS_ALLOWED_BYTES {
            DecompressionLimit(by_ratio)
        } else {
            DecompressionLimit(DecompressionLimit::ALWAYS_ALLOWED_BYTES)
        }
    }
}

/// Compresses the records of a batch.
pub(crate) fn pack(compression: Compression, input: &[u8]) -> Result<Vec<u8>, BatchError> {
    let packed = match compression.codec {
        Codec::None => Ok(input.to_vec()),
        Codec::Gzip => gzip::pack(input, compression.level),
        Codec::Snappy => snappy::pack(input),
        Codec::Lz4 => lz4::pack(input),
        Codec::Zstd => zstd::pack(input, compression.level),
    };
    packed.map_err(|error| BatchError::Pack { codec: compression.codec, reason: error.to_string() })
}

/// A stream of a batch's decompressed records. It fails if they exceed the limit.
pub(crate) struct Unpacker<'a> {
    codec: Codec,
    input: &'a [u8],
    limit: u64,
    /// How many more bytes may be decompressed.
    left: u64,
    stream: Stream<'a>,
    /// The stream has ended. Later bytes are ignored, because the LZ4 decoder would continue with another frame.
    is_over: bool,
}

enum Stream<'a> {
    Plain(&'a [u8]),
    Gzip(Box<gzip::Unpacker<'a>>),
    Snappy(snappy::Unpacker<'a>),
    Lz4(Box<lz4::Unpacker<'a>>),
    Zstd(zstd::Unpacker<'a>),
}

impl<'a> Unpacker<'a> {
    /// Starts decompressing.
    pub(crate) fn new(codec: Codec, input: &'a [u8], limit: DecompressionLimit) -> Result<Unpacker<'a>, BatchError> {
        let stream = match codec {
            Codec::None => Stream::Plain(input),
            Codec::Gzip => Stream::Gzip(Box::new(gzip::unpacker(input))),
            Codec::Snappy => Stream::Snappy(snappy::Unpacker::new(input, limit.0)),
            Codec::Lz4 => Stream::Lz4(Box::new(lz4::unpacker(input))),
            Codec::Zstd => Stream::Zstd(zstd::unpacker(input).map_err(|error| unpack_error(codec, &error))?),
        };
        Ok(Unpacker { codec, input, limit: limit.0, left: limit.0, stream, is_over: false })
    }

    /// Decompresses into the buffer. Returns 0 at the end.
    pub(crate) fn read(&mut self, buffer: &mut [u8]) -> Result<usize, BatchError> {
        if self.is_over {
            return Ok(0);
        }
        let read = loop {
            let read = match &mut self.stream {
                Stream::Plain(stream) => stream.read(buffer),
                Stream::Gzip(stream) => stream.read(buffer),
                Stream::Snappy(stream) => stream.read(buffer),
                Stream::Lz4(stream) => stream.read(buffer),
                Stream::Zstd(stream) => stream.read(buffer),
            };
            match read {
                Ok(read) => break read,
                // The `Read` contract asks the caller to retry an interrupted read.
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                // Snappy rejects an oversized block before it allocates memory for it.
                Err(error) if error.get_ref().is_some_and(|inner| inner.is::<BeyondLimit>()) => {
                    return Err(BatchError::UnpacksTooLarge { limit: self.limit });
                }
                Err(error) => return Err(unpack_error(self.codec, &error)),
            }
        };

        match self.left.checked_sub(read as u64) {
            Some(left) => self.left = left,
            None => return Err(BatchError::UnpacksTooLarge { limit: self.limit }),
        }
        // A read into an empty buffer also returns 0, but is not the end.
        self.is_over = read == 0 && !buffer.is_empty();
        Ok(read)
    }

    /// After the last read: whether every supported client can decompress the input. Each format allows more than some
    /// client reads, and one such batch would block that client's consumers permanently.
    pub(crate) fn is_portable(&self) -> bool {
        match &self.stream {
            Stream::Plain(_) => true,
            Stream::Gzip(stream) => stream.is_portable(),
            Stream::Snappy(_) => snappy::is_portable(self.input),
            Stream::Lz4(_) => lz4::is_portable(self.input),
            Stream::Zstd(_) => zstd::is_portable(self.input),
        }
    }

    /// Decompresses the rest of the input.
    pub(crate) fn read_to_end(mut self) -> Result<Vec<u8>, BatchError> {
        let mut output = Vec::new();
        let mut filled = 0;
        loop {
            if filled == output.len() {
                output.resize((filled * 2).max(UNPACK_CHUNK), 0);
            }
            match self.read(&mut output[filled..])? {
                0 => break,
                read => filled += read,
            }
        }
        output.truncate(filled);
        Ok(output)
    }
}

/// The number of bytes to decompress in one step.
pub(crate) const UNPACK_CHUNK: usize = 64 * 1024;

fn unpack_error(codec: Codec, error: &io::Error) -> BatchError {
    BatchError::Unpack { codec, reason: error.to_string() }
}

/// The error of a codec that knows in advance that its output would exceed the limit.
#[derive(Debug)]
pub(crate) struct BeyondLimit;

impl fmt::Display for BeyondLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the decompressed size exceeds the limit")
    }
}

impl std::error::Error for BeyondLimit {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn unpack(codec: Codec, input: &[u8], limit: u64) -> Result<Vec<u8>, BatchError> {
        Unpacker::new(codec, input, DecompressionLimit::bytes(limit))?.read_to_end()
    }

    proptest! {
        #[test]
        fn every_codec_round_trips(seed in prop::collection::vec(any::<u8>(), 0..400), times in 1usize..600) {
            let input = seed.repeat(times);
            for codec in Codec::ALL {
                let packed = pack(Compression::new(codec), &input).unwrap();
                prop_assert_eq!(&unpack(codec, &packed, input.len() as u64).unwrap(), &input, "{}", codec);
            }
        }

        #[test]
        fn arbitrary_input_does_not_panic_in_decompression(input in prop::collection::vec(any::<u8>(), 0..600), at in 0usize..600, byte: u8) {
            for codec in Codec::ALL {
                let _ = unpack(codec, &input, 1 << 20);
                let mut packed = pack(Compression::new(codec), &input).unwrap();
                if let Some(place) = packed.get_mut(at) {
                    *place = byte;
                }
                let _ = unpack(codec, &packed, 1 << 20);
                packed.truncate(at);
                let _ = unpack(codec, &packed, 1 << 20);
            }
        }
    }

    #[test]
    fn decompression_bombs_stop_at_the_limit() {
        let zeros = vec![0; 8 << 20];
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let packed = pack(Compression::new(codec), &zeros).unwrap();
            let limit = (zeros.len() - 1) as u64;
            assert_eq!(unpack(codec, &packed, limit), Err(BatchError::UnpacksTooLarge { limit }), "{codec}");
        }
    }

    #[test]
    fn levels_are_clamped() {
        assert_eq!(Compression::with_level(Codec::Gzip, -1), Compression::new(Codec::Gzip));
        let text = b"the same again and again ".repeat(1000);
        for (codec, level) in
            [(Codec::Gzip, 100), (Codec::Gzip, -5), (Codec::Zstd, 99), (Codec::Zstd, i32::MIN), (Codec::Lz4, 17)]
        {
            let packed = pack(Compression::with_level(codec, level), &text).unwrap();
            assert_eq!(unpack(codec, &packed, 1 << 20).unwrap(), text);
        }
    }

    #[test]
    fn names_are_those_of_compression_type() {
        for codec in Codec::ALL {
            assert_eq!(Codec::from_name(codec.name()), Some(codec));
            assert_eq!(Codec::from_id(codec.id()), Some(codec));
        }
        assert_eq!(Codec::from_name("uncompressed"), Some(Codec::None));
        assert_eq!(Codec::from_name("producer"), None);
        assert_eq!(Codec::from_id(5), None);
    }

    #[test]
    fn default_limit_depends_on_the_compressed_size() {
        assert_eq!(DecompressionLimit::for_packed(10), DecompressionLimit(64 << 20));
        assert_eq!(DecompressionLimit::for_packed(1 << 20), DecompressionLimit(200 << 20));
    }
}
