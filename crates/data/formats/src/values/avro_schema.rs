//! Connect's schemas as Avro schemas. The attributes are in Confluent's order, so that both get the same id.

use data::{Error, Field, Logical, Result, Schema, Type, Value, json};

use super::{Options, PRECISION, scrub};

/// The name of a record whose struct has none.
pub(super) const DEFAULT_NAME: &str = "io.confluent.connect.avro.ConnectDefault";
/// The name of the record for a map's entries, if the map has no name.
pub(super) const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";
/// The record for data without a schema.
pub(super) const ANYTHING: &str = "io.confluent.connect.avro.Anything";
/// The name of a struct that has one optional field for each branch of a union.
pub(super) const UNION: &str = "io.confluent.connect.avro.Union";
/// The parameter with an enum's name. Each symbol has a parameter that starts with this and a dot.
pub(super) const ENUM: &str = "io.confluent.connect.avro.Enum";
/// The parameters that keep Avro's attributes. The name of a field or the short name of an enum follows the last dot.
pub(super) const RECORD_DOC: &str = "io.confluent.connect.avro.record.doc";
pub(super) const FIELD_DOC: &str = "io.confluent.connect.avro.field.doc.";
pub(super) const ENUM_DOC: &str = "io.confluent.connect.avro.enum.doc.";
pub(super) const ENUM_DEFAULT: &str = "io.confluent.connect.avro.enum.default.";
/// The parameter that marks a default as that of an Avro field, and not of its type.
pub(super) const FIELD_DEFAULT: &str = "io.confluent.connect.avro.field.default";
/// Attributes that start with this, such as `avro.java.string`, are parameters with the same name.
pub(super) const AVRO_PREFIX: &str = "avro";
/// The parameter of a long with a logical type that Connect lacks, such as `timestamp-micros`.
pub(super) const LOGICAL_TYPE: &str = "logicalType";
pub(super) const FIXED_SIZE: &str = "connect.fixed.size";
/// The precision of a decimal whose schema has no parameter for it.
pub(super) const DEFAULT_PRECISION: u32 = 64;

/// The members of a JSON object, each with its JSON text.
type Members<'a> = Vec<(&'a str, String)>;

/// The Avro schema for values of `schema`, or the record `Anything` for values without one.
pub(super) fn text(schema: Option<&Schema>, options: Options) -> Result<String> {
    let Some(schema) = schema else { return Ok(anything()) };
    Mapper { options, defined: Vec::new(), unnamed: 0, twins: 0 }.of(schema)
}

