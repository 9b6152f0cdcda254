//! Connect's schemas as Protobuf files, with Confluent's names and field numbers.

use std::collections::BTreeSet;

use data::{Error, Field, Logical, Result, Schema, Type};

use super::{Options, PRECISION, scrub};

/// The parameters that keep a field's number and its integer type.
pub(super) const TAG: &str = "io.confluent.connect.protobuf.Tag";
pub(super) const TYPE: &str = "io.confluent.connect.protobuf.Type";
/// The parameter with an enum's name. Each value has a parameter that starts with this and a dot.
pub(super) const ENUM: &str = "io.confluent.connect.protobuf.Enum";
/// Starts the name of a struct that has one optional field for each member of a oneof.
pub(super) const UNION: &str = "io.confluent.connect.protobuf.Union.";

pub(super) fn text(schema: &Schema, options: Options) -> Result<String> {
    let mut mapper = Mapper { options, imports: BTreeSet::new(), unnamed: 0 };
    let (package, message) = match &schema.kind {
        Type::Struct(fields) => {
            let name = mapper.full_name(schema);
            let (package, name) = name.rsplit_once('.').unwrap_or(("", &name));
            (package.to_owned(), mapper.message(name, fields)?)
        }
        Type::Array(_) | Type::Map(..) => {
            return Err(Error::data(
                "Protobuf needs a struct around an array or a map; the transform HoistField adds one",
            ));
        }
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

pub(super) fn oneof_name(schema: &Schema) -> Option<&str> {
    schema.name.as_deref()?.strip_prefix(UNION)?.rsplit('.').next()
}

/// As [`scrub`], and a name may not start with an underscore.
pub(super) fn scrub_name(name: &str) -> String {
    format!("{}{}", if name.starts_with('_') { "x" } else { "" }, scrub(name))
}

struct Mapper {
    options: Options,
    imports: BTreeSet<&'static str>,
    unnamed: usize,
}

/// The types that a message defines for its fields, each with its name and its text.
type Nested = Vec<(String, Schema, String)>;

impl Mapper {
    fn message(&mut self, name: &str, fields: &[Field]) -> Result<String> {
        let (mut body, mut nested) = (String::new(), Nested::new());
        let members = || {
            fields.iter().flat_map(|it| {
                if oneof_name(&it.schema).is_some() { it.schema.fields() } else { std::slice::from_ref(it) }
            })
        };
        let tag = |field: &Field| field.schema.parameter(TAG).and_then(|tag| tag.parse::<u32>().ok());
        let taken: BTreeSet<u32> = members().filter_map(tag).collect();
        let mut free = (1..).filter(|number| !taken.contains(number));
        let mut number = |field| tag(field).or_else(|| free.next()).unwrap_or_default();
        for field in fields {
            let Some(oneof) = oneof_name(&field.schema) else {
                body += &self.field(field, number(field), false, &mut nested)?;
                continue;
            };
            body += &format!("oneof {oneof} {{\n");
            for member in field.schema.fields() {
                body += &self.field(member, number(member), true, &mut nested)?;
            }
            body += "}\n";
        }
        Ok(format!("message {name} {{\n{body}{}}}\n", nested.into_iter().map(|(.., text)| text).collect::<String>()))
    }

    fn field(&mut self, field: &Field, number: u32, is_member: bool, nested: &mut Nested) -> Result<String> {
        let name = self.name(&field.name);
        let (label, schema) = match &field.schema.kind {
            Type::Array(item) if matches!(item.kind, Type::Array(_) | Type::Map(..)) => {
                return Err(Error::data(format!("the field {name}: Protobuf has no arrays of arrays or of maps")));
            }
            Type::Array(item) => ("repeated ", item),
            Type::Map(..) => ("repeated ", &field.schema),
            _ if self.options.uses_optional && field.schema.optional && !is_member => ("optional ", &field.schema),
            _ => ("", &field.schema),
        };
        let kind = self.kind(schema, &name, is_member, nested)?;
        let parameters = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(_)), _) => {
                vec![("precision", schema.parameter(PRECISION)), ("scale", schema.parameter("scale"))]
            }
            (_, Type::Int8 | Type::Int16) => vec![("connect.type", Some(schema.kind.name()))],
            _ => Vec::new(),
        };
        let parameter = |(key, value): (&str, Option<&str>)| Some(format!("{{ key: {key:?}, value: {:?} }}", value?));
        let parameters = parameters.into_iter().filter_map(parameter).collect::<Vec<_>>().join(", ");
        if parameters.is_empty() {
            return Ok(format!("{label}{kind} {name} = {number};\n"));
        }
        Ok(format!("{label}{kind} {name} = {number} [(confluent.field_meta) = {{ params: [{parameters}] }}];\n"))
    }

    /// The type of a field. It adds the definition to `nested`, or the import.
    fn kind(&mut self, schema: &Schema, field: &str, is_member: bool, nested: &mut Nested) -> Result<String> {
        let (plain, wrapper) = scalar(&schema.kind);
        let (import, name) = match (schema.logical(), &schema.kind) {
            (Some(Logical::Decimal(_)), _) => ("confluent/type/decimal", ".confluent.type.Decimal".to_owned()),
            (Some(Logical::Date), _) => ("google/type/date", ".google.type.Date".to_owned()),
            (Some(Logical::Time), _) => ("google/type/timeofday", ".google.type.TimeOfDay".to_owned()),
            (Some(Logical::Timestamp), _) => ("google/protobuf/timestamp", ".google.protobuf.Timestamp".to_owned()),
            (_, Type::Struct(_) | Type::Map(..)) => return self.define(schema, field, nested),
            _ if schema.parameter(ENUM).is_some() => return self.define(schema, field, nested),
            _ if self.options.uses_wrappers && schema.optional && !is_member => {
                ("google/protobuf/wrappers", format!(".google.protobuf.{wrapper}Value"))
            }
            _ => return Ok(schema.parameter(TYPE).unwrap_or(plain).to_owned()),
        };
        self.imports.insert(import);
        Ok(name)
    }

    fn define(&mut self, schema: &Schema, field: &str, nested: &mut Nested) -> Result<String> {
        let is_same = |other: &Schema| schema.name.is_some() && other.name == schema.name && other.kind == schema.kind;
        if let Some((name, ..)) = nested.iter().find(|(_, other, _)| is_same(other)) {
            return Ok(name.clone());
        }
        let mut name = self.full_name(schema).rsplit('.').next().unwrap_or_default().to_owned();
        if let Type::Map(..) = schema.kind {
            name = name.split('_').map(capitalized).chain(["Entry".to_owned()]).collect();
        }
        while name == field || nested.iter().any(|(taken, ..)| *taken == name) {
            name += "Message";
        }
        let text = match &schema.kind {
            Type::Struct(fields) => self.message(&name, fields)?,
            Type::Map(key, value) => {
                let untagged = |it: &Schema| it.clone().with(|parts| parts.parameters.retain(|(key, _)| *key != *TAG));
                self.message(&name, &[Field::new("key", untagged(key)), Field::new("value", untagged(value))])?
            }
            _ => {
                let values = schema.parameters.iter().filter_map(|(key, number)| {
                    Some(format!("{} = {number};\n", key.strip_prefix(ENUM)?.strip_prefix('.')?))
                });
                format!("enum {name} {{\n{}}}\n", values.collect::<String>())
            }
        };
        nested.push((name.clone(), schema.clone(), text));
        Ok(name)
    }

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
