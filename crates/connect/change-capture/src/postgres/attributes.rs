//! Finds the numbers (`attnum`) of the columns in a Relation message, which has only their names.
//!
//! The catalog may be ahead of the stream. But the message has its columns in the order of their numbers, the catalog keeps
//! a row for each dropped column, and a row's `xmin` shows whether it has changed since the streamed transaction. If that
//! allows several assignments, there is no proof, and the connector continues with the likeliest one.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};

use connect_api::Result;

use super::catalog::{Catalog, get};

/// A frozen row can have a negative age.
const ATTRIBUTES: &str = "
    SELECT attrelid, attnum, CASE WHEN NOT attisdropped THEN attname::text END, attgenerated <> '',
        CASE WHEN age(xmin) >= 0 THEN age($2::text::xid)::int8 - age(xmin) END
    FROM pg_attribute WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 ORDER BY attrelid, attnum";

/// The costs of an assumption about one column.
const CONTRADICTS_CATALOG: u32 = 100;
/// A proof counts 1 for each unpublished column, and a table has at most 1,600 columns.
const IMPOSSIBLE: u32 = 10_000;
const UNPUBLISHED: u32 = 40;
const MISORDERED_DROP: u32 = 30;
const UNSEEN_NAME: u32 = 3;
const UNSEEN_COLUMN: u32 = 2;
const CHANGE_BEFORE_DDL: u32 = 1;

/// The names of a table's columns, by their numbers.
pub(super) type Names = BTreeMap<i16, String>;

/// A row of `pg_attribute`.
pub(super) struct Attribute {
    pub number: i16,
    /// `None` if the column has been dropped.
    pub name: Option<String>,
    is_generated: bool,
    /// By how many transaction ids the row's last change follows the streamed transaction. Negative if it precedes it.
    pub changed_after: i64,
}

/// By table. Without a streamed transaction, all changes count as earlier ones.
pub(super) async fn read(catalog: &Catalog, tables: &[u32], xid: Option<u32>) -> Result<HashMap<u32, Vec<Attribute>>> {
    let mut found: HashMap<u32, Vec<Attribute>> = HashMap::new();
    for row in catalog.query(ATTRIBUTES, &[&tables, &xid.map(|xid| xid.to_string())]).await? {
        found.entry(get(&row, 0)?).or_default().push(Attribute {
            number: get(&row, 1)?,
            name: get(&row, 2)?,
            is_generated: get(&row, 3)?,
            changed_after: get::<Option<i64>>(&row, 4)?.unwrap_or(-1),
        });
    }
    Ok(found)
}

impl Attribute {
    /// Whether the stream has already shown the table without this column.
    fn is_gone(&self, previous: &Names) -> bool {
        let is_passed = previous.last_key_value().is_some_and(|(last, _)| self.number < *last);
        self.name.is_none() && is_passed && !previous.contains_key(&self.number)
    }

    fn cost_as(&self, name: &str, previous: &Names) -> u32 {
        let is_present_name = self.name.as_deref() == Some(name);
        let is_known = is_present_name || previous.get(&self.number).is_some_and(|it| it == name);
        let of_name = if is_known { 0 } else { UNSEEN_NAME };
        match self.changed_after.cmp(&0) {
            _ if is_present_name => 0,
            Ordering::Less => CONTRADICTS_CATALOG + of_name,
            _ if self.is_gone(previous) => CONTRADICTS_CATALOG + of_name,
            Ordering::Equal => CHANGE_BEFORE_DDL + of_name,
            Ordering::Greater => of_name,
        }
    }

