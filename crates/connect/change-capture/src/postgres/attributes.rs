//! Finds the numbers (`attnum`) of the columns in a Relation message, which has only their names.
//!
//! The catalog may be ahead of the stream. But the message has its columns in the order of their numbers, the catalog keeps
//! a row for each dropped column, and a row's `xmin` shows whether it has changed since the streamed transaction. A column
//! gets a number only if all assignments that this allows agree on it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use connect_api::Result;
use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, get};

/// The columns of the tables `$1`, in the order of `Attribute`'s fields after the table's oid. `$2` is the id of the
/// streamed transaction. A frozen row can have a negative age, and counts as older.
const ATTRIBUTES: &str = "
    SELECT attrelid, attnum, CASE WHEN NOT attisdropped THEN attname::text END, attgenerated <> '',
        coalesce(age(xmin) < 0 OR age(xmin) > age($2::text::xid), true)
    FROM pg_attribute WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 ORDER BY attrelid, attnum";

/// The names of a table's columns, by their numbers.
pub(super) type Names = BTreeMap<i16, String>;

/// A row of `pg_attribute`.
pub(super) struct Attribute {
    pub number: i16,
    /// `None` if the column has been dropped.
    pub name: Option<String>,
    is_generated: bool,
    /// A transaction with a lower id than the streamed one has made the row's last change.
    is_older: bool,
}

/// Reads the attributes of these tables, by table. `xid` is the id of the streamed transaction. Without one, all
/// changes count as older ones.
pub(super) async fn read(catalog: &Catalog, tables: &[u32], xid: Option<u32>) -> Result<HashMap<u32, Vec<Attribute>>> {
    let mut found: HashMap<u32, Vec<Attribute>> = HashMap::new();
    for row in catalog.query(ATTRIBUTES, &[&tables, &xid.map(|xid| xid.to_string())]).await? {
        found.entry(get(&row, 0)?).or_default().push(Attribute {
            number: get(&row, 1)?,
            name: get(&row, 2)?,
            is_generated: get(&row, 3)?,
            is_older: get(&row, 4)?,
        });
    }
    Ok(found)
}

/// The columns of a message.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Numbers {
    pub names: Names,
    /// The columns that can have several numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<String>,
    /// The numbers that those can have.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    candidates: BTreeSet<i16>,
}

impl From<Names> for Numbers {
    fn from(names: Names) -> Numbers {
        Numbers { names, ..Numbers::default() }
    }
}

impl Attribute {
    /// Whether the stream has already shown the table without this column.
    fn is_gone(&self, previous: &Numbers) -> bool {
        // Columns are added with rising numbers. So if the last message had a higher one, this column was added before
        // it.
        let is_passed = previous.names.last_key_value().is_some_and(|(last, _)| self.number < *last);
        let may_be_there = previous.names.contains_key(&self.number) || previous.candidates.contains(&self.number);
        self.name.is_none() && is_passed && !may_be_there
    }
}

/// The numbers of columns that have the catalog's present names.
/// It is `None` if the catalog lacks one of the names.
pub(super) fn by_name(columns: &[&str], attributes: &[Attribute]) -> Option<Names> {
    let number = |name: &str| {
        attributes.iter().find(|attribute| attribute.name.as_deref() == Some(name)).map(|attribute| attribute.number)
    };
    columns.iter().map(|name| Some((number(name)?, (*name).to_owned()))).collect()
}

/// The numbers of the columns of a message. `previous` has those of the last one.
pub(super) fn number(columns: &[&str], attributes: &[Attribute], previous: &Numbers) -> Numbers {
    // A higher transaction id can be a savepoint's or can have committed first, so it says nothing about the order. If
    // nothing fits, a transaction with a lower id has committed later.
    let found = possible(columns, attributes, previous, |attribute| attribute.is_older);
    // The second attempt treats no attribute as settled. If that fails too, each column can have any number.
    let found = found.or_else(|| possible(columns, attributes, previous, |_| false));
    found.unwrap_or_else(|| Numbers {
        unknown: columns.iter().map(|name| (*name).to_owned()).collect(),
        candidates: attributes.iter().map(|attribute| attribute.number).collect(),
        ..Numbers::default()
    })
}

/// Whether `numbers` also hold if a migration with a lower transaction id has committed after the message.
pub(super) fn is_safe(numbers: &Numbers, columns: &[&str], attributes: &[Attribute], previous: &Numbers) -> bool {
    // This check trusts `is_older` only for an attribute whose name is still that of the last message.
    let is_untouched = |attribute: &Attribute| {
        attribute.is_older
            && attribute.name.is_some()
            && attribute.name.as_ref() == previous.names.get(&attribute.number)
    };
    possible(columns, attributes, previous, is_untouched).is_none_or(|found| found == *numbers)
}

