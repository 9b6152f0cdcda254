//! Vltava's private tagged fields: their notation, their checks, and the accessors and numbers that are generated.
//!
//! The head of `protocol.txt` describes the notation. The accessors call `wire-codec/src/private_tags.rs`.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::Target;
use crate::emit_message::Shape;
use crate::model::{Field, Layout, Message, Part, PrivateTag, PrivateType, Section};
use crate::naming::snake_case;

/// Apache Kafka numbers its tagged fields from 0, so numbers from this one on do not collide with its own.
const FIRST_PRIVATE_TAG: u32 = 10_000;

/// Parses a field's line. `None` if the field is not private.
/// The line is `Name type private N`, followed by attributes that each start with a semicolon.
pub(crate) fn parse_tag(line: &str, comment: &str) -> Result<Option<PrivateTag>, String> {
    let mut clauses = line.split(';').map(|clause| clause.split_whitespace().collect::<Vec<_>>());
    let [name, kind, "private", number] = clauses.next().unwrap_or_default()[..] else { return Ok(None) };
    let number = number.parse().ok().filter(|number| *number >= FIRST_PRIVATE_TAG);
    let mut tag = PrivateTag {
        name: name.to_owned(),
        number: number.ok_or_else(|| format!("a private tag needs a number from {FIRST_PRIVATE_TAG}"))?,
        tag_name: name.to_owned(),
        kind: parse_type(kind)?,
        is_exact: false,
        max_elements: None,
        comment: comment.to_owned(),
    };

    for clause in clauses {
        match (&clause[..], &tag.kind) {
            // `of X` names the number X instead of after the field, so that differently named fields can share it.
            (["of", name], _) => tag.tag_name = (*name).to_owned(),
            // With `exact`, bytes after the value make it malformed. With `utf8`, a flag whose value is not UTF-8 is
            // false. `limit` bounds the array elements and unknown tagged fields of a message.
            (["exact"], PrivateType::Fixed(_) | PrivateType::Data(_)) => tag.is_exact = true,
            (["utf8"], PrivateType::Flag) => tag.kind = PrivateType::Utf8Flag,
            (["limit", count], PrivateType::Data(_)) => {
                tag.max_elements = Some(count.parse().map_err(|_| format!("'{count}' is not a limit"))?);
            }
            _ => return Err(format!("attribute '{}' does not apply to {kind}", clause.join(" "))),
        }
    }
    Ok(Some(tag))
}

/// Parses a private tag's type. `fixed:X` is a struct of integers, and `data:X` a message of the schema.
fn parse_type(text: &str) -> Result<PrivateType, String> {
    Ok(match text.split_once(':') {
        Some(("fixed", name)) => PrivateType::Fixed(format!("crate::tags::{name}")),
        Some(("data", name)) => PrivateType::Data(format!("crate::{name}")),
        _ if text == "flag" => PrivateType::Flag,
        _ if text == "string" => PrivateType::String,
        _ if text == "bytes" => PrivateType::Bytes,
        _ => PrivateType::Fixed(integer(text)?.to_owned()),
    })
}

fn integer(text: &str) -> Result<&'static str, String> {
    match text {
        "int8" => Ok("i8"),
        "int32" => Ok("i32"),
        "uint32" => Ok("u32"),
        "int64" => Ok("i64"),
        _ => Err(format!("'{text}' is not a type for a private tag")),
    }
}

/// Parses a line of a `fixed` struct, and appends the part.
/// A value may end before any part that is `optional`.
pub(crate) fn parse_part(layout: &mut Layout, line: &str, comment: &str) -> Result<(), String> {
    let (name, kind, is_optional) = match line.split_whitespace().collect::<Vec<_>>()[..] {
        [name, kind] => (name, kind, false),
        [name, kind, "optional"] => (name, kind, true),
        _ => return Err("a part has a name, a type and at most the word 'optional'".to_owned()),
    };
    if !is_optional && layout.parts.iter().any(|part| part.is_optional) {
        return Err(format!("'{name}' follows an optional part, so it must be optional"));
    }
    layout.parts.push(Part { name: name.to_owned(), kind: integer(kind)?, is_optional, comment: comment.to_owned() });
    Ok(())
}

