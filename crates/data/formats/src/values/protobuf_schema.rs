//! Connect's schemas as Protobuf files, with Confluent's names.

use std::collections::BTreeSet;

use data::{Error, Field, Logical, Result, Schema, Type};
use prost_reflect::MessageDescriptor;
use types::SharedSort;

use super::avro_schema::LOGICAL_TYPE;
use super::from_protobuf::meta;
use super::protobuf_numbers::Numbers;
use super::{Options, PRECISION, scrub};

/// The parameters that keep a field's number and its integer type.
pub(super) const TAG: &str = "io.confluent.connect.protobuf.Tag";
pub(super) const TYPE: &str = "io.confluent.connect.protobuf.Type";
/// The parameter with an enum's name. Each value has a parameter that starts with this and a dot.
pub(super) const ENUM: &str = "io.confluent.connect.protobuf.Enum";
/// The keys in `confluent.field_meta` for the name of one of Debezium's types, and for the length of its bit strings.
pub(super) const NAME: &str = "connect.name";
pub(super) const LENGTH: &str = "length";
/// The key, and the parameter, that distinguishes PostgreSQL's `varbit(n)` from `bit(n)`.
pub(super) const SOURCE_TYPE: &str = "__debezium.source.column.type";
/// Starts the name of a struct that has one optional field for each member of a oneof.
pub(super) const UNION: &str = "io.confluent.connect.protobuf.Union.";

/// The text of the `.proto` file for a schema. Its fields keep the numbers that they have in `earlier`.
/// `earlier` is the message in the versions that the Schema Registry's subject already has, from the newest.
pub(super) fn text(schema: &Schema, options: Options, earlier: &[MessageDescriptor]) -> Result<String> {
    let mut mapper = Mapper { options, imports: BTreeSet::new(), unnamed: 0 };
    let (package, message) = match &schema.kind {
        Type::Struct(fields) => {
            let name = mapper.full_name(schema);
            let (package, name) = name.rsplit_once('.').unwrap_or(("", &name));
            (package.to_owned(), mapper.message(name, fields, earlier)?)
        }
        Type::Array(_) | Type::Map(..) => {
            return Err(Error::data(
                "Protobuf needs a struct around an array or a map; the transform HoistField adds one",
            ));
        }
        // A payload must be a message, so a scalar gets the definition of its well-known wrapper, such as `Int32Value`.
        kind => {
            let (scalar, wrapper) = scalar(kind);
            ("google.protobuf".to_owned(), format!("message {wrapper}Value {{ {scalar} value = 1; }}"))
        }
    };
    let package = if package.is_empty() { package } else { format!("package {package};\n") };
    let imports: String = mapper.imports.iter().map(|path| format!("import \"{path}.proto\";\n")).collect();
    Ok(format!("syntax = \"proto3\";\n{package}{imports}{message}"))
}

/// The scalar type, and the start of the name of its wrapper.
fn scalar(kind: &Type) -> (&'static str, &'static str) {
    match kind {
        Type::Int8 | Type::Int16 | Type::Int32 => ("int32", "Int32"),
        Type::Int64 => ("int64", "Int64"),
        Type::Float32 => ("float", "Float"),
        Type::Float64 => ("double", "Double"),
        Type::Boolean => ("bool", "Bool"),
        Type::String => ("string", "String"),
        _ => ("bytes", "Bytes"),
    }
}

/// The name of the oneof that a struct stands for. `None` for any other schema.
pub(super) fn oneof_name(schema: &Schema) -> Option<&str> {
    schema.name.as_deref()?.strip_prefix(UNION)?.rsplit('.').next()
}

/// Replaces the characters that a name may not contain, as Confluent does. A leading underscore gets an `x` before it.
pub(super) fn scrub_name(name: &str) -> String {
    format!("{}{}", if name.starts_with('_') { "x" } else { "" }, scrub(name))
}

/// Writes the messages of one file, and collects the imports that they need.
struct Mapper {
    options: Options,
    imports: BTreeSet<&'static str>,
    /// The number of types without a name so far. They are called `ConnectDefault1`, `ConnectDefault2` and so on.
    unnamed: usize,
}

/// A message that is being written.
struct Scope<'a> {
    /// Its fields, with the members of oneofs.
    members: Vec<&'a Field>,
    /// Assigns the field numbers, so that within a subject no number passes to another field.
    numbers: Numbers<'a>,
    /// The types that it defines for its fields, each with its name and its text.
    nested: Vec<(String, Schema, String)>,
}

/// The number that the field had in the Protobuf message from which it was read, if any.
fn tag(field: &Field) -> Option<u32> {
    field.schema.parameter(TAG)?.parse().ok()
}

/// The name and the number of each value of an enum. Another type has none.
fn symbols(schema: &Schema) -> impl Iterator<Item = (&str, &str)> {
    schema.parameters.iter().filter_map(|(key, number)| Some((key.strip_prefix(ENUM)?.strip_prefix('.')?, &**number)))
}

