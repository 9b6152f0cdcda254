//! Protobuf messages as Connect's schemas. A struct has a field for each oneof, and then the other fields.

use data::{Field, Logical, Schema, Type};

use super::avro_schema::LOGICAL_TYPE;
use super::protobuf_schema::{ENUM, LENGTH, NAME, SOURCE_TYPE, TAG, TYPE, UNION};
use super::{Budget, Options, PRECISION};
use crate::protobuf::prost_reflect::{FieldDescriptor, Kind, MapKey, MessageDescriptor, OneofDescriptor};

/// `None` if the message is recursive or too large.
pub(super) fn schema(message: &MessageDescriptor, options: Options) -> Option<Schema> {
    let mut mapper = Mapper { options, budget: Budget::default() };
    // A wrapper such as `StringValue` at the top level stands for a plain value.
    match wrapped(message) {
        Some(value) => mapper.item(&value),
        None => mapper.message(message),
    }
}

/// The field `value` of one of Google's wrapper types.
pub(super) fn wrapped(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let name = message.full_name().strip_prefix("google.protobuf.")?.strip_suffix("Value")?;
    let is_wrapper =
        ["Double", "Float", "Int64", "UInt64", "Int32", "UInt32", "Bool", "String", "Bytes"].contains(&name);
    message.get_field(1).filter(|value| is_wrapper && !value.is_list() && value.kind().as_message().is_none())
}

/// The key and the value of a map, or of a list of entries as Confluent's converter writes it.
pub(super) fn entry(field: &FieldDescriptor) -> Option<(FieldDescriptor, FieldDescriptor)> {
    let Kind::Message(entry) = field.kind() else { return None };
    let is_entry = (field.is_map() || field.is_list()) && entry.name().ends_with("Entry") && entry.fields().len() == 2;
    entry.get_field_by_name("key").zip(entry.get_field_by_name("value")).filter(|_| is_entry)
}

/// The oneofs that the schema declares. An `optional` field has one that it does not.
pub(super) fn oneofs(message: &MessageDescriptor) -> impl Iterator<Item = OneofDescriptor> {
    message.oneofs().filter(|oneof| !oneof.is_synthetic())
}

/// The fields outside those oneofs, in the order of their declaration.
pub(super) fn plain_fields(message: &MessageDescriptor) -> impl Iterator<Item = FieldDescriptor> {
    let declared = message.descriptor_proto().field.iter();
    declared
        .filter_map(|field| message.get_field(field.number().cast_unsigned()))
        .filter(|field| field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic()))
}

struct Mapper {
    options: Options,
    budget: Budget,
}

impl Mapper {
    /// Maps a message to a struct. Each oneof becomes a nested struct with an optional field for each member.
    fn message(&mut self, message: &MessageDescriptor) -> Option<Schema> {
        let mut fields = Vec::new();
        for (index, oneof) in oneofs(message).enumerate() {
            let members = oneof.fields().map(|member| self.field(&member)).collect::<Option<Vec<_>>>()?;
            let name = self.name(oneof.full_name());
            let union = Schema::structure(members).named(format!("{UNION}{name}")).with_optional(true);
            fields.push(Field::new(format!("{}_{index}", oneof.name()), union));
        }
        for field in plain_fields(message) {
            fields.push(self.field(&field)?);
        }
        Some(Schema::structure(fields).named(self.name(message.full_name())))
    }

