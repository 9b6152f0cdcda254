//! Finds the fields of a value. It opens Connect's envelope, and then Debezium's change event.
//!
//! The members of both stay fields too, so `total`, `after ->> 'total'` and `payload ->> 'after.total'` are one value.
//!
//! A *captured* table is a topic with change events. Their `op` is `c` (create), `r` (snapshot read), `u` (update),
//! `d` (delete) or `t` (truncate). A `Conversion` rewrites a value into the form of its type in the newest schema. The
//! *placeholder* is what Debezium writes for a large value that an update has not changed.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use record_types::{Kind, Shape, debezium, may_be_envelope, payload_of};

use crate::conversion::{self, Conversion};
use crate::row;
use crate::schemas::{Schema, Schemas, Written};

/// The members of Connect's envelope.
const SCHEMA: &str = "schema";
const PAYLOAD: &str = "payload";
const AFTER: &str = "after";
/// The field with which Debezium's `ExtractNewRecordState` marks the row of a delete event.
pub(crate) const DELETED: &str = "__deleted";
pub(crate) const LACKS_VALUE: &str = "the change event has only a placeholder, because the update did not change this large \
     value. After ALTER TABLE … REPLICA IDENTITY FULL, new events have all values";

/// The forms of Debezium's placeholder, also that in an array of integers.
static PLACEHOLDERS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let integers: Vec<String> = debezium::PLACEHOLDER.bytes().map(|byte| byte.to_string()).collect();
    debezium::placeholder_forms(debezium::PLACEHOLDER).into_iter().chain([integers.join(",")]).collect()
});

/// The names of the two layers are independent. If both have a name, the outer field keeps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Layer {
    /// The members of the value, and of its payload.
    Outer,
    /// The columns of a captured table, and a payload's members that are named like those of its envelope.
    Inner,
}

/// Where a field is.
#[derive(Clone, Copy)]
pub(crate) struct Place<'a> {
    pub(crate) layer: Layer,
    pub(crate) name: &'a str,
    /// Whether `*` has it. It leaves out the members of an envelope, and the former name of a field.
    pub(crate) is_shown: bool,
}

/// A field of one record.
pub(crate) struct Field<'a> {
    pub(crate) place: Place<'a>,
    /// Whether it repeats a value of the record, under an earlier name or outside of its union's label.
    pub(crate) is_former: bool,
    /// Whether the record lacks it, and its value is the default of the newest schema.
    pub(crate) is_default: bool,
    json: &'a str,
    conversion: &'a Conversion,
}

impl<'a> Field<'a> {
    #[inline]
    fn new(place: Place<'a>, json: &'a str, conversion: &'a Conversion) -> Self {
        Field { place, is_former: false, is_default: false, json, conversion }
    }

    /// Its JSON in the form of its type.
    #[inline]
    pub(crate) fn typed(&self) -> Result<Cow<'a, str>, String> {
        // `Conversion::Real` is for a double that may be written as an integer. It is not applied here, because
        // `row::of_field` converts such an integer for its column.
        if matches!(self.conversion, Conversion::Real) {
            return Ok(Cow::Borrowed(self.json));
        }
        self.conversion.apply(self.json)
    }
}

/// A value without its envelopes.
pub(crate) struct Opened<'a> {
    pub(crate) schema: Option<Arc<Schema>>,
    /// The text before the payload, if the value is in Connect's envelope.
    envelope_start: Option<&'a str>,
    /// The payload, or else the whole value.
    json: &'a str,
    /// The JSON of a change event's `op` and `after`.
    change: Option<(&'a str, &'a str)>,
}