/// The text of the record `Anything`, which has one optional field for each type of value.
fn anything() -> String {
    let field = |name: &str, kind: &str| format!(r#"{{"name":"{name}","type":["null",{kind}],"default":null}}"#);
    let mut fields: Vec<String> =
        ["boolean", "bytes", "double", "float", "int", "long", "string"].map(|name| field(name, &quoted(name))).into();
    let entry = r#"{"type":"record","name":"MapEntry","fields":[
        {"name":"key","type":"Anything"},{"name":"value","type":"Anything"}]}"#;
    for (name, items) in [("array", r#""Anything""#), ("map", entry)] {
        fields.push(field(name, &format!(r#"{{"type":"array","items":{items}}}"#)));
    }
    format!(r#"{{"type":"record","name":"{ANYTHING}","fields":[{}]}}"#, fields.join(","))
}

struct Mapper {
    options: Options,
    /// The named types that the text has defined, each with its full name.
    defined: Vec<(String, Schema)>,
    /// The number of types without a name so far, which numbers their default names.
    unnamed: usize,
    /// The earlier branches of a union that equal the next type, such as fixed decimals. Each needs its own name.
    twins: usize,
}

impl Mapper {
    /// The JSON text of the type for `schema`. An optional schema becomes a union with null.
    fn of(&mut self, schema: &Schema) -> Result<String> {
        if schema.name.as_deref() == Some(UNION) {
            let mut branches = Vec::from_iter(schema.optional.then(|| quoted("null")));
            for (index, field) in schema.fields().iter().enumerate() {
                self.twins = schema.fields()[..index].iter().filter(|other| other.schema == field.schema).count();
                branches.push(self.required(&field.schema)?);
            }
            return Ok(format!("[{}]", branches.join(",")));
        }
        let base = self.required(schema)?;
        // A default must match the first branch.
        Ok(match (schema.optional, field_default(schema)) {
            (false, _) => base,
            (true, Some(_)) => format!(r#"[{base},"null"]"#),
            (true, None) => format!(r#"["null",{base}]"#),
        })
    }

    /// The type without the branch for null.
    fn required(&mut self, schema: &Schema) -> Result<String> {
        let of_type = |name| vec![("type", quoted(name))];
        // Only with `enhanced.avro.schema.support` does a string with an enum's parameters become an enum.
        let is_enum = self.options.is_enhanced && schema.parameter(ENUM).is_some();
        let named_kind = match schema.kind {
            Type::Struct(_) => Some("record"),
            Type::String if is_enum => Some("enum"),
            Type::Bytes if schema.parameter(FIXED_SIZE).is_some() => Some("fixed"),
            _ => None,
        };
        let mut members = match (&schema.kind, named_kind) {
            // The first use of a named type defines it, and later uses are only its name.
            (_, Some(kind)) => match self.define(schema, self.full_name(schema)) {
                (name, true) => [of_type(kind), name_members(&name), self.contents(schema, &name)?].concat(),
                (name, false) => return Ok(quoted(&name)),
            },
            (Type::Int8 | Type::Int16 | Type::Int32, _) => of_type("int"),
            (Type::Int64, _) => of_type("long"),
            (Type::Float32, _) => of_type("float"),
            (Type::Float64, _) => of_type("double"),
            (Type::Array(item), _) => vec![("type", quoted("array")), ("items", self.of(item)?)],
            (Type::Map(key, value), _) if has_plain_keys(key) => {
                vec![("type", quoted("map")), ("values", self.of(value)?)]
            }
            (Type::Map(key, value), _) => vec![("type", quoted("array")), ("items", self.entry(schema, key, value)?)],
            (kind, _) => of_type(kind.name()),
        };
        members.extend(self.properties(schema)?);
        Ok(object(&members))
    }

    /// The fields, the symbols or the size of a named type, with its doc and an enum's default.
    fn contents(&mut self, schema: &Schema, full_name: &str) -> Result<Members<'static>> {
        let members = match &schema.kind {
            Type::Struct(fields) => {
                vec![attribute("doc", schema, RECORD_DOC), Some(("fields", self.fields(fields, schema)?))]
            }
            Type::String => {
                let name = full_name.rsplit('.').next().unwrap_or_default();
                let symbols = schema.parameters.iter().filter_map(|(key, _)| key.strip_prefix(ENUM)?.strip_prefix('.'));
                vec![
                    attribute("doc", schema, &format!("{ENUM_DOC}{name}")),
                    Some(("symbols", format!("[{}]", symbols.map(quoted).collect::<Vec<_>>().join(",")))),
                    attribute("default", schema, &format!("{ENUM_DEFAULT}{name}")),
                ]
            }
            _ => {
                let size = schema.parameter(FIXED_SIZE).and_then(|size| size.parse::<u32>().ok());
                vec![Some(("size", size.unwrap_or(0).to_string()))]
            }
        };
        Ok(members.into_iter().flatten().collect())
    }

    /// The record for the entries of a map whose keys are not plain strings.
    fn entry(&mut self, map: &Schema, key: &Schema, value: &Schema) -> Result<String> {
        let (name, is_new) = self.define(map, Some(self.full_name(map).unwrap_or_else(|| MAP_ENTRY.to_owned())));
        if !is_new {
            return Ok(quoted(&name));
        }
        let mut members = [vec![("type", quoted("record"))], name_members(&name)].concat();
        members
            .push(("fields", self.fields(&[Field::new("key", key.clone()), Field::new("value", value.clone())], map)?));
        // A reader recognizes the entries by the default name, so any other name needs this marker.
        if name != MAP_ENTRY {
            members.push(("connect.internal.type", quoted("MapEntry")));
        }
        Ok(object(&members))
    }

    /// The JSON array of a record's fields. Their docs are parameters of `parent`.
    fn fields(&mut self, fields: &[Field], parent: &Schema) -> Result<String> {
        let mut texts = Vec::new();
        for Field { name, schema } in fields {
            let mut members = vec![("name", quoted(&self.name(name))), ("type", self.of(schema)?)];
            members.extend(attribute("doc", parent, &format!("{FIELD_DOC}{name}")));
            match field_default(schema) {
                Some(default) => members.push(("default", self.default(schema, default)?)),
                None if schema.optional => members.push(("default", "null".to_owned())),
                None => {}
            }
            texts.push(object(&members));
        }
        Ok(format!("[{}]", texts.join(",")))
    }

    /// The full name of a named type, and whether this is its first use. A different type with a name that is taken
    /// gets a number after it.
    fn define(&mut self, schema: &Schema, name: Option<String>) -> (String, bool) {
        // The parameters define an enum or a fixed, so they are compared too. A struct is defined by its fields.
        let content = |schema: &Schema| (!matches!(schema.kind, Type::Struct(_))).then(|| object(&parameters(schema)));
        let is_same = |other: &Schema| {
            other.name == schema.name && other.kind == schema.kind && content(other) == content(schema)
        };
        let twins = std::mem::take(&mut self.twins);
        // Skipping `twins` earlier definitions gives each equal branch of a union a name of its own.
        if let Some((name, _)) = self.defined.iter().filter(|(_, defined)| is_same(defined)).nth(twins) {
            return (name.clone(), false);
        }

        self.unnamed += usize::from(name.is_none());
        // The number 1 is not appended, so the default names are `ConnectDefault`, `ConnectDefault2` and so on.
        let (base, first) = name.map_or((DEFAULT_NAME.to_owned(), self.unnamed), |name| (name, 1));
        let mut names = (first..).map(|number| if number == 1 { base.clone() } else { format!("{base}{number}") });
        let name = names.find(|name| self.defined.iter().all(|(taken, _)| taken != name)).unwrap_or_default();
        self.defined.push((name.clone(), schema.clone()));
        (name, true)
    }

    fn full_name(&self, schema: &Schema) -> Option<String> {
        Some(schema.name.as_deref()?.split('.').map(|part| self.name(part)).collect::<Vec<_>>().join("."))
    }

    /// With `scrub.invalid.names`, replaces the characters that an Avro name may not have.
    fn name(&self, name: &str) -> String {
        if self.options.scrubs_names { scrub(name) } else { name.to_owned() }
    }

    /// The attributes for logical types and, with `connect.meta.data` (`has_metadata`), the `connect.*` attributes,
    /// which keep the parts of a Connect schema that Avro cannot express.
    fn properties<'a>(&self, schema: &'a Schema) -> Result<Members<'a>> {
        let mut members = Members::new();
        if let Some(Logical::Decimal(scale)) = schema.logical() {
            let precision =
                schema.parameter(PRECISION).and_then(|digits| digits.parse().ok()).unwrap_or(DEFAULT_PRECISION);
            members.extend([("scale", scale.to_string()), ("precision", precision.to_string())]);
        }
        if self.options.has_metadata {
            let parameters = parameters(schema);
            // With the marker `FIELD_DEFAULT`, the default came from an Avro field, so only `fields` writes it.
            let default = schema.default.as_ref().filter(|_| schema.parameter(FIELD_DEFAULT).is_none());
            let default = default.map(|default| self.default(schema, default)).transpose()?;
            // Avro has only `int` for these, so `connect.type` keeps the width.
            let is_narrow = matches!(schema.kind, Type::Int8 | Type::Int16);
            let metadata = [
                ("connect.doc", schema.doc.as_deref().map(quoted)),
                ("connect.version", schema.version.map(|version| version.to_string())),
                ("connect.parameters", (!parameters.is_empty()).then(|| object(&parameters))),
                ("connect.default", default),
                ("connect.name", schema.name.as_deref().map(quoted)),
                ("connect.type", is_narrow.then(|| quoted(schema.kind.name()))),
            ];
            members.extend(metadata.into_iter().filter_map(|(key, value)| Some((key, value?))));
        }

        let logical = schema.logical().map(|logical| match logical {
            Logical::Decimal(_) => "decimal",
            Logical::Date => "date",
            Logical::Time => "time-millis",
            Logical::Timestamp => "timestamp-millis",
        });
        // A schema that was read from Avro keeps a logical type that Connect lacks in a parameter, which restores it.
        let kept = schema.parameter(LOGICAL_TYPE).filter(|_| matches!(schema.kind, Type::Int64));
        members.extend(logical.or(kept).map(|name| (LOGICAL_TYPE, quoted(name))));
        members.extend(parameters(schema).into_iter().filter(|(key, _)| key.starts_with(AVRO_PREFIX)));
        Ok(members)
    }

    /// A default value as Avro writes it. Each byte is one character.
    fn default(&self, schema: &Schema, value: &Value) -> Result<String> {
        let latin1 = |bytes: &[u8]| quoted(&bytes.iter().copied().map(char::from).collect::<String>());
        let list = |items: Result<Vec<String>>| items.map(|items| format!("[{}]", items.join(",")));
        match (&schema.kind, value, schema.logical()) {
            (_, Value::Bytes(bytes), _) => Ok(latin1(bytes)),
            (_, Value::Decimal(decimal), Some(Logical::Decimal(scale))) => {
                Ok(latin1(decimal.with_scale(scale)?.unscaled()))
            }
            (Type::Array(item), Value::Array(items), _) => {
                list(items.iter().map(|element| self.default(item, element)).collect())
            }
            (Type::Map(key, item), Value::Map(entries), _) if has_plain_keys(key) => {
                let entries = entries
                    .iter()
                    .map(|(name, element)| Ok((name.as_str().unwrap_or_default(), self.default(item, element)?)));
                Ok(object(&entries.collect::<Result<Vec<_>>>()?))
            }
            (Type::Map(key, item), Value::Map(entries), _) => {
                let entry = |(name, element): &(Value, Value)| {
                    Ok(object(&[("key", self.default(key, name)?), ("value", self.default(item, element)?)]))
                };
                list(entries.iter().map(entry).collect())
            }
            (Type::Struct(fields), Value::Struct(row), _) => {
                let members = fields.iter().zip(&row.values);
                let members =
                    members.map(|(field, member)| Ok((self.name(&field.name), self.default(&field.schema, member)?)));
                Ok(object(&members.collect::<Result<Vec<_>>>()?))
            }
            // Other scalars have the same JSON as in Connect.
            _ => {
                let mut text = Vec::new();
                json::write_payload(&mut text, None, value, json::Options::default())?;
                String::from_utf8(text).map_err(Error::data)
            }
        }
    }
}

/// The parameters that belong to the type, and not to the field that has it.
fn parameters(schema: &Schema) -> Members<'_> {
    let own = schema.parameters.iter().filter(|(key, _)| *key != *FIELD_DEFAULT);
    // The logical type of a long is written as Avro's own attribute instead.
    let own = own.filter(|(key, _)| *key != *LOGICAL_TYPE || !matches!(schema.kind, Type::Int64));
    own.map(|(key, value)| (&**key, quoted(value))).collect()
}

/// An attribute with the value of a parameter, if the schema has that.
fn attribute(name: &'static str, schema: &Schema, parameter: &str) -> Option<(&'static str, String)> {
    Some((name, quoted(schema.parameter(parameter)?)))
}

/// The default of a field. `None` for a union, and for an optional struct, which has null as its first branch and so as
/// its default.
fn field_default(schema: &Schema) -> Option<&Value> {
    let has_none = schema.name.as_deref() == Some(UNION) || (schema.optional && matches!(schema.kind, Type::Struct(_)));
    schema.default.as_ref().filter(|default| !has_none && !default.is_null())
}

/// Whether a map with these keys can be an Avro map, whose keys are strings and never null.
pub(super) fn has_plain_keys(key: &Schema) -> bool {
    key.kind == Type::String && !key.optional
}

/// The namespace is always given, so that a type does not inherit that of the enclosing record.
fn name_members(full_name: &str) -> Members<'static> {
    let (namespace, name) = full_name.rsplit_once('.').unwrap_or(("", full_name));
    vec![("name", quoted(name)), ("namespace", quoted(namespace))]
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn object(members: &[(impl AsRef<str>, String)]) -> String {
    let members: Vec<String> = members.iter().map(|(key, value)| format!("{}:{value}", quoted(key.as_ref()))).collect();
    format!("{{{}}}", members.join(","))
}
