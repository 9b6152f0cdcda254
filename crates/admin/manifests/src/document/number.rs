//! Whole numbers in the forms that tools print. Helm reads numbers as doubles, and prints 604800000 as `6.048e+08`.

/// A double keeps every number with this many significant digits.
const EXACT_DIGITS: usize = 15;
/// Limits the zeros that an exponent appends. Text with a larger exponent is not taken for a number.
const MAX_EXPONENT: usize = 40;

/// A number has so many digits that a tool has probably rounded it.
#[derive(Debug, PartialEq)]
pub(super) struct Rounded;

/// The digits of a whole number such as `3`, `3.0`, `1_000` or `6.048e+08`. Other text gives `None`.
pub(super) fn whole(text: &str) -> Result<Option<String>, Rounded> {
    let (sign, unsigned) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let mut digits = integer.replace('_', "") + fraction;

    // A negative exponent does not parse as `usize`, so such text gives `None`.
    let exponent = exponent.parse::<usize>().ok().filter(|exponent| *exponent <= MAX_EXPONENT);
    // The exponent first moves the fraction before the point, and the rest of it appends zeros. If it is too small for
    // that, the number is not whole.
    let zeros = exponent.and_then(|exponent| exponent.checked_sub(fraction.len()));
    let is_number = integer.starts_with(|letter: char| letter.is_ascii_digit())
        && digits.bytes().all(|digit| digit.is_ascii_digit());
    let Some(zeros) = zeros.filter(|_| is_number) else { return Ok(None) };
    // A number with a fraction has probably been printed from a double, and may have lost its last digits if it has
    // more than a double keeps for certain. Digits without a fraction are taken as they are.
    if !fraction.is_empty() && digits.trim_start_matches('0').len() > EXACT_DIGITS {
        return Err(Rounded);
    }

    digits += &"0".repeat(zeros);
    Ok(Some(match digits.trim_start_matches('0') {
        "" => "0".to_owned(),
        digits => format!("{sign}{digits}"),
    }))
}

/// Whether the text has the form in which Go prints a large double: one digit, a fraction, and `e+` with two digits.
pub(super) fn is_from_helm(text: &str) -> bool {
    let Some((mantissa, exponent)) = text.trim_start_matches('-').split_once("e+") else { return false };
    exponent.len() == 2 && mantissa.split('.').next().is_some_and(|integer| integer.len() == 1)
}
