//! Schemas in files: their type, their references, and their text for people.

use std::path::{Path, PathBuf};

use clap::Args;
use formats::client::{Definition, Reference};
use formats::schema::SchemaType;
use formats::schema::limits::MAX_SCHEMA_BYTES;
use serde_json::Value;
use terminal::exit::Failure;
use terminal::input;

/// A schema file on the command line.
#[derive(Debug, Args)]
pub(super) struct SchemaFile {
    /// The file with the schema; - reads standard input.
    pub(super) file: PathBuf,
    /// avro, protobuf or json [default: from the file's extension or content].
    #[arg(long = "type", value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// A schema that this one refers to. NAME is an Avro full name, an import path or a $ref; may be repeated.
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = reference)]
    reference: Vec<Reference>,
    /// Let the registry normalize the schema.
    #[arg(long)]
    pub(super) normalize: bool,
}

impl SchemaFile {
    pub(super) fn read(&self) -> Result<Definition, Failure> {
        let mut definition = read(&self.file, self.schema_type)?;
        definition.references.clone_from(&self.reference);
        Ok(definition)
    }
}

/// The schema in a file, without references.
pub(crate) fn read(file: &Path, schema_type: Option<SchemaType>) -> Result<Definition, Failure> {
    let is_input = file.as_os_str() == "-";
    // `secret_bytes` is the reader that takes `-` for standard input.
    let bytes = if is_input { input::secret_bytes(file)? } else { input::bytes(file, MAX_SCHEMA_BYTES)? };
    // `document` decodes the text, and drops a NUL or end-of-file character that an editor has left at its end.
    let text = input::document(&bytes).map_err(|error| Failure::new(error).about(file.display()))?;
    let schema_type = schema_type.unwrap_or_else(|| detect(file, &text));
    // Registries accept comments in Avro and Protobuf schemas only.
    Ok(Definition::new(
        schema_type,
        if schema_type == SchemaType::Json { input::without_comments(&text) } else { text },
    ))
}

/// Guesses the type of a schema from the file's extension, or else from its content.
fn detect(file: &Path, text: &str) -> SchemaType {
    let has_extension = |name: &str| file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(name));
    let text = input::without_comments(text);
    match serde_json::from_str::<Value>(&text) {
        _ if has_extension("avsc") => SchemaType::Avro,
        _ if has_extension("proto") => SchemaType::Protobuf,
        // An array at the top is an Avro union.
        Ok(schema) if schema.is_array() || is_avro(&schema) => SchemaType::Avro,
        // Avro schemas and JSON Schemas are JSON. Text that does not even start like JSON can only be Protobuf.
        Err(_) if !text.trim_start().starts_with(['{', '[', '"']) => SchemaType::Protobuf,
        // This is invalid JSON that resembles an Avro record. Avro's parser accepts it, or reports the error in its
        // terms.
        Err(_) if text.contains("\"record\"") && text.contains("\"fields\"") => SchemaType::Avro,
        _ => SchemaType::Json,
    }
}

/// True for what only Avro can mean. `{"type": "string"}` is valid in both languages, and counts as a JSON Schema.
fn is_avro(schema: &Value) -> bool {
    const TYPES: [&str; 10] = ["record", "error", "enum", "fixed", "map", "int", "long", "float", "double", "bytes"];
    match (schema, schema["type"].as_str()) {
        // A bare string is the name of an Avro type.
        (Value::String(_), _) => true,
        (Value::Array(branches), _) => branches.iter().any(is_avro),
        (_, Some("array")) => is_avro(&schema["items"]),
        (_, Some("string")) => schema["logicalType"].is_string() && schema["$schema"].is_null(),
        (_, name) => name.is_some_and(|name| TYPES.contains(&name)),
    }
}

/// Parses the value of `--reference`. The registry takes version -1 for the latest.
pub(super) fn reference(text: &str) -> Result<Reference, String> {
    let (name, target) = text.split_once('=').ok_or("expected NAME=SUBJECT or NAME=SUBJECT@VERSION")?;
    let (subject, version) = subject_and_version(target);
    Ok(Reference { name: name.to_owned(), subject: subject.to_owned(), version: version.unwrap_or(-1) })
}

/// Splits `SUBJECT@VERSION`. `None` is the latest version.
/// A suffix that is no number is a part of the subject's name.
pub(super) fn subject_and_version(text: &str) -> (&str, Option<i32>) {
    match text.rsplit_once('@') {
        Some((subject, "latest")) => (subject, None),
        Some((subject, number)) => number.parse().map_or((text, None), |number| (subject, Some(number))),
        None => (text, None),
    }
}

/// The text of a schema as a registry stores it, with one JSON member on each line. Order and digits are kept.
pub(super) fn readable(schema_type: SchemaType, text: &str) -> String {
    if schema_type == SchemaType::Protobuf { text.trim().to_owned() } else { formats::text::indent_json(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_comes_from_the_extension_or_the_content() {
        let texts = [r#"{"type":"record"}"#, r#""int""#, r#"{"type":"object"}"#, "{", "message A {}"];
        let types = texts.map(|text| detect(Path::new("a.json"), text).as_str());
        assert_eq!(types, ["AVRO", "AVRO", "JSON", "JSON", "PROTOBUF"]);
        assert_eq!(detect(Path::new("a.avsc"), "{"), SchemaType::Avro);
    }

    #[test]
    fn comments_and_unnamed_avro_types_do_not_mislead_the_detection() {
        for (text, expected) in [
            ("// Licence\n{\"type\":\"record\"}", "AVRO"),
            (r#"/* " */ {"doc":"a\\","url":"\"//", /**/ "type":"enum"} // end"#, "AVRO"),
            (r#"{"type":"array","items":["null","long"]}"#, "AVRO"),
            (r#"{"type":"long"}"#, "AVRO"),
            (r#"{"type":"string","logicalType":"uuid"}"#, "AVRO"),
            (r#"/* a */ {"type":"array","items":[{"type":"string"}]}"#, "JSON"),
            ("// {\nmessage A {}", "PROTOBUF"),
        ] {
            assert_eq!(detect(Path::new("a.json"), text).as_str(), expected, "{text}");
        }
        assert_eq!(detect(Path::new("A.AVSC"), r#"{"type":"string"}"#), SchemaType::Avro);
    }

    #[test]
    fn json_is_indented_without_changing_strings_or_order() {
        let text = readable(SchemaType::Json, r#"{"b":"\",{ ","a":[1.50,{}]}"#);
        assert_eq!(text, "{\n  \"b\": \"\\\",{ \",\n  \"a\": [\n    1.50,\n    {}\n  ]\n}");
    }
}
