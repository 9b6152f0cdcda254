//! Encodes a JSON tree as Avro binary. Unions may be plain, or wrapped as in Avro's JSON encoding.

use std::borrow::Cow;

use data::time::{Temporal, TimeUnit};
use data::{Decimal, Losses};

use super::binary::{Reader, write_bytes, write_long};
use super::{AvroSchema, Field, Kind, Logical, Node, NodeId, Record, logical};
use crate::DataError;
use crate::schema::limits::{MAX_COMPARISON_STEPS, MAX_DATA_DEPTH, MAX_DECODED_BYTES};
use crate::tree::{self, Members, Tree, Value, float};
use crate::wire::Guid;

/// Trying the branches of nested unions can take exponential time. This bounds the steps for each value of the input.
const MAX_STEPS_PER_VALUE: usize = 256;

type Encoded<T = ()> = Result<T, DataError>;

impl AvroSchema {
    /// Appends the encoding of `value`. After an error, `out` may have a part of it.
    pub(crate) fn encode(&self, value: &Tree, out: &mut Vec<u8>) -> Encoded {
        let depth = 0;
        Encoder::new(self, value, out).value(self.root, value, depth)
    }

    /// The branch of a union that the JSON text of a scalar is encoded as.
    /// `None` if no branch accepts it.
    pub(super) fn branch_for(&self, union: NodeId, branches: &[NodeId], json: &[u8]) -> Option<NodeId> {
        let tree = tree::parse_data(str::from_utf8(json).ok()?).ok()?;
        let mut out = Vec::new();
        // This is only a trial. `Losses::of` keeps its notes of changed values, such as rounding, from the caller.
        Losses::of(|| Encoder::new(self, &tree, &mut out).value(union, &tree, 0)).0.ok()?;
        // The encoding starts with the index of the chosen branch.
        Reader::new(&out).branch(branches).ok()
    }

    /// Appends the encoded default of one of this schema's fields. Fails if the field has no valid default.
    pub fn encode_default(&self, field: &Field, out: &mut Vec<u8>) -> Result<(), DataError> {
        let default = field.default.as_ref().ok_or_else(|| DataError::new("the field has no default"))?;
        Encoder::new(self, default, out).default(field.node, default, 0)
    }
}

struct Encoder<'a> {
    schema: &'a AvroSchema,
    out: &'a mut Vec<u8>,
    steps_left: usize,
    /// In a default, a string is always the bytes of a decimal and never its digits.
    is_default: bool,
}

impl<'a> Encoder<'a> {
    fn new(schema: &'a AvroSchema, value: &Tree, out: &'a mut Vec<u8>) -> Self {
        Self { schema, out, steps_left: MAX_COMPARISON_STEPS + MAX_STEPS_PER_VALUE * value.count(), is_default: false }
    }

    /// The error for a value that the type `id` does not accept. It shows an example of a logical type, or an enum's
    /// symbols.
    fn mismatch(&self, id: NodeId, tree: &Tree) -> DataError {
        let node = self.schema.node(id);
        let example = match &node.kind {
            Kind::Union(branches) => branches.iter().find_map(|branch| example(self.schema.node(*branch))),
            _ => example(node),
        };
        let expected = match (example, &node.kind) {
            (Some(example), Kind::Union(_)) => format!("{} with {example}", self.schema.describe(id)),
            (Some(example), _) => example.to_owned(),
            (None, Kind::Enum(enumeration)) => {
                format!("{} ({})", self.schema.describe(id), listed(&enumeration.symbols))
            }
            (None, _) => self.schema.describe(id),
        };
        DataError::new(format_args!("expected {expected}, found {}", tree.summary()))
    }

    /// Encodes a field's default. The default is not the caller's data, so notes of changes to it are discarded.
    fn default(&mut self, id: NodeId, default: &Tree, depth: usize) -> Encoded {
        let was_default = std::mem::replace(&mut self.is_default, true);
        let (result, _) = Losses::of(|| self.value(id, default, depth));
        self.is_default = was_default;
        result
    }

