//! Resolves the names and the options of parsed files with `prost-reflect`, and works around its stricter rules.
//!
//! Each file gives two descriptors: one for clients, as `protoc` would make it, and one for the codecs.

use std::collections::HashSet;

use prost_reflect::prost::Message;
use prost_reflect::prost::encoding::message;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto, SourceCodeInfo, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage, Value};

use super::element::{self, get_mut, is_true, items, text, walk};
use super::{lower, options, parse, print};
use crate::schema::{Position, SchemaError};

/// The unknown field of an options message that keeps the options which cannot be interpreted. No extension can have
/// this number, so clients ignore it.
pub(super) const OPAQUE_OPTION: u32 = 19_999;
/// The different options of one file that do not fit their definitions. Each takes another attempt to link the file.
const MAX_INVALID_OPTIONS: usize = 16;
/// Separates a duplicate JSON name from the suffix that makes it unique while the file is linked.
const DUPLICATE: &str = "\0duplicate ";

#[derive(Default)]
pub(super) struct Linker {
    /// The files as `prost-reflect` has linked them, with the workarounds still in place.
    linked: DescriptorPool,
    /// The files for the codecs.
    pub(super) finished: DescriptorPool,
    /// The short names of all extensions so far.
    extensions: HashSet<String>,
}

impl Linker {
    /// Adds one of Google's files, which is linked already.
    pub(super) fn add_linked(&mut self, file: FileDescriptorProto) -> Result<(), SchemaError> {
        self.linked.add_file_descriptor_proto(file.clone()).map_err(invalid)?;
        self.finished.add_file_descriptor_proto(file).map_err(invalid)
    }

    /// Adds a file after its imports. Returns its descriptor for clients.
    pub(super) fn add(&mut self, mut file: FileDescriptorProto) -> Result<DynamicMessage, SchemaError> {
        // The positions in the text serve only for errors, and are in neither descriptor.
        let source = file.source_code_info.take();
        // This is the year and the enum number of the file's edition, or `None` for proto2 and proto3.
        let edition = parse::edition_of(&file);
        let imports = file.dependency.len();
        // `prost-reflect` rejects editions, and proto3 fields with similar names. Such a file is linked as proto2, and
        // then lowered: rewritten to the proto2 file with the same encoding. The pair is its real syntax and its
        // default features.
        let lowering = match edition {
            Some(_) => Some(("editions", lower::EDITION)),
            None if file.syntax() == "proto3" && has_similar_names(&file.message_type) => {
                Some(("proto3", lower::PROTO3))
            }
            None => None,
        };

        // A file without a syntax is proto2.
        file.syntax.take_if(|_| lowering.is_some());
        file.message_type.iter_mut().for_each(make_generated_names_unique);
        self.add_public_imports(&mut file.dependency);
        let mut file = self.link(file.transcode_to_dynamic(), source.as_ref())?;
        // `walk` calls the function for the file, and for each message, field and other element in it.
        walk(&mut file, &mut finish);

        // Only the copy for the codecs is lowered. The clients' descriptor gets its real syntax back.
        let mut for_codecs = file.clone();
        walk(&mut for_codecs, &mut drop_ambiguous_json_names);
        if let Some((syntax, features)) = lowering {
            lower::lower(&mut for_codecs, features, &self.linked)?;
            file.set_field_by_name("syntax", Value::String(syntax.to_owned()));
        }
        self.finished.decode_file_descriptor_proto(&for_codecs.encode_to_vec()[..]).map_err(invalid)?;

        if let Some((_, number)) = edition {
            // The descriptor.proto with which the file was linked predates the release of editions, and has another
            // number for `utf8_validation = NONE` than clients expect.
            let [bundled, released] = element::UTF8_NONE;
            element::renumber_utf8_validation(&mut file, bundled, released);
            file.set_field_by_name("edition", Value::EnumNumber(number));
        }
        // Remove the imports that `add_public_imports` has appended.
        if let Some(Value::List(all)) = get_mut(&mut file, "dependency") {
            all.truncate(imports);
        }
        Ok(file)
    }

    /// `prost-reflect` follows only one step of a chain of public imports.
    /// So this appends all files that are imported publicly, at any distance, as direct imports.
    fn add_public_imports(&self, imports: &mut Vec<String>) {
        let mut known: HashSet<String> = imports.iter().cloned().collect();
        let mut pending: Vec<_> = known.iter().filter_map(|name| self.linked.get_file_by_name(name)).collect();
        while let Some(file) = pending.pop() {
            for public in file.public_dependencies().filter(|public| known.insert(public.name().to_owned())) {
                imports.push(public.name().to_owned());
                pending.push(public);
            }
        }
    }

    /// Resolves a file's names and options, and returns the linked file. `source` has the positions for errors.
    /// As in Confluent's registry, an option needs no definition unless it affects the encoding.
    fn link(
        &mut self,
        mut file: DynamicMessage,
        source: Option<&SourceCodeInfo>,
    ) -> Result<DynamicMessage, SchemaError> {
        walk(&mut file, &mut |scope| {
            self.extensions.extend(items(scope, "extension").map(|field| text(field, "name").to_owned()))
        });
        // First set aside the custom options that no known extension can define.
        set_aside(&mut file, &|option| {
            let mut custom = option.name.iter().filter(|part| part.is_extension);
            custom.any(|part| !self.extensions.contains(part.name_part.rsplit('.').next().unwrap_or_default()))
        });

        let mut attempts = 0;
        // Then set aside each option that the linker rejects, and try again. Any other error is final.
        while let Err(error) = self.linked.decode_file_descriptor_proto(&file.encode_to_vec()[..]) {
            let path = error.path().filter(|_| error.file() == Some(text(&file, "name"))).unwrap_or_default();
            let name =
                option_at(&mut file, path).filter(|option| attempts < MAX_INVALID_OPTIONS && !affects_encoding(option));
            let name = name.ok_or_else(|| SchemaError { position: position(source, path), ..invalid(&error) })?;
            set_aside(&mut file, &|option| options::name(option) == name);
            attempts += 1;
        }

        let linked =
            self.linked.get_file_by_name(text(&file, "name")).ok_or_else(|| invalid("the file has no name"))?;
        DynamicMessage::decode(file.descriptor(), &linked.encode_to_vec()[..]).map_err(invalid)
    }
}