/// The numbers on which all possible assignments of `attributes` to `columns` agree, or `None` if there is no
/// assignment.
///
/// A settled attribute has its present name in the message, or the one that it had in the last message. Any other can
/// have had any name.
fn possible(
    columns: &[&str],
    attributes: &[Attribute],
    previous: &Numbers,
    is_settled: impl Fn(&Attribute) -> bool,
) -> Option<Numbers> {
    let may_be = |attribute: &Attribute, name: &str| {
        let known = previous.names.get(&attribute.number);
        // A fixed attribute can have only its present name or that of the last message. A generated column that the
        // last message lacked is fixed too, because a publication mostly leaves it out.
        let is_fixed =
            is_settled(attribute) || attribute.is_gone(previous) || attribute.is_generated && known.is_none();
        attribute.name.as_deref() == Some(name) || known.is_some_and(|known| known == name) || !is_fixed
    };
    // The message can lack an attribute that is dropped or generated, or that may have been added after it.
    let may_lack = |attribute: &Attribute, is_last: bool| {
        let may_be_newer = is_last && !previous.names.contains_key(&attribute.number);
        attribute.name.is_none() || attribute.is_generated || may_be_newer
    };
    // If nothing fits, the publication has a column list.
    let found =
        assign(columns, attributes, may_be, may_lack).or_else(|| assign(columns, attributes, may_be, |_, _| true))?;

    let mut numbers = Numbers::default();
    for (name, candidates) in columns.iter().zip(found) {
        if let [number] = candidates[..] {
            numbers.names.insert(number, (*name).to_owned());
        } else {
            numbers.unknown.push((*name).to_owned());
            numbers.candidates.extend(candidates);
        }
    }
    Some(numbers)
}