    /// Encodes `tree` as the type `id`. `depth` is the number of enclosing records, arrays and maps.
    fn value(&mut self, id: NodeId, tree: &Tree, depth: usize) -> Encoded {
        if self.steps_left == 0 || self.out.len() > MAX_DECODED_BYTES {
            return Err(DataError::new("matching the value to the schema takes too many steps or bytes"));
        }
        self.steps_left -= 1;

        match (&self.schema.node(id).kind, &tree.value) {
            (Kind::Union(branches), _) => self.union(id, branches, tree, depth),
            (Kind::Record(_) | Kind::Array(_) | Kind::Map(_), _) if depth == MAX_DATA_DEPTH => {
                Err(DataError::new(format_args!("the value nests deeper than the limit of {MAX_DATA_DEPTH}")))
            }
            (Kind::Record(record), Value::Object(members)) => self.record(record, members, depth + 1),
            (Kind::Array(inner), Value::Array(items)) => {
                self.block(*inner, items.iter().map(|item| (None, item)), depth + 1)
            }
            (Kind::Map(inner), Value::Object(members)) => {
                self.block(*inner, members.iter().map(|(key, item)| (Some(key), item)), depth + 1)
            }
            _ => self.scalar(id, tree),
        }
    }

    /// Encodes an array, or a map if the items have keys, as a single block of the item type `inner`.
    fn block<'t>(
        &mut self,
        inner: NodeId,
        items: impl ExactSizeIterator<Item = (Option<&'t String>, &'t Tree)>,
        depth: usize,
    ) -> Encoded {
        if items.len() > 0 {
            write_long(self.out, items.len() as i64);
        }
        for (index, (key, item)) in items.enumerate() {
            if let Some(key) = key {
                write_bytes(self.out, key.as_bytes());
            }
            let segment =
                || key.map_or_else(|| format!("[{index}]"), |key| format!("[{:?}]", tree::shorten(key.clone())));
            self.value(inner, item, depth).map_err(|error| error.within(&segment()))?;
        }
        // The count 0 ends the value.
        self.out.push(0);
        Ok(())
    }

    /// Encodes an object's members in the order of the record's fields. Fails on a member that is not a field.
    fn record(&mut self, record: &Record, members: &Members, depth: usize) -> Encoded {
        let mut matched_members = 0;
        let mut first_missing = None;
        for field in &record.fields {
            let given = members.get(&field.name);
            matched_members += usize::from(given.is_some());
            let result = match (given, &field.default) {
                (Some(given), _) => self.value(field.node, given, depth),
                (None, Some(default)) => self.default(field.node, default, depth),
                (None, None) => {
                    // A field without a default may still be left out if its type allows null.
                    let null = self.value(field.node, &Tree::new(Value::Null), depth);
                    first_missing = first_missing.or(null.is_err().then_some(field));
                    Ok(())
                }
            };
            result.map_err(|error| error.within(&field.name))?;
        }

        // An unknown member is reported first, because it is often the missing field misspelled.
        // In a default, unknown members are ignored.
        if matched_members < members.len() && !self.is_default {
            let unknown = members.keys().find(|key| record.fields.iter().all(|field| field.name != **key));
            let unknown = tree::shorten(unknown.cloned().unwrap_or_default());
            return Err(DataError::new(format_args!("{} has no field {unknown:?}", record.name.full())));
        }
        first_missing
            .map_or(Ok(()), |field| Err(DataError::new("the field is missing and has no default").within(&field.name)))
    }

    /// Encodes `tree` in the union `id`. It takes the branch that a wrapper or a Rust struct names, or else the first
    /// that accepts the plain value, which is the whole tree. A wrapper is an object such as `{"long": 7}`, whose only
    /// key names a branch.
    fn union(&mut self, id: NodeId, branches: &[NodeId], tree: &Tree, depth: usize) -> Encoded {
        let schema = self.schema;
        let start = self.out.len();
        let is_default = self.is_default;
        let nodes = || branches.iter().map(|branch| schema.node(*branch));

        // Finds the branch with this label (its full name, or a word such as `long`), or else the only branch that
        // matches without the namespace and case.
        let called = |name: &str| {
            let mut similar = nodes().enumerate().filter(|(_, node)| node.is_called(name)).map(|(index, _)| index);
            nodes()
                .position(|node| node.label() == name)
                .or_else(|| similar.next().filter(|_| similar.next().is_none()))
        };
        let wrapper = tree.as_object().filter(|members| members.len() == 1).and_then(Members::first);
        // `wrapped` is the branch that the key matches, exactly or loosely, and the inner value.
        let wrapped = wrapper.and_then(|(label, inner)| Some((called(label)?, inner)));
        // Avro writes a field's default without a wrapper, so there an object is tried as a plain value first.
        let is_labelled =
            !self.is_default && wrapper.is_some_and(|(label, _)| nodes().any(|node| node.label() == label));

        // The branch that the value names, with the value to encode in it. `origin` is the Rust type that serde made
        // the tree from: a struct's name, `variant` or `map`. It is `None` for JSON text. An enum variant may name a
        // branch loosely, a JSON key must be the exact label, and a struct selects the branch with its name.
        let named = match (tree.origin, &tree.value) {
            (Some("variant"), _) => wrapped,
            (None, _) => wrapped.filter(|_| is_labelled),
            (Some(name), Value::Object(_)) if name != "map" => called(name).map(|index| (index, tree)),
            _ => None,
        };

        // The other candidates are the branches that may accept the plain value, and then a loosely named wrapper.
        let has_double = || nodes().any(|node| matches!(node.kind, Kind::Double));
        let plain = nodes().enumerate().filter(|(index, node)| match node.kind {
            // A number prefers the double, which keeps more digits. A default keeps the order of the branches, because
            // Avro defines it as a value of the first one.
            Kind::Float if has_double() && !is_default => false,
            // The named branch is tried first, so it is not tried again with the same value.
            _ => {
                may_accept(node, tree)
                    && !named.is_some_and(|(branch, value)| branch == *index && std::ptr::eq(value, tree))
            }
        });
        let choices = plain.map(|(index, _)| (index, tree)).chain(wrapped.filter(|_| named.is_none()));

        // Each attempt first removes what the previous one has written. A union is its branch's index, and then the
        // value.
        let mut write = |(index, tree): (usize, &Tree)| {
            self.out.truncate(start);
            write_long(self.out, index as i64);
            self.value(branches[index], tree, depth)
        };
        // The other candidates are tried only if no branch is named, or the named one fails. `Losses::avoid` takes the
        // first that keeps the value unchanged, such as without rounding, or else the first that succeeds. It returns
        // `None` without candidates. If all fail, the error of the named branch is the one to report.
        let written = match named.map(&mut write) {
            Some(Err(error)) => Losses::avoid(choices, write).filter(Result::is_ok).or(Some(Err(error))),
            None => Losses::avoid(choices, write),
            written => written,
        };
        written.unwrap_or_else(|| Err(self.mismatch(id, tree)))
    }

    /// Encodes a value of a type without children. Any other pair of type and value is a mismatch.
    fn scalar(&mut self, id: NodeId, tree: &Tree) -> Encoded {
        let node = self.schema.node(id);
        // A decimal is usually given as its digits. Its raw bytes are handled below, like other bytes.
        if let (Value::Number(digits) | Value::String(digits), Some(Logical::Decimal { scale, .. })) =
            (&tree.value, node.logical)
            && !self.is_default
            && !is_binary(digits)
        {
            if !tree::is_number(digits) && digits.parse::<Decimal>().is_err() {
                return Err(self.mismatch(id, tree));
            }
            return node.encode_decimal(&logical::parse_decimal(digits, scale)?, self.out).map_err(DataError::new);
        }

        let written = match (&node.kind, &tree.value) {
            (Kind::Null, Value::Null) => Some(()),
            (Kind::Boolean, Value::Bool(value)) => {
                self.out.push(u8::from(*value));
                Some(())
            }
            (Kind::Int | Kind::Long, _) => integer(node, tree).map(|value| write_long(self.out, value)),
            // Outside a default, a string is a float only if it names NaN or an infinity.
            (Kind::Float | Kind::Double, Value::String(text)) if !self.is_default && !float::is_name(text) => None,
            (Kind::Float, _) => tree.as_f32().map(|value| self.out.extend(value.to_le_bytes())),
            (Kind::Double, _) => tree.as_f64().map(|value| self.out.extend(value.to_le_bytes())),
            (Kind::String, _) => tree.as_str().map(|text| write_bytes(self.out, text.as_bytes())),
            (Kind::Enum(enumeration), Value::String(given)) => {
                let index = enumeration.symbols.iter().position(|symbol| symbol == given);
                index.map(|index| write_long(self.out, index as i64))
            }
            (Kind::Bytes, value) => Self::bytes(node, value).map(|bytes| write_bytes(self.out, &bytes)),
            (Kind::Fixed(fixed), value) => {
                let bytes = Self::bytes(node, value).filter(|bytes| bytes.len() == fixed.size);
                bytes.map(|bytes| self.out.extend_from_slice(&bytes))
            }
            _ => None,
        };
        written.ok_or_else(|| self.mismatch(id, tree))
    }

    /// The content of a bytes or a fixed. `None` if the value has no such form.
    fn bytes<'v>(node: &Node, value: &'v Value) -> Option<Cow<'v, [u8]>> {
        let bytes = match (value, node.logical) {
            (Value::Bytes(bytes), _) => return Some(Cow::Borrowed(bytes)),
            // 36 is the length of a UUID with hyphens.
            (Value::String(text), Some(Logical::Uuid)) if text.len() == 36 => {
                Guid::parse(text).map(|uuid| uuid.0.to_vec())
            }
            // As in Avro's JSON encoding, each character is one byte.
            (Value::String(text), _) => text.chars().map(|c| u8::try_from(c).ok()).collect(),
            (Value::Array(items), _) => items.iter().map(|item| u8::try_from(item.as_i64()?).ok()).collect(),
            _ => None,
        };
        bytes.map(Cow::Owned)
    }
}

