//! The registry's state: the replay of its topic. Only [`State::load`] and [`State::apply`] change it.
//!
//! The maps are persistent, so a clone is cheap. Requests work on a snapshot and hold no lock while they parse.
//!
//! A *context* is a namespace of subjects with its own schema ids. A *scope* is a subject, a context or `GLOBAL`.

use std::cmp::Ordering;
use std::sync::{Arc, OnceLock};

use crate::error::{Result, subject_not_found, version_not_found};
use crate::model::{Config, Definition, Guid, Mode};
use crate::records::{Change, Decoded, Key, Record};
use crate::sorted_map::SortedMap;
use crate::subject::{self, GLOBAL, context_of};

/// A subject and a version number.
type VersionKey = (Arc<str>, i32);

/// One version of a subject.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) subject: Arc<str>,
    pub(crate) number: i32,
    pub(crate) id: i32,
    pub(crate) definition: Arc<Definition>,
    pub(crate) is_deleted: bool,
    pub(crate) timestamp_ms: i64,
    guid: OnceLock<Guid>,
}

impl Version {
    pub(crate) fn guid(&self) -> Guid {
        *self.guid.get_or_init(|| self.definition.guid())
    }

    pub(crate) fn key(&self) -> Key {
        Key::Schema(self.subject.clone(), self.number)
    }

    /// The subjects and versions that this one refers to.
    fn targets(&self) -> impl Iterator<Item = VersionKey> {
        let context = context_of(&self.subject);
        let references = self.definition.references.iter();
        references.map(move |reference| (subject::qualify(context, &reference.subject).into(), reference.version))
    }
}

/// The start of the name of a context that marks a restore or a failover, whose id follows. Such a context has no
/// schemas. It only records the schema id above which all contexts continue.
pub(crate) const LOSS_CONTEXT_PREFIX: &str = ".__vltava_loss_";

/// A version as a request names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Selector {
    Latest,
    Number(i32),
}

#[derive(Clone, Debug, Default)]
struct Context {
    /// The highest id that was ever used.
    highest_id: i32,
    /// The id in the context's [`Key::HighestId`] record.
    recorded_id: i32,
    /// Whether it has a CONTEXT record.
    is_declared: bool,
    /// The versions of each id.
    uses: SortedMap<(i32, VersionKey), Arc<Version>>,
    /// The ids of each GUID. Hashing all schemas takes as long as reading them, so the first lookup builds this index.
    ids: OnceLock<SortedMap<(Guid, i32), ()>>,
}