impl<'a> Opened<'a> {
    /// `text` is the value's JSON, and `written` its registered schema if it has one. `schemas` caches the topic's
    /// schemas.
    /// The search for a change event costs a scan of the value, so it needs `is_captured`.
    #[inline]
    pub(crate) fn new(text: &'a str, written: Option<&Written>, schemas: &Mutex<Schemas>, is_captured: bool) -> Self {
        let mut opened = Opened { schema: None, envelope_start: None, json: text, change: None };
        if let Some(written) = written {
            opened.schema = Some(schemas.lock().of_registered(written));
        } else if may_be_envelope(text)
            && let Some((schema, rest)) = schemas.lock().of_envelope(text)
            && let Some(payload) = payload_of(rest)
        {
            opened.schema = Some(schema);
            opened.envelope_start = Some(&text[..text.len() - rest.len()]);
            opened.json = payload;
        }

        if is_captured {
            let is_change = |(operation, after): &(&str, &str)| {
                let is_known = matches!(operation.trim_matches('"'), "c" | "r" | "u" | "d" | "t");
                // The row in `after` must be an object or `null`.
                is_known && after.starts_with(['{', 'n'])
            };
            opened.change = debezium::members(opened.json).filter(is_change);
        }
        opened
    }

    /// Whether it shows that its topic is a captured table. MongoDB's events do not, because their rows are text.
    pub(crate) fn is_of_captured_table(&self) -> bool {
        let has_row = self.change.is_some_and(|(_, after)| after != "null");
        has_row || self.schema.as_ref().is_some_and(|schema| row_shape(&schema.shape).is_some())
    }

    /// Whether it says that its key has no row, as a delete event or a null payload does.
    pub(crate) fn is_delete(&self) -> bool {
        if let Some((operation, _)) = self.change {
            return operation == "\"d\"";
        }
        let mut is_marked = false;
        // The error is ignored, because the scan of the table reports a value that is not valid.
        let _ =
            row::members(self.json, &mut |name, json| is_marked |= name == DELETED && json.trim_matches('"') == "true");
        is_marked || self.json == "null"
    }

    /// Whether it is a change event whose row was written when its table did not have this column.
    pub(crate) fn lacks_column(&self, name: &str) -> bool {
        if self.change.is_none_or(|(_, after)| after == "null") {
            return false;
        }
        // Protobuf leaves out the fields that are null, so the schema is consulted before the JSON.
        let shape = self.schema.as_ref().and_then(|schema| row_shape(&schema.shape));
        let mut is_present = shape.is_some_and(|shape| conversion::fields(shape).any(|field| field.name == name));
        if !is_present {
            let needs_outer = false;
            // A default comes from the newest schema, and not from the event. The error is ignored, because the scan of
            // the table reports a value that is not valid.
            let _ =
                self.for_each_field(needs_outer, |field| is_present |= field.place.name == name && !field.is_default);
        }
        !is_present
    }

    pub(crate) fn is_truncate(&self) -> bool {
        self.change.is_some_and(|(operation, _)| operation == "\"t\"")
    }

    /// Fails for a column whose value the change event lacks. A snapshot has all values.
    #[inline]
    pub(crate) fn check_presence(&self, field: &Field<'_>) -> Result<(), String> {
        let may_lack =
            field.place.layer == Layer::Inner && self.change.is_some_and(|(operation, _)| operation != "\"r\"");
        // A flattened event has lost its envelope, but not the placeholder of a text.
        let is_flattened = self.change.is_none() && field.json.trim_matches('"') == debezium::PLACEHOLDER;
        if is_flattened || (may_lack && is_placeholder(field.json)) {
            return Err(LACKS_VALUE.to_owned());
        }
        Ok(())
    }

    /// The path of a shown field in the whole value.
    pub(crate) fn path(&self, name: &str) -> String {
        let payload = if self.envelope_start.is_some() { "payload." } else { "" };
        let after = if self.change.is_some() { "after." } else { "" };
        format!("{payload}{after}{name}")
    }

