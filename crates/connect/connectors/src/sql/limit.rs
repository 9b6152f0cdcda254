//! The limits of column types that the database enforces by rounding or truncating, without an error.

use connect_api::Value;
use connector_support::digits;

/// A limit that the column's [`Kind`](super::database::Kind) does not describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// Spaces beyond this many characters are removed. Other characters there are an error.
    Characters(usize),
    /// Bytes beyond this many are removed or rejected.
    Bytes(usize),
    /// White space beyond this many bytes is removed.
    #[cfg_attr(not(feature = "mysql"), allow(dead_code, reason = "only MySQL has such columns"))]
    TextBytes(usize),
    /// Zero bytes are appended up to this length.
    #[cfg_attr(not(feature = "mysql"), allow(dead_code, reason = "only MySQL has such columns"))]
    Padded(usize),
    /// All trailing spaces are removed, and other white space beyond this many characters.
    #[cfg_attr(not(feature = "mysql"), allow(dead_code, reason = "only MySQL has such columns"))]
    Trimmed(usize),
    /// The digits after the point.
    Fraction(usize),
    /// How many of an interval's hours, minutes and seconds are kept.
    ClockFields(usize),
    /// An interval that keeps only years (1), or years and months (2).
    DateFields(usize),
    /// The scale of `money`, which `lc_monetary` decides, or of MySQL's `DOUBLE(M,D)`.
    Money(i32),
}

impl Limit {
    /// Whether the database would change the value, or an element of it.
    pub(super) fn changes(self, value: &Value) -> bool {
        match value {
            Value::Null => false,
            Value::Bytes(bytes) => matches!(self, Limit::Padded(length) if bytes.len() < length),
            Value::Array(items) => items.iter().any(|item| self.changes(item)),
            // The text may be an array in PostgreSQL's syntax.
            Value::String(text)
                if !matches!(
                    self,
                    Limit::Characters(_) | Limit::Bytes(_) | Limit::TextBytes(_) | Limit::Padded(_) | Limit::Trimmed(_)
                ) =>
            {
                // So each of its elements is checked. A limit on the length applies to the whole text.
                text.split(['{', '}', '"', ',']).any(|item| self.changes_text(item))
            }
            Value::String(text) => self.changes_text(text),
            _ => self.changes_text(&value.to_string()),
        }
    }

    /// Whether the database would change the value with this text without reporting an error.
    fn changes_text(self, text: &str) -> bool {
        match self {
            // Any other excess causes an error, so only trailing white space can be lost silently.
            Limit::Characters(kept) => text.ends_with(char::is_whitespace) && text.chars().count() > kept,
            Limit::TextBytes(kept) => text.ends_with(char::is_whitespace) && text.len() > kept,
            Limit::Padded(length) => text.len() < length,
            Limit::Trimmed(kept) => text.ends_with(' ') || Limit::Characters(kept).changes_text(text),
            // PostgreSQL's one-byte type `"char"` takes a byte outside ASCII as an octal escape such as `\303`, so
            // these four characters fit.
            Limit::Bytes(1) if text.len() == 4 && text.starts_with('\\') => false,
            Limit::Bytes(kept) => text.len() > kept,
            // `fraction` counts the digits after the point, without trailing zeros.
            Limit::Fraction(kept) => digits::fraction(text) > kept,
            // `scale` is the number of digits after the point that the value needs. Zero has none, and always fits.
            Limit::Money(kept) => digits::scale(text) > Some(i64::from(kept)),
            Limit::DateFields(kept) => {
                // An interval has PostgreSQL's form (`1 year 2 mons`) or that of ISO 8601 (`P1Y2M`). Each kept field
                // has two spellings here, and any digit but zero after the last kept unit is lost.
                let date = text.split('T').next().unwrap_or_default();
                let end = ["year", "Y", "mon", "M"].into_iter().take(2 * kept).filter_map(|unit| date.find(unit)).max();
                text.bytes().skip(end.unwrap_or(0)).any(|digit| matches!(digit, b'1'..=b'9'))
            }
            Limit::ClockFields(kept) => {
                // The time of an interval is `HH:MM:SS` after a space, or `1H2M3S` after a `T`. The fields are counted
                // by position, from the hours, and any digit but zero after the kept ones is lost.
                let clock = text.rsplit(['T', ' ']).next().filter(|_| text.contains(['T', ':'])).unwrap_or_default();
                // The second form can omit fields, so its units tell where the kept ones end.
                let end = match clock.contains(':') {
                    true => clock.split_inclusive(':').take(kept).map(str::len).sum(),
                    false => ['H', 'M'].into_iter().take(kept).filter_map(|unit| clock.find(unit)).max().unwrap_or(0),
                };
                clock.bytes().skip(end).any(|digit| matches!(digit, b'1'..=b'9'))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_fields_of_an_interval_are_found_in_both_forms() {
        let keeps_hours = |text| !Limit::ClockFields(1).changes_text(text);
        assert!(["PT2H", "P1DT2H0M0S", "1 day 02:00:00", "P1M", "3 days"].into_iter().all(keeps_hours));
        assert!(!["PT30M", "PT45S", "PT2H30M", "02:30:00"].into_iter().any(keeps_hours));
        assert!(Limit::ClockFields(2).changes_text("PT45S") && !Limit::ClockFields(2).changes_text("PT30M"));
    }
}
