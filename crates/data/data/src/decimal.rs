//! Decimal numbers of any precision.

use std::fmt::{self, Display, Formatter};
use std::str::FromStr;

use bytes::Bytes;
use num_bigint::BigInt;

use crate::{Error, Result};

/// The most digits that a decimal may have, and the largest scale. PostgreSQL's `numeric` has at most 147,455 digits.
const MAX_DIGITS: u32 = 150_000;

/// The number `unscaled × 10^-scale`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decimal {
    unscaled: Bytes,
    scale: i32,
}

impl Decimal {
    /// A decimal from its unscaled value in big-endian two's complement.
    pub fn from_bytes(unscaled: Bytes, scale: i32) -> Result<Decimal> {
        // A byte holds more than two digits, so half as many bytes are enough for `MAX_DIGITS` digits.
        if unscaled.is_empty() || unscaled.len() > MAX_DIGITS as usize / 2 || scale.unsigned_abs() > MAX_DIGITS {
            return Err(Error::data(format!("a decimal needs 1 to {MAX_DIGITS} digits and a scale of at most that")));
        }
        Ok(Decimal { unscaled, scale })
    }

    fn from_big(unscaled: &BigInt, scale: i32) -> Result<Decimal> {
        Decimal::from_bytes(unscaled.to_signed_bytes_be().into(), scale)
    }

    /// The unscaled value in big-endian two's complement.
    pub fn unscaled(&self) -> &Bytes {
        &self.unscaled
    }

    /// The number of digits after the point.
    pub fn scale(&self) -> i32 {
        self.scale
    }

    /// The same number with another scale. It fails if digits would be lost.
    pub fn with_scale(&self, scale: i32) -> Result<Decimal> {
        if scale == self.scale {
            return Ok(self.clone());
        }
        let lossy = || Error::data(format!("{self} does not fit a decimal with the scale {scale}"));
        // The check comes first because it bounds the size of the power of ten below.
        if scale.unsigned_abs() > MAX_DIGITS {
            return Err(lossy());
        }

        let unscaled = self.big();
        let factor = BigInt::from(10).pow(scale.abs_diff(self.scale));
        match scale > self.scale {
            true => Decimal::from_big(&(unscaled * factor), scale),
            false if &unscaled % &factor == BigInt::ZERO => Decimal::from_big(&(unscaled / factor), scale),
            false => Err(lossy()),
        }
    }

    /// Like [`Self::with_scale`]. It also fails if the result has more than `precision` digits.
    pub fn fit(&self, precision: u32, scale: i32) -> Result<Decimal> {
        let decimal = self.with_scale(scale)?;
        let limit = precision as usize;
        // A byte adds fewer than 2.5 digits, so a short value fits without the cost of printing it to count them.
        if decimal.unscaled.len() * 5 > limit * 2 && decimal.big().magnitude().to_string().len() > limit {
            return Err(Error::data(format!("the number does not fit a decimal with the precision {precision}")));
        }
        Ok(decimal)
    }

    /// The nearest double.
    pub fn to_f64(&self) -> f64 {
        format!("{}e{}", self.big(), -self.scale).parse().unwrap_or(f64::NAN)
    }

    /// Java's `BigDecimal.toString()`, which has an exponent if the scale is negative or the number is tiny.
    pub fn to_java_string(&self) -> String {
        let unscaled = self.big().to_string();
        let (sign, digits) = unscaled.split_at(usize::from(unscaled.starts_with('-')));
        // The exponent of scientific notation, which has one digit before the point. Java prints it below -6.
        let exponent = digits.len() as i64 - 1 - i64::from(self.scale);
        match digits.split_at(1) {
            _ if self.scale >= 0 && exponent >= -6 => self.to_string(),
            (first, "") => format!("{sign}{first}E{exponent:+}"),
            (first, rest) => format!("{sign}{first}.{rest}E{exponent:+}"),
        }
    }

    fn big(&self) -> BigInt {
        BigInt::from_signed_bytes_be(&self.unscaled)
    }
}

