//! Finds out from the text of a number or a time whether a conversion would round it.

use std::fmt::LowerExp;
use std::str::FromStr;

/// The number of digits after the point, without trailing zeros.
pub fn fraction(text: &str) -> usize {
    let rest = text.split_once('.').map_or("", |parts| parts.1);
    rest[..rest.bytes().take_while(u8::is_ascii_digit).count()].trim_end_matches('0').len()
}

/// The smallest scale that holds a number: 2 for `1.250`, and -2 for `3e2`. Zero has none.
pub fn scale(text: &str) -> Option<i64> {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let last = number.rfind(|digit| matches!(digit, '1'..='9'))? as i64;
    let point = number.find('.').unwrap_or(number.len()) as i64;
    // The digit just before the point has the scale 0, so a position left of the point needs 1 more.
    Some(last - point + i64::from(last < point) - i64::from(exponent.parse::<i32>().ok()?))
}

/// Whether a number has the same digits after a conversion to the float `F`. Other text fits.
pub fn fits<F: FromStr + LowerExp>(text: &str) -> bool {
    text.parse::<F>().ok().is_none_or(|float| significant(&format!("{float:e}")).eq(significant(text)))
}

/// The digits from the first to the last that is not zero, without the sign, the point and the exponent.
fn significant(text: &str) -> impl Iterator<Item = u8> {
    let number = text.split(['e', 'E']).next().unwrap_or(text);
    number.trim_matches(|digit| !matches!(digit, '1'..='9')).bytes().filter(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_is_detected() {
        assert_eq!(["1:02:03.120+01", "1:02:03", "3.000001 BC"].map(fraction), [2, 0, 6]);
        assert_eq!(["1.250", "-300", "7", "1.5E-3", "0.0"].map(scale), [Some(2), Some(-2), Some(0), Some(4), None]);
        assert_eq!(["0.10", "-1200", "NaN", "0"].map(fits::<f64>), [true; 4]);
        assert_eq!(["9007199254740993", "1e400", "1e-400"].map(fits::<f64>), [false; 3]);
    }
}
