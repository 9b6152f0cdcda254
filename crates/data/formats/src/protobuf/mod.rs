//! Protobuf: schemas as text and as descriptors, and their payloads.

pub(crate) mod binary;
mod builtin;
mod compile;
mod descriptor;
mod element;
mod encode;
mod link;
mod lower;
mod options;
mod parse;
mod print;
mod to_json;
mod well_known;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use prost_reflect;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

pub use self::compile::imports;
pub(crate) use self::encode::{check_numbers, encode};
pub use self::lower::has_presence;
use self::print::Style;
pub(crate) use self::to_json::to_json;
pub(crate) use self::well_known::{TYPE_KEY, has_unknown_fields};
use crate::schema::{ResolvedReference, SchemaError};

/// A compiled Protobuf file with its imports. [`crate::schema::Schema::parse`] makes one.
#[derive(Debug)]
pub struct ProtobufSchema {
    file: FileDescriptor,
    /// The serialized descriptor for clients. Unlike `file`, it is never lowered, that is, rewritten to a proto2 file
    /// with the same encoding.
    descriptor: Vec<u8>,
    /// The stored text, which has type names and options as they were written.
    text: String,
}

impl ProtobufSchema {
    /// Compiles Protobuf text, or the base64 of a serialized `FileDescriptorProto`. `references` are the registered
    /// schemas that it imports, directly or indirectly.
    pub(crate) fn parse(text: &str, references: &[&ResolvedReference]) -> Result<Self, SchemaError> {
        // The text of a schema has a space, a brace or a semicolon, so it is never valid base64.
        let parse = || match STANDARD.decode(text.trim()) {
            Ok(bytes) => descriptor::compile(&bytes, references),
            Err(_) => compile::compile(text, references),
        };
        // The compiler trusts the definitions in the package google.protobuf, which a schema can replace.
        // It can then panic, which must only reject the schema.
        std::panic::catch_unwind(parse)
            .unwrap_or_else(|_| Err(SchemaError::new("the Protobuf compiler failed on this schema")))
    }

    /// The file's descriptor. Its pool has the imports. It can be lowered to proto2: see [`has_presence`].
    pub fn file(&self) -> &FileDescriptor {
        &self.file
    }

    /// The message that a record's message indexes select. `[0]` is the first message of the file.
    /// As in Confluent's Java serializers, the generated entry types of maps have no index. Its Python
    /// serializer counts them, so an index beyond the last nested message is read that way.
    pub fn message(&self, indexes: &[u32]) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first()?;
        let outer = self.file.messages().nth(*first as usize)?;
        nested.iter().try_fold(outer, |message, index| {
            let index = *index as usize;
            let entries = message.child_messages().filter(|child| child.is_map_entry()).count();
            declared_children(&message)
                .nth(index)
                .or_else(|| declared_children(&message).nth(index.checked_sub(entries)?))
        })
    }

    /// The message indexes of the message with this full name, if the file itself defines it.
    pub fn indexes_of(&self, full_name: &str) -> Option<Vec<u32>> {
        let mut message = self.file.parent_pool().get_message_by_name(full_name)?;
        let mut indexes = Vec::new();
        while let Some(parent) = message.parent_message() {
            indexes.push(declared_children(&parent).position(|child| child == message)? as u32);
            message = parent;
        }
        indexes.push(self.file.messages().position(|outer| outer == message)? as u32);
        indexes.reverse();
        Some(indexes)
    }

    /// The text that the registry stores. Normalized text is printed from the descriptor, with full type names and
    /// sorted elements.
    pub(crate) fn print(&self, normalize: bool) -> String {
        if !normalize {
            return self.text.clone();
        }
        let resolved = descriptor::with_options_as_text(&self.descriptor, Some(self.file.parent_pool()));
        resolved.map_or_else(|_| self.text.clone(), |file: FileDescriptorProto| print::print(&file, Style::Normalized))
    }

    pub(crate) fn serialized(&self) -> String {
        STANDARD.encode(&self.descriptor)
    }
}

/// The nested messages without the entry types that the compiler generates for maps.
fn declared_children(message: &MessageDescriptor) -> impl Iterator<Item = MessageDescriptor> {
    message.child_messages().filter(|child| !child.is_map_entry())
}
