//! Finds the numbers of JSON input that a `serde_json::Value` has rounded, or that a float has turned into zero.

use std::ops::Range;

use data::decimal::{has_same_digits, keeps_digits_with, parts};
use data::json::{Scanner, Syntax};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CodecError, round_trip};

/// An `f64` keeps the digits of a shorter number.
const LONG_NUMBER_BYTES: usize = 16;
/// An `f64` is written with at most this many digits.
const MAX_FLOAT_DIGITS: usize = 17;
/// A `serde_json::Value` keeps both. A float keeps neither, and a 64-bit integer only one.
const PROBE_INTEGERS: [&str; 2] = ["18446744073709551557", "-9223372036854775783"];
/// An `f32` holds this small number.
const PROBE_FRACTION: &str = "1e-30";

/// The exact value of an `f64` has at most this many significant digits.
const MAX_EXACT_DIGITS: usize = 767;
/// A long number with so few decimal places is more likely an amount of money than a float.
const AMOUNT_PLACES: i64 = 2;

/// The position of a number, and the nearest float.
type Number = (Range<usize>, f64);

/// Fails if decoding `json` into `value` has silently changed a number: a tiny one has become zero, or a long one was
/// rounded in a `serde_json::Value`. A field of a float type may round, because its type asks for that.
///
/// A number is *long* if it fits neither a 64-bit integer nor an `f64`, and *tiny* if it becomes zero in an `f32`.
pub(super) fn check<T: Serialize + DeserializeOwned>(json: &[u8], value: &T) -> Result<(), CodecError> {
    // Most records have no number that could be affected, and need no scan.
    if !has_long_digit_run(json) && !has_negative_exponent(json) {
        return Ok(());
    }
    let text = String::from_utf8_lossy(json);
    let (mut long, tiny) = long_and_tiny_numbers(&text);
    if long.is_empty() && tiny.is_empty() {
        return Ok(());
    }
    // The floats that the decoded value holds, by their bits: `untyped` has those in a `serde_json::Value`, and
    // `wrapped` those whose type a wrapper hides. Zeros are only counted.
    let floats = round_trip::floats(value);

    // The text is decoded again with `PROBE_FRACTION` in place of each tiny number. If that gives fewer zeros, a tiny
    // number was lost. If that text cannot be decoded, the loss is assumed.
    if let Some((at, _)) = tiny.first()
        && floats.zeros > 0
        && probe::<T>(&text, &tiny, PROBE_FRACTION).is_none_or(|other| round_trip::floats(&other).zeros < floats.zeros)
    {
        return Err(CodecError::invalid(format!(
            "a number at or after byte {} is too small for its type and would become 0; read it as `Box<RawValue>`",
            at.start
        )));
    }

    // A long number whose float is in a `serde_json::Value` was rounded there.
    let untyped = long.iter().find(|(_, float)| floats.untyped.contains(&float.to_bits())).cloned();
    // A wrapper, such as an untagged enum, hides whether the type is a float or a `serde_json::Value`. So each probe
    // integer is decoded in place of the wrapped numbers and written again. Only a `serde_json::Value` keeps both.
    long.retain(|(_, float)| floats.wrapped.contains(&float.to_bits()));
    let keeps_probe = |integer: &str| {
        let written = probe::<T>(&text, &long, integer).and_then(|other| serde_json::to_string(&other).ok());
        written.is_some_and(|written| written.contains(integer))
    };
    match untyped.as_ref().or_else(|| long.first().filter(|_| PROBE_INTEGERS.into_iter().all(keeps_probe))) {
        Some((at, _)) => Err(CodecError::invalid(format!(
            "`serde_json::Value` would round the number at byte {}; read it as `i128` or `Box<RawValue>` to keep \
             it, or as `f64` to round it",
            at.start
        ))),
        None => Ok(()),
    }
}

/// Reads `text` with `replacement` for each of `numbers`. The result shows which types receive them.
fn probe<T: DeserializeOwned>(text: &str, numbers: &[Number], replacement: &str) -> Option<T> {
    let mut changed = String::new();
    let mut copied = 0;
    for (at, _) in numbers {
        changed.extend([&text[copied..at.start], replacement]);
        copied = at.end;
    }
    serde_json::from_str(&(changed + &text[copied..])).ok()
}

