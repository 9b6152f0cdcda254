//! Finds the numbers (`attnum`) of the columns in a Relation message, which has only their names.
//!
//! The catalog may be ahead of the stream. But the message has its columns in the order of their numbers, the catalog keeps
//! a row for each dropped column, and a row's `xmin` shows whether it has changed since the streamed transaction. Transaction
//! ids are not always in the order of the commits, so the result is the assignment that contradicts this evidence least.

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

/// Numbers the columns of a message. `previous` has those of the last one. `None` if the table has been dropped since.
pub(super) fn number(columns: &[&str], attributes: &[Attribute], previous: &Names) -> Option<Names> {
    let absent = attributes.len().checked_sub(columns.len())?;

    // The least cost with which the first `column + skipped` attributes explain the first `column` columns, and whether
    // the last of these attributes is a column.
    let mut best = vec![vec![(0, false); absent + 1]; columns.len() + 1];
    for column in 0..=columns.len() {
        for skipped in usize::from(column == 0)..=absent {
            let attribute = &attributes[column + skipped - 1];
            let is_last = column == columns.len();
            let used = column.checked_sub(1).map(|it| best[it][skipped].0 + attribute.cost_as(columns[it], previous));
            let unused =
                skipped.checked_sub(1).map(|it| best[column][it].0 + attribute.cost_of_absence(is_last, previous));
            let choices = [used.map(|cost| (cost, true)), unused.map(|cost| (cost, false))];
            best[column][skipped] = choices.into_iter().flatten().min()?;
        }
    }

    let mut names = Names::new();
    let mut column = columns.len();
    let mut skipped = absent;
    while column > 0 {
        if best[column][skipped].1 {
            column -= 1;
            names.insert(attributes[column + skipped].number, columns[column].to_owned());
        } else {
            skipped -= 1;
        }
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The catalog has each column's name, or `-` for a dropped one, and the transaction that has last changed it.
    fn numbers(catalog: &[(&str, i64)], messages: &[(i64, &str)]) -> Vec<Vec<i16>> {
        let mut previous = Names::new();
        let mut found = Vec::new();
        for (xid, columns) in messages {
            let attribute = |(number, (name, xmin)): (i16, &(&str, i64))| Attribute {
                number,
                name: (*name != "-").then(|| (*name).to_owned()),
                is_generated: false,
                changed_after: xmin - xid,
            };
            let attributes = Vec::from_iter((1..).zip(catalog).map(attribute));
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
    fn column_list_of_the_publication_is_no_rename() {
        let catalog = [("id", 0), ("secret", 0), ("b", 5), ("other", 0)];
        assert_eq!(numbers(&catalog, &[(1, "id a"), (6, "id b")]), [[1, 3], [1, 3]]);
    }
}
