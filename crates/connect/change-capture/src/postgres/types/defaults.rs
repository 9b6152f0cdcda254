//! The default values in schemas, and the values of required columns that an old row does not contain.

use connect_api::{Schema, Text, Type, Value};

use super::{Codec, Shape, SqlType, Temporal};

/// The types, besides enums, whose schemas carry the column's default.
const WITH_DEFAULTS: &str = "bit varbit bool bpchar varchar text numeric float4 float8 int2 int4 int8 json jsonb xml \
    uuid date time timestamp timestamptz interval";

impl Codec {
    /// The default for a column's Connect schema. `expression` is the column's DEFAULT clause, as PostgreSQL's
    /// `pg_get_expr` prints it, and this codec converts PostgreSQL's text of the column's type to a Connect value.
    ///
    /// A schema's default is a constant, so a function call such as `now()` counts as the type's zero. Returns `None`
    /// if the schema gets no default.
    pub(in crate::postgres) fn default_value(&self, sql: &SqlType, expression: &str, schema: &Schema) -> Option<Value> {
        let name = match sql {
            SqlType::Named(name) if WITH_DEFAULTS.split(' ').any(|known| known == name) => name,
            // An enum has a default only if that is a literal. Its name matches none of the cases below.
            SqlType::Enum(_) if expression.starts_with('\'') => "",
            _ => return None,
        };
        let text = match name {
            // PostgreSQL prints a null default with a cast, as in `NULL::text`.
            _ if expression.starts_with("NULL::") => return None,
            // A constant is either quoted with a cast, as in `'a'::text`, or bare, as in `42` or `true`.
            _ if !is_call(expression) => first_literal(expression).unwrap_or_else(|| expression.to_owned()),
            // `zero_text` depends only on the codec, and would give no valid JSON document or UUID.
            "json" | "jsonb" => "{}".to_owned(),
            "uuid" => "00000000-0000-0000-0000-000000000000".to_owned(),
            _ => self.zero_text().to_owned(),
        };
        // `decode` returns `None` if the schema cannot hold the value. A value that becomes a struct, such as a decimal
        // of variable scale, gives no default either.
        self.decode(&text.into(), schema).filter(|value| !matches!(value, Value::Struct(_)))
    }

    /// The value of a required column without a default in an old row that has only the replica identity.
    pub(in crate::postgres) fn zero(&self, schema: &Schema) -> Value {
        let codec = match self {
            // With 0, the text has no digits after the point, whatever the column's precision.
            Codec::Temporal(Temporal::ZonedTimestamp(_)) => &Codec::Temporal(Temporal::ZonedTimestamp(0)),
            Codec::Vector(_) if matches!(schema.kind, Type::Array(_)) => return Value::Array(Vec::new()),
            other => other,
        };
        codec.decode(&Text::from_static(self.zero_text()), schema).unwrap_or_default()
    }

    /// PostgreSQL's text for the type's zero or empty value.
    fn zero_text(&self) -> &'static str {
        match self {
            Codec::Text | Codec::Unknown(_) | Codec::Hstore => "",
            Codec::Bytea(_) => "\\x",
            Codec::Temporal(temporal) => temporal.zero(),
            Codec::Array(_) => "{}",
            Codec::SparseVector => "{}/0",
            // An empty geometry collection.
            Codec::Shape(Shape::Postgis) => "010700000000000000",
            Codec::Shape(_) => "(0,0)",
            _ => "0",
        }
    }
}

/// Whether an expression starts with a function call, or is one of the clock functions that have no parentheses.
fn is_call(expression: &str) -> bool {
    let clocks = ["current_timestamp", "current_time", "current_date", "localtime", "localtimestamp"];
    let start = expression.strip_prefix('(').unwrap_or(expression);
    let rest = start.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || "_.".contains(letter));
    (rest.len() < start.len() && rest.starts_with('('))
        || clocks.iter().any(|clock| clock.eq_ignore_ascii_case(expression))
}

/// The content of the first quoted string, as in `'it''s'::text`.
fn first_literal(expression: &str) -> Option<String> {
    let mut text = String::new();
    let mut rest = expression.split_once('\'')?.1;
    loop {
        let (part, after) = rest.split_once('\'')?;
        text.push_str(part);
        let Some(more) = after.strip_prefix('\'') else { return Some(text) };
        text.push('\'');
        rest = more;
    }
}
