//! The tree of an Avro schema. Nodes refer to each other by index, so a recursive type is a cycle of indexes.

pub use data::time::TimeUnit;

use crate::tree::{Members, Numbers, Tree};

/// A parsed Avro schema with the types of its references. [`crate::schema::Schema::parse`] makes one.
#[derive(Debug)]
pub struct AvroSchema {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
    /// The nodes before this index come from references.
    pub(super) first_own: usize,
}

impl AvroSchema {
    /// The top-level type.
    pub fn root(&self) -> NodeId {
        self.root
    }

    /// The type with this id. The id must come from this schema.
    #[inline]
    pub fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }

    /// A short description for messages, such as `array<string>` or `record shop.Order`.
    pub(crate) fn describe(&self, id: NodeId) -> String {
        let node = self.node(id);
        // `shorten` truncates long text, so only the first branches of a union are worth listing.
        crate::tree::shorten(match &node.kind {
            Kind::Array(inner) | Kind::Map(inner) => {
                format!("{}<{}>", node.kind.type_name(), self.node(*inner).label())
            }
            Kind::Union(branches) => {
                format!(
                    "[{}]",
                    branches.iter().take(20).map(|id| self.node(*id).label()).collect::<Vec<_>>().join(", ")
                )
            }
            Kind::Fixed(fixed) => format!("fixed {} of {} bytes", fixed.name.full, fixed.size),
            kind if node.name().is_some() => format!("{} {}", kind.type_name(), node.label()),
            kind => kind.type_name().to_owned(),
        })
    }
}

/// Identifies a type within its [`AvroSchema`]. All uses of a named type have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NodeId(pub(super) usize);

/// One type of a schema.
#[derive(Debug)]
pub struct Node {
    /// The Avro type.
    pub kind: Kind,
    /// The logical type. One that is unknown or does not fit `kind` is ignored, as the specification requires.
    pub logical: Option<Logical>,
    /// The `doc` of a named type.
    pub doc: Option<String>,
    pub(super) aliases: Vec<Name>,
    pub(super) properties: Members,
}

impl Node {
    /// The name of a record, an enum or a fixed.
    pub fn name(&self) -> Option<&Name> {
        match &self.kind {
            Kind::Record(Record { name, .. }) | Kind::Enum(Enum { name, .. }) | Kind::Fixed(Fixed { name, .. }) => {
                Some(name)
            }
            _ => None,
        }
    }

    /// What identifies this type in a union: its full name, or else the name of its kind.
    pub fn label(&self) -> &str {
        self.name().map_or(self.kind.type_name(), Name::full)
    }

    /// Whether `name` is the label without its namespace, ignoring case. This matches Rust's variants to branches.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.name().map_or(self.kind.type_name(), Name::short).eq_ignore_ascii_case(name)
    }

    /// The other names of a named type.
    pub fn aliases(&self) -> &[Name] {
        &self.aliases
    }

    /// The attributes that Avro does not define, such as `connect.name` and `logicalType`, each with its JSON text.
    pub fn properties(&self) -> impl Iterator<Item = (&str, String)> {
        self.properties.iter().map(|(key, value)| (key.as_str(), json_text(value)))
    }
}

/// The Avro types.
#[derive(Debug)]
pub enum Kind {
    /// `null`.
    Null,
    /// `boolean`.
    Boolean,
    /// `int`.
    Int,
    /// `long`.
    Long,
    /// `float`.
    Float,
    /// `double`.
    Double,
    /// `bytes`.
    Bytes,
    /// `string`.
    String,
    /// An array with the type of its items.
    Array(NodeId),
    /// A map with the type of its values.
    Map(NodeId),
    /// A union with its branches.
    Union(Vec<NodeId>),
    /// A record.
    Record(Record),
    /// An enum.
    Enum(Enum),
    /// A fixed.
    Fixed(Fixed),
}

impl Kind {
    /// The word for this kind in a schema, such as `long` or `record`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    pub(super) fn primitive(name: &str) -> Option<Self> {
        [Self::Null, Self::Boolean, Self::Int, Self::Long, Self::Float, Self::Double, Self::Bytes, Self::String]
            .into_iter()
            .find(|kind| kind.type_name() == name)
    }
}

/// A record type.
#[derive(Debug)]
pub struct Record {
    /// Its name.
    pub name: Name,
    /// Its fields, in the order of their encoding.
    pub fields: Vec<Field>,
    /// Whether it is declared with the type `error`, which differs only in the schema's text.
    pub(super) is_error: bool,
}

