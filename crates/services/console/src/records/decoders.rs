//! The decoders that a user can choose for keys and values.

use formats::Codec;

use super::binary_json::{self, Syntax, signed, unsigned};
use super::decode::{MAX_JSON_BYTES, Origin};
use super::row::hex;

/// The name in a URL, the label, and the decoder.
pub(super) static DECODERS: [(&str, &str, Choice); 10] = [
    ("", "Automatic", Choice::Automatic),
    ("text", "Text", Choice::Plain),
    ("hex", "Hex", Choice::Scalar("hex", |bytes| Some(hex(bytes)))),
    ("int", "Integer", Choice::Scalar("integer", |bytes| Some(signed(integer(bytes)?).to_string()))),
    ("uint", "Integer, unsigned", Choice::Scalar("integer", |bytes| Some(unsigned(integer(bytes)?).to_string()))),
    ("int-le", "Integer, little-endian", Choice::Scalar("integer", little_endian)),
    ("float", "Float or double", Choice::Scalar("float", float)),
    ("uuid", "UUID", Choice::Scalar("UUID", uuid)),
    ("msgpack", "MessagePack", Choice::Binary("MessagePack", Syntax::MessagePack)),
    ("cbor", "CBOR", Choice::Binary("CBOR", Syntax::Cbor)),
];

#[derive(Clone, Default)]
pub(super) enum Choice {
    /// The Schema Registry's wire format where the bytes have it.
    #[default]
    Automatic,
    /// No decoding.
    Plain,
    /// The bytes are already decoded, and their masked fields are hidden. This replaces the user's choice.
    Masked,
    /// A decoder that gives plain text, with its name. The function returns `None` if the bytes do not fit.
    Scalar(&'static str, fn(&[u8]) -> Option<String>),
    /// A decoder of a binary form of JSON, with its name.
    Binary(&'static str, Syntax),
    /// A decoder of one Protobuf message type.
    Protobuf(Codec),
}

impl Choice {
    /// Appends the decoded `bytes` to `out`. The `Origin` has the decoder's name for display, and says whether the
    /// output is plain text or JSON. An error says why the bytes do not fit. Returns `None` for `Automatic` and
    /// `Plain`, which have no decoder of their own.
    pub(super) fn decode(&self, bytes: &[u8], out: &mut Vec<u8>) -> Option<Result<Origin, String>> {
        Some(match self {
            Choice::Automatic | Choice::Plain => return None,
            Choice::Masked => super::masking::decode(bytes, out),
            Choice::Scalar(name, read) => {
                let text = read(bytes).ok_or_else(|| format!("these {} bytes are no {name}", bytes.len()));
                text.map(|text| out.extend(text.as_bytes())).map(|()| Origin::Text(name))
            }
            Choice::Binary(name, syntax) => binary_json::print(*syntax, bytes, MAX_JSON_BYTES, out)
                .map(|()| Origin::Json(name))
                .map_err(|reason| format!("as {name}, {reason}")),
            Choice::Protobuf(codec) => codec
                .decode_json_within(bytes, MAX_JSON_BYTES, out)
                .map(|()| Origin::Json("Protobuf"))
                .map_err(|error| error.to_string()),
        })
    }
}

/// The bytes, if they have the size of an integer.
fn integer(bytes: &[u8]) -> Option<&[u8]> {
    matches!(bytes.len(), 1 | 2 | 4 | 8).then_some(bytes)
}

fn little_endian(bytes: &[u8]) -> Option<String> {
    Some(signed(&Vec::from_iter(integer(bytes)?.iter().rev().copied())).to_string())
}

/// A big-endian float of 4 or 8 bytes.
fn float(bytes: &[u8]) -> Option<String> {
    let single = bytes.try_into().map(|bytes| format!("{:?}", f32::from_be_bytes(bytes)));
    single.or_else(|_| bytes.try_into().map(|bytes| format!("{:?}", f64::from_be_bytes(bytes)))).ok()
}

/// 16 bytes, or the text that Kafka's `UUIDSerializer` writes.
fn uuid(bytes: &[u8]) -> Option<String> {
    match bytes.len() {
        16 => Some([0..4, 4..6, 6..8, 8..10, 10..16].map(|part| hex(&bytes[part]).replace(' ', "")).join("-")),
        36 if bytes.iter().all(|byte| byte.is_ascii_hexdigit() || *byte == b'-') => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        _ => None,
    }
}
