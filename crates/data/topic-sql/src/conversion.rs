//! Rewrites the JSON of a record, so that each value has the one form of its type, and the fields of the newest schema.
//!
//! A decimal becomes a number, a date or a time becomes text in ISO 8601, and a duration becomes text such as `9.500s`.
//! That holds at any depth, so `->>` and `json_each` need no schema. A value that does not have the form that its schema
//! promises, such as a masked one, stays as it is. Its column then rejects it.
//!
//! A `Shape` is a declared type in the model that all formats share. Its `kind` is the type, its `encoding` is how the
//! values are written, and its `detail` is a meaning that the kind cannot express. `symbols` are a Protobuf enum's.

mod rewrite;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use record_types::{Detail, Encoding, Kind, Shape};

use crate::row;

const SECOND_NANOS: i64 = 1_000_000_000;

/// How a format writes bytes in JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ByteText {
    Base64,
    /// Avro has a character for each byte.
    Characters,
}

/// What to do with the values that one schema has written.
#[derive(Debug)]
pub(crate) enum Conversion {
    Unchanged,
    /// The bytes of an unscaled value with this scale.
    Decimal(i32, ByteText),
    /// An object with the members `scale` and `value`.
    ScaledDecimal(ByteText),
    /// A date as a number of days, or a time as a number of units that have this many nanoseconds. Protobuf has
    /// objects for dates and times of day.
    Time(Kind, i64),
    /// A duration as a number of microseconds.
    Microseconds,
    /// A floating-point value whose JSON may look like an integer, and must get a fraction.
    Real,
    /// A time as text whose final `Z` is dropped, because it has no zone.
    WithoutZone,
    /// The new name of each renamed value of a Protobuf enum.
    Symbols(BTreeMap<String, String>),
    /// The JSON for each value of a Protobuf field that has changed between an integer and an enum.
    Retyped(BTreeMap<String, String>),
    BytesToText(ByteText),
    TextToBytes(ByteText),
    Struct(Members),
    List(Box<Conversion>),
    Map(Box<[Conversion; 2]>),
    /// The records of an Avro union.
    Union(Vec<Branch>),
}

/// A record in an Avro union. Its JSON is `{"NAME": RECORD}` if its fields alone could be taken for another branch.
#[derive(Debug)]
pub(crate) struct Branch {
    pub(crate) written: Arc<Shape>,
    pub(crate) conversion: Conversion,
    /// An earlier map can have any keys, so the record is always under its name then.
    follows_map: bool,
    /// The fields that are repeated beside that name, so that one path reads them in every branch.
    lifted: BTreeSet<String>,
}

/// The differences between the members of a written struct and those that a query sees.
#[derive(Debug, Default)]
pub(crate) struct Members {
    changed: BTreeMap<String, Member>,
    /// The name and the converted JSON of each field that only the newest schema has.
    pub(crate) defaults: Vec<(String, String)>,
    /// Each Protobuf field whose name has another number in the newest schema, with the field that has its old one.
    moved: Vec<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) conversion: Conversion,
    /// Its name in the newest schema, if that differs. The value is available under both names.
    pub(crate) new_name: Option<String>,
    /// Its earlier names that no field has now. The value is available under these too.
    pub(crate) former_names: Vec<String>,
}