/// Whether a digit is followed by `e-` or `E-`. Setting the bit 0x20 turns a letter into lower case.
/// It has no branches, so that the compiler can vectorize it.
fn has_negative_exponent(json: &[u8]) -> bool {
    let from = |start: usize| json.get(start..).unwrap_or_default();
    json.iter().zip(from(1)).zip(from(2)).fold(false, |found, ((digit, letter), sign)| {
        found | (digit.is_ascii_digit() & (*letter | 0x20 == b'e') & (*sign == b'-'))
    })
}

/// Whether `LONG_NUMBER_BYTES` digits or points follow each other. Such a run includes a position that is a multiple of
/// that length, so only those positions are tested, and most bytes are never read.
fn has_long_digit_run(json: &[u8]) -> bool {
    let is_digit = |byte: &&u8| matches!(**byte, b'0'..=b'9' | b'.');
    (0..json.len()).step_by(LONG_NUMBER_BYTES).any(|at| {
        let after = json[at..].iter().take_while(is_digit).count();
        after > 0 && after + json[..at].iter().rev().take_while(is_digit).count() >= LONG_NUMBER_BYTES
    })
}

/// Returns the numbers that fit neither a 64-bit integer nor an `f64`, and those that become zero in an `f32`.
fn long_and_tiny_numbers(text: &str) -> (Vec<Number>, Vec<Number>) {
    let mut at = 0;
    let mut long = Vec::new();
    let mut tiny = Vec::new();
    // Strings are tokens too, so that the digits inside them are skipped.
    while let Some(gap) = text[at..].bytes().position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9')) {
        at += gap;
        // Only a string or a number is read here, so the depth limit is 0.
        let Ok(token) = Scanner::new(&text[at..], Syntax::Lenient, 0).skip() else { break };
        if !token.starts_with('"')
            && (token.len() >= LONG_NUMBER_BYTES || token.contains(['e', 'E']))
            && token.parse::<i64>().is_err()
            && token.parse::<u64>().is_err()
            && let Ok(float) = token.parse::<f64>()
        {
            // Nothing is lost if the float is written with the same digits again, or if the number is only a longer
            // printout of that float.
            let is_kept = keeps_digits_with(token, float, |number| serde_json::Value::from(number).to_string())
                || is_printed_float(token, float);
            if !is_kept || is_long_integer(token) {
                long.push((at..at + token.len(), float));
            }
            // The number has a digit other than 0 before its exponent.
            let is_nonzero =
                token.trim_start_matches(['-', '0', '.']).starts_with(|character: char| character.is_ascii_digit());
            if is_nonzero && float as f32 == 0.0 {
                tiny.push((at..at + token.len(), float));
            }
        }
        at += token.len();
    }
    (long, tiny)
}

/// Whether a JSON number is what a program prints for `float` with that many digits, as with C's `%.17g` or `%.20f`.
/// Integers and numbers with one or two decimal places do not count, unless further zeros are the float's own digits.
#[doc(hidden)]
pub fn is_printed_float(number: &str, float: f64) -> bool {
    // The number is `digits` times ten to the power of `exponent`.
    let Some((_, digits, exponent)) = parts(number).filter(|_| float.is_finite()) else { return false };
    // The significant digits and the decimal places, both without trailing zeros.
    let count = digits.trim_end_matches('0').len();
    let places = -exponent - (digits.len() - count) as i64;
    let is_amount = places <= AMOUNT_PLACES && !number.contains(['e', 'E']);
    // An amount counts only if it is padded with zeros beyond its two places, and these must match the float too.
    let count = if is_amount { digits.len() } else { count };
    // The precision in the format is the number of digits after the first one.
    (!is_amount || -exponent > AMOUNT_PLACES)
        && (1..=MAX_EXACT_DIGITS).contains(&count)
        && has_same_digits(number, &format!("{float:.*e}", count - 1))
}

/// Such an integer is written with other digits even if a float holds it exactly.
fn is_long_integer(number: &str) -> bool {
    !number.contains('.')
        && parts(number).is_some_and(|(_, digits, _)| digits.trim_end_matches('0').len() > MAX_FLOAT_DIGITS)
}