fn invalid(error: impl ToString) -> SchemaError {
    SchemaError::new(error.to_string())
}

/// Where the element with this path starts in the text.
pub(super) fn position(source: Option<&SourceCodeInfo>, path: &[i32]) -> Option<Position> {
    let span = &source?.location.iter().find(|location| !path.is_empty() && location.path == path)?.span;
    // A span counts lines and columns from 0.
    Some(Position { line: *span.first()? as usize + 1, column: *span.get(1)? as usize + 1 })
}

fn affects_encoding(option: &str) -> bool {
    matches!(option, "packed" | "map_entry" | "message_set_wire_format" | "features")
        || option.strip_prefix("features.").is_some_and(|feature| lower::FEATURES.contains(&feature))
}

/// The name of the option that a path of source locations selects.
/// `None` if the path does not end at an option. A path has field numbers, and an index after each repeated field.
fn option_at(element: &mut DynamicMessage, path: &[i32]) -> Option<String> {
    let [number, rest @ ..] = path else {
        return element::is_of_type(element, "UninterpretedOption")
            .then(|| options::name(&element.transcode_to().unwrap_or_default()));
    };
    match (element.get_field_by_number_mut(*number as u32)?, rest) {
        (Value::List(items), [index, rest @ ..]) => option_at(items.get_mut(*index as usize)?.as_message_mut()?, rest),
        (value, _) => option_at(value.as_message_mut()?, rest),
    }
}

/// Moves options to the field [`OPAQUE_OPTION`].
/// The linker does not interpret them there.
fn set_aside(file: &mut DynamicMessage, is_opaque: &dyn Fn(&UninterpretedOption) -> bool) {
    walk(file, &mut |element| {
        let Some(Value::Message(options)) = get_mut(element, "options") else { return };
        let Some(Value::List(written)) = get_mut(options, "uninterpreted_option") else { return };
        let mut encoded = Vec::new();
        written.retain(|option| {
            let opaque = option.as_message().and_then(|message| message.transcode_to().ok()).filter(is_opaque);
            opaque.inspect(|option| message::encode(OPAQUE_OPTION, option, &mut encoded)).is_none()
        });
        // These bytes were just encoded, so they are valid.
        let _ = options.merge(&encoded[..]);
    });
}

/// Whether two fields of a message differ only in case or underscores.
fn has_similar_names(messages: &[DescriptorProto]) -> bool {
    messages.iter().any(|message| {
        let names: HashSet<_> =
            message.field.iter().map(|field| field.name().replace('_', "").to_lowercase()).collect();
        names.len() < message.field.len() || has_similar_names(&message.nested_type)
    })
}

/// Renames duplicate JSON names, and the oneof of an `optional` field if the message already has its name.
fn make_generated_names_unique(message: &mut DescriptorProto) {
    // The oneofs that are generated for `optional` fields follow the declared ones.
    let declared =
        message.oneof_decl.len().saturating_sub(message.field.iter().filter(|field| field.proto3_optional()).count());
    let (declared, generated) = message.oneof_decl.split_at_mut(declared);
    let fields = message.field.iter().map(|field| field.name.clone());
    let mut names: HashSet<_> = fields.chain(declared.iter().map(|oneof| oneof.name.clone())).collect();
    for oneof in generated {
        while !names.insert(oneof.name.clone()) {
            // `protoc` resolves the conflict with the same prefix.
            oneof.name = Some(format!("X{}", oneof.name()));
        }
    }

    let mut json_names = HashSet::new();
    for field in &mut message.field {
        let name = field.json_name.clone().unwrap_or_else(|| print::camel_case(field.name()));
        if let Some(name) = json_names.replace(name) {
            field.json_name = Some(format!("{name}{DUPLICATE}{}", field.number()));
        }
    }
    message.nested_type.iter_mut().for_each(make_generated_names_unique);
}

/// Restores the JSON name that `make_generated_names_unique` has changed, and moves the entry types of maps to the end.
fn finish(element: &mut DynamicMessage) {
    if let Some(Value::String(name)) = get_mut(element, "json_name") {
        name.truncate(name.find(DUPLICATE).unwrap_or(name.len()));
    }
    // Message indexes skip the entry types of maps. Clients that index into the descriptor then find the same message.
    for member in ["message_type", "nested_type"] {
        if let Some(Value::List(messages)) = get_mut(element, member) {
            messages.sort_by_cached_key(|value| {
                value.as_message().is_some_and(|message| is_true(message, "options.map_entry"))
            });
        }
    }
}

/// Decoding prints a field's own name, so encoding must not take that for the JSON name of another field.
/// A field whose JSON name is already taken gets its own name as the JSON name.
fn drop_ambiguous_json_names(message: &mut DynamicMessage) {
    let mut names: HashSet<_> = items(message, "field").map(|field| text(field, "name").to_owned()).collect();
    for field in items(message, "field") {
        if !names.insert(text(field, "json_name").to_owned()) {
            field.set_field_by_name("json_name", Value::String(text(field, "name").to_owned()));
        }
    }
}
