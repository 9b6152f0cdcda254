//! gzip. As in Java's reader, several members may follow each other, and other bytes after a member are ignored.

use std::io::{self, Read, Write};

use flate2::bufread::GzDecoder;
use flate2::write::GzEncoder;

const MAGIC: [u8; 2] = [0x1f, 0x8b];

pub(super) struct Unpacker<'a> {
    /// The decoder of the current member, which is one gzip stream with its own header and trailer.
    member: GzDecoder<&'a [u8]>,
    is_portable: bool,
}

pub(super) fn unpacker(input: &[u8]) -> Unpacker<'_> {
    Unpacker { member: GzDecoder::new(input), is_portable: true }
}

impl Unpacker<'_> {
    /// After the last read: whether the input was exactly one member. librdkafka reads only the first member, and Go's
    /// reader fails on trailing bytes.
    pub(super) fn is_portable(&self) -> bool {
        self.is_portable
    }
}

impl Read for Unpacker<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let read = self.member.read(buffer)?;
            if read > 0 || buffer.is_empty() {
                return Ok(read);
            }
            // The member has ended, and `get_ref` has the input that the decoder has not consumed. Another member
            // follows if that starts with the magic number.
            let rest = *self.member.get_ref();
            self.is_portable &= rest.is_empty();
            if !rest.starts_with(&MAGIC) {
                return Ok(0);
            }
            self.member.reset(rest);
        }
    }
}

/// Compresses the input as one member. `level` is 1 to 9, or `None` for the default.
pub(super) fn pack(input: &[u8], level: Option<i32>) -> io::Result<Vec<u8>> {
    let level = level.map_or(flate2::Compression::default(), |level| flate2::Compression::new(level.unsigned_abs()));
    // The capacity is only an estimate: half of the input, and room for the header and the trailer.
    let mut encoder = GzEncoder::new(Vec::with_capacity(input.len() / 2 + 64), level);
    encoder.write_all(input)?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_follow_each_other_are_one_stream() {
        let mut packed = pack(b"first ", None).unwrap();
        packed.extend(pack(b"second", Some(1)).unwrap());
        let mut output = Vec::new();
        unpacker(&packed).read_to_end(&mut output).unwrap();
        assert_eq!(output, b"first second");
    }
}
