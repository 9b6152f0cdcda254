//! Schemas that arrive as a serialized `FileDescriptorProto`. They are printed, and the text is compiled, so that the
//! stored text is known to be valid.

use prost_reflect::prost::encoding::decode_key;
use prost_reflect::prost::{DecodeError, Message};
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, ReflectMessage, Value};

use super::link::OPAQUE_OPTION;
use super::parse::EDITIONS;
use super::print::{self, Style};
use super::{ProtobufSchema, compile, element};
use crate::schema::{ResolvedReference, SchemaError};

/// Compiles a serialized descriptor. If it or its imports define extensions, that takes two passes.
pub(super) fn compile(bytes: &[u8], references: &[&ResolvedReference]) -> Result<ProtobufSchema, SchemaError> {
    // `pool` has the definitions of custom options. Without it, they are unknown fields and are not printed.
    let attempt = |pool: Option<&DescriptorPool>| {
        let file = with_options_as_text(bytes, pool).map_err(|error| {
            SchemaError::new(format!("the schema is neither Protobuf text nor a base64 FileDescriptorProto: {error}"))
        })?;
        let text = print::print(&file, Style::Descriptor);
        // The printed text can be larger than the input, so it is checked. The references were checked with the input.
        crate::schema::limits::check_sizes(&text, &[])?;
        // A position in the generated text would not help the client.
        compile::compile(&text, references).map_err(|error| SchemaError { position: None, ..error })
    };
    // Custom options can be decoded only when their definitions have been compiled.
    let schema = attempt(None)?;
    let pool = schema.file.parent_pool();
    if pool.all_extensions().len() == 0 { Ok(schema) } else { attempt(Some(pool)) }
}

/// Decodes a file and turns all options into the uninterpreted form that the parser produces and the printer takes.
pub(super) fn with_options_as_text(
    bytes: &[u8],
    pool: Option<&DescriptorPool>,
) -> Result<FileDescriptorProto, DecodeError> {
    let standard = FileDescriptorProto::default().descriptor();
    let file_type = pool.and_then(|pool| pool.get_message_by_name(standard.full_name())).unwrap_or(standard);
    let mut file = DynamicMessage::decode(file_type, bytes)?;
    // The printer would group statements by these positions, which belong to a text that is not available.
    file.clear_field_by_name("source_code_info");
    let edition = element::enum_number(&file, "edition");
    if let Some((year, _)) = EDITIONS.into_iter().find(|(_, number)| Some(*number) == edition) {
        // The bundled descriptor.proto has another number for `utf8_validation = NONE` than the released one.
        let [bundled, released] = element::UTF8_NONE;
        element::renumber_utf8_validation(&mut file, released, bundled);
        // The printer expects an edition's year in `syntax`, where the parser puts it.
        file.set_field_by_name("syntax", Value::String(year.to_owned()));
    }
    rewrite_options(&mut file)?;
    file.transcode_to()
}

/// Converts the options of an element of the descriptor and of all its descendants.
fn rewrite_options(message: &mut DynamicMessage) -> Result<(), DecodeError> {
    for (field, value) in message.fields_mut() {
        match value {
            Value::Message(options) if field.name() == "options" => *options = uninterpreted(options)?,
            Value::List(items) => items.iter_mut().filter_map(Value::as_message_mut).try_for_each(rewrite_options)?,
            _ => {}
        }
    }
    Ok(())
}

/// An options message with the same options, each as a name and a literal in `uninterpreted_option` (field 999).
fn uninterpreted(options: &DynamicMessage) -> Result<DynamicMessage, DecodeError> {
    const UNINTERPRETED_OPTION: u32 = 999;
    // The flag in each tuple is whether the option is an extension, whose name is printed in parentheses.
    let standard = options.fields().filter(|(field, _)| field.number() != UNINTERPRETED_OPTION);
    let standard = standard.map(|(field, value)| (field.name().to_owned(), false, field.kind(), value));
    let custom = options.extensions().map(|(field, value)| (field.full_name().to_owned(), true, field.kind(), value));

    let mut encoded = Vec::new();
    for (name_part, is_extension, kind, value) in standard.chain(custom) {
        // A repeated option is written once for each value.
        for value in value.as_list().unwrap_or(std::slice::from_ref(value)) {
            let name = vec![NamePart { name_part: name_part.clone(), is_extension }];
            let option = UninterpretedOption { name, ..option_value(&kind, value) };
            prost_reflect::prost::encoding::message::encode(UNINTERPRETED_OPTION, &option, &mut encoded);
        }
    }

    // When Vltava compiles a schema, it keeps each option that it cannot interpret in the unknown field
    // `OPAQUE_OPTION`, as an encoded `UninterpretedOption`.
    for field in options.unknown_fields().filter(|field| field.number() == OPAQUE_OPTION) {
        let mut bytes = Vec::new();
        field.encode(&mut bytes);
        let mut bytes = &bytes[..];
        // Skip the field's tag, so that the option can be encoded under the standard field number.
        decode_key(&mut bytes)?;
        let option = UninterpretedOption::decode_length_delimited(bytes)?;
        prost_reflect::prost::encoding::message::encode(UNINTERPRETED_OPTION, &option, &mut encoded);
    }

    DynamicMessage::decode(options.descriptor(), &encoded[..])
}

/// An option without a name that has `value` as its literal.
fn option_value(kind: &Kind, value: &Value) -> UninterpretedOption {
    let mut option = UninterpretedOption::default();
    match value {
        Value::String(text) => option.string_value = Some(text.clone().into_bytes()),
        Value::Bytes(bytes) => option.string_value = Some(bytes.to_vec()),
        Value::Message(message) => option.aggregate_value = Some(message.to_text_format()),
        Value::EnumNumber(number) => {
            let name = kind.as_enum().and_then(|values| values.get_value(*number));
            option.identifier_value = Some(name.map_or_else(|| number.to_string(), |value| value.name().to_owned()));
        }
        // Numbers and booleans are printed without quotes, like identifiers.
        other => option.identifier_value = Some(other.to_string()),
    }
    option
}
