//! Finds the schemas that records name in the Schema Registry's wire format, for topics with schema validation.
//!
//! ```text
//! 0x00, the id in 4 bytes big-endian      or      0x01, the GUID in 16 bytes
//! ```
//!
//! These bytes start a record header, or else the key or the value itself. What follows them is not read.

use std::fmt;

use crate::record::RecordView;

/// The part of a record that has a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl RecordPart {
    /// `key` or `value`, as in subjects and configuration keys.
    pub fn name(self) -> &'static str {
        match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        }
    }

    /// The name of the record header that can hold this part's schema id.
    #[inline(always)]
    pub fn header(self) -> &'static [u8] {
        match self {
            RecordPart::Key => b"__key_schema_id",
            RecordPart::Value => b"__value_schema_id",
        }
    }
}

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaRef {
    /// By its id.
    Id(i32),
    /// By its GUID.
    Guid([u8; 16]),
}

impl SchemaRef {
    #[inline(always)]
    fn read(bytes: &[u8]) -> Option<SchemaRef> {
        match bytes {
            [0, rest @ ..] => rest.first_chunk().map(|id| SchemaRef::Id(i32::from_be_bytes(*id))),
            [1, rest @ ..] => rest.first_chunk().map(|guid| SchemaRef::Guid(*guid)),
            _ => None,
        }
    }
}

impl fmt::Display for SchemaRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaRef::Id(id) => write!(f, "schema id {id}"),
            SchemaRef::Guid(guid) => {
                let hex = format!("{:032x}", u128::from_be_bytes(*guid));
                write!(f, "schema GUID {}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
            }
        }
    }
}

/// The schema that one key or value names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaUse {
    /// The record's index in the batch, from 0.
    pub index: i32,
    /// Whether the key or the value names it.
    pub part: RecordPart,
    /// `None` if the bytes are not in the wire format.
    pub schema: Option<SchemaRef>,
}

/// The number of accepted schemas that a scan remembers for each part. A topic can mix several types of events.
const REMEMBERED: usize = 8;

/// Passes the schemas of a batch's records to a judge, which returns true for those that it accepts.
///
/// The judge sees every use of a schema that it has not accepted. It can see a record twice, because a batch that
/// leaves the fast path is read again. Null keys and values name no schema, and neither do Connect's markers.
pub struct SchemaScan<'j> {
    /// `None` if this part is not scanned.
    keys: Option<Accepted>,
    values: Option<Accepted>,
    judge: &'j mut dyn FnMut(SchemaUse) -> bool,
}

/// The schemas that the judge has accepted for one part.
#[derive(Default)]
struct Accepted {
    /// The last id and the last GUID, each with its magic byte. Most batches have only one schema.
    last_id: Option<[u8; 5]>,
    last_guid: Option<[u8; 17]>,
    schemas: [Option<SchemaRef>; REMEMBERED],
    /// The index in `schemas` that is replaced next.
    next: usize,
}

impl<'j> SchemaScan<'j> {
    /// A scan of the keys, of the values, or of both.
    pub fn new(has_keys: bool, has_values: bool, judge: &'j mut dyn FnMut(SchemaUse) -> bool) -> SchemaScan<'j> {
        SchemaScan { keys: has_keys.then(Accepted::default), values: has_values.then(Accepted::default), judge }
    }

    #[inline(always)]
    pub(crate) fn visit(&mut self, index: i32, record: &RecordView<'_>) {
        if let (Some(accepted), Some(key)) = (&mut self.keys, record.key) {
            accepted.visit(index, RecordPart::Key, key, record, self.judge);
        }
        if let (Some(accepted), Some(value)) = (&mut self.values, record.value) {
            accepted.visit(index, RecordPart::Value, value, record, self.judge);
        }
    }
}

/// Whether a key or a value is a marker of Connect's change capture: the end of a read, or a key that fills in for a
/// missing one. A marker is no data, so the topic's subject cannot have its schema. Its header alone is not enough,
/// because applications forward headers.
#[cold]
#[inline(never)]
fn is_marker(part: RecordPart, bytes: &[u8], record: &RecordView<'_>) -> bool {
    const TEXT: &[u8] = b"__vltava.";
    let announces =
        |name: &[u8]| name == b"__vltava.read.end" || part == RecordPart::Key && name == b"__vltava.filler.key";
    record.headers().any(|(name, _)| announces(name)) && bytes.windows(TEXT.len()).any(|window| window == TEXT)
}

impl Accepted {
    /// Checks the schema of `bytes`, the key or the value of the batch's record at `index`. A record header names the
    /// schema, or else the start of `bytes` does. The judge learns of any problem, so nothing is returned.
    ///
    /// Only the last header with the name counts, because a serializer adds its own behind any that the application has
    /// forwarded from another topic. If that header is null, deserializers read the start of `bytes`.
    #[inline(always)]
    fn visit(
        &mut self,
        index: i32,
        part: RecordPart,
        bytes: &[u8],
        record: &RecordView<'_>,
        judge: &mut dyn FnMut(SchemaUse) -> bool,
    ) {
        let mut header = None;
        for (name, value) in record.headers() {
            if name == part.header() {
                header = value;
            }
        }
        let named = header.unwrap_or(bytes);

        // The usual record repeats the last accepted id or GUID, which needs no parsing and no judge.
        let repeats_id = self.last_id.as_ref().is_some_and(|start| named.first_chunk() == Some(start));
        if !repeats_id
            && self.last_guid.as_ref().is_none_or(|start| named.first_chunk() != Some(start))
            && !is_marker(part, bytes, record)
        {
            self.check_other(index, part, named, judge);
        }
    }

    /// Asks the judge about a schema unless it is among the remembered ones, and remembers it if the judge accepts it.
    #[cold]
    #[inline(never)]
    fn check_other(&mut self, index: i32, part: RecordPart, bytes: &[u8], judge: &mut dyn FnMut(SchemaUse) -> bool) {
        let schema = SchemaRef::read(bytes);
        // Free slots are `None` too, so bytes without a schema must not match them.
        if schema.is_some() && self.schemas.contains(&schema) {
            return;
        }
        if !judge(SchemaUse { index, part, schema }) {
            return;
        }

        self.schemas[self.next] = schema;
        self.next = (self.next + 1) % REMEMBERED;
        match schema {
            Some(SchemaRef::Id(_)) => self.last_id = bytes.first_chunk().copied(),
            Some(SchemaRef::Guid(_)) => self.last_guid = bytes.first_chunk().copied(),
            None => {}
        }
    }
}
