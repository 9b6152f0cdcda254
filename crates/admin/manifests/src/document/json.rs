//! The one form of JSON that is not YAML: a character that is escaped as a surrogate pair, such as `\ud83d\udce6`.

use serde_json::Value;

/// The length of `\ud83d\udce6`.
const PAIR_BYTES: usize = 12;

/// Replaces the pairs in those documents of a file that are JSON. Any other document stays unchanged, because in YAML
/// the same text may stand outside double quotes, where it is no escape.
pub(super) fn without_surrogates(text: &str) -> String {
    let mut documents = Vec::new();
    for document in text.split("\n---") {
        let has_pair = document.contains("\\ud") || document.contains("\\uD");
        documents.push(if has_pair && is_json(document) { replace_pairs(document) } else { document.to_owned() });
    }
    documents.join("\n---")
}

/// Whether a document, without its `---` and its comment lines, is valid JSON.
fn is_json(document: &str) -> bool {
    // No line of JSON starts with `#`, which Helm prints before a document.
    let lines = document.trim_start_matches('-').lines().filter(|line| !line.starts_with('#'));
    serde_json::from_str::<Value>(&lines.collect::<Vec<_>>().join("\n")).is_ok()
}

/// Replaces each surrogate pair with YAML's escape for the same character, `\U` and eight hexadecimal digits.
/// The caller parses JSON documents with the YAML parser too.
fn replace_pairs(mut rest: &str) -> String {
    let mut replaced = String::new();
    while let Some(start) = rest.find('\\') {
        replaced += &rest[..start];
        rest = &rest[start..];
        if let Some(character) = pair(rest) {
            replaced += &format!("\\U{:08x}", u32::from(character));
            rest = &rest[PAIR_BYTES..];
        } else {
            // Both characters of an escaped backslash are copied, so that the second is not taken for an escape.
            let length = if rest.starts_with("\\\\") { 2 } else { 1 };
            replaced += &rest[..length];
            rest = &rest[length..];
        }
    }
    replaced + rest
}

/// The character of a pair at the start of the text.
fn pair(text: &str) -> Option<char> {
    // One escape, such as `\ud83d`, has six bytes.
    let unit = |start: usize| u16::from_str_radix(text.get(start..start + 6)?.strip_prefix("\\u")?, 16).ok();
    let character = char::decode_utf16([unit(0)?, unit(6)?]).next()?.ok()?;
    // Two ordinary escapes in a row decode too, but are no pair.
    (character.len_utf16() == 2).then_some(character)
}