/// A field of a record.
#[derive(Debug)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its type.
    pub node: NodeId,
    /// Its `doc`.
    pub doc: Option<String>,
    /// Its other names.
    pub aliases: Vec<String>,
    pub(crate) default: Option<Tree>,
    /// `None` is ascending.
    pub(super) order: Option<&'static str>,
    pub(super) properties: Members,
}

impl Field {
    /// The JSON text of the default value.
    pub fn default_json(&self) -> Option<String> {
        self.default.as_ref().map(json_text)
    }

    /// The attributes that Avro does not define, each with its JSON text.
    pub fn properties(&self) -> impl Iterator<Item = (&str, String)> {
        self.properties.iter().map(|(key, value)| (key.as_str(), json_text(value)))
    }
}

/// An enum type.
#[derive(Debug)]
#[non_exhaustive]
pub struct Enum {
    /// Its name.
    pub name: Name,
    /// Its symbols, in the order of their indexes.
    pub symbols: Vec<String>,
    /// The symbol that a reader uses in place of one that it does not know.
    pub default: Option<String>,
}

/// A fixed type.
#[derive(Debug)]
#[non_exhaustive]
pub struct Fixed {
    /// Its name.
    pub name: Name,
    /// The number of bytes in each value.
    pub size: usize,
}

/// The name of a record, an enum or a fixed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    full: String,
}

impl Name {
    /// `namespace` applies unless `name` has a dot.
    pub(super) fn new(name: &str, namespace: &str) -> Self {
        let is_full = name.contains('.') || namespace.is_empty();
        // A leading dot stands for the empty namespace.
        Self { full: if is_full { name.trim_start_matches('.').to_owned() } else { format!("{namespace}.{name}") } }
    }

    /// The name with its namespace.
    pub fn full(&self) -> &str {
        &self.full
    }

    /// The name without its namespace.
    pub fn short(&self) -> &str {
        self.full.rsplit_once('.').map_or(&self.full, |(_, short)| short)
    }

    /// The namespace, which may be empty.
    pub fn namespace(&self) -> &str {
        self.full.rsplit_once('.').map_or("", |(namespace, _)| namespace)
    }
}

/// The logical types of the Avro specification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Logical {
    /// A big-endian two's complement integer in a bytes or a fixed, divided by 10 to the power of `scale`.
    Decimal {
        /// The maximum number of digits.
        precision: u32,
        /// The number of digits after the decimal point.
        scale: u32,
    },
    /// A UUID in a string or in a fixed of 16 bytes.
    Uuid,
    /// Days since 1970-01-01.
    Date,
    /// The time since midnight.
    Time(TimeUnit),
    /// The time since 1970-01-01 00:00 UTC.
    Timestamp(TimeUnit),
    /// The time since 1970-01-01 00:00 in no particular time zone.
    LocalTimestamp(TimeUnit),
}

impl Logical {
    /// The logical type that the properties declare. `None` if it is absent, unknown or invalid for `kind`.
    pub(super) fn of(kind: &Kind, properties: &Members) -> Option<Self> {
        let number = |key: &str| u32::try_from(properties.get(key)?.as_i64()?).ok();
        Some(match (properties.get("logicalType")?.as_str()?, kind) {
            ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
                // A missing scale is 0, but a negative one makes the logical type invalid, so `number` cannot read it.
                let scale = properties.get("scale").and_then(|scale| scale.as_i64()).unwrap_or(0);
                let precision = number("precision")?;
                let scale = u32::try_from(scale).ok()?;
                (precision > 0 && scale <= precision).then_some(Self::Decimal { precision, scale })?
            }
            ("uuid", Kind::String | Kind::Fixed(Fixed { size: 16, .. })) => Self::Uuid,
            ("date", Kind::Int) => Self::Date,
            ("time-millis", Kind::Int) => Self::Time(TimeUnit::Millis),
            ("time-micros", Kind::Long) => Self::Time(TimeUnit::Micros),
            ("timestamp-millis", Kind::Long) => Self::Timestamp(TimeUnit::Millis),
            ("timestamp-micros", Kind::Long) => Self::Timestamp(TimeUnit::Micros),
            ("timestamp-nanos", Kind::Long) => Self::Timestamp(TimeUnit::Nanos),
            ("local-timestamp-millis", Kind::Long) => Self::LocalTimestamp(TimeUnit::Millis),
            ("local-timestamp-micros", Kind::Long) => Self::LocalTimestamp(TimeUnit::Micros),
            ("local-timestamp-nanos", Kind::Long) => Self::LocalTimestamp(TimeUnit::Nanos),
            _ => return None,
        })
    }
}

fn json_text(tree: &Tree) -> String {
    let mut text = String::new();
    let sort_keys = false;
    tree.print(Numbers::AsWritten, sort_keys, &mut text);
    text
}