/// Reads `-12.50` or `1.25E+3`. The scale is that of the text.
impl FromStr for Decimal {
    type Err = Error;

    fn from_str(text: &str) -> Result<Decimal> {
        let invalid =
            || Error::data(format!("`{}` is not a decimal number", text.chars().take(40).collect::<String>()));
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let digits = whole.strip_prefix(['-', '+']).unwrap_or(whole).bytes().chain(fraction.bytes());
        if number.len() > MAX_DIGITS as usize || !digits.into_iter().all(|digit| digit.is_ascii_digit()) {
            return Err(invalid());
        }

        let exponent: i32 = exponent.parse().map_err(|_| invalid())?;
        let unscaled: BigInt = [whole, fraction].concat().parse().map_err(|_| invalid())?;
        Decimal::from_big(&unscaled, (fraction.len() as i32).saturating_sub(exponent))
    }
}

/// The number without an exponent.
impl Display for Decimal {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let mut text = Vec::new();
        write_plain(&self.unscaled, self.scale, &mut text);
        out.write_str(&String::from_utf8_lossy(&text))
    }
}

/// Appends the number with this unscaled value, without an exponent.
pub fn write_plain(unscaled: &[u8], scale: i32, out: &mut Vec<u8>) {
    let mut buffer = itoa::Buffer::new();
    // A value of up to 8 bytes fits an `i64`, which prints without allocating.
    let text: &str = if unscaled.len() <= 8 {
        // A negative value starts from all one bits, which extends its sign.
        let sign = if unscaled.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
        buffer.format(unscaled.iter().fold(sign, |value: i64, byte| value << 8 | i64::from(*byte)))
    } else {
        &BigInt::from_signed_bytes_be(unscaled).to_string()
    };

    let digits = text.trim_start_matches('-').as_bytes();
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale.max(0) as usize));
    if text.starts_with('-') {
        out.push(b'-');
    }
    out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    if scale > 0 {
        out.push(b'.');
    }
    // Zeros fill the gap between the point and the fraction, or follow the digits if the scale is negative. The number
    // 0 gets no trailing zeros.
    if scale > 0 || text != "0" {
        out.resize(out.len() + scale.unsigned_abs() as usize - fraction.len(), b'0');
    }
    out.extend_from_slice(fraction);
}

/// The sign, the digits without leading zeros, and the power of ten by which they are multiplied.
/// `None` if the exponent is not an `i32`. The digits are not validated.
pub fn parts(number: &str) -> Option<(&'static str, String, i64)> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
    Some(match format!("{whole}{fraction}").trim_start_matches(['-', '0']) {
        "" => ("", "0".to_owned(), exponent),
        unscaled => (if whole.starts_with('-') { "-" } else { "" }, unscaled.to_owned(), exponent),
    })
}

/// The digits of a number without leading and trailing zeros. They are empty for 0.
fn significant(number: &str) -> Option<String> {
    parts(number).map(|(_, digits, _)| digits.trim_end_matches('0').to_owned())
}

/// Whether two numbers have the same significant digits.
pub fn has_same_digits(number: &str, other: &str) -> bool {
    number == other || significant(number) == significant(other)
}

/// Whether `number` has a fraction of at most `places` digits, apart from trailing zeros.
fn is_amount(number: &str, places: usize) -> bool {
    parts(number).is_some_and(|(_, digits, exponent)| {
        let zeros = digits.len() - digits.trim_end_matches('0').len();
        exponent < 0 && -exponent <= (places + zeros) as i64
    })
}

/// Whether `text` is exactly what `serde_json` prints for `double`.
/// Most long numbers are the shortest text of a double, which is the quickest to print.
fn is_shortest(text: &str, double: f64) -> bool {
    let mut shortest = [0; 32];
    serde_json::to_writer(&mut shortest[..], &double).is_ok()
        // The buffer is still zeroed after the printed text, so a 0 shows that `text` is all of it.
        && shortest.strip_prefix(text.as_bytes()).is_some_and(|rest| rest.first() == Some(&0))
}

