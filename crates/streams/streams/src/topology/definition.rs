//! What a store is built for: its operator, windows and codecs. Each commit saves this in the offsets' metadata.
//!
//! The entry's name is `=`, the store's name, and a line for each aspect with a tab before its value.

use std::collections::BTreeMap;

use vltava_client::murmur2;

use crate::task::CommitMetadata;

/// A longer text is saved as its start and its hash.
const MAX_TEXT_CHARS: usize = 48;
const KEPT_CHARS: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Definition {
    pub store: String,
    pub aspects: BTreeMap<String, String>,
}

impl Definition {
    /// The aspect that identifies the aggregator's code, such as a hash of Python's bytecode.
    pub const FUNCTION: &str = "function";

    /// The aspect that names what has compiled the function. It may change, and so may the function's hash with it.
    pub const INTERPRETER: &str = "interpreter";

    /// The aspect that decides the configuration of the changelog.
    pub const LAYOUT: &str = "layout";

    /// What must stay the same even for an empty store, as when its first record has failed.
    pub fn of_empty_store(mut self) -> Definition {
        self.aspects.retain(|aspect, _| aspect == Definition::LAYOUT);
        self
    }

    /// Whether nothing else is known about the store, as after [`Definition::of_empty_store`].
    pub fn has_only_layout(&self) -> bool {
        self.aspects.keys().all(|aspect| aspect == Definition::LAYOUT)
    }

    pub fn has_interpreter_of(&self, other: &Definition) -> bool {
        self.aspects.get(Definition::INTERPRETER) == other.aspects.get(Definition::INTERPRETER)
    }

    pub fn set(&mut self, aspect: &str, value: &str) {
        self.aspects.insert(shortened(aspect), shortened(value));
    }

    /// The definition as a named number of the commit metadata. The name has all the content, so the number is 0.
    pub fn entry(&self) -> (String, i64) {
        let lines = self.aspects.iter().flat_map(|(aspect, value)| ["\n", aspect.as_str(), "\t", value.as_str()]);
        (["=", self.store.as_str()].into_iter().chain(lines).collect(), 0)
    }

    /// The inverse of [`Definition::entry`].
    pub fn parse(name: &str) -> Option<Definition> {
        let mut lines = name.strip_prefix('=')?.split('\n');
        let store = lines.next()?.to_owned();
        let aspects = lines.filter_map(|line| line.split_once('\t'));
        Some(Definition { store, aspects: aspects.map(|(a, b)| (a.to_owned(), b.to_owned())).collect() })
    }

    /// Returns the definitions in the metadata of a committed offset.
    pub fn read(metadata: &str) -> impl Iterator<Item = Definition> + use<> {
        CommitMetadata::entries(metadata).filter_map(|(name, _)| Definition::parse(&name))
    }
}

/// Keeps a text short, and free of the tabs and line breaks that separate the aspects. The hash of the whole text still
/// shows any change.
fn shortened(text: &str) -> String {
    if text.chars().count() <= MAX_TEXT_CHARS && !text.contains(char::is_control) {
        return text.to_owned();
    }
    let start: String = text.chars().filter(|character| !character.is_control()).take(KEPT_CHARS).collect();
    format!("{start}...{:08x}", murmur2(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_and_separators_are_read_back_and_stay_distinct() {
        let mut definition = Definition { store: "counts".to_owned(), ..Definition::default() };
        for end in ["a", "b"] {
            definition.set(&format!("field\t{end}"), &format!("{}\n{end}", "é".repeat(100)));
        }
        let metadata = CommitMetadata { partition_time: 0, clocks: vec![definition.entry()] }.encode();
        let values = Vec::from_iter(definition.aspects.values().cloned());
        assert_ne!(values[0], values[1]);
        assert_eq!(Vec::from_iter(Definition::read(&metadata)), [definition]);
    }
}