/// The name of each private tag by its number. Fails if the declarations contradict each other.
pub fn private_tag_names<'a>(
    sections: impl IntoIterator<Item = &'a Section>,
) -> Result<BTreeMap<u32, &'a str>, String> {
    let mut tags = Vec::new();
    for message in sections.into_iter().flat_map(|section| &section.messages) {
        collect(message, &message.private_tags, &message.fields, &mut tags)?;
    }

    for tag in &tags {
        let PrivateTag { number, tag_name, .. } = tag;
        // Numbers and names must correspond one to one: two tags agree in both, or in neither.
        if let Some(other) = tags.iter().find(|other| (other.number == *number) != (other.tag_name == *tag_name)) {
            return Err(format!("{tag_name} = {number} conflicts with {} = {}", other.tag_name, other.number));
        }
        if tags.iter().all(|other| other.number != *number || other.comment.is_empty()) {
            return Err(format!("{tag_name} needs a comment above one of its lines"));
        }
    }
    Ok(tags.iter().map(|tag| (tag.number, tag.tag_name.as_str())).collect())
}

/// Checks the private tags of one struct and of those in it, and appends them to `all`.
fn collect<'a>(
    message: &Message,
    tags: &'a [PrivateTag],
    fields: &'a [Field],
    all: &mut Vec<&'a PrivateTag>,
) -> Result<(), String> {
    for (index, tag) in tags.iter().enumerate() {
        if message.flexible.is_empty() {
            return Err(format!("{}.{}: the message has no flexible version", message.name, tag.name));
        }
        let is_repeated = tags[..index].iter().any(|other| other.number == tag.number || other.name == tag.name);
        if is_repeated || fields.iter().any(|field| field.name == tag.name) {
            return Err(format!("{}.{}: its name or tag is taken", message.name, tag.name));
        }
        all.push(tag);
    }
    fields.iter().try_for_each(|field| collect(message, &field.private_tags, &field.children, all))
}

/// The contents of a module `tags`: the numbers and the `fixed` structs of these sections.
pub fn emit_tags(sections: &[Section], target: &Target) -> Result<String, String> {
    let mut out = format!("use {} as g;\n", target.runtime);
    for (number, name) in private_tag_names(sections)? {
        let constant = snake_case(name).to_ascii_uppercase();
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "/// The number of `{name}`.\npub const {constant}_TAG: u32 = {number};");
    }
    for layout in sections.iter().flat_map(|section| &section.layouts) {
        emit_layout(&mut out, layout).map_err(|_| format!("{}: not written", layout.name))?;
    }
    Ok(out)
}

/// Generates a `fixed` struct and its codec. In the generated code, `g` is the codec's module.
fn emit_layout(out: &mut String, Layout { name, comment, parts }: &Layout) -> fmt::Result {
    writeln!(out, "/// `{name}`. {comment}\n#[derive(Clone, Copy, Debug, PartialEq, Eq)]\npub struct {name} {{")?;
    for part in parts {
        let kind = if part.is_optional { format!("Option<{}>", part.kind) } else { part.kind.to_owned() };
        writeln!(out, "/// `{}`. {}\npub {}: {kind},", part.name, part.comment, snake_case(&part.name))?;
    }

    let each = |source: fn(&Part) -> String, separator| parts.iter().map(source).collect::<Vec<_>>().join(separator);
    let size = each(|part| format!("size_of::<{}>()", part.kind), " + ");
    let read = each(|part| format!("{}: g::Fixed::read(b)?", snake_case(&part.name)), ", ");
    // Each `write` returns false for an absent optional part, so `&&` ends the value there.
    let write = each(|part| format!("g::Fixed::write(&self.{}, b)", snake_case(&part.name)), " && ");
    writeln!(
        out,
        "}}\nimpl g::Fixed for {name} {{\nconst MAX_BYTES: usize = {size};\n\
         #[inline] fn read(b: &mut &[u8]) -> Option<Self> {{ Some(Self {{ {read} }}) }}\n\
         #[inline] fn write(&self, b: &mut Vec<u8>) -> bool {{ {write} }}\n}}"
    )
}

/// The accessors of one struct. They are inline, so only the crates that call them compile them to machine code.
pub(crate) fn emit_accessors(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    if shape.private_tags.is_empty() {
        return Ok(());
    }
    writeln!(out, "impl {} {{", shape.name)?;
    for tag in shape.private_tags {
        emit_accessor(out, tag)?;
    }
    writeln!(out, "}}")
}

