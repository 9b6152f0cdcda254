//! The parsed schema: sections of messages, their fields, and version ranges.

/// An inclusive range of versions. It is empty if `first > last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// The lowest version in the set.
    pub first: i16,
    /// The highest version in the set, or `i16::MAX` for an open range.
    pub last: i16,
}

impl Versions {
    /// No version at all.
    pub const NONE: Versions = Versions { first: 0, last: -1 };
    /// Every version.
    pub const ALL: Versions = Versions { first: 0, last: i16::MAX };

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.first > self.last
    }

    /// Whether this version is in the set.
    pub fn contains(self, version: i16) -> bool {
        self.first <= version && version <= self.last
    }

    /// The intersection of both sets.
    pub fn and(self, other: Versions) -> Versions {
        let both = Versions { first: self.first.max(other.first), last: self.last.min(other.last) };
        if both.is_empty() { Versions::NONE } else { both }
    }

    /// Whether this set contains every version of the other.
    pub fn covers(self, other: Versions) -> bool {
        other.is_empty() || (self.first <= other.first && other.last <= self.last)
    }
}

/// The types that a value on the wire can have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// One byte. Any value other than zero is true.
    Bool,
    /// Signed, one byte.
    Int8,
    /// Signed, two bytes.
    Int16,
    /// Unsigned, two bytes.
    Uint16,
    /// Signed, four bytes.
    Int32,
    /// Unsigned, four bytes.
    Uint32,
    /// Signed, eight bytes.
    Int64,
    /// IEEE 754, eight bytes.
    Float64,
    /// Length-prefixed UTF-8.
    String,
    /// Length-prefixed bytes.
    Bytes,
    /// Length-prefixed record batches.
    Records,
    /// Sixteen bytes.
    Uuid,
    /// A nested struct; its fields are those of [`Field::children`].
    Struct,
    /// An array, prefixed with its element count.
    Array(Box<Type>),
}

/// One field of a message or of a nested struct.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name as the table writes it.
    pub name: String,
    /// The type on the wire.
    pub kind: Type,
    /// The versions that carry the field.
    pub versions: Versions,
    /// The versions in which it may be null.
    pub nullable: Versions,
    /// The tag number and the versions in which the field is a tagged one.
    pub tag: Option<(u32, Versions)>,
    /// The default as the table writes it.
    pub default: Option<String>,
    /// Whether a value may be dropped silently in a version that lacks the field.
    pub ignorable: bool,
    /// Whether a tagged field is written even if it has its default value.
    pub always: bool,
    /// The field never uses the compact form, even in a flexible version.
    pub never_compact: bool,
    /// The fields of the nested struct.
    pub children: Vec<Field>,
    /// The private tagged fields of the nested struct.
    pub private_tags: Vec<PrivateTag>,
}

impl Field {
    /// Whether the field is a struct or an array of structs.
    pub fn holds_struct(&self) -> bool {
        match &self.kind {
            Type::Struct => true,
            Type::Array(element) => **element == Type::Struct,
            _ => false,
        }
    }

    /// The versions in which the field is tagged.
    pub fn tagged(&self) -> Versions {
        self.tag.map_or(Versions::NONE, |(_, versions)| versions)
    }

    /// Whether the field is a nullable tagged struct, whose null marker differs from that of an untagged one.
    pub fn is_nullable_tagged_struct(&self) -> bool {
        self.kind == Type::Struct && self.tag.is_some() && !self.nullable.is_empty()
    }

    /// Whether the field is nullable in any version. Record batches always are, because they may be absent.
    pub fn is_option(&self) -> bool {
        !self.nullable.is_empty() || self.kind == Type::Records
    }
}

/// The role of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A request of the API with the message's number.
    Request,
    /// The response of that API.
    Response,
    /// A request or response header.
    Header,
    /// A value carried inside other messages.
    Data,
    /// A record whose number is its type id.
    Metadata,
    /// The key of a coordinator's record.
    CoordinatorKey,
    /// The value of a coordinator's record.
    CoordinatorValue,
}

/// One message of the table.
#[derive(Clone, Debug)]
pub struct Message {
    /// API key, record type or coordinator record type.
    pub number: Option<i16>,
    /// The name as the table writes it.
    pub name: String,
    /// The message's role.
    pub kind: Kind,
    /// The versions it has.
    pub versions: Versions,
    /// The versions with compact lengths and tagged fields.
    pub flexible: Versions,
    /// The listener types that serve the request: "broker", "controller".
    pub listeners: Vec<String>,
    /// Whether the newest version is unstable.
    pub latest_unstable: bool,
    /// The fields of the message.
    pub fields: Vec<Field>,
    /// Its private tagged fields.
    pub private_tags: Vec<PrivateTag>,
}

/// A tagged field that only Vltava knows. It gets accessors instead of a Rust field.
#[derive(Clone, Debug)]
pub struct PrivateTag {
    /// The name of the field in this struct.
    pub name: String,
    /// The tag number.
    pub number: u32,
    /// The name of the number, which is the same in all structs.
    pub tag_name: String,
    /// The type of the value.
    pub kind: PrivateType,
    /// Whether bytes after the value make it malformed.
    pub is_exact: bool,
    /// The maximum number of array elements and unknown tagged fields in a `data` value.
    pub max_elements: Option<usize>,
    /// The comment above its line.
    pub comment: String,
}

/// The type of a private tagged field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrivateType {
    /// Written empty, and true if present.
    Flag,
    /// Written empty, and true if present with valid UTF-8.
    Utf8Flag,
    /// UTF-8 without a length.
    String,
    /// Bytes without a length.
    Bytes,
    /// An integer or a [`Layout`], by its Rust type.
    Fixed(String),
    /// Version 0 of a `data` message, by its Rust type.
    Data(String),
}

/// A `fixed` struct: big-endian integers without any framing.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The name as the table writes it.
    pub name: String,
    /// The comment above its line.
    pub comment: String,
    /// The integers in their order. The optional ones come last.
    pub parts: Vec<Part>,
}

/// One integer of a [`Layout`].
#[derive(Clone, Debug)]
pub struct Part {
    /// The name as the table writes it.
    pub name: String,
    /// The Rust type.
    pub kind: &'static str,
    /// Whether the value may end before this part.
    pub is_optional: bool,
    /// The comment above its line.
    pub comment: String,
}

/// The messages under one heading. Their numbers are unique only within one section and kind.
#[derive(Clone, Debug, Default)]
pub struct Section {
    /// The heading. Empty for the messages before the first heading.
    pub title: String,
    /// The messages, removed ones left out.
    pub messages: Vec<Message>,
    /// The `fixed` structs.
    pub layouts: Vec<Layout>,
}
