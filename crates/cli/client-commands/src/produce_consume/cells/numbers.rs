//! Numbers as programs write them into the cells of a CSV file. They keep their digits, and one with two meanings is
//! an error.

use super::Notation;

const GROUP_SEPARATORS: [char; 7] = [',', '.', ' ', '\u{a0}', '\u{202f}', '\'', '’'];
/// Spreadsheets show a longer integer rounded, as in 1.23457E+15, and save what they show.
const MAX_SPREADSHEET_DIGITS: usize = 11;
/// R and pandas write `1e+05`. A double keeps every digit up to this number of digits.
const MAX_DOUBLE_DIGITS: usize = 15;
/// From here on, a double cannot hold every integer.
const FIRST_ROUNDED: i128 = 1 << 53;
const AMBIGUOUS: &str = "is ambiguous, because its mark may separate thousands; add --decimal-comma or --decimal-point";

pub(super) struct Number<'a> {
    is_negative: bool,
    /// The digits before the decimal mark, without leading zeros.
    whole: std::borrow::Cow<'a, str>,
    fraction: &'a str,
    exponent: i32,
    /// The exponent as it was written, with its letter.
    suffix: &'a str,
    /// True if it is written as JSON writes it.
    pub(super) is_json: bool,
    /// True for `25.000` if no flag declares the decimal mark. `to_json` takes it for 25, and `to_integer` rejects it.
    may_be_thousands: bool,
}

