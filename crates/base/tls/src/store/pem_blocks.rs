//! Rewrites the blocks of a PEM text in the strict form of RFC 7468.
//!
//! Kafka finds blocks with a regular expression. It accepts indentation, a block on one line and header lines, which
//! are common in text that has passed through YAML or a properties file.

use std::sync::LazyLock;

use regex::Regex;

use super::StoreError;

const MALFORMED: StoreError = StoreError::Malformed("PEM");

/// The start or end of a block, with its label. At most five dashes, because two markers may touch.
static MARKER: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("-{1,5}(BEGIN|END) *([A-Z0-9 ]+)-{1,5}").expect("the pattern is valid"));

/// A block whose end has not been found yet.
struct Open<'a> {
    label: &'a str,
    body_start: usize,
    /// A marker in the middle of a line may be part of a comment, so an invalid body after it is not an error.
    starts_line: bool,
}

/// The blocks whose label ends with `wanted`, with the markers and the Base64 on a line each. Other text is dropped.
/// For example, `PRIVATE KEY` also selects `RSA PRIVATE KEY`.
pub(crate) fn normalized(bytes: &[u8], wanted: &str) -> Result<String, StoreError> {
    let text = config::text::decode_pem(bytes);
    let mut blocks = String::new();
    let mut open: Option<Open<'_>> = None;
    let mut line_start = 0;
    let mut scanned = 0;

    for captures in MARKER.captures_iter(&text) {
        let marker = captures.get_match();
        let (_, [kind, label]) = captures.extract();
        // Find the start of the marker's line. Only the text since the previous marker is searched.
        let line_end = text[scanned..marker.start()].rfind(['\n', '\r']);
        line_start = line_end.map_or(line_start, |index| scanned + index + 1);
        scanned = marker.start();
        let before = &text[line_start..marker.start()];

        // Any marker ends the open block. A block that is invalid or lacks its own END is an error only if it started a
        // line. Otherwise it is dropped.
        if let Some(block) = open.take() {
            let is_end = kind == "END" && label.trim() == block.label;
            match base64_of(&text[block.body_start..marker.start()]) {
                Ok(body) if is_end => blocks.push_str(&strict(block.label, &body)),
                outcome if block.starts_line => return Err(outcome.err().unwrap_or(MALFORMED)),
                _ => {}
            }
        }

        // A line that starts with `#` is a comment.
        if kind == "BEGIN" && label.trim().ends_with(wanted) && !before.trim_start().starts_with('#') {
            open = Some(Open { label: label.trim(), body_start: marker.end(), starts_line: before.is_empty() });
        }
    }
    if open.is_some_and(|block| block.starts_line) { Err(MALFORMED) } else { Ok(blocks) }
}

/// The Base64 of a body, without white space and without header lines.
fn base64_of(body: &str) -> Result<String, StoreError> {
    // This header marks OpenSSL's legacy encryption, which is not supported.
    if body.contains("DEK-Info:") {
        return Err(StoreError::Protection);
    }
    let lines = body.trim_matches('-').split(['\n', '\r']).filter(|line| !line.contains(':'));
    let base64: String = lines.flat_map(str::split_whitespace).collect();
    let is_valid = base64.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte));
    if is_valid && !base64.is_empty() { Ok(base64) } else { Err(MALFORMED) }
}

/// Writes one block. The older labels of a certificate become the standard one.
fn strict(label: &str, base64: &str) -> String {
    let label = if matches!(label, "X509 CERTIFICATE" | "TRUSTED CERTIFICATE") { "CERTIFICATE" } else { label };
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n";

    fn normalized(bytes: &[u8]) -> Result<String, StoreError> {
        super::normalized(bytes, "CERTIFICATE")
    }

    #[test]
    fn the_forms_that_kafka_reads_give_the_same_block() {
        let forms = [
            format!("\u{feff}{BLOCK}"),
            BLOCK.lines().map(|line| format!("    {line}\r\n")).collect(),
            BLOCK.replace('\n', " "),
            BLOCK.replace('\n', "\r"),
            BLOCK.replace("QUJD", "Comment: ours\n\nQU\n JD"),
            BLOCK.replace("CERT", "X509 CERT"),
            format!("Each starts with -----BEGIN CERTIFICATE-----, see below.\n{BLOCK}"),
        ];
        for form in forms {
            assert_eq!(normalized(form.as_bytes()).as_deref(), Ok(BLOCK), "{form:?}");
        }
        let utf16: Vec<u8> = format!("\u{feff}{BLOCK}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(normalized(&utf16).as_deref(), Ok(BLOCK));
        assert_eq!(normalized(BLOCK.trim_end().repeat(2).as_bytes()), Ok(BLOCK.repeat(2)));
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_not_trusted() {
        let commented: String = BLOCK.lines().map(|line| format!("# {line}\n")).collect();
        for text in [commented, format!("#{BLOCK}")] {
            assert_eq!(normalized(text.as_bytes()).as_deref(), Ok(""), "{text}");
        }
    }

    #[test]
    fn an_incomplete_block_is_an_error() {
        for text in [BLOCK.replace("QUJD", "QU!D"), BLOCK[..34].to_owned(), format!("{}\n{BLOCK}", &BLOCK[..32])] {
            assert_eq!(normalized(text.as_bytes()), Err(MALFORMED), "{text}");
        }
    }
}