impl Conversion {
    /// Returns what to do with values that were stored with the shape `written`, so that they fit `newest`, the shape
    /// of the same field in the topic's newest schema. `bytes` also identifies the format: only Avro has
    /// `ByteText::Characters`.
    pub(crate) fn between(written: &Shape, newest: &Shape, bytes: ByteText) -> Conversion {
        // Only the written shape says how a decimal or a time is encoded, and each has one final form, so `newest` does
        // not matter.
        if let Some(conversion) = Conversion::of_logical_type(written, bytes) {
            return conversion;
        }
        // The conversion of a list's element, or of a map's key (0) or value (1). If the type has changed, the part is
        // resolved against itself.
        let part = |index: usize| {
            let written_part = &written.children[index];
            let newest_part = newest.children.get(index).filter(|_| newest.kind == written.kind);
            Conversion::between(written_part, newest_part.unwrap_or(written_part), bytes)
        };
        let is_plain = |shape: &Shape| shape.detail.is_none() && shape.encoding == Encoding::Plain;

        // A kind is `None` for a type that no column can hold, such as one that is nested too deeply.
        match (written.kind, newest.kind) {
            _ if bytes == ByteText::Characters && is_union(written) => Branch::between(written, newest),
            // The JSON of such a type, as of Protobuf's `Duration`, does not have the structure of its shape.
            _ if written.detail.is_some() => Conversion::Unchanged,
            (Some(Kind::Struct), Some(Kind::Struct)) if is_plain(newest) => Members::between(written, newest, bytes),
            // The newest type is no plain struct, so the fields are only converted to the forms of their own types.
            (Some(Kind::Struct), _) => Members::between(written, written, bytes),
            // A list or a map whose parts need no conversion is left alone as a whole.
            (Some(Kind::List), _) => match part(0) {
                Conversion::Unchanged => Conversion::Unchanged,
                element => Conversion::List(Box::new(element)),
            },
            (Some(Kind::Map), _) => match [part(0), part(1)] {
                [Conversion::Unchanged, Conversion::Unchanged] => Conversion::Unchanged,
                parts => Conversion::Map(Box::new(parts)),
            },
            (Some(Kind::Binary), Some(Kind::String)) if is_plain(newest) => Conversion::BytesToText(bytes),
            (Some(Kind::String), Some(Kind::Binary)) => Conversion::TextToBytes(bytes),
            // Protobuf lets a field change between an integer and an enum.
            (Some(Kind::Int | Kind::Long), _) if !newest.symbols.is_empty() => {
                // The order is reversed so that, of several names for one number, the first is inserted last and wins.
                let pairs = newest.symbols.iter().rev();
                Conversion::Retyped(pairs.map(|(number, name)| (number.to_string(), format!("\"{name}\""))).collect())
            }
            (_, Some(Kind::Int | Kind::Long)) if !written.symbols.is_empty() => {
                let pairs = written.symbols.iter();
                Conversion::Retyped(pairs.map(|(number, name)| (format!("\"{name}\""), number.to_string())).collect())
            }
            (Some(Kind::String), _) if !written.symbols.is_empty() => Conversion::of_enum(written, newest),
            // Avro's decoder always writes a fraction, so only the other formats need one added.
            (Some(Kind::Float | Kind::Double), _) if bytes == ByteText::Base64 => Conversion::Real,
            (Some(Kind::Int | Kind::Long), Some(Kind::Float | Kind::Double)) => Conversion::Real,
            // If the newest schema declares the integer to be a date, a time or a duration, older values are read as
            // one too.
            (Some(Kind::Int | Kind::Long), _) => match Conversion::of_logical_type(newest, bytes) {
                Some(conversion @ (Conversion::Time(..) | Conversion::Microseconds)) => conversion,
                _ => Conversion::Unchanged,
            },
            _ => Conversion::Unchanged,
        }
    }

    /// Maps each name that the newest enum lacks to the name that its number has there.
    fn of_enum(written: &Shape, newest: &Shape) -> Conversion {
        let names: BTreeSet<&str> = newest.symbols.iter().map(|(_, name)| name.as_str()).collect();
        let renamed = |(number, name): &(i32, String)| {
            let (_, new_name) = newest.symbols.iter().find(|(other, _)| other == number)?;
            Some((name.clone(), new_name.clone()))
        };
        let missing = written.symbols.iter().filter(|(_, name)| !names.contains(name.as_str()));
        let new_names: BTreeMap<_, _> = missing.filter_map(renamed).collect();
        if new_names.is_empty() { Conversion::Unchanged } else { Conversion::Symbols(new_names) }
    }

    /// Adds each name, at any depth, whose use may surprise, with what the schema has done to it.
    pub(crate) fn add_surprises(&self, found: &mut BTreeSet<(String, String)>) {
        match self {
            Conversion::Symbols(new_names) => {
                for (old, new) in new_names {
                    found.insert((old.clone(), format!("has renamed '{old}', so all records have '{new}' instead")));
                }
            }
            Conversion::Struct(members) => {
                // The `heir` is the field that has taken over the old number.
                for (name, heir) in &members.moved {
                    let change = format!(
                        "has given {name} a new number, and its old one to {heir}; older records have their value in \
                         {name}, and not in {heir}"
                    );
                    found.extend([(name.clone(), change.clone()), (heir.clone(), change)]);
                }
                for member in members.changed.values() {
                    member.conversion.add_surprises(found);
                }
            }
            Conversion::List(element) => element.add_surprises(found),
            // Only a map's values can have members.
            Conversion::Map(parts) => parts[1].add_surprises(found),
            // An Avro union needs no visit, because only Protobuf has `Symbols` and moved fields.
            _ => {}
        }
    }

