//! The subset of DER (X.690) that is needed to inspect stores and certificates. An element consists of a tag, a length
//! and the content.

/// SEQUENCE.
pub(crate) const SEQUENCE: u8 = 0x30;
/// OCTET STRING.
pub(crate) const OCTET_STRING: u8 = 0x04;
/// INTEGER.
pub(crate) const INTEGER: u8 = 0x02;
/// OBJECT IDENTIFIER.
pub(crate) const OBJECT_IDENTIFIER: u8 = 0x06;
/// `[0] EXPLICIT`.
pub(crate) const EXPLICIT: u8 = 0xa0;

/// Encodes an element whose content is the concatenation of `parts`.
pub(crate) fn tlv(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    // A length up to 127 takes one byte. A longer one is `0x80` plus the number of its bytes, followed by those bytes
    // without leading zeros.
    let digits = content.len().to_be_bytes();
    let digits = &digits[content.len().leading_zeros() as usize / 8..];
    match u8::try_from(content.len()) {
        Ok(length @ ..=0x7f) => [&[tag, length][..], &content].concat(),
        _ => [&[tag, 0x80 | digits.len() as u8][..], digits, &content].concat(),
    }
}

/// Splits off the first element. Returns its tag, its content and the remaining bytes.
/// Returns `None` if the element is truncated or the form of its length is unsupported.
pub(crate) fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        // The long form: the low bits count the bytes of the length. At most four are supported.
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (bytes.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)), rest)
        }
        // `0x80` is the indefinite length, which DER forbids. Higher values announce more than four bytes.
        _ => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

/// Returns the content of the first element and the remaining bytes, if the element has this tag.
pub(crate) fn content(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    element(der).filter(|(found, ..)| *found == tag).map(|(_, content, rest)| (content, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_have_one_byte_or_several() {
        assert_eq!(element(&[0x04, 1, 7, 9]), Some((0x04, &[7][..], &[9][..])));
        assert_eq!(element(&[0x30, 0x82, 0, 1, 7]), Some((0x30, &[7][..], &[][..])));
        assert_eq!(content(&[0x04, 0], OCTET_STRING), Some((&[][..], &[][..])));
        assert_eq!(content(&[0x04, 0], SEQUENCE), None);
    }

    #[test]
    fn encoded_element_round_trips() {
        for (length, head) in [(0, 2), (0x7f, 2), (0x80, 3), (0xff, 3), (0x100, 4), (0x1_0000, 5)] {
            let written = tlv(SEQUENCE, &[&vec![7; length]]);
            assert_eq!(element(&written), Some((SEQUENCE, &written[head..], &[][..])), "{length}");
        }
    }

    #[test]
    fn length_beyond_the_input_is_rejected() {
        for wrong in
            [&b""[..], &[0x30], &[0x30, 1], &[0x30, 0x80], &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff], &[0x30, 0x85]]
        {
            assert_eq!(element(wrong), None, "{wrong:?}");
        }
    }
}
