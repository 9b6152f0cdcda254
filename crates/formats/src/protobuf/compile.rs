//! Compiles Protobuf text with `protox`. Imports come from the references and the built-in files, never from disk.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::print::{self, Style};
use super::{ProtobufSchema, builtin};
use crate::schema::limits::{MAX_NAME_BYTES, MAX_PROTOBUF_NESTING, MAX_REFERENCE_DEPTH};
use crate::schema::{Position, ResolvedReference, SchemaError};

/// The file name of the schema itself, which Confluent's registry also uses.
const ROOT: &str = "default";
const META: &str = "confluent/meta.proto";

pub(super) fn compile(text: &str, references: &[&ResolvedReference]) -> Result<ProtobufSchema, SchemaError> {
    let root = parse(ROOT, text)?;
    let stored = print::print(root.file_descriptor_proto(), Style::AsWritten);
    let root = with_meta_import(root, text)?;
    let mut files = Files(HashMap::new());
    files.add(root, references, &mut vec![ROOT.to_owned()])?;
    let mut compiler = protox::Compiler::with_file_resolver(files);
    compiler.open_file(ROOT).map_err(|error| schema_error(&error))?;
    let file = finished_descriptor(&compiler).ok_or_else(|| SchemaError::new("the compiled descriptor is invalid"))?;
    Ok(ProtobufSchema { file, text: stored })
}

/// Confluent's converter uses options such as `confluent.field_meta` without importing their file.
fn with_meta_import(file: File, text: &str) -> Result<File, SchemaError> {
    let is_used = ["file", "message", "field", "enum", "enum_value"]
        .iter()
        .any(|it| text.contains(&format!("confluent.{it}_meta)")));
    if !is_used || file.file_descriptor_proto().dependency.iter().any(|import| import == META) {
        return Ok(file);
    }
    parse(file.name(), &format!("{text}\nimport \"{META}\";"))
}

/// Rebuilds the compiled files without positions and comments, which are most of a descriptor's size.
fn finished_descriptor(compiler: &protox::Compiler) -> Option<FileDescriptor> {
    let mut pool = DescriptorPool::new();
    for file in compiler.descriptor_pool().files() {
        let file_type = FileDescriptorProto::default().descriptor();
        let mut file = DynamicMessage::decode(file_type, &file.encode_to_vec()[..]).ok()?;
        file.clear_field_by_name("source_code_info");
        put_map_entries_last(&mut file, "message_type");
        pool.decode_file_descriptor_proto(&file.encode_to_vec()[..]).ok()?;
    }
    pool.get_file_by_name(ROOT)
}

/// Message indexes skip the entry types of maps. Clients that index into the descriptor then find the same message.
fn put_map_entries_last(parent: &mut DynamicMessage, field: &str) {
    let is_entry = |message: &Value| {
        let options = message.as_message()?.get_field_by_name("options")?;
        options.as_message()?.get_field_by_name("map_entry")?.as_bool()
    };
    if let Some(Value::List(messages)) = parent.get_field_by_name_mut(field) {
        messages.sort_by_cached_key(|message| is_entry(message) == Some(true));
        messages
            .iter_mut()
            .filter_map(Value::as_message_mut)
            .for_each(|message| put_map_entries_last(message, "nested_type"));
    }
}

/// The parsed files by name, each with the length of its longest chain of imports.
struct Files(HashMap<String, (File, usize)>);

