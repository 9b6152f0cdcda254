//! Generates the code that reads and writes a struct: one generic call for each field that the version has.

use std::fmt::{self, Write};

use crate::emit_message::{Member, Shape};
use crate::emit_struct::{default_of, is_default};
use crate::model::Type;

/// Generates `Writable` and `Value` for one struct, which `shape` describes. In the generated code, `g` is the codec's
/// module, `r` the reader, `w` the writer, and `v` the message's version.
pub(crate) fn emit_codec(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    writeln!(out, "impl g::Writable for {} {{", shape.name)?;
    emit_write(out, shape)?;
    writeln!(out, "}}\nimpl g::Value for {} {{", shape.name)?;
    emit_minimum_size(out, shape)?;
    emit_copied_record_bytes(out, shape)?;
    emit_read(out, shape)?;
    writeln!(out, "}}")
}

/// Generates `minimum_size`. `shape.sizes` has the size for each run of consecutive versions, in ascending order.
fn emit_minimum_size(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    writeln!(out, "fn minimum_size(v: i16, _: bool) -> usize {{")?;
    match shape.sizes.as_slice() {
        [] => writeln!(out, "0")?,
        [(_, size)] => writeln!(out, "{size}")?,
        [runs @ .., (_, last)] => {
            writeln!(out, "match v {{")?;
            for (versions, size) in runs {
                writeln!(out, "..={} => {size},", versions.last)?;
            }
            writeln!(out, "_ => {last},\n}}")?;
        }
    }
    writeln!(out, "}}")
}

/// Generates `copied_record_bytes` for a struct with record batches, so that a writer can reserve space for them.
fn emit_copied_record_bytes(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    let Some(member) = shape.fields.iter().find(|member| member.field.kind == Type::Records) else { return Ok(()) };
    let name = &member.name;
    let records =
        if member.field.is_option() { format!("self.{name}.as_ref()") } else { format!("Some(&self.{name})") };
    writeln!(out, "fn copied_record_bytes(&self) -> usize {{\ng::copied_bytes({records})\n}}")
}

/// Generates `read`. A struct literal reads the ordinary fields in order, and tagged fields then replace their
/// defaults.
fn emit_read(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    let tagged: Vec<&Member<'_>> = shape.fields.iter().filter(|member| member.field.tag.is_some()).collect();
    let binding = if tagged.is_empty() { "Ok(" } else { "let mut value = " };
    writeln!(out, "fn read(r: &mut g::Reader, v: i16) -> g::Result<Self, g::DecodeError> {{\n{binding}Self {{")?;

    for member in &shape.fields {
        let default = default_of(member.field);
        let expression = if member.field.tag.is_some() {
            default
        } else {
            // `condition` is the source of a test on `v`, or `None` if all versions of the struct have the field.
            match shape.condition(member.field.versions) {
                None => get(member, shape),
                Some(condition) => format!("if {condition} {{ {} }} else {{ {default} }}", get(member, shape)),
            }
        };
        writeln!(out, "{}: {expression},", member.name)?;
    }

    if tagged.is_empty() {
        if shape.is_flexible() {
            writeln!(out, "unknown_tags: r.unknown_tags()?,")?;
        }
        return writeln!(out, "}})\n}}");
    }

    writeln!(out, "unknown_tags: Default::default(),\n}};")?;
    // The generated closure reads the value of a known tag and returns true. `tagged_fields` returns the other tags.
    writeln!(out, "value.unknown_tags = r.tagged_fields(&mut |tag, r| {{\nmatch tag {{")?;
    for member in tagged {
        // Only tagged fields are listed, so the fallback 0 is never used.
        let number = member.field.tag.map_or(0, |(number, _)| number);
        let guard =
            shape.condition(member.field.versions).map_or(String::new(), |condition| format!(" if {condition}"));
        writeln!(out, "{number}{guard} => value.{} = {},", member.name, get(member, shape))?;
    }
    writeln!(out, "_ => return Ok(false),\n}}\nOk(true)\n}})?;\nOk(value)\n}}")
}

