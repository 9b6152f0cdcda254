//! Java's serialization of a `HashMap<byte[], byte[]>`, which is the offsets file of Apache's standalone worker.

use crate::stores::log::Entry;

/// The stream's header and the class descriptor of `HashMap`.
const MAP_CLASS: &[u8] = b"\xac\xed\x00\x05\x73\x72\x00\x11java.util.HashMap\x05\x07\xda\xc1\xc3\x16\x60\xd1\
                           \x03\x00\x02F\x00\x0aloadFactorI\x00\x09threshold\x78\x70";
/// The class descriptor of `byte[]`.
const ARRAY_CLASS: &[u8] = b"\x72\x00\x02[B\xac\xf3\x17\xf8\x06\x08\x54\xe0\x02\x00\x00\x78\x70";
/// A reference to that descriptor, which has the third handle of the stream.
const ARRAY_CLASS_AGAIN: &[u8] = b"\x71\x00\x7e\x00\x02";
/// Each object of the stream gets the next handle, by which later parts refer to it. This is that of the first array.
const FIRST_ARRAY_HANDLE: usize = 0x7e_0003;
/// The header of the block with the numbers of buckets and entries.
const SIZES: &[u8] = b"\x77\x08";
const NULL: u8 = 0x70;
const REFERENCE: u8 = 0x71;
const ARRAY: u8 = 0x75;
const END: u8 = 0x78;

/// Serializes the keys with their values.
pub(super) fn write(entries: &[&(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let number = |number: usize| (number as u32).to_be_bytes();
    // As in any `HashMap`, the number of buckets is a power of two, and the threshold is 3/4 of it.
    let buckets = (entries.len() * 2).next_power_of_two().max(16);
    let load_factor = 0.75f32.to_be_bytes();
    let mut out =
        [MAP_CLASS, &load_factor, &number(buckets / 4 * 3), SIZES, &number(buckets), &number(entries.len())].concat();
    for (index, array) in entries.iter().flat_map(|(key, value)| [key, value]).enumerate() {
        out.push(ARRAY);
        out.extend(if index == 0 { ARRAY_CLASS } else { ARRAY_CLASS_AGAIN });
        out.extend(number(array.len()));
        out.extend(array);
    }
    out.push(END);
    out
}

/// The entries, or `None` if the bytes are not such a map.
pub(super) fn read(bytes: &[u8]) -> Option<Vec<Entry>> {
    // This skips the load factor and the threshold, with 8 bytes, and the number of buckets, with 4.
    let rest = bytes.strip_prefix(MAP_CLASS)?.get(8..)?.strip_prefix(SIZES)?.get(4..)?;
    let mut reader = Reader { rest, arrays: Vec::new() };
    let mut entries = Vec::new();
    for _ in 0..reader.number()? {
        let key = reader.array()?;
        let value = reader.array()?;
        // An entry with a null key is left out.
        entries.extend(key.map(|key| (key.to_vec(), value.map(<[u8]>::to_vec))));
    }
    (reader.rest == [END]).then_some(entries)
}

struct Reader<'a> {
    rest: &'a [u8],
    /// The arrays so far, in the order of their handles.
    arrays: Vec<&'a [u8]>,
}

impl<'a> Reader<'a> {
    fn number(&mut self) -> Option<usize> {
        Some(u32::from_be_bytes(self.rest.split_off(..4)?.try_into().ok()?) as usize)
    }

    /// Reads a `byte[]`. Returns `Some(None)` for Java's null, and `None` for malformed bytes.
    fn array(&mut self) -> Option<Option<&'a [u8]>> {
        match *self.rest.split_off_first()? {
            NULL => Some(None),
            // Java writes an array that occurs again as the handle of its first occurrence.
            REFERENCE => {
                let index = self.number()?.checked_sub(FIRST_ARRAY_HANDLE)?;
                self.arrays.get(index).copied().map(Some)
            }
            ARRAY => {
                // Only the first array has the whole class descriptor.
                self.rest =
                    self.rest.strip_prefix(if self.arrays.is_empty() { ARRAY_CLASS } else { ARRAY_CLASS_AGAIN })?;
                let length = self.number()?;
                let array = self.rest.split_off(..length)?;
                self.arrays.push(array);
                Some(Some(array))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_is_read_back_and_a_truncated_one_is_rejected() {
        let bytes = write(&[&(b"k".to_vec(), b"v".to_vec()), &(b"l".to_vec(), Vec::new())]);
        let expected = [(b"k".to_vec(), Some(b"v".to_vec())), (b"l".to_vec(), Some(Vec::new()))];
        assert_eq!(read(&bytes).unwrap(), expected);
        assert!((0..bytes.len()).all(|length| read(&bytes[..length]).is_none()));
    }
}
