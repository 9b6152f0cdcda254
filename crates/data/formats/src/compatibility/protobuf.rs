//! Protobuf compatibility with Confluent's verdicts. Messages and oneofs are matched by name, fields by number.

use std::collections::HashMap;

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax};

use super::{Checked, Report};
use crate::protobuf::{ProtobufSchema, has_presence};

/// Adds to `report` each reason why `reader` cannot read data of `writer`. It fails only if the check exceeds a limit.
///
/// `report.add` takes the rule, the writer's side, the reader's side and an explanation. `None` is a side that lacks
/// the element. In an explanation, the report replaces `{reader}` and `{writer}` with the names of the two schemas.
/// `enter` and `leave` maintain the path that a difference is reported at.
pub(super) fn check(reader: &ProtobufSchema, writer: &ProtobufSchema, report: &mut Report) -> Checked {
    let reader = reader.file();
    let writer = writer.file();
    if reader.package_name() != writer.package_name() {
        let [writer, reader] = [writer, reader].map(|file| Some(format!("package {:?}", file.package_name())));
        report.add("PACKAGE_CHANGED", writer, reader, "the package cannot change");
        return Ok(());
    }

    // The writer's own messages must stay in the file. Imported ones are compared wherever both sides have them.
    // The generated entry types of maps are compared with their fields.
    for written in writer.parent_pool().all_messages().filter(|message| !message.is_map_entry()) {
        let is_own = written.parent_file() == *writer;
        let read = reader.parent_pool().get_message_by_name(written.full_name());
        report.enter(written.full_name().to_owned())?;
        match read.filter(|read| !is_own || read.parent_file() == *reader) {
            Some(read) => messages(&read, &written, report)?,
            None if is_own => {
                let explanation = "{writer} has this message and {reader} does not, so its records cannot be read";
                report.add("MESSAGE_REMOVED", Some(format!("message {}", written.name())), None, explanation);
            }
            None => {}
        }
        report.leave();
    }
    Ok(())
}

/// Compares two versions of a message: the writer's fields, the reader's required fields, and the reader's oneofs.
/// Adds each incompatibility to `report`, at the path that `enter` and `leave` maintain. Fails only if `enter` reaches
/// the limit on the comparison's depth or steps.
fn messages(reader: &MessageDescriptor, writer: &MessageDescriptor, report: &mut Report) -> Checked {
    let oneofs: HashMap<_, _> = real_oneofs(reader).map(|oneof| (oneof.name().to_owned(), oneof)).collect();
    for written in writer.fields() {
        report.enter(format!(".{}", written.name()))?;
        let read = reader.get_field(written.number());
        let read_oneof = read.as_ref().and_then(oneof_name);
        match (oneof_name(&written), read) {
            (Some(oneof), Some(read)) if read_oneof.as_ref() == Some(&oneof) => fields(&read, &written, report),
            // The reader still has the oneof, but the field has been removed from it or moved out of it.
            (Some(oneof), _) if oneofs.contains_key(&oneof) => {
                let explanation = format!("the oneof {oneof} has this field in {{writer}} but not in {{reader}}");
                report.add("ONEOF_FIELD_REMOVED", Some(describe(&written)), None, &explanation);
            }
            // The writer's field is in no oneof, or in one that the reader lacks. `moves_into` checks below whether it
            // may join a oneof of the reader.
            (_, Some(read)) => fields(&read, &written, report),
            // Confluent's registry rejects this too, although the reader could skip the field.
            (None, None) if written.cardinality() == Cardinality::Required => {
                let explanation = "the field is required in {writer} and missing in {reader}";
                report.add("REQUIRED_FIELD_REMOVED", Some(describe(&written)), None, explanation);
            }
            // A reader skips any other field that it lacks.
            _ => {}
        }
        report.leave();
    }

    for read in reader.fields().filter(|field| field.cardinality() == Cardinality::Required) {
        report.enter(format!(".{}", read.name()))?;
        // A member of a oneof is not always written, so it cannot supply a required field.
        if writer.get_field(read.number()).is_none_or(|written| oneof_name(&written).is_some()) {
            let explanation = "the field is required in {reader} and missing in {writer}";
            report.add("REQUIRED_FIELD_ADDED", None, Some(describe(&read)), explanation);
        }
        report.leave();
    }

    for oneof in real_oneofs(reader) {
        report.enter(format!(".{}", oneof.name()))?;
        moves_into(&oneof, writer, report);
        report.leave();
    }

    Ok(())
}