/// The source of an expression that reads one field.
fn get(member: &Member<'_>, shape: &Shape<'_>) -> String {
    let field = member.field;
    // `get_plain` reads a fixed-size length even in a flexible version. A nullable tagged struct has its own null
    // marker.
    let call = match field {
        field if field.never_compact => "get_plain",
        field if field.is_nullable_tagged_struct() => "get_tagged_struct",
        _ => "get",
    };
    // The Rust type decides whether null is accepted. Only a field that is nullable in some of its versions needs a
    // test.
    match shape.condition(field.nullable.and(field.versions)) {
        _ if !field.is_option() => format!("r.{call}(v)?"),
        _ if field.nullable == field.versions => format!("r.{call}(v)?"),
        condition => format!("r.get_nullable({}, v)?", condition.unwrap_or_else(|| "true".to_owned())),
    }
}

/// Generates `write`: the ordinary fields in order, then the tagged ones.
/// The generated method serves all versions of the struct.
fn emit_write(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    writeln!(out, "fn write(&self, w: &mut g::Writer, v: i16) -> g::Result<(), g::EncodeError> {{")?;
    for member in &shape.fields {
        let field = member.field;
        // `condition` is the source of a test on `v`, or `None` if all versions of the struct have the field.
        let condition = shape.condition(field.versions);
        // In a version that lacks the field, `g::absent` fails unless it has its default, so that no value is lost.
        // Kafka's schema marks a field as `ignorable` if its value may be dropped there.
        let absent = (!field.ignorable).then(|| format!("g::absent({}, {:?}, v)?;", is_default(member), field.name));
        match (field.tag, condition, absent) {
            (None, None, _) => writeln!(out, "{}", put(member, shape))?,
            (None, Some(condition), Some(absent)) => {
                writeln!(out, "if {condition} {{ {} }} else {{ {absent} }}", put(member, shape))?;
            }
            (None, Some(condition), None) => writeln!(out, "if {condition} {{ {} }}", put(member, shape))?,
            // Tagged fields are written below, so only their check is generated here.
            (Some(_), Some(condition), Some(absent)) => writeln!(out, "if !({condition}) {{ {absent} }}")?,
            (Some(_), _, _) => {}
        }
    }

    // Only a struct with a flexible version (KIP-482) has tagged fields.
    if !shape.is_flexible() {
        return writeln!(out, "Ok(())\n}}");
    }

    // `tagged_fields` takes each field's tag, whether to write it, and its value. It merges in the unknown tags.
    writeln!(out, "w.tagged_fields(v, &[")?;
    let mut tagged: Vec<&Member<'_>> = shape.fields.iter().filter(|member| member.field.tag.is_some()).collect();
    // The wire format requires ascending tags.
    tagged.sort_by_key(|member| member.field.tag.map(|(number, _)| number));
    for member in tagged {
        let number = member.field.tag.map_or(0, |(number, _)| number);
        let version_guard =
            shape.condition(member.field.versions).map_or(String::new(), |condition| format!("{condition} && "));
        // A tagged field is omitted while it has its default, unless the schema marks it `always`.
        let present = if member.field.always { "true".to_owned() } else { format!("!({})", is_default(member)) };
        // The wrapper writes the null marker of a tagged struct, which differs from that of an untagged one.
        let value = match member.field.is_nullable_tagged_struct() {
            true => format!("&g::TaggedStruct(&self.{})", member.name),
            false => format!("&self.{}", member.name),
        };
        writeln!(out, "({number}, {version_guard}{present}, {value}),")?;
    }
    writeln!(out, "], &self.unknown_tags)\n}}")
}

/// The source of a statement that writes one untagged field.
fn put(member: &Member<'_>, shape: &Shape<'_>) -> String {
    let field = member.field;
    // An error message may quote the client's input. Truncate it, so that its length cannot fail the response.
    let value = match field.name.ends_with("ErrorMessage") && field.is_option() {
        true => format!("g::words(&self.{})", member.name),
        false => format!("self.{}", member.name),
    };
    let call = if field.never_compact { "put_plain" } else { "put" };
    // As in `get`, only a field that is nullable in some of its versions needs a test.
    match shape.condition(field.nullable.and(field.versions)) {
        _ if !field.is_option() => format!("w.{call}(&{value}, v)?;"),
        _ if field.nullable == field.versions => format!("w.{call}(&{value}, v)?;"),
        condition => {
            let condition = condition.unwrap_or_else(|| "true".to_owned());
            format!("w.put_nullable({condition}, &{value}, {:?}, v)?;", field.name)
        }
    }
}