    /// `is_last` says that the message has no column with a higher number, so this one may have been added later.
    fn cost_of_absence(&self, is_last: bool, previous: &Names) -> u32 {
        let was_there = previous.contains_key(&self.number);
        match (&self.name, self.changed_after.cmp(&0)) {
            _ if self.is_generated || self.is_gone(previous) => 0,
            (None, Ordering::Less) => 0,
            (Some(_), Ordering::Less) => UNPUBLISHED,
            _ if is_last && !was_there => 0,
            (Some(_), _) => UNPUBLISHED,
            (None, Ordering::Equal) if was_there => 0,
            (None, Ordering::Equal) => UNSEEN_COLUMN,
            (None, Ordering::Greater) => MISORDERED_DROP,
        }
    }
}

/// The likeliest numbers of the columns of a message. `previous` has those of the last one. `None` if the table has been
/// dropped since.
pub(super) fn number(columns: &[&str], attributes: &[Attribute], previous: &Names) -> Option<Names> {
    let cost_as = |attribute: &Attribute, name: &str| attribute.cost_as(name, previous);
    let cost_of_absence = |attribute: &Attribute, is_last: bool| attribute.cost_of_absence(is_last, previous);
    assign(columns, attributes, cost_as, cost_of_absence).map(|it| it.names)
}

/// The numbers of the columns of a message, if the catalog allows no others.
pub(super) fn prove(columns: &[&str], attributes: &[Attribute], previous: &Names) -> Option<Names> {
    // A higher transaction id can be a savepoint's or can have committed first, so it says nothing about the order.
    let mut found = possible(columns, attributes, previous, |it| it.changed_after < 0)?;
    if found.cost >= IMPOSSIBLE {
        // A transaction with a lower id has committed later.
        found = possible(columns, attributes, previous, |_| false)?;
    }

    // Such a transaction leaves no contradiction if it replaces the last columns by others with the same names. The message
    // may then still have the previous columns.
    let is_unpublished = |number: i16| {
        !found.names.contains_key(&number) && attributes.iter().any(|it| it.number == number && it.name.is_some())
    };
    let published = Vec::from_iter(previous.iter().filter(|(number, _)| !is_unpublished(**number)));
    let is_alike = |(old, new): (&(&i16, &String), (&i16, &String))| old.0 == new.0 || old.1 == new.1;
    let may_repeat = published.len() == columns.len() && published.iter().zip(&found.names).all(is_alike);
    let has_same_numbers = published.iter().all(|(number, _)| found.names.contains_key(*number));

    (found.is_unique && (has_same_numbers || !may_repeat)).then_some(found.names)
}

/// The numbers of the columns of a message, if neither it, the last one nor the catalog shows a name that has passed to
/// another column.
///
/// Dropping the last column and adding another one can lack a proof. But each other explanation drops a name, adds it again
/// and hides that by a rename, which is too rare to stop tables at such a common migration.
pub(super) fn by_unique_names(columns: &[&str], attributes: &[Attribute], previous: &Names) -> Option<Names> {
    // A column that the stream has not shown yet, and that is dropped by now, can have had any of the names.
    let is_unseen = |it: &Attribute| !previous.contains_key(&it.number) && !it.is_gone(previous);
    if attributes.iter().any(|it| it.name.is_none() && it.changed_after >= 0 && is_unseen(it)) {
        return None;
    }

    let mut numbers: HashMap<&str, i16> = previous.iter().map(|(number, name)| (name.as_str(), *number)).collect();
    for attribute in attributes {
        let Some(name) = &attribute.name else { continue };
        if *numbers.entry(name.as_str()).or_insert(attribute.number) != attribute.number {
            return None;
        }
    }

    let found: Vec<i16> = columns.iter().map(|name| numbers.get(name).copied()).collect::<Option<_>>()?;
    let is_ordered = found.is_sorted_by(|left, right| left < right);
    is_ordered.then(|| found.into_iter().zip(columns.iter().map(|name| (*name).to_owned())).collect())
}