/// Whether a string is the bytes of a decimal, as in Avro's JSON encoding. Text such as `n/a` would be valid bytes too,
/// but a user who types it does not mean that number.
fn is_binary(text: &str) -> bool {
    text.contains(|character: char| character.is_control() && !matches!(character, '\t' | '\n' | '\r'))
}

/// The first symbols of an enum.
fn listed(symbols: &[String]) -> String {
    const MAX_LISTED: usize = 20;
    let first: Vec<String> = symbols.iter().take(MAX_LISTED).cloned().map(tree::shorten).collect();
    first.join(", ") + if symbols.len() > MAX_LISTED { ", ..." } else { "" }
}

/// Rules out most branches of a union without building an error.
fn may_accept(node: &Node, tree: &Tree) -> bool {
    match (&node.kind, &tree.value) {
        // A Rust float that is NaN or infinite is a string in the tree, but must not take a branch for text.
        (Kind::String | Kind::Bytes | Kind::Enum(_), Value::String(_)) if tree.has_non_finite() => false,
        // A date or a time may be given as text, and a decimal as a number.
        (Kind::Int | Kind::Long, Value::String(_)) | (Kind::Bytes | Kind::Fixed(_), Value::Number(_)) => {
            node.logical.is_some()
        }
        // A Rust string stays a string, even if it reads `NaN`.
        (Kind::Float | Kind::Double, Value::String(text)) => float::is_name(text) && tree.origin != Some("str"),
        (Kind::Null, Value::Null)
        | (Kind::Boolean, Value::Bool(_))
        | (Kind::Int | Kind::Long | Kind::Float | Kind::Double, Value::Number(_))
        | (Kind::String | Kind::Enum(_), Value::String(_))
        | (Kind::Bytes | Kind::Fixed(_), Value::String(_) | Value::Bytes(_) | Value::Array(_))
        | (Kind::Array(_), Value::Array(_))
        | (Kind::Record(_) | Kind::Map(_), Value::Object(_)) => true,
        _ => false,
    }
}

