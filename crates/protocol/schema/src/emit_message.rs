//! One module per message: its structs, their codec, their sample values; and the re-exports at the crate's root.

use std::fmt::Write;

use crate::Target;
use crate::emit_codec::emit_codec;
use crate::emit_errors::{emit_errors, has_error_codes};
use crate::emit_struct::{emit_sample, emit_struct};
use crate::model::{Field, Kind, Message, PrivateTag, Type, Versions};
use crate::naming::{StructNames, snake_case};
use crate::private_tags::emit_accessors;
use crate::size::minimum_sizes;

/// A struct that is to be emitted: the message itself or one nested in it.
pub(crate) struct Shape<'a> {
    pub message: &'a Message,
    pub name: String,
    /// The versions of the message in which the struct occurs.
    pub versions: Versions,
    pub fields: Vec<Member<'a>>,
    /// Vltava's own tagged fields, which get accessors instead of Rust fields.
    pub private_tags: &'a [PrivateTag],
    /// The minimum encoded size for each run of consecutive versions.
    pub sizes: Vec<(Versions, usize)>,
}

/// A field together with the Rust names it needs.
pub(crate) struct Member<'a> {
    pub field: &'a Field,
    /// The field's name in Rust.
    pub name: String,
    /// The nested struct's name, if the field holds structs. Otherwise it is empty.
    pub holds: String,
}

impl Shape<'_> {
    /// Whether the message has a flexible version, which is one with tagged fields (KIP-482).
    pub fn is_flexible(&self) -> bool {
        !self.message.flexible.is_empty()
    }

    /// The condition that tests whether the current version is in the set. `None` if it always is.
    /// It is Rust source that tests the variable `v`, and omits a bound that the struct's own versions imply.
    pub fn condition(&self, versions: Versions) -> Option<String> {
        let own = self.versions;
        let versions = versions.and(own);
        if versions.is_empty() {
            Some("false".to_owned())
        } else if versions.covers(own) {
            None
        } else if versions.first == versions.last {
            Some(format!("v == {}", versions.first))
        } else if versions.first <= own.first {
            Some(format!("v <= {}", versions.last))
        } else if versions.last >= own.last {
            Some(format!("v >= {}", versions.first))
        } else {
            Some(format!("({}..={}).contains(&v)", versions.first, versions.last))
        }
    }
}

/// Source with a module for each message and the re-exports of their structs.
pub fn emit_messages<'a>(messages: impl IntoIterator<Item = &'a Message>, target: &Target) -> Result<String, String> {
    let mut out = String::new();
    for message in messages {
        let module = snake_case(&message.name);
        emit_module(&mut out, message, &module, target).map_err(|_| format!("{}: not written", message.name))?;
        check(message, &message.fields)?;
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "pub use {module}::{};", message.name);
    }
    Ok(out)
}

/// Source of the module `probes`, which lists these messages for tests.
pub fn emit_probes<'a>(messages: impl IntoIterator<Item = &'a Message>, target: &Target) -> String {
    let mut probes = String::new();
    for message in messages {
        let _ = writeln!(probes, "    g::Probe::of::<{}>(),", message.name);
    }
    format!(
        "/// Every message, for tests that walk over all of them.\n\
         #[cfg(any(test, feature = \"arbitrary\"))]\n\
         pub mod probes {{\n    use super::*;\n    use {runtime} as g;\n\
         /// One probe per message.\n\
         pub static ALL: &[g::Probe] = &[\n{probes}];\n}}\n",
        runtime = target.runtime,
    )
}

/// Checks the assumptions of the generated code.
fn check(message: &Message, fields: &[Field]) -> Result<(), String> {
    for field in fields {
        let field_path = format!("{}.{}", message.name, field.name);
        // The codec treats a field as either tagged or untagged in all versions.
        if field.tag.is_some_and(|(_, versions)| versions != field.versions) {
            return Err(format!("{field_path}: tagged in only some of its versions"));
        }
        // The decoder limits an array's length by the remaining bytes, which requires elements of at least one byte.
        let is_struct_array = matches!(&field.kind, Type::Array(element) if **element == Type::Struct);
        if is_struct_array && minimum_sizes(message, &field.children, field.versions).iter().any(|(_, size)| *size == 0)
        {
            return Err(format!("{field_path}: elements that take no bytes"));
        }
        let has_same_name_or_tag =
            |other: &Field| other.name == field.name || (other.tag.is_some() && tag_number(other) == tag_number(field));
        // Each field matches itself once.
        if fields.iter().filter(|other| has_same_name_or_tag(other)).count() > 1 {
            return Err(format!("{field_path}: its name or tag is taken"));
        }
        check(message, &field.children)?;
    }
    Ok(())
}

fn tag_number(field: &Field) -> Option<u32> {
    field.tag.map(|(number, _)| number)
}