impl Mapper {
    /// The definition of a message with its nested types. `earlier` is the message in the subject's versions.
    fn message(&mut self, name: &str, fields: &[Field], earlier: &[MessageDescriptor]) -> Result<String> {
        // The members of a oneof share the numbers of the enclosing message.
        let members = fields.iter().flat_map(|field| {
            if oneof_name(&field.schema).is_some() { field.schema.fields() } else { std::slice::from_ref(field) }
        });
        let numbers = Numbers::new(earlier, members.clone().filter_map(tag).collect());
        let mut body = String::new();
        let mut scope = Scope { members: members.collect(), numbers, nested: Vec::new() };

        for field in fields {
            let Some(oneof) = oneof_name(&field.schema) else {
                let is_member = false;
                body += &self.field(field, is_member, &mut scope)?;
                continue;
            };
            body += &format!("oneof {oneof} {{\n");
            for member in field.schema.fields() {
                let is_member = true;
                body += &self.field(member, is_member, &mut scope)?;
            }
            body += "}\n";
        }

        Ok(format!(
            "message {name} {{\n{body}{}}}\n",
            scope.nested.into_iter().map(|(.., text)| text).collect::<String>()
        ))
    }

    /// The line that declares a field. `is_member` is true within a oneof, whose members have presence without a label
    /// or a wrapper.
    fn field(&mut self, field: &Field, is_member: bool, scope: &mut Scope<'_>) -> Result<String> {
        let name = self.name(&field.name);
        let (label, schema) = match &field.schema.kind {
            Type::Array(item) if matches!(item.kind, Type::Array(_) | Type::Map(..)) => {
                return Err(Error::data(format!("the field {name}: Protobuf has no arrays of arrays or of maps")));
            }
            Type::Array(item) => ("repeated ", item),
            // A map is written as a repeated message with a key and a value.
            Type::Map(..) => ("repeated ", &field.schema),
            // `uses_optional` is the converter's `optional.for.nullables`.
            _ if self.options.uses_optional && field.schema.optional && !is_member => ("optional ", &field.schema),
            _ => ("", &field.schema),
        };
        let kind = self.kind(schema, &name, is_member, scope)?;
        // The field keeps its number from an earlier version with the same type. Otherwise it gets its tag, or a number
        // that no version has used.
        let number = scope.numbers.assign(&name, &kind, label == "repeated ", tag(field));

        // The option `confluent.field_meta` keeps what the Protobuf type cannot express. A parameter without a value is
        // left out.
        let mut parameters = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(_)), _) => {
                vec![("precision", schema.parameter(PRECISION)), ("scale", schema.parameter("scale"))]
            }
            (_, Type::Int8 | Type::Int16) => vec![("connect.type", Some(schema.kind.name()))],
            _ => Vec::new(),
        };
        // The parameters in `meaning` name a logical type. A field whose earlier version lacks one (`meta` looks it up)
        // does not get it, because its readers' types and the schema ids in keys must not change.
        if !matches!(schema.kind, Type::Map(..)) {
            let debezium_name = schema.name.as_deref().filter(|name| name.starts_with("io.debezium."));
            let meaning = [
                (NAME, debezium_name),
                (LENGTH, debezium_name.and(schema.parameter(LENGTH))),
                (LOGICAL_TYPE, schema.parameter(LOGICAL_TYPE)),
            ];
            // The field that had this number in an earlier version of the subject, if any.
            let earlier = scope.numbers.owner(number);
            parameters.extend(
                meaning
                    .into_iter()
                    .filter(|(key, _)| earlier.as_ref().is_none_or(|earlier| meta(earlier, key).is_some())),
            );
            // An existing field gets this one too, because a sink would pad its values otherwise.
            parameters.push((
                SOURCE_TYPE,
                debezium_name.and(schema.parameter(SOURCE_TYPE)).filter(|source_type| *source_type == "VARBIT"),
            ));
        }

        let parameter = |(key, value): (&str, Option<&str>)| Some(format!("{{ key: {key:?}, value: {:?} }}", value?));
        let parameters = parameters.into_iter().filter_map(parameter).collect::<Vec<_>>().join(", ");
        if parameters.is_empty() {
            return Ok(format!("{label}{kind} {name} = {number};\n"));
        }
        Ok(format!("{label}{kind} {name} = {number} [(confluent.field_meta) = {{ params: [{parameters}] }}];\n"))
    }

    /// The type of a field. It adds the definition to `scope`, or the import.
    fn kind(&mut self, schema: &Schema, field: &str, is_member: bool, scope: &mut Scope<'_>) -> Result<String> {
        let (plain, wrapper) = scalar(&schema.kind);
        let (import, name) = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(_)), _) => ("confluent/type/decimal", ".confluent.type.Decimal".to_owned()),
            (Some(Logical::Date), _) => ("google/type/date", ".google.type.Date".to_owned()),
            (Some(Logical::Time), _) => ("google/type/timeofday", ".google.type.TimeOfDay".to_owned()),
            (Some(Logical::Timestamp), _) => ("google/protobuf/timestamp", ".google.protobuf.Timestamp".to_owned()),
            (_, Type::Struct(_) | Type::Map(..)) => return self.define(schema, field, scope),
            // An enum needs a definition too.
            _ if schema.parameter(ENUM).is_some() => return self.define(schema, field, scope),
            // `uses_wrappers` is the converter's `wrapper.for.nullables`.
            _ if self.options.uses_wrappers && schema.optional && !is_member => {
                ("google/protobuf/wrappers", format!(".google.protobuf.{wrapper}Value"))
            }
            // `TYPE` restores the integer type of a field that was read from Protobuf, such as `sint32`.
            _ => return Ok(schema.parameter(TYPE).unwrap_or(plain).to_owned()),
        };
        self.imports.insert(import);
        Ok(name)
    }

    /// Adds the definition of a struct, a map's entry or an enum to `scope`, and returns its name. Fields with the same
    /// named type share one definition. `field` is the name of the field that needs it.
    fn define(&mut self, schema: &Schema, field: &str, scope: &mut Scope<'_>) -> Result<String> {
        let is_same = |other: &Schema| {
            schema.name.is_some()
                && other.name == schema.name
                && other.kind == schema.kind
                && symbols(other).eq(symbols(schema))
        };
        if let Some((name, ..)) = scope.nested.iter().find(|(_, other, _)| is_same(other)) {
            return Ok(name.clone());
        }

        // A nested type has no package. A map's entry is named as `protoc` does it: `my_map` gives `MyMapEntry`.
        let mut name = self.full_name(schema).rsplit('.').next().unwrap_or_default().to_owned();
        if let Type::Map(..) = schema.kind {
            name = name.split('_').map(capitalized).chain(["Entry".to_owned()]).collect();
        }
        // In Protobuf, a nested type cannot have the name of a field or of another type of its message. Of the fields,
        // only `field` is compared.
        while name == field || scope.nested.iter().any(|(taken, ..)| *taken == name) {
            name += "Message";
        }

        // `earlier` is this type in the subject's earlier versions, so that its own fields keep their numbers. It is
        // found as the type of the fields that use it. For an unnamed type, that is only `field`.
        let users = scope
            .members
            .iter()
            .filter(|member| is_same(if let Type::Array(item) = &member.schema.kind { item } else { &member.schema }));
        let users: Vec<_> = users.map(|user| self.name(&user.name)).collect();
        let earlier = scope.numbers.nested(&if users.is_empty() { vec![field.to_owned()] } else { users });

        let text = match &schema.kind {
            Type::Struct(fields) => self.message(&name, fields, &earlier)?,
            Type::Map(key, value) => {
                // The entry numbers its two fields itself, so the numbers that their schemas carry are dropped.
                let untagged =
                    |part: &Schema| part.clone().with(|parts| parts.parameters.retain(|(key, _)| *key != *TAG));
                self.message(
                    &name,
                    &[Field::new("key", untagged(key)), Field::new("value", untagged(value))],
                    &earlier,
                )?
            }
            // The only other schema that `kind` passes here is an enum.
            _ => {
                // In proto3, the first value must be 0.
                let mut values = Vec::from_iter(symbols(schema));
                let zero = format!("{name}_UNSET");
                // This is `sort_by_key` with less compiled code. It is stable, and only moves the values with the
                // number 0 to the front.
                values.shared_sort_by_key(|(_, number)| *number != "0");
                if values.first().is_none_or(|(_, number)| *number != "0") {
                    values.insert(0, (&zero, "0"));
                }
                // Protobuf rejects two values with one number unless the enum allows aliases.
                let has_alias = values.iter().map(|(_, number)| number).collect::<BTreeSet<_>>().len() < values.len();
                let values: String = values.iter().map(|(name, number)| format!("{name} = {number};\n")).collect();
                format!("enum {name} {{\n{}{values}}}\n", if has_alias { "option allow_alias = true;\n" } else { "" })
            }
        };

        scope.nested.push((name.clone(), schema.clone(), text));
        Ok(name)
    }

    /// The schema's name with its package. A schema without a name gets a new one at each call.
    fn full_name(&mut self, schema: &Schema) -> String {
        let Some(name) = schema.name.as_deref().filter(|name| !name.is_empty()) else {
            self.unnamed += 1;
            return format!("ConnectDefault{}", self.unnamed);
        };
        name.split('.').map(|part| self.name(part)).collect::<Vec<_>>().join(".")
    }

    fn name(&self, name: &str) -> String {
        if self.options.scrubs_names { scrub_name(name) } else { name.to_owned() }
    }
}

fn capitalized(word: &str) -> String {
    word.chars().take(1).flat_map(char::to_uppercase).chain(word.chars().skip(1)).collect()
}