/// Whether a new column has taken the place of a dropped last one, with no message in between.
///
/// The message may then still have the dropped column, under the new one's name. The catalog cannot exclude that, because a
/// transaction with a lower id than the message's can have committed later.
pub(super) fn replaces_last_column(names: &Names, attributes: &[Attribute], previous: &Names) -> bool {
    let Some(last_kept) = names.keys().rfind(|number| previous.contains_key(number)) else { return false };
    let later = Vec::from_iter(attributes.iter().filter(|it| it.number > *last_kept));

    let replaces = |new: &Attribute, dropped: &Attribute| {
        // A column that the last message lacks was dropped before it, unless the new column's transaction dropped it.
        let is_recent = previous.contains_key(&dropped.number) || dropped.changed_after == new.changed_after;
        dropped.name.is_none() && dropped.number < new.number && is_recent
    };
    let mut added = later.iter().filter(|it| names.contains_key(&it.number));
    added.any(|new| later.iter().any(|dropped| !names.contains_key(&dropped.number) && replaces(new, dropped)))
}

/// Counts only what is impossible. A settled attribute has not changed since the message.
fn possible(
    columns: &[&str],
    attributes: &[Attribute],
    previous: &Names,
    is_settled: impl Fn(&Attribute) -> bool,
) -> Option<Assignment> {
    let cost_as = |attribute: &Attribute, name: &str| {
        let is_fixed = is_settled(attribute) || attribute.is_gone(previous);
        match attribute.name.as_deref() {
            Some(present) if present == name => 0,
            _ if is_fixed => IMPOSSIBLE,
            // A publication mostly leaves such a column out.
            _ => u32::from(attribute.is_generated && !previous.contains_key(&attribute.number)),
        }
    };
    let cost_of_absence = |attribute: &Attribute, is_last: bool| {
        let may_be_newer = is_last && !is_settled(attribute) && !previous.contains_key(&attribute.number);
        u32::from(attribute.name.is_some() && !attribute.is_generated && !may_be_newer)
    };
    assign(columns, attributes, cost_as, cost_of_absence)
}

/// The numbers with the least cost.
struct Assignment {
    names: Names,
    cost: u32,
    /// All others cost more.
    is_unique: bool,
}

/// The cheapest way in which some first attributes explain some first columns.
#[derive(Clone, Copy)]
struct Step {
    cost: u32,
    /// The last of these attributes is a column.
    is_used: bool,
    is_unique: bool,
}

