//! Infers one shape for all values of a file that has no schema.
//!
//! Every field is optional. Integers and floats together give doubles, unless that would round an integer. Any other
//! mixture gives strings, which contain the JSON of the values that are not strings.
//! A `Shape` is a type in an Avro or Parquet file. Its kind is `Unknown` until a value other than null has been seen.

use connect_api::{Text, Value};
use formats::data::Loss;

use super::shape::{Kind, Shape};

/// The most fields of a file. An object that would add more becomes a string of JSON.
const MAX_FIELDS: usize = 2000;
/// Deeper values and objects with longer keys also become strings, so that the Avro schema stays within its limits.
const MAX_DEPTH: usize = 24;
const MAX_NAME_BYTES: usize = 300;

#[derive(Default)]
pub(super) struct Inference {
    root: Shape,
    fields: usize,
}

impl Inference {
    pub(super) fn add(&mut self, value: &Value) {
        widen(&mut self.root, value, &mut self.fields, 0);
    }

    /// An estimate of its memory.
    pub(super) fn bytes(&self) -> usize {
        self.fields * size_of::<(Text, Shape)>()
    }

    pub(super) fn finish(mut self) -> Shape {
        replace_empty_records(&mut self.root);
        // A file's rows are never null, so the root is the only shape that is not optional.
        self.root.into_root()
    }
}

/// Widens `shape` so that it also holds `value`. `field_count` counts the fields of the whole file, and `depth` is the
/// value's level of nesting.
fn widen(shape: &mut Shape, value: &Value, field_count: &mut usize, depth: usize) {
    shape.optional = true;
    // `seen` is the kind that this value alone needs. An array or an object that fits the shape widens the shape's
    // children instead, and returns early.
    let seen = match value {
        Value::Null => return,
        Value::Boolean(_) => Kind::Boolean,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => Kind::Long,
        Value::Float32(number) if number.is_finite() => Kind::Double,
        Value::Float64(number) if number.is_finite() => Kind::Double,
        Value::Date(_) => Kind::Date,
        Value::Time(_) => Kind::Time,
        Value::Timestamp(_) => Kind::Timestamp,
        _ if depth == MAX_DEPTH => Kind::Text,
        Value::Array(items) => {
            if shape.kind == Kind::Unknown {
                shape.kind = Kind::List(Box::new(Shape { optional: true, ..Shape::default() }));
            }
            match &mut shape.kind {
                Kind::List(item) => return items.iter().for_each(|value| widen(item, value, field_count, depth + 1)),
                _ => Kind::Text,
            }
        }
        Value::Map(entries) => match widen_record(shape, entries, field_count, depth + 1) {
            Some(()) => return,
            None => Kind::Text,
        },
        // This covers strings, and also bytes, decimals, NaN and infinities.
        _ => Kind::Text,
    };

    // `has_long` records an integer that a double would round, which rules out `Double` for this field.
    shape.has_long |= value.as_i64().is_some_and(|number| number as f64 as i128 != i128::from(number));
    let was_text = matches!(shape.kind, Kind::Unknown | Kind::Text);
    shape.kind = match (&shape.kind, seen) {
        (Kind::Unknown, seen) => seen,
        (Kind::Long | Kind::Double, Kind::Double) | (Kind::Double, Kind::Long) if !shape.has_long => Kind::Double,
        (known, seen) if *known == seen => seen,
        _ => Kind::Text,
    };
    // `note_if` records a loss of type, of which the task warns. That happens if a value other than a string is
    // written as text, be it this one or an earlier one. Without `was_text`, an earlier one was no string.
    Loss::AsText.note_if(shape.kind == Kind::Text && !(was_text && value.as_str().is_some()));
}

/// Widens a record's fields by the entries of an object, and adds those that it lacks. Returns `None` if the shape
/// cannot be a record with these entries.
fn widen_record(shape: &mut Shape, entries: &[(Value, Value)], field_count: &mut usize, depth: usize) -> Option<()> {
    if shape.kind == Kind::Unknown {
        shape.kind = Kind::Record { name: None, fields: Vec::new() };
    }
    let Kind::Record { fields, .. } = &mut shape.kind else { return None };
    for (position, (key, value)) in entries.iter().enumerate() {
        let key = key.as_str()?;
        let is_match = |(name, _): &(Text, Shape)| **name == *key;
        // Objects usually have their fields in the same order, so the same position is tried first.
        let known = fields.get(position).is_some_and(is_match).then_some(position);
        let index = match known.or_else(|| fields.iter().position(is_match)) {
            Some(index) => index,
            None if *field_count >= MAX_FIELDS || key.len() > MAX_NAME_BYTES => return None,
            None => {
                *field_count += 1;
                // The name is copied, because the key may share the buffer of a whole fetch.
                fields.push((key.to_owned().into(), Shape::default()));
                fields.len() - 1
            }
        };
        widen(&mut fields[index].1, value, field_count, depth);
    }
    Some(())
}

/// Parquet has no groups without fields.
/// So a record without fields becomes a string of JSON.
fn replace_empty_records(shape: &mut Shape) {
    match &mut shape.kind {
        Kind::Record { fields, .. } if fields.is_empty() => shape.kind = Kind::Text,
        Kind::Record { fields, .. } => fields.iter_mut().for_each(|(_, field)| replace_empty_records(field)),
        Kind::List(item) => replace_empty_records(item),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use formats::data::Losses;

    use super::*;

    fn inferred(values: &[Value]) -> (Shape, Option<Loss>) {
        let mut inference = Inference::default();
        let ((), mut losses) = Losses::of(|| values.iter().for_each(|value| inference.add(value)));
        (inference.finish(), losses.next())
    }

    #[test]
    fn a_large_integer_is_not_rounded_to_a_double() {
        for (integer, expected) in [(1, (Kind::Double, None)), (i64::MAX, (Kind::Text, Some(Loss::AsText)))] {
            for values in [[integer.into(), 0.5.into()], [0.5.into(), integer.into()]] {
                let (shape, loss) = inferred(&values);
                assert_eq!((shape.kind, loss), expected);
            }
        }
    }

    #[test]
    fn a_deep_value_has_a_valid_schema() {
        let deep = (0..100).fold(Value::Null, |inner, _| Value::Map(vec![("a".into(), inner)]));
        assert!(crate::s3::avro::schema(&inferred(&[deep]).0).is_ok());
    }
}