/// The text form of a logical type. An error that named only Avro's `int` would invite `20260304` for a date.
fn example(node: &Node) -> Option<&'static str> {
    if let Some(Logical::Decimal { .. }) = node.logical {
        return Some("a decimal number such as 12.50");
    }
    Some(match node.temporal()? {
        Temporal::Date => "a date such as 2026-03-04",
        Temporal::Time(_) => "a time such as 12:30:00",
        Temporal::Timestamp(_) => "a timestamp such as 2026-03-04T12:30:00Z",
        _ => "a timestamp such as 2026-03-04T12:30:00",
    })
}

/// The number for an int or a long, from a number or from the text of a date or a time. `None` if it does not fit.
fn integer(node: &Node, tree: &Tree) -> Option<i64> {
    let value = tree.as_i64().or_else(|| data::time::parse(node.temporal()?, tree.as_str()?))?;
    // The origin `ms` marks Connect's times and timestamps, whose milliseconds are converted to the schema's unit.
    let value = match node.temporal().filter(|_| tree.origin == Some("ms")) {
        Some(target) => Temporal::Timestamp(TimeUnit::Millis).convert(value, target)?,
        None => value,
    };
    (matches!(node.kind, Kind::Long) || i32::try_from(value).is_ok()).then_some(value)
}