impl<'a> Number<'a> {
    /// Parses a cell. `notation` has the flags `--decimal-comma` and `--decimal-point`, and says whether semicolons
    /// separate the file's cells. The error is a predicate such as "is not a number", for a sentence about the cell.
    pub(super) fn parse(text: &'a str, notation: &Notation) -> Result<Number<'a>, String> {
        let invalid = || {
            let has_other_marks = text.contains(',') || text.matches('.').count() > 1;
            let may_have_comma = has_other_marks && !notation.decimal_comma && !notation.decimal_point;
            let advice = match text.contains(['%', '$', '€', '£', '¥']) {
                true => "; save the column without its currency or percent sign",
                false if may_have_comma && !text.contains(char::is_alphabetic) => {
                    "; for a decimal comma, add --decimal-comma"
                }
                false => "",
            };
            let mark = if notation.decimal_comma { " with a decimal comma" } else { "" };
            format!("is not a number{mark}{advice}")
        };
        // Split the text into sign, whole part, fraction and exponent. The third sign is Unicode's minus.
        let unsigned = text.strip_prefix(['-', '+', '−']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) =
            mantissa.split_once(if notation.decimal_comma { ',' } else { '.' }).unwrap_or((mantissa, ""));
        if !is_digits(fraction) || (whole.is_empty() && fraction.is_empty()) {
            return Err(invalid());
        }

        // Unless a flag declares the decimal mark, a mark before exactly three digits may separate thousands. `1,234`
        // is always rejected. `1.234` is rejected here only in a file with semicolons, where the comma is often the
        // decimal mark.
        let is_mark_declared = notation.decimal_comma || notation.decimal_point;
        let has_only_digits = is_digits(whole);
        let are_groups = |(first, last)| !is_mark_declared && is_group(last) && starts_groups(first);
        let may_be_thousands = are_groups((whole, fraction));
        if (may_be_thousands && notation.has_semicolons)
            || (!has_only_digits && mantissa.split_once(',').is_some_and(are_groups))
        {
            return Err(AMBIGUOUS.to_owned());
        }

        // JSON allows no separators, leading zeros or plus sign, and a fraction only with a point and at least one
        // digit.
        let is_json = has_only_digits
            && matches!(whole.as_bytes(), [b'0'] | [b'1'..=b'9', ..])
            && (text.len() == unsigned.len() || text.starts_with('-'))
            && (mantissa.len() == whole.len() || !(fraction.is_empty() || notation.decimal_comma));

        let whole = match has_only_digits {
            true => whole.trim_start_matches('0').into(),
            false => without_groups(whole).ok_or_else(invalid)?.into(),
        };
        // With an exponent, as in `1.234e5`, the point can only be the decimal mark, so `may_be_thousands` is cleared.
        Ok(Number {
            is_negative: text.starts_with(['-', '−']),
            whole,
            fraction,
            exponent: exponent.parse().map_err(|_| invalid())?,
            suffix: &unsigned[mantissa.len()..],
            is_json,
            may_be_thousands: may_be_thousands && mantissa.len() == unsigned.len(),
        })
    }

    /// Whether it has neither a fraction nor an exponent.
    pub(super) fn is_whole(&self) -> bool {
        self.fraction.is_empty() && self.suffix.is_empty()
    }

    pub(super) fn to_json(&self) -> String {
        let sign = if self.is_negative { "-" } else { "" };
        let whole = if self.whole.is_empty() { "0" } else { &self.whole };
        let point = if self.fraction.is_empty() { "" } else { "." };
        [sign, whole, point, self.fraction, self.suffix].concat()
    }

    /// The exact integer. It fails for a fraction, and for a number that the program which wrote it may have rounded.
    pub(super) fn to_integer(&self) -> Result<i128, String> {
        const TOO_LARGE: &str = "is too large for an integer";
        if self.may_be_thousands {
            return Err(AMBIGUOUS.to_owned());
        }
        // The value is `unscaled` times ten to the power of `zeros`, which is negative if digits remain after the
        // decimal mark.
        let fraction = self.fraction.trim_end_matches('0');
        let mut digits = self.whole.bytes().chain(fraction.bytes());
        let unscaled = digits.try_fold(0_i128, |sum, digit| sum.checked_mul(10)?.checked_add((digit - b'0').into()));
        let unscaled = unscaled.ok_or(TOO_LARGE)?;
        let zeros = self.exponent.saturating_sub(fraction.len() as i32);
        let factor = 10_i128.checked_pow(zeros.unsigned_abs());
        let integer = match factor {
            _ if zeros >= 0 => factor.and_then(|factor| unscaled.checked_mul(factor)).ok_or(TOO_LARGE)?,
            Some(factor) if unscaled % factor == 0 => unscaled / factor,
            _ => return Err("is not an integer".to_owned()),
        };

        // The exponent stands for digits that the text does not have. Spreadsheets write it with `E`, and R and pandas
        // with `e`.
        let has_unwritten_digits = self.exponent > self.fraction.len() as i32;
        let max_digits = if self.suffix.starts_with('E') { MAX_SPREADSHEET_DIGITS } else { MAX_DOUBLE_DIGITS };
        // pandas turns a column of integers with a gap into doubles.
        let is_rounded_double = integer >= FIRST_ROUNDED && (self.fraction == "0" || !self.suffix.is_empty());
        if is_rounded_double || (has_unwritten_digits && integer.to_string().len() > max_digits) {
            return Err("may have lost its last digits; save the column as text, or with all digits".to_owned());
        }
        Ok(if self.is_negative { -integer } else { integer })
    }
}

/// The name that the encoders have for an infinity or a NaN.
pub(super) fn non_finite(text: &str) -> Option<&str> {
    let magnitude = text.strip_prefix(['-', '+']).unwrap_or(text);
    if ["inf", "infinity"].iter().any(|word| word.eq_ignore_ascii_case(magnitude)) {
        Some(if text.starts_with('-') { "-Infinity" } else { "Infinity" })
    } else if text.eq_ignore_ascii_case("nan") {
        Some("NaN")
    } else {
        // `consume` prints an unusual NaN with its bits.
        text.starts_with("NaN:").then_some(text)
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether it can follow a thousands separator.
fn is_group(text: &str) -> bool {
    text.len() == 3 && is_digits(text)
}

/// Whether it can precede the first thousands separator.
fn starts_groups(text: &str) -> bool {
    (1..=3).contains(&text.len()) && is_digits(text) && !text.starts_with('0')
}

/// The digits of `1,234,567`.
fn without_groups(whole: &str) -> Option<String> {
    let separator = whole.chars().find(|char| GROUP_SEPARATORS.contains(char))?;
    let (first, rest) = whole.split_once(separator)?;
    (starts_groups(first) && rest.split(separator).all(is_group)).then(|| whole.replace(separator, ""))
}