/// Whether JSON gets other digits for `double` than those of `text`, which passes [`keeps_digits`].
#[inline]
pub(crate) fn is_printed_differently(text: &str, double: f64) -> bool {
    // A double keeps any 15 digits (`f64::DIGITS`). The extra character is the decimal point.
    text.len() > f64::DIGITS as usize + 1
        && !is_shortest(text, double)
        && !has_same_digits(text, &crate::java_float(double))
}

/// Like [`keeps_digits`], for a number without a declared type that `print` will write again. Printers differ on a
/// double that is halfway between two shortest texts, such as 80046999920793.125.
#[inline]
pub fn keeps_digits_with(text: &str, double: f64, print: impl FnOnce(f64) -> String) -> bool {
    // A double that is halfway between two amounts has at most 9 decimal places, so it is a multiple of 2^-9.
    let may_be_halfway = text.len() > f64::DIGITS as usize && (double * 512.0).fract() == 0.0;
    // An amount is a number with 1 to 8 decimal places: one place for each byte of the float.
    keeps_digits(text, double)
        && (!may_be_halfway || !is_amount(text, size_of::<f64>()) || has_same_digits(text, &print(double)))
}

/// Whether `float`, which is the nearest to the JSON number `text`, keeps its digits. That holds if the text is the
/// float printed with at most 17 digits, as by C's `%.17g`, or is its exact value as an integer.
///
/// An amount, which has 1 to 8 decimal places (4 for an `f32`), must be a shortest text of the float. So
/// 80046999920793.59 fails, because it would be printed as 80046999920793.6.
pub fn keeps_digits<F: Copy + Into<f64> + fmt::LowerExp>(text: &str, float: F) -> bool {
    // A text of at most 15 characters (7 for an `f32`) without an exponent always survives. `| 0x20` ignores case.
    if text.len() < 2 * size_of::<F>() && !text.bytes().any(|byte| byte | 0x20 == b'e') {
        return true;
    }

    let wide: f64 = float.into();
    if is_shortest(text, wide) {
        return true;
    }

    let Some(digits) = significant(text).filter(|_| wide.is_finite()) else { return false };
    let is_same = |printed: String| significant(&printed).is_some_and(|printed_digits| printed_digits == digits);
    match digits.len() {
        // The text is zero, which every float holds.
        0 => true,
        // The text passes if it has the digits of the float's shortest text. Otherwise it must equal the float rounded
        // to `count` digits. An amount (at most one decimal place for each byte of the float) needs more than that: it
        // must be as short as the shortest text, or be the shortest text of the same value as an `f64`.
        count @ ..=17 => significant(&format!("{float:e}")).is_some_and(|shortest| {
            shortest == digits
                || is_same(format!("{float:.*e}", count - 1))
                    && (count == shortest.len() || !is_amount(text, size_of::<F>()) || is_same(format!("{wide:e}")))
        }),
        // Beyond 17 digits, only the float's exact integer value counts.
        _ => format!("{wide:.0}") == text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decimal(text: &str) -> Decimal {
        text.parse().unwrap()
    }

    #[test]
    fn text_bytes_and_scales_agree() {
        assert_eq!((&decimal("1.28").unscaled()[..], decimal("1.28").scale()), (&[0, 128][..], 2));
        let printed = ["-0.050", "12", "1.5E+3", ".5", "-12.34"].map(|text| decimal(text).to_string());
        assert_eq!(printed, ["-0.050", "12", "1500", "0.5", "-12.34"]);
        assert_eq!(decimal("1.50").with_scale(1), Ok(decimal("1.5")));
        assert!(decimal("1.55").with_scale(1).is_err());
        for invalid in ["", "-", "1_0", "1.-5", "1e999999999", "NaN"] {
            assert!(invalid.parse::<Decimal>().is_err(), "{invalid}");
        }
    }
}
