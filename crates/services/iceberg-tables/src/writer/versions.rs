//! Follows the newest Avro schema of each record type, whose defaults apply to the records of its older versions.
//!
//! A record that is read after the newest schema gets the defaults when it is appended. The rows that the table already
//! has get them in a commit of their own. Change events get none: a database's default, such as `now()`, is not in their
//! schema.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use formats::wire::{Guid, SchemaId};
use serde::{Deserialize, Serialize};

use super::{Need, Writer};
use crate::repair::rebuild_remedy;
use crate::rows::Full;
use crate::values::defaults::{Additions, changed_default, has_defaults};
use crate::values::{MAX_CACHED_SHAPES, Shape, Value};

/// Each snapshot stores all types. Further ones get no defaults.
const MAX_TYPES: usize = 256;

/// The newest schema of each Avro record type in a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions {
    /// By the type's full name.
    newest: BTreeMap<String, Version>,
    /// The table also has rows of no such type.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_other_rows: bool,
    /// The names of the fields whose defaults rows have got in place of values.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    defaulted: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Version {
    Id(i32),
    Guid(String),
}

impl Versions {
    pub(crate) fn is_empty(&self) -> bool {
        self.newest.is_empty()
    }

    /// The state after a `rebuild` or an `empty`. `last` is the type and the schema of the topic's last record.
    pub(crate) fn without_rows(&self, last: Option<(String, SchemaId)>) -> Versions {
        let mut versions = Versions { newest: self.newest.clone(), ..Versions::default() };
        if let Some((name, id)) = last
            && versions.is_newer(&name, id, || false)
        {
            versions.insert(name, id);
        }
        versions
    }

    fn get(&self, name: &str) -> Option<SchemaId> {
        match self.newest.get(name)? {
            Version::Id(id) => Some(SchemaId::Id(*id)),
            Version::Guid(guid) => Guid::parse(guid).map(SchemaId::Guid),
        }
    }

    fn insert(&mut self, name: String, id: SchemaId) {
        let version = match id {
            SchemaId::Id(id) => Version::Id(id),
            SchemaId::Guid(guid) => Version::Guid(guid.to_string()),
        };
        self.newest.insert(name, version);
    }

    /// As in SQL, the highest id is the newest. GUIDs have no order, so such a schema is newer if it has a new field.
    fn is_newer(&self, name: &str, id: SchemaId, has_new_field: impl FnOnce() -> bool) -> bool {
        match (self.get(name), id) {
            (None, _) => self.newest.len() < MAX_TYPES,
            (Some(SchemaId::Id(known)), SchemaId::Id(id)) => id > known,
            (Some(known), id) => known != id && has_new_field(),
        }
    }

    fn note_other_row(&mut self) {
        self.has_other_rows |= !self.is_empty();
    }
}

impl Writer {
    /// Adds the fields with defaults that a value lacks, and that the newest schema of its type has.
    #[inline]
    pub(super) fn add_defaults(&mut self, value: &mut Value<'_>) -> Result<(), Need> {
        let Some(target) = self.target.as_ref().filter(|target| !target.mode.has_change_events()) else {
            return Ok(());
        };
        let (datum, shape) = match value {
            Value::Typed(datum, shape) => (datum, shape),
            Value::Json(..) => {
                self.progress.versions.note_other_row();
                return Ok(());
            }
            _ => return Ok(()),
        };

        let additions = match target.additions.iter().find(|(known, _)| Arc::ptr_eq(known, shape)) {
            Some((_, additions)) => additions.clone(),
            None => self.resolve(shape)?,
        };
        if let Some(additions) = additions {
            additions.apply(datum);
            *shape = additions.shape.clone();
        }
        Ok(())
    }

    /// Finds and caches what the values of a schema lack.
    #[cold]
    fn resolve(&mut self, shape: &Arc<Shape>) -> Result<Option<Arc<Additions>>, Need> {
        let mut additions = None;
        if let Some((name, id)) = self.decoder.avro_type(shape).map_err(Need::Schema)? {
            let newest_id = self.progress.versions.get(&name).filter(|newest_id| *newest_id != id);
            let newest = newest_id.map(|id| self.decoder.avro_shape(id)).transpose().map_err(Need::Schema)?.flatten();
            let has_new_field = || self.target.as_ref().is_some_and(|target| target.rows.lacks_field_of(shape));
            if self.progress.versions.is_newer(&name, id, has_new_field) {
                self.follow_version(name, id, shape, &newest.unwrap_or_default())?;
            } else {
                additions = newest.and_then(|newest| Additions::between(shape, &newest)).map(Arc::new);
                self.progress.versions.defaulted.extend(additions.iter().flat_map(|additions| additions.names()));
            }
        } else {
            self.progress.versions.note_other_row();
        }

        if let Some(target) = &mut self.target {
            target.additions.truncate(MAX_CACHED_SHAPES - 1);
            target.additions.push_front((shape.clone(), additions.clone()));
        }
        Ok(additions)
    }

    /// Makes a schema the newest of its type, after `previous`, which is the default shape if it is unknown. If it adds
    /// a default, this fails with `Need::Commit`, which fills the earlier rows.
    fn follow_version(&mut self, name: String, id: SchemaId, shape: &Arc<Shape>, previous: &Shape) -> Result<(), Need> {
        let Some(target) = &mut self.target else { return Ok(()) };
        let versions = &mut self.progress.versions;
        let is_blank = self.committed.commit.is_empty() && !target.has_rows();
        // A table without types has rows of another format, or from a release that has noted no types.
        let may_have_rows_of_type = !is_blank && (versions.is_empty() || versions.get(&name).is_some());
        let may_fill = may_have_rows_of_type && has_defaults(shape);
        // Only in a file can a missing field be told from a null.
        if may_fill && target.has_rows() {
            return Err(Need::Commit);
        }
        versions.has_other_rows |= versions.is_empty() && !is_blank && !target.rows.has_only_fields_of(shape);

        let last_id = target.rows.last_id;
        let fills = match may_fill {
            true => target.rows.add_defaults(shape, previous).map_err(|Full| Need::Flush)?,
            false => Vec::new(),
        };
        versions.insert(name, id);
        target.additions.clear();

        // A row does not name its type, and the null of an existing column may be a value.
        let is_uniform = versions.newest.len() == 1 && !versions.has_other_rows;
        let (fills, others): (Vec<_>, Vec<_>) =
            fills.into_iter().partition(|fill| is_uniform && fill.column.id > last_id);
        let needs_commit = !fills.is_empty();
        let changed = changed_default(previous, shape, &versions.defaulted);
        versions.defaulted.extend(fills.iter().map(|fill| fill.name.clone()));
        target.fills.extend(fills);
        if let Some(fill) = others.first() {
            self.stop_or_differ(lacks_default(&fill.column.name, &self.topic.name));
        }
        if let Some(field) = changed {
            let remedy = rebuild_remedy(&self.topic.name);
            self.stop_or_differ(format!("its earlier rows have a former default of the field {field}; {remedy}"));
        }
        if needs_commit { Err(Need::Commit) } else { Ok(()) }
    }
}

pub(super) fn lacks_default(column: &str, topic: &str) -> String {
    format!(
        "its earlier rows have null in the column {column} instead of the schema's default; {}",
        rebuild_remedy(topic)
    )
}
