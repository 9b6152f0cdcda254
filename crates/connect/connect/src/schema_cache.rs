//! Bounded caches of work that depends only on a schema.
//!
//! A *stage* is a converter or a transform that records pass through.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use connect_api::{Result, Schema, SchemaParts, Type, json};
use foldhash::HashMap;

/// The default number of schemas in a cache.
pub(crate) const DEFAULT_CAPACITY: usize = 1000;
/// The most bytes of schema text that a [`ParsedSchemas`] keeps, unless one schema is larger.
const MAX_TEXT_BYTES: usize = 4 << 20;
/// The most schemas in an [`Interned`], which searches them one by one.
const MAX_INTERNED: usize = 128;
const MAX_INTERNED_BYTES: usize = 256 << 10;

/// Values by the identity of a schema, as in [`Schema::is`]. A full cache is emptied.
pub(crate) struct SchemaCache<T> {
    /// By the schema's address. The entry keeps the schema alive, so no other schema gets that address.
    entries: HashMap<usize, (Schema, T)>,
    capacity: usize,
}

impl<T> Default for SchemaCache<T> {
    fn default() -> Self {
        SchemaCache::new(DEFAULT_CAPACITY)
    }
}

impl<T> SchemaCache<T> {
    pub(crate) fn new(capacity: usize) -> Self {
        SchemaCache { entries: HashMap::default(), capacity }
    }

    /// The value for `schema`, which `derive` makes the first time.
    pub(crate) fn get(&mut self, schema: &Schema, derive: impl FnOnce(&Schema) -> Result<T>) -> Result<&T> {
        let address = std::ptr::from_ref::<SchemaParts>(schema).addr();
        if self.entries.len() >= self.capacity && !self.entries.contains_key(&address) {
            self.entries.clear();
        }
        Ok(match self.entries.entry(address) {
            Entry::Occupied(entry) => &entry.into_mut().1,
            Entry::Vacant(entry) => &entry.insert((schema.clone(), derive(schema)?)).1,
        })
    }
}

/// The recently used schemas of a stage that builds one for each record. Reusing them lets later stages cache by
/// identity.
#[derive(Default)]
pub(crate) struct Interned(Vec<Schema>);

impl Interned {
    /// Returns the known schema that is equal to `schema`, or else `schema`, which becomes known unless it is too
    /// large.
    pub(crate) fn get(&mut self, schema: Schema) -> Schema {
        if memory_bytes(&schema) > MAX_INTERNED_BYTES {
            return schema;
        }
        let schema = self.0.iter().position(|known| *known == schema).map_or(schema, |index| self.0.remove(index));
        // The list has the most recently used schema first.
        self.0.insert(0, schema.clone());
        self.0.truncate(MAX_INTERNED);
        schema
    }
}

/// An estimate of a schema's size.
fn memory_bytes(schema: &Schema) -> usize {
    let inner = match &schema.kind {
        Type::Array(item) => memory_bytes(item),
        _ => schema.fields().iter().map(|field| field.name.len() + memory_bytes(&field.schema)).sum(),
    };
    size_of::<SchemaParts>() + schema.name.as_deref().map_or(0, str::len) + inner
}

/// Schemas by their JSON text. Equal text gives the same schema, so later stages can cache by identity.
pub(crate) struct ParsedSchemas {
    entries: HashMap<Bytes, Option<Schema>>,
    capacity: usize,
    text_bytes: usize,
}

impl ParsedSchemas {
    pub(crate) fn new(capacity: usize) -> ParsedSchemas {
        ParsedSchemas { entries: HashMap::default(), capacity, text_bytes: 0 }
    }

    /// The cache's copy of `text`, and its schema, which is `None` for JSON's `null`.
    /// A caller can keep that copy to recognize the same schema in the next record without a lookup.
    pub(crate) fn get(&mut self, text: &[u8]) -> Result<(Bytes, Option<Schema>)> {
        if let Some((text, schema)) = self.entries.get_key_value(text) {
            return Ok((text.clone(), schema.clone()));
        }
        // The copy keeps the schema from holding on to the buffer of a whole fetch.
        let text = Bytes::copy_from_slice(text);
        let schema = json::parse_schema(&text)?;
        // A full cache is emptied, which needs no record of when each schema was used.
        if self.entries.len() >= self.capacity || self.text_bytes + text.len() > MAX_TEXT_BYTES {
            self.entries.clear();
            self.text_bytes = 0;
        }
        self.text_bytes += text.len();
        self.entries.insert(text.clone(), schema.clone());
        Ok((text, schema))
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Type;

    use super::*;

    #[test]
    fn caches_reuse_entries_and_stay_bounded() {
        let (mut derived, mut parsed) = (SchemaCache::new(4), ParsedSchemas::new(4));
        for version in 0..20 {
            let schema = Schema::of(Type::Int8);
            assert_eq!(derived.get(&schema, |_| Ok(version)), Ok(&version));
            assert_eq!(derived.get(&schema.clone(), |_| Ok(-1)), Ok(&version));
            let text = format!(r#"{{"type":"int8","version":{version}}}"#);
            let mut parse = || parsed.get(text.as_bytes()).unwrap().1.unwrap();
            assert!(parse().is(&parse()));
            assert!(derived.entries.len() <= 4 && parsed.entries.len() <= 4);
        }
    }
}
