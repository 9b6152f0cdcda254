//! The registry's state: the replay of its topic. Only [`State::apply`] changes it.
//!
//! The maps are persistent, so a clone is cheap. Requests work on a snapshot and hold no lock while they parse.

use std::sync::Arc;

use machine::SharedMap;

use crate::error::{Result, subject_not_found, version_not_found};
use crate::model::{Config, Definition, Guid, Mode};
use crate::records::{Change, Key, Record};
use crate::subject::{self, GLOBAL, context_of};

/// A subject and a version number.
type VersionKey = (Arc<str>, i32);

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) number: i32,
    pub(crate) id: i32,
    pub(crate) guid: Guid,
    pub(crate) definition: Arc<Definition>,
    pub(crate) is_deleted: bool,
    pub(crate) timestamp_ms: i64,
}

impl Version {
    pub(crate) fn key(&self) -> Key {
        Key::Schema(self.subject.clone(), self.number)
    }

    /// The subjects and versions that this one refers to.
    fn targets(&self) -> impl Iterator<Item = VersionKey> {
        let (context, references) = (context_of(&self.subject), self.definition.references.iter());
        references.map(move |reference| (subject::qualify(context, &reference.subject).into(), reference.version))
    }
}

/// A version as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Context {
    /// The highest id that was ever used.
    highest_id: i32,
    /// The id in the context's [`Key::HighestId`] record.
    recorded_id: i32,
    /// Whether it has a CONTEXT record.
    is_declared: bool,
    /// The versions of each id.
    uses: SharedMap<(i32, Option<VersionKey>), Arc<Version>>,
    ids: SharedMap<(Guid, i32), ()>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    subjects: SharedMap<Arc<str>, SharedMap<i32, Arc<Version>>>,
    contexts: SharedMap<String, Context>,
    /// Pairs of a referenced version and the version that refers to it.
    referrers: SharedMap<(VersionKey, Option<VersionKey>), ()>,
    configs: SharedMap<String, Arc<Config>>,
    modes: SharedMap<String, Mode>,
    /// Keys that are in the topic without a tombstone, and that a tombstone in today's spelling would miss. Also the
    /// keys of versions that CLEAR_SUBJECT made the registry forget.
    spellings: SharedMap<Key, Vec<Arc<[u8]>>>,
}