    /// The conversion for a decimal, a date, a time or a duration. `None` for any other type, and for one that is text
    /// in its final form already.
    fn of_logical_type(shape: &Shape, bytes: ByteText) -> Option<Conversion> {
        Some(match (shape.detail, shape.encoding, shape.kind?) {
            (Some(Detail::Nanos(kind)), ..) => Conversion::Time(kind, 1),
            (Some(Detail::Iso(_)), ..) => Conversion::WithoutZone,
            (Some(Detail::Duration), _, Kind::Long) => Conversion::Microseconds,
            (_, Encoding::Unscaled(scale), _) => Conversion::Decimal(scale, bytes),
            (_, Encoding::VariableScale, _) => Conversion::ScaledDecimal(bytes),
            (_, Encoding::Millis, kind) => Conversion::Time(kind, 1_000_000),
            (_, Encoding::Plain, kind @ (Kind::Date | Kind::Time | Kind::Timestamp | Kind::TimestampTz)) => {
                Conversion::Time(kind, 1_000)
            }
            _ => return None,
        })
    }

    /// Keeps only the defaults and the new names of the top-level fields.
    pub(crate) fn without_changed_values(self) -> Conversion {
        let Conversion::Struct(mut members) = self else { return Conversion::Unchanged };
        for member in members.changed.values_mut() {
            member.conversion = Conversion::Unchanged;
        }
        Conversion::Struct(members)
    }

    /// Keeps only the repeated members that a statement uses. Others would appear in each object that it selects.
    /// A repeated member is a value under a former name, or beside the label of its union's branch.
    pub(crate) fn retain_repeated_members(&mut self, is_used: &impl Fn(&str) -> bool) {
        self.for_each_part(&mut |part| match part {
            Conversion::Struct(members) => {
                for member in members.changed.values_mut() {
                    member.former_names.retain(|name| is_used(name));
                }
            }
            Conversion::Union(branches) => {
                for branch in branches.iter_mut() {
                    branch.lifted.retain(|name| is_used(name));
                }
            }
            _ => {}
        });
    }

    /// For a schema that is newer than the query's own. A field that it has removed must be null, and not 0. A renamed
    /// value of an enum keeps its new name, unless the statement has only the old one. Returns what was renamed.
    pub(crate) fn follow_newer_schema(&mut self, is_used: &impl Fn(&str) -> bool) -> Vec<String> {
        let mut changes = Vec::new();
        self.for_each_part(&mut |part| match part {
            Conversion::Struct(members) => members.defaults.clear(),
            // The direction is reversed here: the records have the new name, and the conversion would give them the
            // query's old one.
            Conversion::Symbols(old_names) => old_names.retain(|new, old| {
                let keeps_old = is_used(old) && !is_used(new);
                changes.push(if keeps_old {
                    format!("has renamed '{old}' to '{new}'; add '{new}' to the statement before the query restarts")
                } else {
                    format!("has renamed '{old}' to '{new}'; older records have the old name until the query restarts")
                });
                keeps_old
            }),
            _ => {}
        });
        changes
    }

    /// Visits it and the conversions within it.
    fn for_each_part(&mut self, visit: &mut dyn FnMut(&mut Conversion)) {
        visit(self);
        match self {
            Conversion::Struct(members) => {
                for member in members.changed.values_mut() {
                    member.conversion.for_each_part(visit);
                }
            }
            Conversion::List(element) => element.for_each_part(visit),
            Conversion::Map(parts) => parts[1].for_each_part(visit),
            Conversion::Union(branches) => {
                for branch in branches {
                    branch.conversion.for_each_part(visit);
                }
            }
            _ => {}
        }
    }

    pub(crate) fn members(&self) -> Option<&Members> {
        if let Conversion::Struct(members) = self { Some(members) } else { None }
    }

