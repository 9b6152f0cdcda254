//! `numeric` and `money`.

use connect_api::{Field, Logical, Schema, Struct, Text, Type, Value};
use connector_support::digits;

use super::{Codec, Modes, semantic};
use crate::debezium::values::{decimal, small};

#[derive(Clone, Debug)]
pub(in crate::postgres) struct Numeric {
    form: Form,
    /// For money: the digits after the point in the server's text.
    money_digits: Option<i32>,
}

#[derive(Clone, Copy, Debug)]
enum Form {
    /// A decimal with this scale.
    Fixed(i32),
    /// A struct with each value's own scale, for a column that declares none.
    Variable,
    Double,
    /// With the column's scale, or 0 if it has none.
    Text(i32),
}

/// The codec and schema of `numeric` or `money`, or `None` for any other type. The codec converts the server's text
/// into a Connect value. `modifier` is PostgreSQL's `atttypmod`: 4 plus the precision in the upper 16 bits and the
/// scale in the lower ones. It is below 4 if the column declares neither.
pub(super) fn map(name: &str, modifier: i32, modes: &Modes) -> Option<(Codec, Schema)> {
    let money_digits = match name {
        "numeric" => None,
        "money" => Some(modes.server_money_digits),
        _ => return None,
    };
    // The scale is a signed number of 11 bits. The XOR and the subtraction extend its sign.
    let precision = (modifier - 4) >> 16;
    let scale = ((modifier - 4) & 0x7ff ^ 1024) - 1024;
    let fixed = |scale| Schema::of_logical(Logical::Decimal(scale));
    // `modes.decimal` is `decimal.handling.mode`. The last three arms are for its value `precise`.
    let (form, schema) = match modes.decimal.as_str() {
        "double" => (Form::Double, Schema::of(Type::Float64)),
        "string" => (Form::Text(if modifier < 4 { 0 } else { scale }), Schema::of(Type::String)),
        // `modes.money_digits` is `money.fraction.digits`, the scale in the records. It can differ from the server's.
        _ if name == "money" => (Form::Fixed(modes.money_digits), fixed(modes.money_digits)),
        // Connect's Decimal has one scale for all values, which this column lacks. So each value carries its own, in
        // Debezium's struct. `semantic` prefixes the name with `io.debezium.`.
        _ if modifier < 4 => {
            let fields =
                vec![Field::new("scale", Schema::of(Type::Int32)), Field::new("value", Schema::of(Type::Bytes))];
            let schema = semantic(Type::Struct(fields), "data.VariableScaleDecimal");
            (Form::Variable, schema.with(|parts| parts.doc = Some("Variable scaled decimal".into())))
        }
        _ => (Form::Fixed(scale), fixed(scale).with_parameter("connect.decimal.precision", precision.to_string())),
    };
    Some((Codec::Numeric(Numeric { form, money_digits }), schema))
}

impl Numeric {
    pub(super) fn decode(&self, text: &Text, schema: &Schema) -> Option<Value> {
        match self.money_digits {
            Some(digits) => self.convert(&self.plain_money(text, digits)?.into(), schema),
            None => self.convert(text, schema),
        }
    }

    pub(super) fn is_double(&self) -> bool {
        matches!(self.form, Form::Double)
    }

    /// Whether the value stays equal, but loses zeros after its point.
    pub(in crate::postgres) fn drops_zeros(&self, text: &str) -> bool {
        matches!(self.form, Form::Variable) && text.ends_with('0') && text.contains('.')
    }

    /// What the conversion drops of this value, and the remedy. It is `None` if the value stays exact.
    pub(super) fn loss(&self, text: &str) -> Option<&'static str> {
        let is_exact = match (self.form, self.money_digits) {
            (Form::Double, None) => digits::fits::<f64>(text),
            (Form::Double, Some(scale)) => digits::fits::<f64>(&self.plain_money(text, scale)?),
            (Form::Fixed(wanted), Some(scale)) => {
                // Nothing is dropped if the configured scale is larger than the server's.
                let dropped = usize::try_from(scale - wanted).ok()?;
                let is_rounded = text.bytes().rev().filter(u8::is_ascii_digit).take(dropped).any(|digit| digit != b'0');
                return is_rounded.then_some("digits; raise `money.fraction.digits`");
            }
            _ => true,
        };
        (!is_exact).then_some("digits; set `decimal.handling.mode` to `precise` or `string`")
    }

    /// Converts a plain number. Returns `None` if the form cannot hold it, as with NaN in a decimal.
    fn convert(&self, text: &Text, schema: &Schema) -> Option<Value> {
        Some(match self.form {
            Form::Fixed(scale) => {
                let number = decimal(text)?;
                if number.scale() == scale { number.into() } else { number.with_scale(scale).ok()?.into() }
            }
            Form::Variable => {
                let trimmed = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text };
                let number = decimal(trimmed)?;
                Struct::new(schema.clone(), vec![number.scale().into(), number.unscaled().clone().into()]).into()
            }
            Form::Double => Value::Float64(text.parse().ok()?),
            Form::Text(scale) => match &**text {
                "NaN" => "NAN".into(),
                "Infinity" => "POSITIVE_INFINITY".into(),
                "-Infinity" => "NEGATIVE_INFINITY".into(),
                // The server pads values to the scale, but not the expression of a default.
                _ if (text.split_once('.').map_or(0, |parts| parts.1.len()) as i32) < scale => {
                    decimal(text)?.with_scale(scale).ok()?.to_string().into()
                }
                _ => text.clone().into(),
            },
        })
    }

    /// An amount without the locale's symbols, rounded half up to a smaller configured scale.
    fn plain_money(&self, text: &str, mut scale: i32) -> Option<String> {
        let mut units: i128 = text.chars().filter(char::is_ascii_digit).collect::<String>().parse().ok()?;
        if let Form::Fixed(wanted) = self.form
            && wanted < scale
        {
            let divisor = 10_i128.checked_pow(wanted.abs_diff(scale))?;
            units = (units + divisor / 2) / divisor;
            scale = wanted;
        }
        // Some locales put a negative amount in parentheses.
        Some(small(if text.contains(['-', '(']) { -units } else { units }, scale)?.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_decimals_equal_those_of_any_precision() {
        for text in ["0", "0.00", "1.27", "1.28", "-1.28", "-1.29", "-1", "32768", &"9".repeat(38), &"9".repeat(39)] {
            assert_eq!(decimal(text), text.parse().ok(), "{text}");
        }
        assert_eq!(decimal("NaN"), None);
    }

    #[test]
    fn text_has_the_scale_of_its_column() {
        let numeric = Numeric { form: Form::Text(2), money_digits: None };
        assert_eq!(numeric.decode(&"1.5".into(), &Schema::of(Type::String)), Some("1.50".into()));
    }
}
