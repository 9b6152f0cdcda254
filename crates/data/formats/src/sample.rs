//! Makes an example value of a schema, for a person to edit.
//!
//! Avro and Protobuf examples are built as payloads and then decoded, so they have the JSON form that the encoder takes.

use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Kind as FieldKind, MessageDescriptor, Value};
use types::SharedSort;

use crate::Codec;
use crate::avro::binary::{write_bytes, write_long};
use crate::avro::{AvroSchema, Kind, Logical, NodeId};
use crate::json::model::{Bound, Combinator, Id, Model, Shape};
use crate::schema::Schema;

const MAX_DEPTH: usize = 32;
/// The limit on values and their text, in about one step for each byte.
const MAX_STEPS: usize = 100_000;
const TEXT: &str = "text";

impl Codec {
    /// An example value as JSON, or `None` if it would be too large or the schema has no finite value. For a JSON Schema,
    /// the example can violate keywords such as `pattern`, `format` and `not`.
    pub fn sample_json(&self) -> Option<String> {
        let mut budget = Budget(MAX_STEPS);
        let mut payload = Vec::new();
        let mut json = Vec::new();
        match self.schema() {
            // Each function takes the path of enclosing types, which is empty at the root.
            Schema::Json(schema) => return json_value(&schema.model, schema.model.root, &[], &mut budget),
            // If the whole schema is `bytes`, the payload has no length, so this is one zero byte.
            Schema::Avro(schema) if matches!(schema.node(schema.root()).kind, Kind::Bytes) => payload.push(0),
            Schema::Avro(schema) => avro(&schema, schema.root(), &[], &mut budget, &mut payload)?,
            Schema::Protobuf(_) => payload = protobuf(self.message()?, &[], &mut budget)?.encode_to_vec(),
        }
        // JSON is larger than the payload, because it adds names and escapes.
        self.decode_json_within(&payload, 8 * MAX_STEPS, &mut json).ok()?;
        String::from_utf8(json).ok()
    }
}

/// The steps that are left of `MAX_STEPS`.
struct Budget(usize);

impl Budget {
    fn spend(&mut self, steps: usize) -> Option<()> {
        self.0.checked_sub(steps).map(|left| self.0 = left)
    }

    /// The path with one more type. `None` if the type contains itself, so that the caller leaves it out.
    /// It is also `None` beyond the limits on depth and steps.
    fn enter<T: Clone + PartialEq>(&mut self, path: &[T], next: T) -> Option<Vec<T>> {
        self.spend(8)?;
        (path.len() < MAX_DEPTH && !path.contains(&next)).then(|| [path, &[next]].concat())
    }
}

/// Appends an example of the type `id` in Avro's binary encoding. `None` if there is none, and `out` may then have a
/// part.
fn avro(schema: &AvroSchema, id: NodeId, path: &[NodeId], budget: &mut Budget, out: &mut Vec<u8>) -> Option<()> {
    let path = budget.enter(path, id)?;
    let node = schema.node(id);
    let start = out.len();
    match &node.kind {
        Kind::Null => {}
        // The byte 0 encodes false, the number 0 and an enum's first symbol.
        Kind::Boolean | Kind::Int | Kind::Long | Kind::Enum(_) => out.push(0),
        Kind::Float => out.extend([0; 4]),
        Kind::Double => out.extend([0; 8]),
        // This is the decimal 0.
        Kind::Bytes if node.logical.is_some() => write_bytes(out, &[0]),
        Kind::String if node.logical == Some(Logical::Uuid) => {
            write_bytes(out, b"00000000-0000-0000-0000-000000000000")
        }
        Kind::Bytes | Kind::String => write_bytes(out, TEXT.as_bytes()),
        Kind::Fixed(fixed) => budget.spend(fixed.size).map(|()| out.resize(start + fixed.size, 0))?,
        Kind::Record(record) => {
            record.fields.iter().try_for_each(|field| avro(schema, field.node, &path, budget, out))?
        }
        Kind::Array(item) | Kind::Map(item) => {
            // Write a block with one item. If the item has no example, the value is empty. The count 0 ends it.
            write_long(out, 1);
            if matches!(node.kind, Kind::Map(_)) {
                write_bytes(out, b"key");
            }
            if avro(schema, *item, &path, budget, out).is_none() {
                out.truncate(start);
            }
            out.push(0);
        }
        Kind::Union(branches) => {
            let mut branches: Vec<_> = (0..).zip(branches).collect();
            // Null is the least useful example, so it is tried last.
            branches.shared_sort_by_key(|(_, branch)| matches!(schema.node(**branch).kind, Kind::Null));
            branches.into_iter().find_map(|(index, branch)| {
                out.truncate(start);
                write_long(out, index);
                avro(schema, *branch, &path, budget, out)
            })?;
        }
    }
    Some(())
}

/// An example message with each field set, except maps and the fields that have no example.
fn protobuf(kind: &MessageDescriptor, path: &[MessageDescriptor], budget: &mut Budget) -> Option<DynamicMessage> {
    let path = budget.enter(path, kind.clone())?;
    let mut message = DynamicMessage::new(kind.clone());
    if kind.package_name().starts_with("google.") || kind.package_name().starts_with("confluent.") {
        // The fields of these types have rules of their own. They stay empty, or are left out if that is not a value.
        return (!matches!(kind.name(), "Any" | "Value" | "Decimal")).then_some(message);
    }
    for field in kind.fields().filter(|field| !field.is_map()) {
        budget.spend(8)?;
        let value = match field.kind() {
            FieldKind::Message(inner) => protobuf(&inner, &path, budget).map(Value::Message),
            FieldKind::String => Some(Value::String(TEXT.to_owned())),
            other => Some(Value::default_value(&other)),
        };
        if let Some(value) = value {
            message.try_set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value }).ok()?;
        }
    }
    Some(message)
}