fn assign(
    columns: &[&str],
    attributes: &[Attribute],
    cost_as: impl Fn(&Attribute, &str) -> u32,
    cost_of_absence: impl Fn(&Attribute, bool) -> u32,
) -> Option<Assignment> {
    let absent = attributes.len().checked_sub(columns.len())?;
    let after = |step: Step, cost: u32, is_used: bool| Step { cost: step.cost + cost, is_used, ..step };

    // By the number of columns, and that of skipped attributes.
    let mut best = vec![vec![Step { cost: 0, is_used: false, is_unique: true }; absent + 1]; columns.len() + 1];
    for column in 0..=columns.len() {
        for skipped in usize::from(column == 0)..=absent {
            let attribute = &attributes[column + skipped - 1];
            let is_last = column == columns.len();
            let used = column.checked_sub(1).map(|it| after(best[it][skipped], cost_as(attribute, columns[it]), true));
            let unused =
                skipped.checked_sub(1).map(|it| after(best[column][it], cost_of_absence(attribute, is_last), false));

            let is_tie = used.zip(unused).is_some_and(|(used, unused)| used.cost == unused.cost);
            let cheapest = [unused, used].into_iter().flatten().min_by_key(|step| step.cost)?;
            best[column][skipped] = Step { is_unique: cheapest.is_unique && !is_tie, ..cheapest };
        }
    }

    let mut names = Names::new();
    let mut column = columns.len();
    let mut skipped = absent;
    let Step { cost, is_unique, .. } = best[column][skipped];
    while column > 0 {
        if best[column][skipped].is_used {
            column -= 1;
            names.insert(attributes[column + skipped].number, columns[column].to_owned());
        } else {
            skipped -= 1;
        }
    }
    Some(Assignment { names, cost, is_unique })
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
            changed_after: xmin - xid,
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

    fn proof(catalog: &[(&str, i64)], previous: &[&str], xid: i64, columns: &[&str]) -> Option<Vec<i16>> {
        let names = prove(columns, &attributes_at(catalog, xid), &names_of(previous));
        names.map(|names| names.into_keys().collect())
    }

    fn numbers(catalog: &[(&str, i64)], messages: &[(i64, &str)]) -> Vec<Vec<i16>> {
        let mut previous = Names::new();
        let mut found = Vec::new();
        for (xid, columns) in messages {
            let attributes = attributes_at(catalog, *xid);
            previous = number(&Vec::from_iter(columns.split(' ')), &attributes, &previous).unwrap();
            found.push(previous.keys().copied().collect());
        }
        found
    }

    #[test]
    fn stream_behind_the_catalog_finds_replaced_columns() {
        let catalog = [("id", 0), ("-", 20), ("-", 40), ("a", 41)];
        let messages = [(1, "id a"), (11, "id a new"), (22, "id a"), (31, "id a new"), (42, "id a")];
        assert_eq!(numbers(&catalog, &messages), [vec![1, 2], vec![1, 2, 3], vec![1, 3], vec![1, 3, 4], vec![1, 4]]);
    }

    #[test]
    fn migration_within_the_streamed_transaction_is_followed() {
        let catalog = [("id", 0), ("-", 5), ("a", 5)];
        assert_eq!(numbers(&catalog, &[(1, "id a"), (5, "id a new"), (5, "id a")])[2], [1, 3]);
        assert_eq!(numbers(&catalog, &[(1, "id a"), (5, "id a")]), [[1, 2], [1, 3]]);
    }

    #[test]
    fn usual_migrations_have_a_proof() {
        let before = ["id", "a", "b"];
        // A swap, a drop before a column that stays, and a replaced last column.
        assert_eq!(proof(&[("id", 0), ("b", 5), ("a", 5)], &before, 5, &["id", "b", "a"]), Some(vec![1, 2, 3]));
        assert_eq!(
            proof(&[("id", 0), ("-", 5), ("b", 0), ("a", 5)], &before, 5, &["id", "b", "a"]),
            Some(vec![1, 3, 4])
        );
        assert_eq!(
            proof(&[("id", 0), ("a", 0), ("-", 5), ("c", 5)], &before, 6, &["id", "a", "c"]),
            Some(vec![1, 2, 4])
        );
        // A copy replaces its original.
        assert_eq!(proof(&[("id", 0), ("-", 5), ("a", 5)], &before, 5, &["id", "a"]), Some(vec![1, 3]));
        // A rename with a lower transaction id commits later.
        assert_eq!(proof(&[("id", 0), ("c", 5), ("b", 0)], &before, 6, &before), Some(vec![1, 2, 3]));
        // The publication leaves a column out.
        assert_eq!(proof(&[("id", 0), ("a", 0), ("b", 0)], &before, 6, &["id", "b"]), Some(vec![1, 3]));
    }

    #[test]
    fn replaced_column_has_no_proof_if_the_change_may_precede_the_ddl() {
        // The change is before a savepoint with the DDL, in the DDL's transaction, or in a concurrent one.
        for xid in [4, 5, 6] {
            assert_eq!(proof(&[("id", 0), ("-", 5), ("a", 5)], &["id", "a"], xid, &["id", "a"]), None);
            assert_eq!(proof(&[("key", 1), ("-", 5), ("a", 5)], &["id", "a"], xid, &["key", "a"]), None);
        }
    }

    #[test]
    fn last_column_that_gives_way_to_another_name_is_found_by_name() {
        let found = |catalog: &[(&str, i64)], xid: i64, columns: &[&str]| {
            by_unique_names(columns, &attributes_at(catalog, xid), &names_of(&["id", "a"]))
        };
        for xid in [4, 5, 6] {
            let catalog = [("id", 0), ("-", 5), ("b", 5)];
            assert_eq!(found(&catalog, xid, &["id", "a"]), Some(names_of(&["id", "a"])));
            assert_eq!(found(&catalog, xid, &["id", "b"]), Some(names_of(&["id", "-", "b"])));
            assert_eq!(found(&catalog, xid, &["id", "c"]), None);
            assert_eq!(found(&catalog, xid, &["id", "b", "a"]), None);
            assert_eq!(found(&[("id", 0), ("-", 5), ("a", 5)], xid, &["id", "a"]), None);
        }
    }

    #[test]
    fn last_column_that_a_concurrent_transaction_may_have_replaced_is_reported() {
        let is_reported = |catalog: &[(&str, i64)], previous: &[&str], columns: &[&str]| {
            let attributes = attributes_at(catalog, 6);
            let previous = names_of(previous);
            replaces_last_column(&prove(columns, &attributes, &previous).unwrap(), &attributes, &previous)
        };
        // Column 2 may have been renamed to `b`, or added as `b`, before transaction 5 dropped it and added `b` again.
        let catalog = [("id", 0), ("-", 5), ("b", 5)];
        assert!(is_reported(&catalog, &["id", "a"], &["id", "b"]));
        assert!(is_reported(&catalog, &["id"], &["id", "b"]));

        // The stream has shown the table between the two statements, or after both.
        assert!(!is_reported(&[("id", 0), ("-", 3), ("b", 5)], &["id"], &["id", "b"]));
        assert!(!is_reported(&catalog, &["id", "-", "b"], &["id", "b"]));
        // The dropped column is not the last one, or nothing follows it.
        assert!(!is_reported(&[("id", 0), ("-", 5), ("c", 0), ("b", 5)], &["id", "a", "c"], &["id", "c", "b"]));
        assert!(!is_reported(&[("id", 0), ("-", 5)], &["id", "a"], &["id"]));
    }

    #[test]
    fn name_is_no_proof_beside_a_dropped_column_that_the_stream_has_not_shown() {
        // The column `a` was added, dropped and added again after the message's transaction began.
        let catalog = attributes_at(&[("id", 0), ("-", 3), ("-", 6), ("a", 6)], 4);
        assert_eq!(by_unique_names(&["id", "a"], &catalog, &names_of(&["id", "other"])), None);
    }

    #[test]
    fn proof_is_never_wrong_under_random_migrations() {
        let (mut proven, mut wrong_guesses) = (0, 0);
        for seed in 0..2000_u64 {
            let mut state = seed;
            let mut below = |count: usize| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) as usize % count
            };

            let mut catalog = vec![("id", 0), ("a", 0), ("b", 0)];
            let mut messages = vec![(0, vec!["id", "a", "b"])];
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

            for ((_, previous), (xid, actual)) in messages.iter().zip(&messages[1..]) {
                let columns = Vec::from_iter(actual.iter().copied().filter(|name| *name != "-"));
                let (attributes, previous) = (attributes_at(&catalog, *xid), names_of(previous));
                let names = prove(&columns, &attributes, &previous);
                assert!(names.as_ref().is_none_or(|names| *names == names_of(actual)), "seed {seed}: {names:?}");
                proven += usize::from(names.is_some());
                wrong_guesses += usize::from(number(&columns, &attributes, &previous) != Some(names_of(actual)));
            }
        }
        assert!(proven > 5000 && wrong_guesses > 0, "{proven} proofs, {wrong_guesses} wrong guesses");
    }

    #[test]
    fn column_list_of_the_publication_is_no_rename() {
        let catalog = [("id", 0), ("secret", 0), ("b", 5), ("other", 0)];
        assert_eq!(numbers(&catalog, &[(1, "id a"), (6, "id b")]), [[1, 3], [1, 3]]);
    }
}