impl Context {
    fn ids(&self) -> &SortedMap<(Guid, i32), ()> {
        self.ids.get_or_init(|| {
            let mut pairs: Vec<_> = self.uses.iter().map(|(_, version)| (version.guid(), version.id)).collect();
            pairs.sort_unstable();
            let mut ids = SortedMap::default();
            for pair in pairs {
                ids.insert(pair, ());
            }
            ids
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    versions: SortedMap<VersionKey, Arc<Version>>,
    contexts: SortedMap<String, Context>,
    /// Pairs of a referenced version and the version that refers to it.
    referrers: SortedMap<(VersionKey, VersionKey), ()>,
    configs: SortedMap<String, Arc<Config>>,
    modes: SortedMap<String, Mode>,
    /// Keys that are in the topic without a tombstone, and that a tombstone in the usual spelling would miss. Also the
    /// keys of versions that CLEAR_SUBJECT made the registry forget.
    /// A spelling is the exact bytes of a key. Registries encode the same key differently, and compaction compares
    /// bytes.
    spellings: SortedMap<Key, Vec<Arc<[u8]>>>,
}

impl State {
    /// Applies a record of the topic. An invalid one changes nothing, except that its id is not used again.
    pub(crate) fn load(&mut self, decoded: Decoded, timestamp_ms: i64) -> std::result::Result<(), String> {
        match decoded {
            Decoded::Valid(record) => self.apply(record, timestamp_ms),
            // The key has a type that this registry does not use.
            Decoded::Foreign => {}
            Decoded::Invalid(error, id) => {
                if let Some((context, id)) = id {
                    self.change_context(&context, |context| context.highest_id = context.highest_id.max(id));
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// Applies a record of the registry's topic, with that record's timestamp. It makes none of the API's checks,
    /// because compaction may have removed any earlier record.
    pub(crate) fn apply(&mut self, record: Record, timestamp_ms: i64) {
        if let Some(other) = self.other_owner_of_id(&record) {
            let id = other.id;
            let key = &record.key;
            let other = &*other.subject;
            tracing::warn!(id, ?key, other, "two schemas have one id; a lookup of it fails unless it names a subject");
        }

        self.track_spelling(&record);
        // `record.change` is the decoded value. For a schema, a config or a mode, any other change than its own is a
        // tombstone.
        match (record.key, record.change) {
            (Key::Schema(subject, number), Change::Schema { id, definition, is_deleted }) => {
                // The versions of an id share one `Arc` of their definition, which saves memory.
                let twin = self.uses(context_of(&subject), id).next().filter(|twin| twin.definition == definition);
                let definition = twin.map_or(definition, |twin| twin.definition.clone());
                self.insert(Version {
                    subject,
                    number,
                    id,
                    definition,
                    is_deleted,
                    timestamp_ms,
                    guid: OnceLock::new(),
                });
            }
            (Key::Schema(subject, number), _) => self.remove(subject, number),
            // A soft delete of the subject, up to a version.
            (Key::DeleteSubject(subject), Change::DeleteUpTo(last)) => {
                // With `false`, the versions that are soft-deleted already are left out.
                let live: Vec<Version> =
                    self.versions(&subject, false).filter(|version| version.number <= last).cloned().collect();
                for version in live {
                    self.insert(Version { is_deleted: true, ..version });
                }
            }
            // This deletes the soft-deleted versions of the scope permanently. Their records stay in the topic without
            // tombstones, so their keys are kept for `orphans`.
            (Key::ClearSubject(scope), Change::Clear) => {
                let deleted: Vec<Version> =
                    self.versions_in(&scope).filter(|version| version.is_deleted).cloned().collect();
                for version in deleted {
                    self.remove(version.subject.clone(), version.number);
                    self.add_spelling(&version.key(), version.key().encode().into());
                }
            }
            (Key::Config(scope), Change::Config(config)) => drop(self.configs.insert(scope, config.into())),
            (Key::Config(scope), _) => drop(self.configs.remove(&scope)),
            (Key::Mode(scope), Change::Mode(mode)) => drop(self.modes.insert(scope, mode)),
            (Key::Mode(scope), _) => drop(self.modes.remove(&scope)),
            (Key::Context(name), change) => {
                // A tombstone takes the declaration back.
                self.change_context(&name, |context| context.is_declared = change == Change::Context)
            }
            // This record keeps an id from being used again after compaction has removed the last schema with that id.
            (Key::HighestId(name), Change::HighestId(id)) => {
                self.change_context(&name, |context| {
                    context.recorded_id = id;
                    context.highest_id = context.highest_id.max(id);
                });
            }
            // The tombstones of these keys undo nothing, and a NOOP record has no content.
            (Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::HighestId(_) | Key::Noop, _) => {}
        }
    }

    /// A version that has the record's id with another text. Two unfenced writers leave such records.
    fn other_owner_of_id(&self, record: &Record) -> Option<&Version> {
        let (Key::Schema(subject, number), Change::Schema { id, definition, .. }) = (&record.key, &record.change)
        else {
            return None;
        };
        let other = self
            .uses(context_of(subject), *id)
            .find(|version| (&version.subject, version.number) != (subject, *number));
        other.filter(|version| version.definition.schema != definition.schema)
    }

    /// Remembers an unusual spelling of the record's key, or forgets the spelling that a tombstone deletes.
    fn track_spelling(&mut self, record: &Record) {
        if record.change != Change::Tombstone {
            if let Some(spelling) = &record.spelling {
                self.add_spelling(&record.key, spelling.clone());
            }
        } else if let Some(mut spellings) = self.spellings.remove(&record.key) {
            let (deleted, _) = record.encode();
            spellings.retain(|spelling| **spelling != *deleted);
            if !spellings.is_empty() {
                self.spellings.insert(record.key.clone(), spellings);
            }
        }
    }

    fn add_spelling(&mut self, key: &Key, spelling: Arc<[u8]>) {
        let spellings = self.spellings.get_or_default(key);
        if !spellings.contains(&spelling) {
            spellings.reserve_exact(1);
            spellings.push(spelling);
        }
    }

    fn change_context(&mut self, name: &str, change: impl FnOnce(&mut Context)) {
        change(self.contexts.get_or_default(name));
    }

    /// Adds or replaces a version, and updates the indexes.
    fn insert(&mut self, version: Version) {
        let key = (version.subject.clone(), version.number);
        let version = Arc::new(version);
        if let Some(replaced) = self.versions.insert(key.clone(), version.clone()) {
            self.remove_from_indexes(&replaced);
        }
        for target in version.targets() {
            self.referrers.insert((target, key.clone()), ());
        }
        let context = self.contexts.get_or_default(context_of(&version.subject));
        context.highest_id = context.highest_id.max(version.id);
        // The index of GUIDs is maintained only once a lookup has built it.
        if let Some(ids) = context.ids.get_mut() {
            ids.insert((version.guid(), version.id), ());
        }
        context.uses.insert((version.id, key), version);
    }

    fn remove(&mut self, subject: Arc<str>, number: i32) {
        if let Some(version) = self.versions.remove(&(subject, number)) {
            self.remove_from_indexes(&version);
        }
    }

    fn remove_from_indexes(&mut self, version: &Version) {
        let key = (version.subject.clone(), version.number);
        let name = context_of(&version.subject);
        for target in version.targets() {
            self.referrers.remove(&(target, key.clone()));
        }
        self.change_context(name, |context| drop(context.uses.remove(&(version.id, key))));
        let is_indexed = self.contexts.get(name).is_some_and(|context| context.ids.get().is_some());
        // The pair of GUID and id stays while another version has it.
        if is_indexed && !self.uses(name, version.id).any(|other| other.guid() == version.guid()) {
            let pair = (version.guid(), version.id);
            self.change_context(name, |context| _ = context.ids.get_mut().map(|ids| ids.remove(&pair)));
        }
    }

    /// All versions from this subject and number on, ordered by both.
    fn versions_from<'a>(&'a self, subject: &str, number: i32) -> impl Iterator<Item = &'a Version> + use<'a> {
        // `iter_from` starts at the first key that the function does not order as less.
        self.versions.iter_from(|key| (&*key.0, key.1).cmp(&(subject, number))).map(|(_, version)| version.as_ref())
    }

    /// The subjects that start with `prefix`, in order, including soft-deleted ones.
    pub(crate) fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let names = self.versions_from(prefix, i32::MIN).map(|version| &*version.subject);
        // The versions of a subject are adjacent, so comparing with the previous name removes duplicates.
        let mut previous = None;
        names.take_while(move |name| name.starts_with(prefix)).filter(move |name| previous.replace(*name) != Some(name))
    }

    /// The versions of a subject in ascending order.
    pub(crate) fn versions<'a>(
        &'a self,
        subject: &str,
        with_deleted: bool,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let mut from = self.versions_from(subject, i32::MIN).peekable();
        // The iterator keeps the map's own copy of the name, because it must not borrow `subject`.
        let stored_name = from.peek().map(|first| &*first.subject).filter(|name| *name == subject);
        let all = from.take_while(move |version| Some(&*version.subject) == stored_name);
        all.filter(move |version| with_deleted || !version.is_deleted)
    }

    /// All versions in a scope, including soft-deleted ones.
    pub(crate) fn versions_in<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a Version> {
        // The subjects of a scope start with its text, but so may others, which the filter removes.
        let prefix = if scope == GLOBAL { "" } else { scope };
        let candidates =
            self.versions_from(prefix, i32::MIN).take_while(move |version| version.subject.starts_with(prefix));
        candidates.filter(move |version| subject::is_in_scope(&version.subject, scope))
    }

    /// A version, even if it is soft-deleted.
    pub(crate) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.versions_from(subject, number)
            .next()
            .filter(|version| (&*version.subject, version.number) == (subject, number))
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
        let context = self.contexts.get(context).filter(|context| id <= context.highest_id);
        let from = context.into_iter().flat_map(move |context| context.uses.iter_from(|(other, _)| lowest(other, &id)));
        from.map(|(_, version)| version.as_ref()).take_while(move |version| version.id == id)
    }

    /// The ids of a GUID. There are several only after an import. The first call for a context is slow.
    pub(crate) fn ids<'a>(&'a self, context: &str, guid: Guid) -> impl Iterator<Item = i32> + use<'a> {
        let from = self
            .contexts
            .get(context)
            .into_iter()
            .flat_map(move |context| context.ids().iter_from(|(other, _)| lowest(other, &guid)));
        from.take_while(move |((other, _), ())| *other == guid).map(|((_, id), ())| *id)
    }

    /// Whether [`State::ids`] is fast in every context.
    pub(crate) fn has_guid_index(&self) -> bool {
        self.contexts.iter().all(|(_, context)| context.ids.get().is_some() || context.uses.is_empty())
    }

    /// The versions that refer to this one directly, including soft-deleted ones.
    pub(crate) fn referrers<'a>(&'a self, version: &Version) -> impl Iterator<Item = &'a Version> + use<'a> {
        let target = (version.subject.clone(), version.number);
        let pairs = self
            .referrers
            .iter_from(|(other, _)| lowest(other, &target))
            .take_while(move |((referenced, _), ())| *referenced == target);
        pairs.filter_map(|((_, (subject, number)), ())| self.version(subject, *number))
    }

