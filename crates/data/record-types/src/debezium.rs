//! What tables and SQL both need to know of Debezium's change events.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use formats::wire::Guid;
use md5::{Digest, Md5};

use crate::scanner;

/// The default of `unavailable.value.placeholder`.
pub const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// The JSON texts of `op`, the kind of change, and of `after`, the new row, if the text is a change event.
/// That is a strict JSON object with `op`, and with an object in `source`. A missing `after` is `null`.
pub fn members(text: &str) -> Option<(&str, &str)> {
    let mut scanner = scanner(text);
    let mut operation = None;
    let mut after = "null";
    let mut has_source = false;

    // `open` consumes the opening brace, and `more` a comma or the closing brace. Both take the closing character, and
    // return whether a member follows. `skip` returns the text of a value, and `finish` rejects trailing text.
    let mut has_more = scanner.peek() == Some(b'{') && scanner.open(b'}').ok()?;
    while has_more {
        let name = scanner.name().ok()?;
        let value = scanner.skip().ok()?;
        match &*name {
            "op" => operation = Some(value),
            "after" => after = value,
            "source" => has_source = value.starts_with('{'),
            _ => {}
        }
        has_more = scanner.more(b'}').ok()?;
    }
    scanner.finish().ok()?;
    Some((operation.filter(|_| has_source)?, after))
}

/// The text that stands for an unchanged TOAST value, and its other forms: base64, hex, the JSON of an hstore, and the
/// UUID in an array of UUIDs.
/// TOAST is PostgreSQL's storage for large values, which its log omits if an update has not changed them.
pub fn placeholder_forms(text: &str) -> [String; 5] {
    // The UUID is the name-based one of the text: its MD5, with the bits of version 3 and of the variant.
    let mut uuid: [u8; 16] = Md5::digest(text).into();
    uuid[6] = uuid[6] & 0x0f | 0x30;
    uuid[8] = uuid[8] & 0x3f | 0x80;
    let hex = data_encoding::HEXLOWER.encode(text.as_bytes());
    let hstore = serde_json::json!({text: text}).to_string();
    [text.to_owned(), STANDARD.encode(text), hex, hstore, Guid(uuid).to_string()]
}