    /// The full name with `enhanced.protobuf.schema.support`, and otherwise the short one.
    fn name<'a>(&self, full_name: &'a str) -> &'a str {
        if self.options.is_enhanced { full_name } else { full_name.rsplit('.').next().unwrap_or_default() }
    }

    /// Maps a field, and keeps its number in the parameter `TAG`. `None` if the schema is recursive or too large.
    fn field(&mut self, field: &FieldDescriptor) -> Option<Field> {
        // The budget limits the number of types and their depth.
        self.budget.enter()?;
        // With `optional.for.nullables` or `wrapper.for.nullables`, the message shows which scalars can be null.
        // Without them, every field is optional.
        let has_nullables = self.options.uses_optional || self.options.uses_wrappers;
        let schema = match entry(field) {
            Some((key, value)) => {
                let name = map_name(self.name(key.parent_message().full_name()));
                // JSON and Avro write a map as an object only if its keys are required.
                let key = self.field(&key)?.schema.with_optional(key.kind().as_message().is_some());
                Schema::of(Type::Map(key, self.field(&value)?.schema)).named(name)
            }
            None if field.is_list() => Schema::of(Type::Array(self.item(field)?.with_optional(!has_nullables))),
            None => self.item(field)?,
        };
        self.budget.leave();
        // `has_presence` is true if an unset field differs from one with the default value.
        let schema = schema
            .with_optional(!has_nullables || crate::protobuf::has_presence(field) || field.is_list() || field.is_map());
        Some(Field::new(field.name(), schema.with_parameter(TAG, field.number().to_string())))
    }

    /// The schema of one value of a field.
    /// It includes the name and the parameters that a converter has kept in `confluent.field_meta`.
    fn item(&mut self, field: &FieldDescriptor) -> Option<Schema> {
        Some(self.plain(field)?.with(|parts| {
            parts.name = meta(field, NAME).map(Into::into).or(parts.name.take());
            parts.parameters.extend(
                [LENGTH, LOGICAL_TYPE, SOURCE_TYPE]
                    .into_iter()
                    .filter_map(|key| Some((key.into(), meta(field, key)?.into()))),
            );
        }))
    }

    /// Maps the type of a field, without the name and the parameters that `item` adds. `None` if it is a message that
    /// is recursive or too large.
    fn plain(&mut self, field: &FieldDescriptor) -> Option<Schema> {
        // Connect has fewer integer types, so the parameter `TYPE` keeps Protobuf's for mapping back.
        let typed = |kind, name: &str| Schema::of(kind).with_parameter(TYPE, name);
        // Protobuf has no 8- or 16-bit integers, so a converter writes them as `int32`, and notes their type in an
        // option of the field.
        let int32 = || match meta(field, "connect.type").as_deref() {
            Some("int8") => Schema::of(Type::Int8),
            Some("int16") => Schema::of(Type::Int16),
            _ => Schema::of(Type::Int32),
        };
        Some(match field.kind() {
            Kind::Int32 => int32(),
            Kind::Sint32 => typed(Type::Int32, "sint32"),
            Kind::Sfixed32 => typed(Type::Int32, "sfixed32"),
            Kind::Int64 => Schema::of(Type::Int64),
            Kind::Uint32 => typed(Type::Int64, "uint32"),
            Kind::Fixed32 => typed(Type::Int64, "fixed32"),
            Kind::Uint64 => typed(Type::Int64, "uint64"),
            Kind::Sint64 => typed(Type::Int64, "sint64"),
            Kind::Fixed64 => typed(Type::Int64, "fixed64"),
            Kind::Sfixed64 => typed(Type::Int64, "sfixed64"),
            Kind::Float => Schema::of(Type::Float32),
            Kind::Double => Schema::of(Type::Float64),
            Kind::Bool => Schema::of(Type::Boolean),
            Kind::String => Schema::of(Type::String),
            Kind::Bytes => Schema::of(Type::Bytes),
            // An enum becomes a string. The parameters keep its name, and the number of each symbol.
            Kind::Enum(choice) => choice.values().fold(
                Schema::of(Type::String).named(self.name(choice.full_name())).with_parameter(ENUM, choice.name()),
                |schema, symbol| {
                    schema.with_parameter(format!("{ENUM}.{}", symbol.name()), symbol.number().to_string())
                },
            ),
            Kind::Message(message) => match (message.full_name(), wrapped(&message)) {
                ("confluent.type.Decimal", _) => {
                    let scale = meta(field, "scale").and_then(|scale| scale.parse().ok()).unwrap_or(0);
                    let decimal = Schema::of_logical(Logical::Decimal(scale));
                    meta(field, "precision")
                        .into_iter()
                        .fold(decimal, |schema, digits| schema.with_parameter(PRECISION, digits))
                }
                ("google.type.Date", _) => Schema::of_logical(Logical::Date),
                ("google.type.TimeOfDay", _) => Schema::of_logical(Logical::Time),
                ("google.protobuf.Timestamp", _) => Schema::of_logical(Logical::Timestamp),
                // With `wrapper.for.nullables`, a wrapper such as `StringValue` maps to the type of its value.
                // `Int32Value` is apart because `connect.type` is on this field, and not on the wrapper's.
                ("google.protobuf.Int32Value", _) if self.options.uses_wrappers => int32(),
                (_, Some(value)) if self.options.uses_wrappers => self.item(&value)?,
                _ => self.message(&message)?,
            },
        })
    }
}

/// The name of a map from that of its entry type: `shop.UnitPricesEntry` gives `shop.unit_prices`.
fn map_name(entry: &str) -> String {
    let (scope, short) = entry.split_at(entry.rfind('.').map_or(0, |dot| dot + 1));
    let mut name = scope.to_owned();
    for (index, letter) in short.strip_suffix("Entry").unwrap_or(short).char_indices() {
        if index > 0 && letter.is_ascii_uppercase() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    name
}

/// A parameter in the option `confluent.field_meta`.
pub(super) fn meta(field: &FieldDescriptor, key: &str) -> Option<String> {
    let extension = field.parent_pool().get_extension_by_name("confluent.field_meta")?;
    let options = field.options();
    let (_, meta) = options.extensions().find(|(found, _)| *found == extension)?;
    let parameters = meta.as_message()?.get_field_by_name("params")?;
    Some(parameters.as_map()?.get(&MapKey::String(key.to_owned()))?.as_str()?.to_owned())
}