/// A oneof keeps only one of its fields, so it must not join fields that the writer can set together.
fn moves_into(oneof: &OneofDescriptor, writer: &MessageDescriptor, report: &mut Report) {
    let known = oneof.fields().filter_map(|field| writer.get_field(field.number()));
    // Of the oneof's fields that the writer has, `existing` are in a oneof there too, and `moved` are not.
    let (existing, moved): (Vec<_>, Vec<_>) = known.partition(|field| oneof_name(field).is_some());
    let rule = match (moved.len(), existing.len()) {
        // No field has moved in, or only one, which then has no other field to conflict with.
        (0, _) | (1, 0) => return,
        (1, _) => "FIELD_MOVED_TO_EXISTING_ONEOF",
        _ => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
    };
    let moved = crate::tree::shorten(moved.iter().map(describe).collect::<Vec<_>>().join(", "));
    let explanation = "{writer} can set several fields of this oneof at once, and {reader} would keep only one";
    report.add(rule, Some(moved), Some(format!("oneof {}", oneof.name())), explanation);
}

/// Compares the types and the labels of two fields with the same number.
fn fields(reader: &FieldDescriptor, writer: &FieldDescriptor, report: &mut Report) {
    let broken = match (map_types(reader), map_types(writer)) {
        (Some(read), Some(written)) => type_change(&read.0, &written.0).or_else(|| type_change(&read.1, &written.1)),
        (None, None) if reader.is_group() != writer.is_group() => {
            Some(("FIELD_KIND_CHANGED", "a group or a delimited message has its own encoding; use a new field number"))
        }
        (None, None) => type_change(&reader.kind(), &writer.kind()).or_else(|| label_change(reader, writer)),
        _ => Some(("FIELD_KIND_CHANGED", "a map cannot replace a field that is not a map, or the reverse")),
    };
    if let Some((rule, explanation)) = broken {
        report.add(rule, Some(describe(writer)), Some(describe(reader)), explanation);
    }
}

/// The broken rule and its explanation, or `None` if the reader's type can read the writer's.
fn type_change(reader: &Kind, writer: &Kind) -> Option<(&'static str, &'static str)> {
    match (reader, writer) {
        (Kind::Message(reader), Kind::Message(writer)) => (reader.full_name() != writer.full_name())
            .then_some(("FIELD_NAMED_TYPE_CHANGED", "the field has another message type; use a new field number")),
        (Kind::Message(_), _) | (_, Kind::Message(_)) => {
            Some(("FIELD_KIND_CHANGED", "a message cannot replace a scalar, or the reverse; use a new field number"))
        }
        _ => (encoding(reader) != encoding(writer))
            .then_some(("FIELD_SCALAR_KIND_CHANGED", "the two types are encoded differently; use a new field number")),
    }
}

/// Like `type_change`, for the labels. Repeated numbers may be packed, which a singular field cannot read. A field
/// without a written label is not checked.
fn label_change(reader: &FieldDescriptor, writer: &FieldDescriptor) -> Option<(&'static str, &'static str)> {
    let is_number = !matches!(reader.kind(), Kind::String | Kind::Bytes | Kind::Message(_));
    (is_number && label(reader)? != label(writer)?).then_some((
        "FIELD_NUMERIC_LABEL_CHANGED",
        "the label of a numeric field cannot change; use a new field number",
    ))
}

/// One type for each group of types that read each other.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int32,
        Kind::Sint64 => Kind::Sint32,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

/// The label that the schema's text has.
fn label(field: &FieldDescriptor) -> Option<&'static str> {
    match field.cardinality() {
        Cardinality::Repeated => Some("repeated"),
        Cardinality::Required => Some("required"),
        Cardinality::Optional => {
            let is_proto2 = field.parent_file().syntax() == Syntax::Proto2;
            let is_written = field.field_descriptor_proto().proto3_optional()
                || (is_proto2 && has_presence(field) && oneof_name(field).is_none());
            is_written.then_some("optional")
        }
    }
}

/// The types of the key and the value, which are the fields 1 and 2 of a map's entry. `None` for other fields.
fn map_types(field: &FieldDescriptor) -> Option<(Kind, Kind)> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|_| field.is_map())?;
    Some((entry.get_field(1)?.kind(), entry.get_field(2)?.kind()))
}

/// Leaves out the oneofs that the compiler generates for proto3's `optional`.
fn real_oneofs(message: &MessageDescriptor) -> impl Iterator<Item = OneofDescriptor> {
    message.oneofs().filter(|oneof| oneof.fields().next().is_some_and(|field| oneof_name(&field).is_some()))
}

/// The name of the field's oneof, unless the compiler has generated that for `optional`.
fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    let oneof = field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())?;
    Some(oneof.name().to_owned())
}

fn describe(field: &FieldDescriptor) -> String {
    let field_type = match (map_types(field), label(field)) {
        (Some((key, value)), _) => format!("map<{key:?}, {value:?}>"),
        (None, Some(label)) => format!("{label} {:?}", field.kind()),
        (None, None) => format!("{:?}", field.kind()),
    };
    format!("{field_type} {} = {}", field.name(), field.number())
}
