//! Finds the numbers of JSON input that a `serde_json::Value` has rounded.

use data::decimal::{keeps_digits, parts};
use data::json::{Scanner, Syntax};
use serde::Serialize;

use super::{CodecError, round_trip};

/// An `f64` keeps the digits of a shorter number.
const LONG_NUMBER_BYTES: usize = 16;
/// An `f64` is written with at most this many digits.
const MAX_FLOAT_DIGITS: usize = 17;

/// Fails if `value`, which was read from `json`, has a rounded number in a place whose type is not a float.
pub(super) fn check<T: Serialize>(json: &[u8], value: &T) -> Result<(), CodecError> {
    let rounded = if has_long_digit_run(json) { too_long_for_floats(json) } else { Vec::new() };
    if rounded.is_empty() {
        return Ok(());
    }
    let untyped = round_trip::untyped_floats(value);
    match rounded.iter().find(|(_, float)| untyped.contains(&float.to_bits())) {
        Some((at, _)) => Err(CodecError::invalid(format!(
            "`serde_json::Value` would round the number at byte {at}; read it as `i128` or `Box<RawValue>` to keep \
             it, or as `f64` to round it"
        ))),
        None => Ok(()),
    }
}

/// Reads few of the bytes of most records.
fn has_long_digit_run(json: &[u8]) -> bool {
    let is_digit = |byte: &&u8| matches!(**byte, b'0'..=b'9' | b'.');
    (0..json.len()).step_by(LONG_NUMBER_BYTES).any(|at| {
        let after = json[at..].iter().take_while(is_digit).count();
        after > 0 && after + json[..at].iter().rev().take_while(is_digit).count() >= LONG_NUMBER_BYTES
    })
}

/// Returns the position and the nearest float of each number that fits neither a 64-bit integer nor a float.
fn too_long_for_floats(json: &[u8]) -> Vec<(usize, f64)> {
    let (text, mut at, mut found) = (String::from_utf8_lossy(json), 0, Vec::new());
    while let Some(gap) = text[at..].bytes().position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9')) {
        at += gap;
        let Ok(token) = Scanner::new(&text[at..], Syntax::Lenient, 0).skip() else { break };
        if token.len() >= LONG_NUMBER_BYTES
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err()
            && let Ok(float) = token.parse::<f64>()
            && (!keeps_digits(token, float) || is_long_integer(token))
        {
            found.push((at, float));
        }
        at += token.len();
    }
    found
}

/// Such an integer is written with other digits even if a float holds it exactly.
fn is_long_integer(number: &str) -> bool {
    !number.contains('.') && parts(number).is_some_and(|(_, it, _)| it.trim_end_matches('0').len() > MAX_FLOAT_DIGITS)
}