    /// For an object of a union, its branch, and whether the record is under its name.
    pub(crate) fn branch_of(&self, json: &str) -> Option<(&Branch, bool)> {
        let Conversion::Union(branches) = self else { return None };
        let members = members_of(json).ok()?;

        // A label is the branch's full name, and the shape has it without its namespace.
        if let [(label, _)] = &members[..]
            && let Some(branch) =
                branches.iter().find(|branch| label.rsplit('.').next() == Some(branch.written.name.as_str()))
        {
            return Some((branch, true));
        }
        // Without a label, the record has exactly the fields of its branch, in their order.
        let has_members = |branch: &&Branch| {
            let names = fields(&branch.written).map(|field| field.name.as_str());
            !branch.follows_map && names.eq(members.iter().map(|(name, _)| &**name))
        };
        branches.iter().find(has_members).map(|branch| (branch, false))
    }
}

impl Branch {
    /// The conversion of an Avro union. Only its records are converted.
    fn between(written: &Shape, newest: &Shape) -> Conversion {
        let mut branches = Vec::new();
        let mut follows_map = false;
        for child in &written.children {
            follows_map |= child.kind == Some(Kind::Map);
            if child.kind == Some(Kind::Struct) {
                let newest_child = branch_named(newest, &child.name).unwrap_or(child);
                let conversion = Conversion::between(child, newest_child, ByteText::Characters);
                let all_fields = fields(child).chain(fields(newest_child));
                let lifted = all_fields.flat_map(|field| field.aliases.iter().chain([&field.name])).cloned().collect();
                branches.push(Branch { written: child.clone(), conversion, follows_map, lifted });
            }
        }
        // A single record that cannot be taken for a map never has a label. So it needs nothing if its fields do not
        // change.
        let is_same = match &branches[..] {
            [only] => !only.follows_map && matches!(only.conversion, Conversion::Unchanged),
            others => others.is_empty(),
        };
        if is_same { Conversion::Unchanged } else { Conversion::Union(branches) }
    }
}

/// Whether a shape from Avro is that of a union with several types besides null.
/// Such a union is a struct with one field for each branch, marked as a substitute.
pub(crate) fn is_union(shape: &Shape) -> bool {
    shape.kind == Some(Kind::Struct) && shape.detail == Some(Detail::Substitute)
}

/// The branch of an Avro union that has this name without its namespace.
pub(crate) fn branch_named<'a>(union: &'a Shape, name: &str) -> Option<&'a Shape> {
    union.children.iter().find(|branch| is_union(union) && branch.name == name).map(|branch| &**branch)
}

/// Gives each field of `newer`, at any depth, the names that it had in `older`. That links a chain of renames.
pub(crate) fn inherit_aliases(newer: &mut Shape, older: &Shape) {
    let names: Vec<String> = newer.children.iter().map(|child| child.name.clone()).collect();
    for (index, child) in newer.children.iter_mut().enumerate() {
        // `before` is the same field in `older`. The parts of a list or a map are matched by position.
        let before = match older.kind {
            Some(Kind::Struct) => {
                let renamed = || {
                    // A field whose name `newer` still has was not renamed.
                    older.children.iter().find(|earlier| !names.contains(&earlier.name) && is_renamed(earlier, child))
                };
                older.children.iter().find(|earlier| earlier.name == child.name).or_else(renamed)
            }
            _ => older.children.get(index),
        };
        let Some(before) = before else { continue };

        let child = Arc::make_mut(child);
        for alias in before.aliases.iter().chain([&before.name]) {
            if *alias != child.name && !child.aliases.contains(alias) {
                child.aliases.push(alias.clone());
            }
        }
        inherit_aliases(child, before);
    }
}