/// Generates the module of one message: all its structs, and the `Message` impl of the top-level one.
/// `target.runtime` is the path of the codec's support code, as seen from the crate that includes the module.
fn emit_module(out: &mut String, message: &Message, module: &str, target: &Target) -> std::fmt::Result {
    let name = &message.name;
    writeln!(out, "/// `{name}` and the structs nested in it.")?;
    writeln!(out, "#[allow(unused_variables)]")?;
    // The generated code reaches its runtime support, such as the trait `Message`, under the name `g`.
    writeln!(out, "pub mod {module} {{\n    use {} as g;", target.runtime)?;

    let mut shapes = Vec::new();
    let mut names = StructNames::of(message);
    collect(message, name.clone(), &message.fields, &message.private_tags, message.versions, &mut names, &mut shapes);
    let reports_errors = message.kind == Kind::Response && has_error_codes(&message.fields);
    for shape in &shapes {
        emit_struct(out, shape)?;
        emit_codec(out, shape)?;
        // These are the getters and setters of Vltava's own tagged fields.
        emit_accessors(out, shape)?;
        // The sample is how tests fill the struct, with every field that a version has.
        emit_sample(out, shape)?;
        if reports_errors {
            // This generates `see_errors`, which passes each error code other than 0 to a callback. `each_error` below
            // calls it.
            emit_errors(out, shape)?;
        }
    }

    let flexible =
        if message.flexible.is_empty() { "None".to_owned() } else { format!("Some({})", message.flexible.first) };
    let Versions { first, last } = message.versions;
    writeln!(
        out,
        "impl g::Message for {name} {{\nconst NAME: &'static str = \"{name}\";\n\
         const VERSIONS: ::core::ops::RangeInclusive<i16> = {first}..={last};\n\
         const FLEXIBLE_SINCE: Option<i16> = {flexible};"
    )?;
    // These methods exist if any version has the field. Encoding a version without it omits the value.
    if message.fields.iter().any(|field| field.name == "ThrottleTimeMs") {
        writeln!(out, "fn throttle_time_ms(&self) -> i32 {{ self.throttle_time_ms }}")?;
        writeln!(out, "fn set_throttle_time_ms(&mut self, ms: i32) {{ self.throttle_time_ms = ms; }}")?;
    }
    if reports_errors {
        writeln!(out, "fn each_error(&self, see: &mut dyn FnMut(i16)) {{ self.see_errors(see); }}")?;
    }
    writeln!(out, "}}\n}}")
}

/// Appends the shape of this struct, and then those of its nested structs. `names` yields their names in the same
/// depth-first order.
fn collect<'a>(
    message: &'a Message,
    name: String,
    fields: &'a [Field],
    private_tags: &'a [PrivateTag],
    versions: Versions,
    names: &mut StructNames,
    shapes: &mut Vec<Shape<'a>>,
) {
    let own_index = shapes.len();
    let sizes = minimum_sizes(message, fields, versions);
    shapes.push(Shape { message, name, versions, fields: Vec::new(), private_tags, sizes });
    for field in fields {
        let holds = if field.holds_struct() { names.take() } else { String::new() };
        if field.holds_struct() {
            collect(message, holds.clone(), &field.children, &field.private_tags, field.versions, names, shapes);
        }
        shapes[own_index].fields.push(Member { field, name: snake_case(&field.name), holds });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;

    fn emitted(fields: &str) -> Result<String, String> {
        let table = format!("1 XRequest versions 0-3 flexible 2+\n{fields}");
        let sections = parse(&table).map_err(|error| error.to_string())?;
        emit_messages(&sections[0].messages, &Target { runtime: "crate::codec".to_owned() })
    }

    #[test]
    fn a_field_is_read_and_written_under_its_condition() {
        let source = emitted("  Old int8 0-1\n  New int8 1-2 default -1; ignorable\n").expect("emitted");
        assert!(source.contains("old: if v <= 1 { r.get(v)? } else { 0 },"), "{source}");
        assert!(source.contains("if v <= 1 { w.put(&self.old, v)?; } else { g::absent(self.old == 0, \"Old\", v)?; }"));
        assert!(source.contains("new: if (1..=2).contains(&v) { r.get(v)? } else { -1 },"));
        assert!(source.contains("if (1..=2).contains(&v) { w.put(&self.new, v)?; }\n"));
    }

    #[test]
    fn the_smallest_size_follows_the_version() {
        let source = emitted("  A string 0+\n  B string 1+\n").expect("emitted");
        assert!(source.contains("match v {\n..=0 => 2,\n..=1 => 4,\n_ => 3,\n}"), "{source}");
    }

    #[test]
    fn unsupported_schemas_are_rejected() {
        for (fields, reason) in [
            ("  A int8 0+ tag 0 2+\n", "tagged in only some"),
            ("  A []{} 0+\n    B int8 3+\n", "elements that take no bytes"),
            ("  A int8 0+\n  A int8 0+\n", "is taken"),
            ("  A int8 2+ tag 0 2+\n  B int8 2+ tag 0 2+\n", "is taken"),
        ] {
            let error = emitted(fields).expect_err(fields);
            assert!(error.contains(reason), "{fields}: {error}");
        }
    }
}