    /// The contexts that have a CONTEXT record or a schema, in order.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts
            .iter()
            .filter(|(_, context)| context.is_declared || !context.uses.is_empty())
            .map(|(name, _)| name.as_str())
    }

    pub(crate) fn is_declared(&self, context: &str) -> bool {
        self.contexts.get(context).is_some_and(|context| context.is_declared)
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |context| context.highest_id)
    }

    /// The highest id of each context that can have schemas.
    pub(crate) fn highest_ids(&self) -> impl Iterator<Item = (&str, i32)> {
        let contexts = self.contexts.iter().filter(|(name, _)| !name.starts_with(LOSS_CONTEXT_PREFIX));
        contexts.map(|(name, context)| (name.as_str(), context.highest_id))
    }

    /// The id up to which a restore or a failover may have lost schemas. The limit leaves ids for new ones.
    pub(crate) fn id_floor(&self) -> i32 {
        let losses = self.contexts.iter().filter(|(name, _)| name.starts_with(LOSS_CONTEXT_PREFIX));
        // The limit is half of the range of ids.
        losses.map(|(_, context)| context.recorded_id).max().unwrap_or(0).min(i32::MAX / 2)
    }

    pub(crate) fn own_config(&self, scope: &str) -> Option<&Config> {
        self.configs.get(scope).map(Arc::as_ref)
    }

    pub(crate) fn own_mode(&self, scope: &str) -> Option<Mode> {
        self.modes.get(scope).copied()
    }

    /// The configuration of the scope, else of its context, else the global one.
    pub(crate) fn config(&self, scope: &str) -> Config {
        // A context's scope is written like a subject with an empty name in it.
        let context = subject::join(context_of(scope), "");
        [scope, &context, GLOBAL].into_iter().find_map(|scope| self.own_config(scope)).cloned().unwrap_or_default()
    }

    /// The mode of the scope, else of its context, else the global one. A wider READONLY_OVERRIDE takes precedence.
    pub(crate) fn mode(&self, scope: &str) -> Mode {
        let context = subject::join(context_of(scope), "");
        let modes = [scope, &context, GLOBAL].map(|scope| self.own_mode(scope));
        let overriding = modes.iter().flatten().find(|mode| **mode == Mode::ReadonlyOverride);
        overriding.or(modes.iter().flatten().next()).copied().unwrap_or(Mode::Readwrite)
    }

    /// The tombstones that delete a key in every spelling that the topic has.
    pub(crate) fn tombstones(&self, key: Key) -> Vec<Record> {
        let usual = key.encode();
        let others = self.spellings.get(&key).into_iter().flatten().filter(|spelling| ***spelling != *usual);
        // `None` stands for the usual spelling.
        let spellings = others.cloned().map(Some).chain([None]);
        spellings.map(|spelling| Record { key: key.clone(), spelling, change: Change::Tombstone }).collect()
    }

    /// Keys that are deleted, but whose records another registry has left in the topic. Compaction would revive them.
    pub(crate) fn orphans(&self) -> impl Iterator<Item = &Key> {
        self.spellings.iter().map(|(key, _)| key).filter(|key| match key {
            Key::Schema(subject, number) => self.version(subject, *number).is_none(),
            Key::Config(scope) => self.configs.get(scope).is_none(),
            Key::Mode(scope) => self.modes.get(scope).is_none(),
            _ => false,
        })
    }

    /// The records that keep each context's highest id from being lost to compaction.
    pub(crate) fn highest_id_records(&self) -> impl Iterator<Item = Record> {
        let unrecorded = self.contexts.iter().filter(|(_, context)| context.recorded_id < context.highest_id);
        // While a version has the highest id, its own record preserves it.
        let endangered = unrecorded.filter(|(name, context)| self.uses(name, context.highest_id).next().is_none());
        endangered
            .map(|(name, context)| Record::new(Key::HighestId(name.clone()), Change::HighestId(context.highest_id)))
    }
}

/// The order that finds the lowest key whose first part is `wanted`.
fn lowest<T: Ord>(first_part: &T, wanted: &T) -> Ordering {
    // No key compares as equal, so the search ends just before all keys with this first part.
    first_part.cmp(wanted).then(Ordering::Greater)
}
