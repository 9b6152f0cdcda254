//! Tells consumers which columns have been renamed. In Debezium's events, that looks like a dropped and an added column.

use std::collections::BTreeMap;

use connect_api::{Config, Data, Header, Schema, Text, Type};

use super::envelopes::field_name;

/// Its value is a JSON object with the former names of each renamed field, the oldest first.
const HEADER: &str = "__vltava.former.names";
const MAX_FORMER_NAMES: usize = 16;

/// The former names of a table's columns, by their present names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FormerNames(BTreeMap<String, Vec<String>>);

impl FormerNames {
    /// Applies the renames of one statement, which may swap names.
    pub(crate) fn rename(&mut self, renames: &[(String, String)]) {
        let histories: Vec<Vec<String>> =
            renames.iter().map(|(from, _)| self.0.remove(from).unwrap_or_default()).collect();
        for ((from, to), mut former) in renames.iter().cloned().zip(histories) {
            former.push(from);
            self.set(to, former);
        }
    }

    pub(crate) fn set(&mut self, name: String, mut former: Vec<String>) {
        former.retain(|other| *other != name);
        former.drain(..former.len().saturating_sub(MAX_FORMER_NAMES));
        if !former.is_empty() {
            self.0.insert(name, former);
        }
    }

    /// The header for the events of a table with this row. `None` if none of its fields has been renamed.
    pub(crate) fn header(&self, row: &Schema, config: &Config) -> Option<Header> {
        let adjust = |names: &[String]| Vec::from_iter(names.iter().map(|name| field_name(config, name)));
        let fields = self.0.iter().map(|(name, former)| (field_name(config, name), adjust(former)));
        let fields: BTreeMap<_, _> =
            fields.filter(|(name, _)| row.fields().iter().any(|it| *it.name == **name)).collect();

        let data = Data::new(Schema::of(Type::String), serde_json::json!(fields).to_string());
        (!fields.is_empty()).then(|| Header { key: Text::from_static(HEADER), data })
    }
}