/// For each column, its numbers in all assignments, or `None` if there is no assignment. An assignment gives each
/// column an attribute of its own, in the same order, and skips the remaining attributes.
///
/// `may_be` says whether an attribute can be the column with a name. `may_lack` says whether the message can lack an
/// attribute, and also receives whether that attribute follows the last column.
fn assign(
    columns: &[&str],
    attributes: &[Attribute],
    may_be: impl Fn(&Attribute, &str) -> bool,
    may_lack: impl Fn(&Attribute, bool) -> bool,
) -> Option<Vec<Vec<i16>>> {
    // Each assignment skips exactly this many attributes.
    let absent = attributes.len().checked_sub(columns.len())?;
    // A state is the number of assigned columns and that of skipped attributes, so their sum is the index of the next
    // attribute. A step either uses that attribute for the next column, or skips it.
    let uses = |column: usize, skipped: usize| {
        column < columns.len() && may_be(&attributes[column + skipped], columns[column])
    };
    let skips = |column: usize, skipped: usize| {
        skipped < absent && may_lack(&attributes[column + skipped], column == columns.len())
    };

    // The backward pass finds the states from which an assignment can be completed. The tables have a spare row and
    // column, so that a step beyond the last state needs no bounds check.
    let mut can_end = vec![vec![false; absent + 2]; columns.len() + 2];
    can_end[columns.len()][absent] = true;
    for column in (0..=columns.len()).rev() {
        for skipped in (0..=absent).rev() {
            can_end[column][skipped] |= (can_end[column + 1][skipped] && uses(column, skipped))
                || (can_end[column][skipped + 1] && skips(column, skipped));
        }
    }

    // The forward pass finds the reachable states. A step from one of them is part of an assignment if that can be
    // completed.
    let mut found = vec![Vec::new(); columns.len()];
    let mut is_reached = vec![vec![false; absent + 2]; columns.len() + 2];
    is_reached[0][0] = true;
    for column in 0..columns.len() {
        for skipped in 0..=absent {
            if is_reached[column][skipped] && can_end[column + 1][skipped] && uses(column, skipped) {
                is_reached[column + 1][skipped] = true;
                found[column].push(attributes[column + skipped].number);
            }
            is_reached[column][skipped + 1] |= is_reached[column][skipped] && skips(column, skipped);
        }
    }
    can_end[0][0].then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The catalog has each column's name, or `-` for a dropped one, and the transaction that has last changed it.
    fn attributes_at(catalog: &[(&str, i64)], xid: i64) -> Vec<Attribute> {
        let attribute = |(number, (name, xmin)): (i16, &(&str, i64))| Attribute {
            number,
            name: (*name != "-").then(|| (*name).to_owned()),
            is_generated: false,
            is_older: *xmin < xid,
        };
        Vec::from_iter((1..).zip(catalog).map(attribute))
    }

    fn names_of(columns: &[&str]) -> Names {
        (1..)
            .zip(columns)
            .filter(|(_, name)| **name != "-")
            .map(|(number, name)| (number, (*name).to_owned()))
            .collect()
    }

    /// The number of each column, or 0 if it is unknown.
    fn numbers(catalog: &[(&str, i64)], previous: &[&str], xid: i64, columns: &[&str]) -> Vec<i16> {
        let found = number(columns, &attributes_at(catalog, xid), &names_of(previous).into()).names;
        columns.iter().map(|name| found.iter().find(|it| it.1 == name).map_or(0, |it| *it.0)).collect()
    }

    #[test]
    fn usual_migrations_have_a_proof() {
        let before = ["id", "a", "b"];
        // A swap, a drop before a column that stays, and a replaced last column.
        assert_eq!(numbers(&[("id", 0), ("b", 5), ("a", 5)], &before, 5, &["id", "b", "a"]), [1, 2, 3]);
        assert_eq!(numbers(&[("id", 0), ("-", 5), ("b", 0), ("a", 5)], &before, 5, &["id", "b", "a"]), [1, 3, 4]);
        assert_eq!(numbers(&[("id", 0), ("a", 0), ("-", 5), ("c", 5)], &before, 6, &["id", "a", "c"]), [1, 2, 4]);
        // A copy replaces its original.
        assert_eq!(numbers(&[("id", 0), ("-", 5), ("a", 5)], &before, 5, &["id", "a"]), [1, 3]);
        // A rename with a lower transaction id commits later.
        assert_eq!(numbers(&[("id", 0), ("c", 5), ("b", 0)], &before, 6, &before), [1, 2, 3]);
        // The publication leaves a column out.
        assert_eq!(numbers(&[("id", 0), ("a", 0), ("b", 0)], &before, 6, &["id", "b"]), [1, 3]);
    }

    #[test]
    fn only_the_replaced_column_has_no_number_if_the_change_may_precede_the_ddl() {
        // The change is before a savepoint with the DDL, in the DDL's transaction, or in a concurrent one.
        for xid in [4, 5, 6] {
            assert_eq!(numbers(&[("id", 0), ("-", 5), ("a", 5)], &["id", "a"], xid, &["id", "a"]), [1, 0]);
        }
        // The last column may have been renamed to `b` before the change, and then dropped and added again.
        assert_eq!(numbers(&[("id", 0), ("-", 5), ("b", 5)], &["id", "a"], 4, &["id", "b"]), [1, 0]);
    }

    #[test]
    fn numbers_that_rest_on_the_order_of_transaction_ids_are_not_safe() {
        let is_safe = |catalog: &[(&str, i64)], previous: &[&str], columns: &[&str]| {
            let (attributes, previous) = (attributes_at(catalog, 6), names_of(previous).into());
            is_safe(&number(columns, &attributes, &previous), columns, &attributes, &previous)
        };
        assert!(!is_safe(&[("id", 0), ("-", 5), ("b", 5)], &["id", "a"], &["id", "b"]));
        assert!(is_safe(&[("id", 0), ("-", 5), ("c", 0), ("b", 5)], &["id", "a", "c"], &["id", "c", "b"]));
        assert!(is_safe(&[("id", 0), ("-", 5)], &["id", "a"], &["id"]));
    }

    #[test]
    fn number_is_never_wrong_under_random_migrations() {
        let (mut known, mut unknown) = (0, 0);
        for seed in 0..2000_u64 {
            let random = runtime::Random::seeded(seed);
            let below = |count: usize| random.next_u64() as usize % count;

            let mut catalog = vec![("id", 0), ("a", 0), ("b", 0)];
            let mut messages: Vec<(i64, Vec<&str>)> = Vec::new();
            // A savepoint has a higher id than its transaction.
            let (mut xid, mut savepoint) = (1, 1);
            for _ in 0..12 {
                let name = ["a", "b", "c"][below(3)];
                let is_free = catalog.iter().all(|it| it.0 != name);
                let index = 1 + below(catalog.len() - 1);
                let exists = catalog[index].0 != "-";
                match below(8) {
                    0 => (xid, savepoint) = (savepoint + 1, savepoint + 1),
                    1 => savepoint += 1,
                    2 if exists => catalog[index] = ("-", savepoint),
                    3 | 4 if exists && is_free => catalog[index] = (name, savepoint),
                    5 if is_free => catalog.push((name, savepoint)),
                    _ => messages.push((xid, catalog.iter().map(|it| it.0).collect())),
                }
            }

            let mut previous = Numbers::from(names_of(&["id", "a", "b"]));
            for (xid, actual) in &messages {
                let columns = Vec::from_iter(actual.iter().copied().filter(|name| *name != "-"));
                previous = number(&columns, &attributes_at(&catalog, *xid), &previous);
                let actual = names_of(actual);
                assert!(previous.names.iter().all(|(number, name)| actual.get(number) == Some(name)), "seed {seed}");
                known += previous.names.len();
                unknown += previous.unknown.len();
            }
        }
        assert!(known > 5 * unknown && unknown > 0, "{known} known and {unknown} unknown numbers");
    }
}