    /// Passes each field to `take`. Without `needs_outer`, it skips the outer fields of a change event.
    /// It fails unless the value is a valid object.
    #[inline]
    pub(crate) fn for_each_field(&self, needs_outer: bool, mut take: impl FnMut(Field<'_>)) -> Result<(), String> {
        let conversion = self.schema.as_ref().map_or(&Conversion::Unchanged, |schema| &schema.conversion);
        // `*` shows the row of a change event (`true`), and the outer members only of a value that is no change event.
        if let Some((_, after)) = self.change.filter(|(_, after)| *after != "null") {
            for_each_member(after, member(conversion, AFTER), |_| Layer::Inner, true, &mut take)?;
        }
        if self.change.is_some() && !needs_outer {
            return Ok(());
        }

        let Some(start) = self.envelope_start else {
            return for_each_member(self.json, conversion, |_| Layer::Outer, self.change.is_none(), &mut take);
        };
        // Without its members, `*` would show nothing of a payload that is a string or an array.
        let place = |name, is_shown| Place { layer: Layer::Outer, name, is_shown };
        take(Field::new(place(SCHEMA, false), schema_json(start), &Conversion::Unchanged));
        take(Field::new(place(PAYLOAD, !self.json.starts_with(['{', 'n'])), self.json, conversion));
        if !self.json.starts_with('{') {
            return Ok(());
        }
        for_each_member(self.json, conversion, layer_in_payload, self.change.is_none(), &mut take)
    }
}

/// Whether the JSON is Debezium's placeholder for a value of any type.
/// In an array, it is the only item.
#[inline]
pub(crate) fn is_placeholder(json: &str) -> bool {
    let bare = json.trim_matches(['[', ']', '"']);
    // An hstore has it as a key and a value.
    // The limit on the length spares long values the search.
    let is_pair = json.len() < 4 * debezium::PLACEHOLDER.len() && json.matches(debezium::PLACEHOLDER).count() == 2;
    is_pair || PLACEHOLDERS.iter().any(|form| bare == form)
}

/// Passes each field that a schema declares to `take`. Those are the fields of its values.
pub(crate) fn for_each_declared(schema: &Schema, mut take: impl FnMut(Place<'_>, &Shape)) {
    let mut take_all = |shape: &Shape, conversion: &Conversion, layer: fn(&str) -> Layer, is_shown: bool| {
        for field in conversion::fields(shape) {
            let member = conversion.members().and_then(|members| members.get(&field.name));
            let new_name = member.and_then(|member| member.new_name.as_deref());
            // `*` shows a renamed field only under its new name.
            let is_shown = is_shown && new_name.is_none();
            take(Place { layer: layer(&field.name), name: &field.name, is_shown }, field);
        }
    };

    let row = row_shape(&schema.shape);
    if let Some(row) = row {
        // `*` shows the row of a change event (`true`), and the outer members only of a value that is no change event.
        take_all(row, member(&schema.conversion, AFTER), |_| Layer::Inner, true);
    }
    let layer = if schema.has_envelope { layer_in_payload } else { |_: &str| Layer::Outer };
    take_all(&schema.shape, &schema.conversion, layer, row.is_none());
    // The fields of a top-level union's records are hidden (`false`).
    if let Conversion::Union(branches) = &schema.conversion {
        for branch in branches {
            take_all(&branch.written, &branch.conversion, layer, false);
        }
    }

    if schema.has_envelope {
        take(Place { layer: Layer::Outer, name: PAYLOAD, is_shown: false }, &schema.shape);
    }
}

/// The shape of the row, if this is the shape of a change event.
pub(crate) fn row_shape(shape: &Shape) -> Option<&Shape> {
    let field =
        |name: &str, kind| conversion::fields(shape).find(|field| field.name == name && field.kind == Some(kind));
    field("op", Kind::String)?;
    field("source", Kind::Struct)?;
    field(AFTER, Kind::Struct)
}

/// The layer of a payload's member. One that is named like a member of the envelope goes to the inner layer, so that
/// both stay fields.
fn layer_in_payload(name: &str) -> Layer {
    if [SCHEMA, PAYLOAD].contains(&name) { Layer::Inner } else { Layer::Outer }
}

/// The conversion of one member of a struct.
fn member<'a>(conversion: &'a Conversion, name: &str) -> &'a Conversion {
    let member = conversion.members().and_then(|members| members.get(name));
    member.map_or(&Conversion::Unchanged, |member| &member.conversion)
}

