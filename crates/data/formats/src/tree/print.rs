//! Prints JSON without spaces, as Java's Jackson does. The registry identifies a schema by its printed text, so these
//! bytes decide whether two schemas get the same id.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Tree, Value, decimal_parts, java_double};

/// How numbers with a fraction or an exponent are printed.
#[derive(Clone, Copy)]
pub(crate) enum Numbers {
    AsWritten,
    /// As Java's `Double.toString`.
    Double,
    /// As Java's `BigDecimal.toString`.
    BigDecimal,
    /// Equal numbers give equal text.
    Comparable,
}

impl Tree {
    /// Appends the value as JSON. `sort_keys` sorts the members of all objects.
    pub fn print(&self, numbers: Numbers, sort_keys: bool, out: &mut String) {
        match &self.value {
            Value::Null => out.push_str("null"),
            Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Value::Number(digits) => out.push_str(&number(digits, numbers).unwrap_or_else(|| digits.clone())),
            Value::String(text) => quote(text, out),
            // Parsed JSON never has bytes. They occur only in a tree that serde has built from a Rust value.
            Value::Bytes(bytes) => quote(&STANDARD.encode(bytes), out),
            Value::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    item.print(numbers, sort_keys, out);
                }
                out.push(']');
            }
            Value::Object(members) => {
                let mut members: Vec<_> = members.iter().collect();
                if sort_keys {
                    // Java orders strings by their UTF-16 units.
                    members.sort_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
                }
                out.push('{');
                for (index, (key, value)) in members.into_iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { "," });
                    quote(key, out);
                    out.push(':');
                    value.print(numbers, sort_keys, out);
                }
                out.push('}');
            }
        }
    }
}

/// Appends `text` as a JSON string.
pub(crate) fn quote(text: &str, out: &mut String) {
    let mut quoted = Vec::new();
    data::json::write_utf8_string(&mut quoted, text);
    out.push_str(&String::from_utf8_lossy(&quoted));
}

/// `None` leaves the number as it was written.
fn number(digits: &str, numbers: Numbers) -> Option<String> {
    let is_integer = !digits.contains(['.', 'e', 'E']);
    match numbers {
        Numbers::AsWritten => None,
        Numbers::Comparable => {
            // `decimal_parts` gives the digits without leading zeros, and their power of ten. Without the trailing
            // zeros too, these are the same for `1`, `1.0` and `10e-1`.
            let (sign, unscaled, exponent) = decimal_parts(digits)?;
            let significant = unscaled.trim_end_matches('0');
            let exponent = exponent + (unscaled.len() - significant.len()) as i64;
            Some(if significant.is_empty() { "0".to_owned() } else { format!("{sign}{significant}e{exponent}") })
        }
        // Java parses an integer as an integer type, which has no negative zero.
        _ if is_integer => (digits == "-0").then(|| "0".to_owned()),
        Numbers::Double => digits.parse().ok().filter(|value: &f64| value.is_finite()).map(java_double),
        Numbers::BigDecimal => digits.parse().ok().as_ref().map(data::Decimal::to_java_string),
    }
}

/// The string that stands for a number that JSON lacks.
pub(crate) fn non_finite_name(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_printed_as_java_prints_them() {
        let print = |numbers| {
            let mut out = String::new();
            let text = "[-0, 1.50, 12e2, 0.0000001, -0.00012, 1e-2, 12345678.0]";
            crate::tree::parse(text).unwrap().print(numbers, false, &mut out);
            out
        };
        assert_eq!(print(Numbers::BigDecimal), "[0,1.50,1.2E+3,1E-7,-0.00012,0.01,12345678.0]");
        assert_eq!(print(Numbers::Double), "[0,1.5,1200.0,1.0E-7,-1.2E-4,0.01,1.2345678E7]");
    }
}
