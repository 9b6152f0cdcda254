//! What a query has found at the paths of `->>` and `->`, and in the columns that it sorts by. Some mistakes show only
//! in all values together.

use std::collections::{BTreeMap, BTreeSet};

use crate::operand::{Operand, Origin, Scale, Sort, Usage};
use crate::texts::Texts;
use crate::{Value, guards};

/// A use of values that is judged after each run.
pub(crate) enum LateCheck {
    Order(Operand),
    /// With the column's name, and the text of the sorted expression.
    ColumnOrder(String, String),
    /// An equality in which SQLite converts neither side.
    Join(Operand, Operand),
}

#[derive(Default)]
pub(crate) struct Paths {
    found: BTreeMap<String, Found>,
    columns: BTreeMap<String, Found>,
    checks: Vec<LateCheck>,
}

#[derive(Default)]
struct Found {
    was_looked_up: bool,
    /// A null counts too.
    exists: bool,
    has_numbers: bool,
    has_booleans: bool,
    has_texts: bool,
    /// Counts what the texts look like, such as numbers or times. Its `sort` is the kind of at least three quarters of
    /// them, or else plain text.
    texts: Texts,
}

impl Found {
    fn add_text(&mut self, text: &str) {
        self.has_texts = true;
        self.texts.add(text);
    }
}

impl Paths {
    /// `paths` are those that the statement has as strings. Only they, and the columns that `checks` name, are watched.
    pub(crate) fn new(paths: BTreeSet<String>, checks: Vec<LateCheck>) -> Paths {
        let column = |check: &LateCheck| match check {
            LateCheck::ColumnOrder(name, _) => Some((name.clone(), Found::default())),
            _ => None,
        };
        let columns = checks.iter().filter_map(column).collect();
        Paths { found: paths.into_iter().map(|path| (path, Found::default())).collect(), columns, checks }
    }

    pub(crate) fn watches_column(&self, name: &str) -> bool {
        self.columns.contains_key(name)
    }

    pub(crate) fn add_to_column(&mut self, name: &str, text: &str) {
        if let Some(found) = self.columns.get_mut(name) {
            found.add_text(text);
        }
    }

    /// `value` is `None` if the JSON lacks the path.
    pub(crate) fn add(&mut self, path: &str, value: Option<&Value>) {
        let Some(found) = self.found.get_mut(path) else { return };
        found.was_looked_up = true;
        found.exists |= value.is_some();
        match value {
            Some(Value::Integer(_) | Value::Real(_)) => found.has_numbers = true,
            Some(Value::Boolean(_)) => found.has_booleans = true,
            Some(Value::Text(text)) => found.add_text(text),
            _ => {}
        }
    }

    /// Whether a 1 or a 0 from this path was a boolean. SQLite has no such type, so only the values so far can tell.
    pub(crate) fn is_boolean(&self, path: &str) -> bool {
        self.found.get(path).is_some_and(|found| found.has_booleans && !found.has_numbers)
    }

    /// For each path that was looked up, the warning that no record has it, and whether the warning applies.
    pub(crate) fn missing(&self) -> Vec<(String, bool)> {
        let warning = |(path, found): (&String, &Found)| {
            let text = format!(
                "no record that the query has read has the path '{path}', so it gives null; check its spelling and case"
            );
            (text, !found.exists)
        };
        self.found.iter().filter(|(_, found)| found.was_looked_up).map(warning).collect()
    }

    /// Each objection, and whether it fails the query.
    /// A wrong order only gets a warning, but a join that can never match fails.
    pub(crate) fn objections(&self) -> Vec<(String, bool)> {
        let objection = |check: &LateCheck| Some((self.objection(check)?, matches!(check, LateCheck::Join(..))));
        self.checks.iter().filter_map(objection).collect()
    }

    /// Why the values that the run has seen make this use misleading, or `None` if they do not. A `Sort` is a kind of
    /// value, and `written` is an expression's text in the statement.
    fn objection(&self, check: &LateCheck) -> Option<String> {
        match check {
            // The query sorts by the value at a JSON path.
            LateCheck::Order(operand) => {
                let name = &operand.written;
                let sorts = self.sorts(operand);
                if sorts.len() > 1 {
                    return Some(format!(
                        "{name} has numbers and text, and any text sorts after all numbers; try_cast({name} AS REAL) \
                         sorts as a number"
                    ));
                }
                // The values have one kind, or there were none. `objection` warns only of numbers as text of different
                // lengths, where 9 sorts after 10.
                Operand { sort: sorts.into_iter().next()?, ..operand.clone() }.objection(&Usage::Ordered)
            }
            // The query sorts by a column that may have such numbers. `texts.sort()` is the kind of the texts seen in
            // it.
            LateCheck::ColumnOrder(name, written) => {
                let sort = self.columns.get(name)?.texts.sort()?;
                Operand { written: written.clone(), sort, origin: Origin::Column }.objection(&Usage::Ordered)
            }
            LateCheck::Join(left, right) => {
                // SQLite never finds a number equal to the same number as text. `Digits` are such texts.
                let has_numbers = |side| self.sorts(side).iter().any(|sort| matches!(sort, Sort::Number(_)));
                let has_digits = |side| self.sorts(side).iter().any(|sort| matches!(sort, Sort::Digits(_)));
                let is_mixed = (has_numbers(left) && has_digits(right)) || (has_digits(left) && has_numbers(right));
                is_mixed.then(|| guards::never_equal(&left.written, &right.written))
            }
        }
    }

    /// The kinds of values that an operand has had. For a path, those are numbers, texts, both or neither.
    fn sorts(&self, operand: &Operand) -> Vec<Sort> {
        let Sort::Nested(path) = &operand.sort else { return vec![operand.sort.clone()] };
        let Some(found) = self.found.get(path) else { return Vec::new() };
        let numbers = found.has_numbers.then_some(Sort::Number(Scale::Other));
        let texts = found.has_texts.then(|| found.texts.sort().unwrap_or(Sort::Text));
        numbers.into_iter().chain(texts).collect()
    }
}