/// The schema in the valid text `{"schema": SCHEMA, "payload":`.
fn schema_json(envelope_start: &str) -> &str {
    let after_name = envelope_start.split_once(':').map_or("", |(_, rest)| rest);
    after_name.rsplit_once(',').map_or("null", |(schema, _)| schema.trim_ascii())
}

/// Passes each member of an object to `take`, also if it is a record of an Avro union. Such a record is *labelled* if
/// it is `{"NAME": RECORD}`. `layer` gives the layer for a name, and `is_shown` says whether `*` has the members.
#[inline]
fn for_each_member(
    json: &str,
    conversion: &Conversion,
    layer: impl Fn(&str) -> Layer,
    is_shown: bool,
    take: &mut impl FnMut(Field<'_>),
) -> Result<(), String> {
    let Some((branch, is_labelled)) = conversion.branch_of(json) else {
        return for_each_of_record(json, conversion, &layer, is_shown, take);
    };
    if !is_labelled {
        return for_each_of_record(json, &branch.conversion, &layer, is_shown, take);
    }

    // The record's fields are columns too, as they are for a branch that needs no label.
    // They are hidden (`false`), and `*` shows the label. The callback cannot fail, so `read` keeps the error.
    let mut read = Ok(());
    row::members(json, &mut |label, record| {
        let mut take_inner = |field: Field<'_>| take(Field { is_former: true, ..field });
        if record.starts_with('{') {
            read = for_each_of_record(record, &branch.conversion, &layer, false, &mut take_inner);
        }
        take(Field::new(Place { layer: layer(&label), name: &label, is_shown }, record, &branch.conversion));
    })?;
    read
}

/// Passes each member of a record to `take`, with the defaults and the other names that the newest schema adds.
/// `is_shown` says whether `SELECT *` has the members. Fails unless `json` is a valid object.
#[inline]
fn for_each_of_record(
    json: &str,
    conversion: &Conversion,
    layer: &impl Fn(&str) -> Layer,
    is_shown: bool,
    take: &mut impl FnMut(Field<'_>),
) -> Result<(), String> {
    // Only the conversion of a struct has `members`: the differences between the record's schema and the newest one.
    // Without it, each member is passed as it was written.
    let Some(members) = conversion.members() else {
        return row::members(json, &mut |name, json| {
            take(Field::new(Place { layer: layer(&name), name: &name, is_shown }, json, &Conversion::Unchanged));
        });
    };

    // These are the fields that only the newest schema has. With JSON Schema, a record can have such a member although
    // its own schema does not declare it. The defaults come first, so that this later value replaces them.
    for (name, default) in &members.defaults {
        let field = Field::new(Place { layer: layer(name), name, is_shown }, default, &Conversion::Unchanged);
        take(Field { is_default: true, ..field });
    }
    let mut take_named = |name: &str, json: &str, conversion: &Conversion, is_shown: bool, is_former: bool| {
        take(Field { is_former, ..Field::new(Place { layer: layer(name), name, is_shown }, json, conversion) });
    };
    row::members(json, &mut |name, json| {
        let member = members.get(&name);
        let conversion = member.map_or(&Conversion::Unchanged, |member| &member.conversion);
        // `new_name` is set if the newest schema has renamed the field since this record was written.
        let new_name = member.and_then(|member| member.new_name.as_deref());
        // The flags are `is_shown` and `is_former`. `*` shows a renamed field only under its newest name.
        take_named(&name, json, conversion, is_shown && new_name.is_none(), false);
        if let Some(new_name) = new_name {
            take_named(new_name, json, conversion, is_shown, false);
        }
        // A query can also use the field's earlier names, unless another field has taken them.
        for former_name in member.iter().flat_map(|member| &member.former_names) {
            take_named(former_name, json, conversion, false, true);
        }
    })
}