/// Generates the getter and the setter of one private tag. The getter of a `fixed` or `data` tag fails in the same way
/// for an absent and for a malformed value, so these types also get `has_…`.
fn emit_accessor(out: &mut String, tag: &PrivateTag) -> fmt::Result {
    let PrivateTag { number, is_exact, comment, .. } = tag;
    let name = snake_case(&tag.name);
    // The generated code calls functions of the codec's module `g::private`. Their first two arguments are the struct's
    // raw tagged fields, and the tag's number.
    let tag_args = format!("self.unknown_tags, {number}");
    let is_present = format!("bytes(&{tag_args}).is_some()");
    let limit = tag.max_elements.map_or("usize::MAX".to_owned(), |count| count.to_string());

    // The getter's return type, and its call into the codec. A flag is true if its field is present.
    let (result, get) = match &tag.kind {
        PrivateType::Flag => ("bool".to_owned(), is_present.clone()),
        PrivateType::Utf8Flag => ("bool".to_owned(), format!("text(&{tag_args}).is_some()")),
        PrivateType::String => ("Option<&str>".to_owned(), format!("text(&{tag_args})")),
        PrivateType::Bytes => ("Option<&g::Bytes>".to_owned(), format!("bytes(&{tag_args})")),
        PrivateType::Fixed(kind) => (format!("Option<{kind}>"), format!("fixed(&{tag_args}, {is_exact})")),
        PrivateType::Data(kind) => {
            (format!("g::Result<{kind}, g::DecodeError>"), format!("data(&{tag_args}, {is_exact}, {limit})"))
        }
    };

    // The setter's parameter type, the codec function that it calls, and the value that it passes.
    let (argument, setter, value) = match &tag.kind {
        PrivateType::Flag | PrivateType::Utf8Flag => ("bool".to_owned(), "set_bytes", "value.then(g::Bytes::new)"),
        PrivateType::String | PrivateType::Bytes => {
            ("impl Into<g::Bytes>".to_owned(), "set_bytes", "Some(value.into())")
        }
        PrivateType::Fixed(kind) => (format!("impl Into<Option<{kind}>>"), "set_fixed", "value.into()"),
        PrivateType::Data(kind) => (format!("&{kind}"), "set_data", "value"),
    };

    writeln!(out, "/// Vltava's tagged field {number}. {comment}")?;
    writeln!(out, "#[inline] pub fn {name}(&self) -> {result} {{ g::private::{get} }}")?;
    writeln!(out, "/// Sets Vltava's tagged field {number}.")?;
    writeln!(
        out,
        "#[inline] pub fn set_{name}(&mut self, value: {argument}) {{ g::private::{setter}(&mut {tag_args}, {value}) }}"
    )?;
    if matches!(tag.kind, PrivateType::Fixed(_) | PrivateType::Data(_)) {
        writeln!(out, "/// Whether Vltava's tagged field {number} is present, even if it is malformed.")?;
        writeln!(out, "#[inline] pub fn has_{name}(&self) -> bool {{ g::private::{is_present} }}")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn names(lines: &str) -> Result<String, String> {
        let table = format!("1 XRequest versions 0 flexible 0+\n# A comment.\n  A flag private 10000\n{lines}");
        let sections = parse(&table).map_err(|error| error.to_string())?;
        private_tag_names(&sections).map(|names| format!("{names:?}"))
    }

    #[test]
    fn one_tag_can_have_another_accessor_and_type_in_another_struct() {
        let lines = "  Items []{} 0+\n    Id int8 0+\n    B int64 private 10000; of A\n";
        assert_eq!(names(lines).as_deref(), Ok(r#"{10000: "A"}"#));
    }

    #[test]
    fn invalid_declarations_are_rejected() {
        for (lines, reason) in [
            ("  B flag private 9999", "a number from 10000"),
            ("  B uuid private 10001", "not a type"),
            ("  B string private 10001; exact", "does not apply"),
            ("  B data:X private 10001; limit many", "not a limit"),
            ("  B flag private 10001", "needs a comment"),
            ("  B flag private 10000; of A", "is taken"),
            ("  A flag private 10001", "is taken"),
            ("  A int8 0+", "is taken"),
            ("  B int8 0+\n    C flag private 10001", "is no struct"),
            ("1 XResponse versions 0 flexible 0+\n  B flag private 10000", "conflicts with"),
            ("1 XResponse versions 0 flexible 0+\n  A flag private 10001", "conflicts with"),
            ("1 XResponse versions 0\n  A flag private 10000", "no flexible version"),
            ("fixed F\n  A int8 optional\n  B int8", "must be optional"),
            ("fixed F\n  A string", "not a type"),
        ] {
            let error = names(lines).expect_err(lines);
            assert!(error.contains(reason), "{lines}: {error}");
        }
    }
}
