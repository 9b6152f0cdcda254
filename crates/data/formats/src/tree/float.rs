//! Floats and doubles as JSON. The infinities and NaN are strings. A NaN other than the
//! usual one also has its bits in hexadecimal, as in `"NaN:fff8000000000000"`.

use std::io::Write;

use data::{Loss, Losses, json};

use super::{Tree, is_number, non_finite_name};
use crate::DataError;

/// The bits of the quiet NaN that Java and Rust use, as an `f32` and as an `f64`.
const USUAL_SINGLE_NAN: u64 = 0x7fc0 << 16;
const USUAL_DOUBLE_NAN: u64 = 0x7ff8 << 48;

/// Whether a string stands for a float.
pub(crate) fn is_name(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity") || text.starts_with("NaN:")
}

/// Appends the JSON of a float, which has these bits.
pub(crate) fn print<F: Into<f64> + Copy + serde::Serialize>(
    value: F,
    bits: u64,
    out: &mut Vec<u8>,
) -> Result<(), DataError> {
    let written = match non_finite_name(value.into()) {
        Some("NaN") if bits != USUAL_SINGLE_NAN && bits != USUAL_DOUBLE_NAN => write!(out, "\"NaN:{bits:x}\""),
        Some(name) => write!(out, "\"{name}\""),
        None => serde_json::to_writer(out, &value).map_err(Into::into),
    };
    written.map_err(DataError::new)
}

impl Tree {
    /// The float in a number or a string. `None` if it overflows, or is an integer that would be rounded.
    pub fn as_f32(&self) -> Option<f32> {
        let single = self.float(|bits| bits.try_into().ok().map(f32::from_bits))?;
        // `origin` is `f64` if the tree was built from a Rust double. Narrowing that is a `Loss`, a change that the
        // caller can warn of or reject, unless the value stays exactly the same.
        let is_double = self.origin == Some("f64") && single.is_finite();
        Loss::Rounded.note_if(is_double && self.as_f64() != Some(single.into()));
        Some(single)
    }

    /// Like [`Self::as_f32`].
    pub fn as_f64(&self) -> Option<f64> {
        self.float(|bits| Some(f64::from_bits(bits)))
    }

    /// Parses a number, or a string with a number or a float's name. `of_bits` builds the NaN of `NaN:<hex>`. `None`
    /// for any other value, a number that overflows, an integer that would be rounded, and bits that are no NaN.
    fn float<F: std::str::FromStr + Copy + Into<f64> + std::fmt::LowerExp>(
        &self,
        of_bits: fn(u64) -> Option<F>,
    ) -> Option<F> {
        let text = self.as_number().or_else(|| self.as_str().filter(|text| is_name(text) || is_number(text)))?;
        if let Some(bits) = text.strip_prefix("NaN:") {
            return of_bits(u64::from_str_radix(bits, 16).ok()?).filter(|float| (*float).into().is_nan());
        }
        // A number with a fraction or an exponent may be rounded. `json::float` notes that as a `Loss` in a
        // thread-local set, so that the caller can warn of it or reject it.
        if text.contains(['.', 'e', 'E']) {
            return json::float(text);
        }
        // An integer must be exact, so any loss rejects it. `Losses::of` takes the notes, and the caller sees none.
        let (float, losses) = Losses::of(|| json::float(text));
        float.filter(|_| losses.is_empty())
    }
}
