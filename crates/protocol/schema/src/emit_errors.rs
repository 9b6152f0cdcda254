//! Generates the code that visits the error codes of a response, including those in nested structs.

use std::fmt::{self, Write};

use crate::emit_message::Shape;
use crate::model::{Field, Type};

/// The names of the fields that hold a result's error code. Codes that only explain why other fields are empty have
/// other names.
const NAMES: [&str; 2] = ["ErrorCode", "PartitionErrorCode"];

/// Whether these fields or their nested structs contain an error code.
pub(crate) fn has_error_codes(fields: &[Field]) -> bool {
    fields.iter().any(|field| is_error_code(field) || has_error_codes(&field.children))
}

fn is_error_code(field: &Field) -> bool {
    field.kind == Type::Int16 && NAMES.contains(&field.name.as_str())
}

/// Generates `see_errors` for one struct, unless neither it nor a nested struct has an error code.
/// The generated method passes each error code other than 0 to `see`, so that a broker can count a response's errors
/// for its metrics. `shape` describes the generated Rust struct, and pairs each of its members with a protocol field.
pub(crate) fn emit_errors(out: &mut String, shape: &Shape<'_>) -> fmt::Result {
    if !shape.fields.iter().any(|member| is_error_code(member.field) || has_error_codes(&member.field.children)) {
        return Ok(());
    }
    writeln!(out, "impl {} {{\nfn see_errors(&self, see: &mut dyn FnMut(i16)) {{", shape.name)?;
    for member in &shape.fields {
        let field = member.field;
        let name = &member.name;
        if is_error_code(field) {
            writeln!(out, "if self.{name} != 0 {{ see(self.{name}); }}")?;
        } else if has_error_codes(&field.children) {
            // The field holds a struct or an array of structs, and either may be nullable.
            match (&field.kind, field.is_option()) {
                (Type::Struct, false) => writeln!(out, "self.{name}.see_errors(see);")?,
                (Type::Struct, true) => writeln!(out, "if let Some(it) = &self.{name} {{ it.see_errors(see); }}")?,
                (_, false) => writeln!(out, "for it in &self.{name} {{ it.see_errors(see); }}")?,
                (_, true) => writeln!(out, "for it in self.{name}.iter().flatten() {{ it.see_errors(see); }}")?,
            }
        }
    }
    writeln!(out, "}}\n}}")
}