impl State {
    /// Applies a record. It makes none of the API's checks, because compaction may have removed any earlier record.
    pub(crate) fn apply(&mut self, record: Record, timestamp_ms: i64) {
        if let Some(owner) = self.other_owner_of_id(&record) {
            let (id, key, owner) = (owner.id, &record.key, &*owner.subject);
            tracing::warn!(id, ?key, owner, "skipped a schema whose id belongs to another schema");
            return;
        }
        self.track_spelling(&record);
        match (record.key, record.change) {
            (Key::Schema(subject, number), Change::Schema { id, definition, is_deleted }) => {
                // The versions of an id share their definition, which is hashed once.
                let twin = self.uses(context_of(&subject), id).next().filter(|twin| twin.definition == definition);
                let (guid, definition) =
                    twin.map_or_else(|| (definition.guid(), definition), |twin| (twin.guid, twin.definition.clone()));
                self.insert(Version { subject, number, id, guid, definition, is_deleted, timestamp_ms });
            }
            (Key::Schema(subject, number), _) => self.remove(&subject, number),
            (Key::DeleteSubject(subject), Change::DeleteUpTo(last)) => {
                let live: Vec<Version> =
                    self.versions(&subject, false).filter(|it| it.number <= last).cloned().collect();
                live.into_iter().for_each(|version| self.insert(Version { is_deleted: true, ..version }));
            }
            (Key::ClearSubject(scope), Change::Clear) => {
                let deleted: Vec<Version> = self.versions_in(&scope).filter(|it| it.is_deleted).cloned().collect();
                for version in deleted {
                    self.remove(&version.subject, version.number);
                    self.add_spelling(version.key(), version.key().encode().into());
                }
            }
            (Key::Config(scope), Change::Config(config)) => drop(self.configs.insert(scope, config.into())),
            (Key::Config(scope), _) => drop(self.configs.remove(&scope)),
            (Key::Mode(scope), Change::Mode(mode)) => drop(self.modes.insert(scope, mode)),
            (Key::Mode(scope), _) => drop(self.modes.remove(&scope)),
            (Key::Context(name), change) => self.change_context(&name, |it| it.is_declared = change == Change::Context),
            (Key::HighestId(name), Change::HighestId(id)) => {
                self.change_context(&name, |it| (it.recorded_id, it.highest_id) = (id, it.highest_id.max(id)));
            }
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId(_) | Key::Noop, _) => {}
        }
    }

    /// A version that has the record's id with another text. Two unfenced writers leave such records, and Confluent's
    /// registry keeps the first.
    fn other_owner_of_id(&self, record: &Record) -> Option<&Version> {
        let (Key::Schema(subject, number), Change::Schema { id, definition, .. }) = (&record.key, &record.change)
        else {
            return None;
        };
        let other = self.uses(context_of(subject), *id).find(|it| (&it.subject, it.number) != (subject, *number));
        other.filter(|it| it.definition.schema != definition.schema)
    }

    /// Keeps the id of a record that cannot be decoded from being used again.
    pub(crate) fn reserve_id(&mut self, context: &str, id: i32) {
        self.change_context(context, |it| it.highest_id = it.highest_id.max(id));
    }

    fn track_spelling(&mut self, record: &Record) {
        if record.change != Change::Tombstone {
            if let Some(spelling) = &record.spelling {
                self.add_spelling(record.key.clone(), spelling.clone());
            }
        } else if let Some(mut spellings) = self.spellings.remove(&record.key) {
            let (deleted, _) = record.encode();
            spellings.retain(|spelling| **spelling != *deleted);
            if !spellings.is_empty() {
                self.spellings.insert(record.key.clone(), spellings);
            }
        }
    }

    fn add_spelling(&mut self, key: Key, spelling: Arc<[u8]>) {
        let mut spellings = self.spellings.remove(&key).unwrap_or_default();
        if !spellings.contains(&spelling) {
            spellings.push(spelling);
        }
        self.spellings.insert(key, spellings);
    }

    fn change_context(&mut self, name: &str, change: impl FnOnce(&mut Context)) {
        if !self.contexts.contains_key(name) {
            self.contexts.insert(name.to_owned(), Context::default());
        }
        self.contexts.get_mut(name).map(change);
    }

    fn insert(&mut self, mut version: Version) {
        // Searching the subjects dominates loading, so a new subject is searched for only once.
        let known = self.subjects.get_key_value(&version.subject);
        let is_known = known.is_some();
        if let Some((name, versions)) = known {
            // Versions share the name of their subject.
            version.subject = name.clone();
            // A soft deletion keeps all keys of the version, so the insertions below replace it.
            let has_other_keys = |old: &Arc<Version>| old.id != version.id || old.definition != version.definition;
            if versions.get(&version.number).is_some_and(has_other_keys) {
                self.remove(&version.subject, version.number);
            }
        }
        let (key, version) = ((version.subject.clone(), version.number), Arc::new(version));
        for target in version.targets() {
            self.referrers.insert((target, Some(key.clone())), ());
        }
        self.change_context(context_of(&version.subject), |context| {
            context.highest_id = context.highest_id.max(version.id);
            context.uses.insert((version.id, Some(key.clone())), version.clone());
            context.ids.insert((version.guid, version.id), ());
        });
        match is_known.then(|| self.subjects.get_mut(&key.0)).flatten() {
            Some(versions) => drop(versions.insert(key.1, version)),
            None => drop(self.subjects.insert(key.0, [(key.1, version)].into_iter().collect())),
        }
    }

    fn remove(&mut self, subject: &str, number: i32) {
        if self.version(subject, number).is_none() {
            return;
        }
        let Some(versions) = self.subjects.get_mut(subject) else { return };
        let Some(version) = versions.remove(&number) else { return };
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let (key, name) = (Some((version.subject.clone(), number)), context_of(subject));
        for target in version.targets() {
            self.referrers.remove(&(target, key.clone()));
        }
        self.change_context(name, |context| drop(context.uses.remove(&(version.id, key))));
        if !self.uses(name, version.id).any(|other| other.guid == version.guid) {
            self.change_context(name, |context| _ = context.ids.remove(&(version.guid, version.id)));
        }
    }

    /// The subjects that start with `prefix`, in order, including soft-deleted ones.
    pub(crate) fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        self.subjects.iter_from(prefix).map(|(name, _)| &**name).take_while(move |name| name.starts_with(prefix))
    }

    /// The versions of a subject in ascending order.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let all = self.subjects.get(subject).into_iter().flat_map(|versions| versions.values());
        all.map(Arc::as_ref).filter(move |version| with_deleted || !version.is_deleted)
    }

    /// All versions in a scope, including soft-deleted ones.
    pub(crate) fn versions_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        let subjects = self.subjects(if scope == GLOBAL { "" } else { scope });
        subjects.filter(move |name| subject::is_in_scope(name, scope)).flat_map(|name| self.versions(name, true))
    }

    /// A version, even if it is soft-deleted.
    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number).map(Arc::as_ref)
    }

    /// A version, or the API's error for the subject or the version that is missing.
    pub(crate) fn select(&self, subject: &str, selector: Selector, with_deleted: bool) -> Result<&Version> {
        let mut versions = self.versions(subject, with_deleted);
        let Selector::Number(number) = selector else {
            return versions.last().ok_or_else(|| subject_not_found(subject));
        };
        let found = self.version(subject, number).filter(|version| with_deleted || !version.is_deleted);
        found.ok_or_else(
            || if versions.next().is_some() { version_not_found(number) } else { subject_not_found(subject) },
        )
    }

    /// The versions that have an id, ordered by subject and number, including soft-deleted ones.
    pub(crate) fn uses<'a>(&'a self, context: &str, id: i32) -> impl Iterator<Item = &'a Version> + use<'a> {
        let context = self.contexts.get(context).filter(|it| id <= it.highest_id);
        let from = context.into_iter().flat_map(move |it| it.uses.iter_from(&(id, None)));
        from.map(|(_, version)| version.as_ref()).take_while(move |version| version.id == id)
    }

    /// The ids of a GUID. There are several only after an import.
    pub(crate) fn ids<'a>(&'a self, context: &str, guid: Guid) -> impl Iterator<Item = i32> + use<'a> {
        let from = self.contexts.get(context).into_iter().flat_map(move |it| it.ids.iter_from(&(guid, i32::MIN)));
        from.take_while(move |((other, _), ())| *other == guid).map(|((_, id), ())| *id)
    }

    /// The versions that refer to this one directly, including soft-deleted ones.
    pub(crate) fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
        let target = (version.subject.clone(), version.number);
        let pairs = self.referrers.iter_from(&(target.clone(), None)).take_while(move |((it, _), ())| *it == target);
        pairs.filter_map(|((_, key), ())| key.as_ref().and_then(|(subject, number)| self.version(subject, *number)))
    }

    /// The contexts that have a CONTEXT record or a schema, in order.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts.iter().filter(|(_, it)| it.is_declared || !it.uses.is_empty()).map(|(name, _)| name.as_str())
    }

    pub(crate) fn is_declared(&self, context: &str) -> bool {
        self.contexts.get(context).is_some_and(|it| it.is_declared)
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |it| it.highest_id)
    }

    pub(crate) fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope).map(Arc::as_ref)
    }

    pub(crate) fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The configuration of the scope, else of its context, else the global one.
    pub(crate) fn config(&self, scope: &str) -> Config {
        let context = subject::join(context_of(scope), "");
        [scope, &context, GLOBAL].into_iter().find_map(|it| self.own_config(it)).cloned().unwrap_or_default()
    }

    /// The mode of the scope, else of its context, else the global one. A wider READONLY_OVERRIDE takes precedence.
    pub(crate) fn mode(&self, scope: &str) -> Mode {
        let context = subject::join(context_of(scope), "");
        let modes = [scope, &context, GLOBAL].map(|it| self.own_mode(it));
        let overriding = modes.iter().flatten().find(|mode| **mode == Mode::ReadonlyOverride);
        overriding.or(modes.iter().flatten().next()).copied().unwrap_or(Mode::Readwrite)
    }

    /// The tombstones that delete a key in every spelling that the topic has.
    pub(crate) fn tombstones(&self, key: Key) -> Vec<Record> {
        let usual = key.encode();
        let others = self.spellings.get(&key).into_iter().flatten().filter(|spelling| ***spelling != *usual);
        let spellings = others.cloned().map(Some).chain([None]);
        spellings.map(|spelling| Record { key: key.clone(), spelling, change: Change::Tombstone }).collect()
    }

    /// Keys that are deleted, but whose records another registry has left in the topic. Compaction would revive them.
    pub(crate) fn orphans(&self) -> impl Iterator<Item = &Key> {
        self.spellings.keys().filter(|key| match key {
            Key::Schema(subject, number) => self.version(subject, *number).is_none(),
            Key::Config(scope) => !self.configs.contains_key(scope),
            Key::Mode(scope) => !self.modes.contains_key(scope),
            _ => false,
        })
    }

    /// The records that keep each context's highest id from being lost to compaction.
    pub(crate) fn highest_id_records(&self) -> impl Iterator<Item = Record> {
        let unrecorded = self.contexts.iter().filter(|(_, it)| it.recorded_id < it.highest_id);
        let endangered = unrecorded.filter(|(name, it)| self.uses(name, it.highest_id).next().is_none());
        endangered.map(|(name, it)| Record::new(Key::HighestId(name.clone()), Change::HighestId(it.highest_id)))
    }
}