impl Files {
    /// Adds a file after its imports. `chain` ends with the file's name. The compiler reports missing imports.
    fn add(
        &mut self,
        file: File,
        references: &[&ResolvedReference],
        chain: &mut Vec<String>,
    ) -> Result<(), SchemaError> {
        let too_deep = || SchemaError::new(format!("imports nest deeper than the limit of {MAX_REFERENCE_DEPTH}"));
        let mut depth = 0;
        for import in &file.file_descriptor_proto().dependency {
            if chain.contains(import) {
                return Err(SchemaError::new(format!("the imports form a cycle: {} -> {import}", chain.join(" -> "))));
            }
            if chain.len() > MAX_REFERENCE_DEPTH {
                return Err(too_deep());
            }
            if !self.0.contains_key(import) {
                let Some(imported) = open(import, references)? else { continue };
                chain.push(import.clone());
                self.add(imported, references, chain)?;
                chain.pop();
            }
            depth = depth.max(self.0.get(import).map_or(0, |(_, depth)| depth + 1));
        }
        self.0.insert(file.name().to_owned(), (file, depth));
        if depth > MAX_REFERENCE_DEPTH { Err(too_deep()) } else { Ok(()) }
    }
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        self.0.get(name).map(|(file, _)| file.clone()).ok_or_else(|| protox::Error::file_not_found(name))
    }
}

fn open(name: &str, references: &[&ResolvedReference]) -> Result<Option<File>, SchemaError> {
    // The JSON mapping relies on the real definitions of Google's well-known types, so a reference cannot replace them.
    if let Ok(file) = GoogleFileResolver::new().open_file(name) {
        return Ok(Some(file));
    }
    let referenced = references.iter().find(|reference| reference.name == name).map(|reference| reference.text.clone());
    let text = referenced.or_else(|| builtin::source(name));
    text.map(|text| {
        parse(name, &text).and_then(|file| with_meta_import(file, &text)).map_err(|error| error.in_reference(name))
    })
    .transpose()
}

fn parse(name: &str, text: &str) -> Result<File, SchemaError> {
    check_nesting(text)?;
    File::from_source(name, text).map_err(|error| schema_error(&error))
}

/// The compiler recurses into brackets and into the parts of a dotted name, and has no limit of its own.
fn check_nesting(text: &str) -> Result<(), SchemaError> {
    let bytes = text.as_bytes();
    let (mut at, mut depth, mut dots, mut word) = (0, 0_usize, 0, 0);
    while let Some(&byte) = bytes.get(at) {
        word = if byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.') { word + 1 } else { 0 };
        let skip_to =
            |start: usize, end: &str| text[start..].find(end).map_or(text.len(), |found| start + found + end.len() - 1);
        match (byte, bytes.get(at + 1)) {
            (b'/', Some(b'/')) | (b'#', _) => at = skip_to(at, "\n"),
            (b'/', Some(b'*')) => at = skip_to(at + 2, "*/"),
            (b'"' | b'\'', _) => {
                at += 1;
                while bytes.get(at).is_some_and(|&next| next != byte && next != b'\n') {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
            }
            (b'{' | b'[' | b'<', _) => (depth, dots) = (depth + 1, 0),
            (b'}' | b']' | b'>', _) => (depth, dots) = (depth.saturating_sub(1), 0),
            (b';' | b',' | b'=' | b':', _) => dots = 0,
            (b'.', _) => dots += 1,
            _ => {}
        }
        if depth > MAX_PROTOBUF_NESTING || dots > 2 * MAX_PROTOBUF_NESTING {
            return Err(SchemaError::at(
                text,
                at,
                format!("the schema nests deeper than the limit of {MAX_PROTOBUF_NESTING}"),
            ));
        }
        if word > MAX_NAME_BYTES {
            return Err(SchemaError::at(
                text,
                at,
                format!("the name is longer than the limit of {MAX_NAME_BYTES} bytes"),
            ));
        }
        at += 1;
    }
    Ok(())
}

/// `protox` exposes the position only in its `Debug` text, as `file:line:column: reason`.
fn schema_error(error: &protox::Error) -> SchemaError {
    let (debug, file) = (format!("{error:?}"), error.file().unwrap_or(ROOT));
    let position = debug.strip_prefix(file).and_then(|rest| {
        let mut numbers = rest.split(':').skip(1).map(str::parse);
        Some(Position { line: numbers.next()?.ok()?, column: numbers.next()?.ok()? })
    });
    let remedy = if error.is_file_not_found() { "; add a reference with that name" } else { "" };
    let error = SchemaError { position, ..SchemaError::new(format!("{error}{remedy}")) };
    if file == ROOT { error } else { error.in_reference(file) }
}
