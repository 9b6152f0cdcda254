//! Lowers a linked file, whose type names are resolved, to the proto2 file with the same encoding. `prost-reflect`
//! supports no editions, and rejects proto3 fields whose names differ only in case or underscores.
//!
//! | Feature | In proto2 |
//! |---|---|
//! | `field_presence = IMPLICIT` | `proto3_optional = false`, which [`has_presence`] reads |
//! | `field_presence = LEGACY_REQUIRED` | `required` |
//! | `repeated_field_encoding` | the option `packed` |
//! | `message_encoding = DELIMITED` | a group |
//! | `enum_type` | nothing: the codecs keep unknown numbers of any enum |

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Value};

use super::element::{children, enum_number, get, is_of_type, is_true, items, text};
use crate::schema::SchemaError;

/// The features that determine the encoding.
pub(super) const FEATURES: [&str; 4] = ["field_presence", "enum_type", "repeated_field_encoding", "message_encoding"];

/// The value of each of [`FEATURES`], as numbered in descriptor.proto.
type Features = [i32; 4];

const EXPLICIT: i32 = 1;
const IMPLICIT: i32 = 2;
const LEGACY_REQUIRED: i32 = 3;
const OPEN: i32 = 1;
const PACKED: i32 = 1;
const LENGTH_PREFIXED: i32 = 1;
const DELIMITED: i32 = 2;

pub(super) const PROTO3: Features = [IMPLICIT, OPEN, PACKED, LENGTH_PREFIXED];
pub(super) const EDITION: Features = [EXPLICIT, OPEN, PACKED, LENGTH_PREFIXED];

/// Whether an unset field differs from one with the default value. Unlike [`FieldDescriptor::supports_presence`], this
/// is also right for editions, and for proto3 files with field names that differ only in case or underscores.
pub fn has_presence(field: &FieldDescriptor) -> bool {
    field.supports_presence() && field.field_descriptor_proto().proto3_optional != Some(false)
}

/// Lowers the descriptor of a file, message, field or other element, and the descriptors nested in it. The element
/// inherits `features` from its parent. `pool` has the file's types.
pub(super) fn lower(
    element: &mut DynamicMessage,
    mut features: Features,
    pool: &DescriptorPool,
) -> Result<(), SchemaError> {
    // No feature changes the encoding of a map, so the message that is generated for its entries stays as it is.
    // `is_true`, `get` and the other helpers read members of the descriptor by their path in descriptor.proto.
    if is_true(element, "options.map_entry") {
        return Ok(());
    }
    // The element's own features override the inherited ones.
    if let Some(Value::Message(own)) = get(element, "options.features") {
        features = std::array::from_fn(|index| enum_number(own, FEATURES[index]).unwrap_or(features[index]));
    }
    if is_of_type(element, "FieldDescriptorProto") {
        return lower_field(element, features, pool);
    }

    let [_, enum_type, ..] = features;
    // Only an enum has values. An open enum, which keeps unknown numbers, must start with 0. proto2 would accept any
    // first value, so that rule is checked here.
    let first_value = items(element, "value").next().and_then(|value| get(value, "number")?.as_i32());
    if enum_type == OPEN && first_value.is_some_and(|number| number != 0) {
        let name = text(element, "name");
        return Err(SchemaError::new(format!("the first value of the open enum '{name}' must be 0")));
    }
    // The children are the messages in the element's repeated members, such as its fields and nested types.
    children(element).try_for_each(|child| lower(child, features, pool))
}

/// Expresses a field's features in proto2, as the table above shows. Fails on a default with implicit presence.
fn lower_field(field: &mut DynamicMessage, features: Features, pool: &DescriptorPool) -> Result<(), SchemaError> {
    let [presence, _, repeated_encoding, message_encoding] = features;
    let message = pool.get_message_by_name(text(field, "type_name"));
    if message_encoding == DELIMITED && message.as_ref().is_some_and(|message| !message.is_map_entry()) {
        field.set_field_by_name("type", Value::EnumNumber(Type::Group.into()));
    }
    // Members of a oneof and extensions always have presence, whatever the feature. So do messages.
    let is_plain = get(field, "oneof_index").or(get(field, "extendee")).is_none();
    if enum_number(field, "label") == Some(Label::Repeated.into()) {
        // An explicit `packed` option takes precedence over the feature.
        if get(field, "options.packed").is_none()
            && let Some(Value::Message(options)) = field.get_field_by_name_mut("options")
        {
            options.set_field_by_name("packed", Value::Bool(repeated_encoding == PACKED));
        }
    } else if is_plain && presence == LEGACY_REQUIRED {
        field.set_field_by_name("label", Value::EnumNumber(Label::Required.into()));
    } else if is_plain && presence == IMPLICIT && message.is_none() {
        if get(field, "default_value").is_some() {
            let name = text(field, "name");
            return Err(SchemaError::new(format!("'{name}' has implicit presence, so it cannot have a default")));
        }
        field.set_field_by_name("proto3_optional", Value::Bool(false));
    }
    Ok(())
}