/// The model keeps only an excerpt of a long value. That ends with dots, as no JSON text does.
fn whole(excerpt: &str) -> Option<String> {
    (!excerpt.ends_with("...")).then(|| excerpt.to_owned())
}

/// The JSON text of an example for the subschema `id`. `None` if there is none, or the budget has run out.
/// `model` is the parsed JSON Schema, with a `Shape` for each subschema. `path` has the subschemas that enclose `id`.
fn json_value(model: &Model, id: Id, path: &[Id], budget: &mut Budget) -> Option<String> {
    let path = budget.enter(path, id)?;
    let mut inner = |id: &Id| json_value(model, *id, &path, budget);
    let text = match &model.shapes[id] {
        // This is the schema `false`, which no value satisfies.
        Shape::Never => return None,
        // `not` and `if` are not evaluated, so their example may be invalid. A combination ignores a part's null.
        Shape::Any | Shape::Null | Shape::Not(_) | Shape::Conditional(_) => "null".to_owned(),
        Shape::Ref(target) => inner(target)?,
        Shape::Boolean => "false".to_owned(),
        // Each value is a pair of a text for comparisons and an excerpt of its JSON.
        Shape::Enum(values) => whole(values.first()?.1)?,
        Shape::Const(_, text) => whole(text)?,
        Shape::Number { is_integer, bounds, multiple_of } => {
            number(bounds, *is_integer, multiple_of.as_deref()).to_string()
        }
        Shape::String { bounds, .. } => {
            format!("\"{}\"", String::from_iter(TEXT.chars().cycle().take(length(bounds, "Length", TEXT.len()))))
        }
        Shape::Array(array) => {
            // `prefix` has the positions of a tuple, and `rest` applies to all further items.
            let items = array.prefix.iter().chain(std::iter::repeat(&array.rest));
            // The array has at least one item if its bounds allow that, and ends before the first item without an
            // example.
            let items = items.take(length(&array.bounds, "Items", array.prefix.len().max(1))).map_while(inner);
            format!("[{}]", Vec::from_iter(items).join(","))
        }
        Shape::Object(object) => {
            // A property without an example, such as a recursive one, is left out.
            let members = object.properties.iter().filter_map(|(name, id)| {
                inner(id).map(|value| format!("{}:{value}", serde_json::Value::from(name.as_str())))
            });
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
        Shape::Combined(combinator, parts) => {
            let mut parts = parts.clone();
            // Parts with fixed values come first, because the first example that is not null is used.
            // `shared_sort_by_key` gives the result of `sort_by_key` with less generated code.
            parts.shared_sort_by_key(|part| !matches!(model.shape(*part), Shape::Enum(_) | Shape::Const(..)));
            let values: Vec<String> = parts.iter().filter_map(inner).filter(|value| value != "null").collect();
            let members = values.iter().filter_map(|value| value.strip_prefix('{')?.strip_suffix('}'));
            let members: Vec<&str> = members.filter(|members| !members.is_empty()).collect();
            // For an `allOf` of objects, the members of all parts are merged instead.
            match *combinator == Combinator::All && !members.is_empty() {
                true => format!("{{{}}}", members.join(",")),
                false => values.first().map_or("null", String::as_str).to_owned(),
            }
        }
    };
    budget.spend(text.len()).map(|()| text)
}

fn bound(bounds: &[Bound], keyword: &str) -> Option<f64> {
    bounds.iter().find(|bound| bound.keyword == keyword)?.value.parse().ok()
}

/// The allowed length that is nearest to `usual`.
/// `noun` completes the keywords of the bounds, as `Items` does for `minItems` and `maxItems`.
fn length(bounds: &[Bound], noun: &str, usual: usize) -> usize {
    let [min, max] = ["min", "max"].map(|side| bound(bounds, &format!("{side}{noun}")).map(|count| count as usize));
    // The last limit keeps a huge minimum from exhausting the budget.
    usual.max(min.unwrap_or(0)).min(max.unwrap_or(usize::MAX)).min(MAX_STEPS / 100)
}

/// The multiple of `multiple_of`, or of 1, that is nearest to 0 within the bounds.
fn number(bounds: &[Bound], is_integer: bool, multiple_of: Option<&str>) -> f64 {
    let low = bound(bounds, "exclusiveMinimum").map(f64::next_up).or(bound(bounds, "minimum")).unwrap_or(f64::MIN);
    let high = bound(bounds, "exclusiveMaximum").map(f64::next_down).or(bound(bounds, "maximum")).unwrap_or(f64::MAX);
    let step: f64 = multiple_of.and_then(|text| text.parse().ok()).unwrap_or(1.0);
    let nearest = (0_f64.max(low).min(high) / step).round() * step;
    // Rounding may have left the range, so the neighbours are tried too.
    let fitting =
        [nearest, nearest + step, nearest - step].into_iter().find(|candidate| (low..=high).contains(candidate));
    // If no multiple is within the bounds, the example violates the schema. A number that may have a fraction then
    // keeps at least the bounds.
    fitting.unwrap_or(if is_integer { nearest } else { low.midpoint(high) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::SchemaType;

    #[test]
    fn long_constant_gives_no_sample_instead_of_a_part() {
        let sample = |value: &str| {
            let schema = Schema::parse(SchemaType::Json, &format!(r#"{{"const": "{value}"}}"#), &[]).unwrap();
            Codec::new(&schema, None).unwrap().sample_json()
        };
        assert_eq!(sample("a...").as_deref(), Some(r#""a...""#));
        assert_eq!(sample(&"a".repeat(500)), None);
    }
}
