//! Compatibility checks. Each format decides whether a reader's schema accepts the data of a writer's schema.

mod avro;
mod json;
mod matching;
mod protobuf;
mod report;

use std::fmt;

use self::report::{Checked, Report};
use crate::schema::{Schema, SchemaError};

/// The direction of a compatibility check: which schema is the reader's, and which is the writer's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads data that was written with the old one.
    Backward,
    /// The old schema reads data that was written with the new one.
    Forward,
}

/// The registry's `compatibilityPolicy`. It affects JSON Schema only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The reader must accept every valid document of the writer.
    #[default]
    Strict,
    /// Optional properties may also be added to open objects and removed from closed ones.
    Lenient,
}

/// One reason why two schemas are incompatible. `Display` gives all of it in one line.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The check that failed.
    pub direction: Direction,
    /// The broken rule, such as `TYPE_MISMATCH`. Under `Forward`, words such as ADDED describe the change from the new
    /// schema to the old one.
    pub rule: &'static str,
    /// The path of the field, such as `Order.items[].price`.
    pub path: String,
    /// The type or value in the old schema, if it has one.
    pub old: Option<String>,
    /// The type or value in the new schema, if it has one.
    pub new: Option<String>,
    /// A description of the rule, often with a remedy.
    pub explanation: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [old, new] = [&self.old, &self.new].map(|side| side.as_deref().unwrap_or("absent"));
        write!(f, "{} at {}: {} (old: {old}, new: {new})", self.rule, self.path, self.explanation)
    }
}

/// Returns the reasons why the two schemas are incompatible in `direction`, or none. An error means that the check
/// could not be completed, such as beyond its limits.
pub(crate) fn check(
    new: &Schema,
    old: &Schema,
    direction: Direction,
    policy: Policy,
) -> Result<Vec<Difference>, SchemaError> {
    let (reader, writer) = if direction == Direction::Backward { (new, old) } else { (old, new) };
    let mut report = Report::new(direction);
    match (reader, writer) {
        (Schema::Avro(reader), Schema::Avro(writer)) => avro::check(reader, writer, &mut report)?,
        (Schema::Json(reader), Schema::Json(writer)) => json::check(reader, writer, policy, &mut report)?,
        (Schema::Protobuf(reader), Schema::Protobuf(writer)) => protobuf::check(reader, writer, &mut report)?,
        _ => {
            // The formats differ, which only the compatibility level NONE allows. `add` takes the writer's and the
            // reader's value, and shows them as the old and the new one according to the direction.
            let [reader, writer] = [reader, writer].map(|schema| Some(schema.schema_type().to_string()));
            report.add("SCHEMA_TYPE_CHANGED", writer, reader, "the schema type can change only under the level NONE");
        }
    }
    Ok(report.differences)
}