impl Members {
    /// The conversion of a struct. Each written field is matched with a newest one, by its name or as a rename, and the
    /// remaining newest fields get their defaults.
    fn between(written: &Shape, newest: &Shape, bytes: ByteText) -> Conversion {
        let written_fields = fields_by_name(written);
        let newest_fields = fields_by_name(newest);
        // The fields with new names. Each that turns out to be a rename is removed.
        let mut added: Vec<&Shape> =
            fields(newest).filter(|field| !written_fields.contains_key(&*field.name)).collect();

        let mut members = Members::default();
        for field in fields(written) {
            // A name counts before a number, because Confluent's converter numbers the fields by their positions.
            let namesake = newest_fields.get(&*field.name).copied();
            let position = added.iter().position(|other| namesake.is_none() && is_renamed(field, other));
            let renamed = position.map(|position| added.remove(position));

            // The name has stayed, and a new field has its old number. That only gets a warning.
            if let Some(heir) = added.iter().find(|other| namesake.is_some() && has_same_number(field, other)) {
                members.moved.push((field.name.clone(), heir.name.clone()));
            }

            // A field that the newest schema has dropped is resolved against itself.
            let successor = namesake.or(renamed).unwrap_or(field);
            let conversion = Conversion::between(field, successor, bytes);
            let is_free = |name: &&String| {
                !written_fields.contains_key(name.as_str()) && !newest_fields.contains_key(name.as_str())
            };
            let former_names: Vec<String> = successor.aliases.iter().filter(is_free).cloned().collect();
            let new_name = renamed.map(|other| other.name.clone());
            if new_name.is_some() || !former_names.is_empty() || !matches!(conversion, Conversion::Unchanged) {
                members.changed.insert(field.name.clone(), Member { conversion, new_name, former_names });
            }
        }

        for field in added {
            // A missing field is null anyway.
            let Some(default) = field.default.as_deref().filter(|json| *json != "null") else { continue };
            // A default that cannot be converted stays as it is, and its column then rejects it.
            let is_real = matches!(field.kind, Some(Kind::Float | Kind::Double));
            let conversion = if is_real { Conversion::Real } else { Conversion::between(field, field, bytes) };
            let converted = conversion.apply(default).unwrap_or(Cow::Borrowed(default));
            members.defaults.push((field.name.clone(), converted.into_owned()));
        }
        let is_same = members.changed.is_empty() && members.defaults.is_empty() && members.moved.is_empty();
        if is_same { Conversion::Unchanged } else { Conversion::Struct(members) }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Member> {
        self.changed.get(name)
    }
}

/// The fields of a struct as its schema has them.
/// That leaves out the copies that only older Iceberg tables use. Any other type has no fields.
pub(crate) fn fields(shape: &Shape) -> impl Iterator<Item = &Shape> {
    let is_struct = shape.kind == Some(Kind::Struct) && shape.detail.is_none();
    shape.children.iter().map(|child| &**child).filter(move |child| is_struct && !child.is_copy)
}

fn fields_by_name(shape: &Shape) -> BTreeMap<&str, &Shape> {
    fields(shape).map(|field| (field.name.as_str(), field)).collect()
}

/// Avro identifies a renamed field by an alias, and Protobuf by its number. A query that keeps running can meet a
/// schema that is newer than its own, so the written field may have the alias too.
fn is_renamed(written: &Shape, newest: &Shape) -> bool {
    newest.aliases.contains(&written.name) || written.aliases.contains(&newest.name) || has_same_number(written, newest)
}

/// Whether Protobuf reads the one field as the other.
fn has_same_number(written: &Shape, newest: &Shape) -> bool {
    let is_integer = |shape: &Shape| matches!(shape.kind, Some(Kind::Int | Kind::Long));
    let has_same_type = written.kind == newest.kind || (is_integer(written) && is_integer(newest));
    written.number.is_some() && written.number == newest.number && has_same_type
}

/// The name and the JSON text of each member. Fails unless `json` is a valid object.
fn members_of(json: &str) -> Result<Vec<(Cow<'_, str>, &str)>, String> {
    let mut members = Vec::new();
    row::members(json, &mut |name, value| members.push((name, value)))?;
    Ok(members)
}

#[cfg(test)]
mod tests {
    use formats::Codec;
    use formats::schema::{Schema, SchemaType};

    use super::*;

    fn convert(format: SchemaType, written: &str, newest: &str, json: &str) -> Result<String, String> {
        let shape =
            |text: &str| Shape::of_codec(&Codec::new(&Schema::parse(format, text, &[]).unwrap(), None).unwrap()).0;
        let bytes = if format == SchemaType::Avro { ByteText::Characters } else { ByteText::Base64 };
        Conversion::between(&shape(written), &shape(newest), bytes).apply(json).map(Cow::into_owned)
    }

    fn of_connect(schema: &str, json: &str) -> Result<String, String> {
        let schema = formats::data::json::parse_schema(&schema.to_owned().into()).unwrap().unwrap();
        let shape = record_types::connect::shape(&schema);
        Conversion::between(&shape, &shape, ByteText::Base64).apply(json).map(Cow::into_owned)
    }

