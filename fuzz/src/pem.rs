//! Wraps a fuzzer's bytes in PEM, because mutating Base64 text seldom reaches new code.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::Input;

/// From this first byte on, an input of the target `stores` is made of sections: the number of a label, and a piece.
pub const IN_SECTIONS: u8 = 0xf0;

/// What a section can be.
pub const LABELS: [&str; 5] =
    ["CERTIFICATE", "PRIVATE KEY", "ENCRYPTED PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"];

/// The text of these sections.
pub fn text(mut input: Input<'_>) -> String {
    let mut text = String::new();
    while !input.is_empty() {
        let label = LABELS[usize::from(input.byte()) % LABELS.len()];
        text += &format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(input.piece()));
    }
    text
}