    #[test]
    fn each_time_of_debezium_has_its_text() {
        let cases = [
            ("int32", "Date", "-1", "1969-12-31"),
            ("int32", "Date", "2146033979", "infinity"),
            ("int32", "Time", "1500", "00:00:01.500"),
            ("int64", "MicroTime", "-90000000000", "-25:00:00"),
            ("int64", "NanoTime", "1", "00:00:00.000000001"),
            ("int64", "Timestamp", "253402300800000", "+10000-01-01T00:00:00"),
            ("int64", "MicroTimestamp", "-1", "1969-12-31T23:59:59.999999"),
            ("int64", "NanoTimestamp", "1000000001", "1970-01-01T00:00:01.000000001"),
            ("int64", "MicroDuration", "-500000", "-0.500s"),
            ("string", "IsoDate", "\"2026-01-31Z\"", "2026-01-31"),
            ("string", "ZonedTimestamp", "\"2026-01-31T12:00:00Z\"", "2026-01-31T12:00:00Z"),
        ];
        for (kind, name, json, expected) in cases {
            let schema = format!(r#"{{"type": "{kind}", "name": "io.debezium.time.{name}"}}"#);
            assert_eq!(of_connect(&schema, json), Ok(format!("\"{expected}\"")), "{name}");
            assert_eq!(of_connect(&schema, "null").as_deref(), Ok("null"));
        }
    }

    #[test]
    fn decimals_are_numbers_in_maps_and_masks_stay() {
        let decimal =
            r#"{"type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}}"#;
        let map = format!(r#"{{"type": "map", "keys": {decimal}, "values": {decimal}}}"#);
        assert_eq!(of_connect(&map, r#"[ [ "BBo=", "/w==" ], ["AA==", 1.5] ]"#).unwrap(), "[[10.50,-0.01],[0.00,1.5]]");

        let mask = format!("\"{}\"", config::secrets::MASK);
        assert_eq!(of_connect(decimal, &mask), Ok(mask));
    }

    #[test]
    fn a_huge_scale_is_an_error() {
        let schema = r#"{"type": "struct", "name": "io.debezium.data.VariableScaleDecimal", "fields": [
            {"field": "scale", "type": "int32"}, {"field": "value", "type": "bytes"}]}"#;
        assert_eq!(of_connect(schema, r#"{"scale": 1, "value": "Dw=="}"#).unwrap(), "1.5");
        assert!(of_connect(schema, r#"{"scale": 2000000000, "value": "Dw=="}"#).is_err());
    }

    #[test]
    fn avro_has_aliases_defaults_and_promotions_at_any_depth() {
        let schema = |fields: &str| {
            let line = format!(r#"{{"type": "record", "name": "Line", "fields": [{fields}]}}"#);
            let lines = format!(r#"{{"name": "lines", "type": {{"type": "array", "items": {line}}}}}"#);
            format!(r#"{{"type": "record", "name": "Order", "fields": [{lines}]}}"#)
        };
        let written = schema(r#"{"name": "at", "type": "long"}, {"name": "sku", "type": "bytes"}"#);
        let newest = schema(
            r#"{"name": "time", "aliases": ["at"], "type": {"type": "long", "logicalType": "timestamp-millis"}},
            {"name": "sku", "type": "string"},
            {"name": "fee", "type": {"type": "bytes", "logicalType": "decimal", "precision": 4, "scale": 2},
             "default": "\u0000\u00fa"}"#,
        );
        assert_eq!(
            convert(SchemaType::Avro, &written, &newest, r#"{"lines":[{"at":0,"sku":"\u00c3\u00a9"}]}"#).unwrap(),
            r#"{"lines":[{"at":"1970-01-01T00:00:00Z","time":"1970-01-01T00:00:00Z","sku":"é","fee":2.50}]}"#
        );
    }

    #[test]
    fn a_protobuf_field_follows_its_name_and_then_its_number() {
        let schema = |fields: &str| format!("syntax = 'proto3'; message Order {{ {fields} }}");
        let written = schema("int32 a = 1; int32 b = 2; int32 c = 3;");
        let newest = schema("int32 b = 1; int64 d = 3; string e = 4; optional int32 f = 5;");
        assert_eq!(
            convert(SchemaType::Protobuf, &written, &newest, r#"{"a":1,"b":2,"c":3}"#).unwrap(),
            r#"{"a":1,"b":2,"c":3,"d":3,"e":""}"#
        );
    }
}
