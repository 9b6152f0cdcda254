//! The guards of `=` and `IN`, for values that mean the same and have different types.
//!
//! A *guard* is a call that checks each value of an operand while the query runs, and a `Side` describes that operand.
//! To *reject* a value fails the query with `Failed`, or only warns if the query tolerates invalid values.

use rusqlite::types::ValueRef;

use super::numbers::{exact_number_of, number_of, order_of_numbers};
use super::order::{order_of_texts, time_in};
use super::{Check, Failed, Side};
use crate::Value;
use crate::units::Unit;

impl Check<'_> {
    /// Guards an operand that is compared with `literals`, as in `a = 1` or `a IN (1, 2)`. Returns the literal that
    /// means the same as `value`, so that SQLite finds the two equal. `None` passes the value on unchanged, and null
    /// replaces a rejected one.
    pub(super) fn among(&self, side: &Side, literals: &[Value], value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        // The operand's text in the statement.
        let name = &side.written;
        let is_word = |value: ValueRef<'_>| matches!(value, ValueRef::Text(b"true" | b"false"));
        let has_boolean = || literals.iter().any(|literal| matches!(literal, Value::Boolean(_)));
        let has_word = || literals.iter().any(|literal| is_word(literal.as_sql()));
        // The text `true` never equals the boolean, nor the reverse. That is a mistake unless the list has both forms.
        if is_word(value) && has_boolean() && !has_word() {
            self.reject_as_null(side, value, || {
                format!("{name} is text; compare it with 'true' or 'false', in quotes")
            })?;
            return Ok(Some(Value::Null));
        }
        // SQLite has no boolean type, so a boolean arrives as 0 or 1.
        if matches!(value, ValueRef::Integer(0 | 1)) && has_word() && !has_boolean() {
            let message = || format!("{name} is a boolean; compare it with true or false, without quotes");
            self.reject_as_null(side, value, message)?;
            return Ok(Some(Value::Null));
        }

        // An enum field yields names such as `PAID`, which equal no number. If this guard, identified by `self.number`,
        // meets only names, a warning follows the run. So `has_numbers` records whether it has met a number too.
        // `exact_number_of` also reads a number from text, unless a double would round it.
        let as_number = exact_number_of(value);
        let is_name = matches!(value, ValueRef::Text([first, ..]) if first.is_ascii_alphabetic());
        let are_numbers = || literals.iter().all(|literal| matches!(literal, Value::Integer(_) | Value::Real(_)));
        if (is_name || as_number.is_some()) && are_numbers() {
            *self.guards.state.lock().has_numbers.entry(self.number).or_default() |= as_number.is_some();
        }

        for literal in literals {
            // A twin is the same time, duration or number in another form or type.
            let is_twin = match (value, literal.as_sql()) {
                (ValueRef::Text(text), ValueRef::Text(other)) => order_of_texts(text, other).is_eq(),
                (ValueRef::Text(_), _) => {
                    // If the literal has the size of a Unix time, as in seconds or milliseconds, a time as text is
                    // converted to that unit. Otherwise the text must be a number.
                    let time = time_in(Unit::of_literal(literal), (side, value));
                    time.as_ref().or(as_number.as_ref()).is_some_and(|own| order_of_numbers(own, literal).is_eq())
                }
                (_, text @ ValueRef::Text(_)) => {
                    let numbers = as_number.as_ref().zip(exact_number_of(text));
                    numbers.is_some_and(|(own, other)| order_of_numbers(own, &other).is_eq())
                }
                // SQLite compares any other pair correctly.
                _ => false,
            };
            if is_twin {
                return Ok(Some(literal.clone()));
            }
        }
        Ok(None)
    }

    /// Notes a value of one side of `IN (SELECT …)`, and rejects it if one side has had numbers and the other numbers
    /// as text. `left` and `right` are the texts of the sides.
    pub(super) fn note_member(
        &self,
        [left, right]: &[String; 2],
        is_right: bool,
        value: ValueRef<'_>,
    ) -> Result<(), Failed> {
        if number_of(value).is_none() {
            return Ok(());
        }
        let is_text = matches!(value, ValueRef::Text(_));
        let is_mixed = {
            let members = &mut self.guards.state.lock().members;
            // Only the first value of each type and side needs the check. `self.number` identifies the guard.
            members.insert((self.number, is_right, is_text)) && members.contains(&(self.number, !is_right, !is_text))
        };
        if is_mixed {
            // The mistake is in no single record, so there are no places to search for one. The text says in the
            // warning what a query that tolerates invalid values does instead of failing.
            self.reject(&[], value, "finds no match between them", || never_equal(left, right))?;
        }
        Ok(())
    }
}

pub(crate) fn never_equal(left: &str, right: &str) -> String {
    format!(
        "{left} and {right} have numbers and numbers as text, which are never equal here; CAST both to TEXT, or both \
         to INTEGER"
    )
}

/// The warning for an operand that is compared with numbers, and has had only names.
pub(super) fn only_names(name: &str) -> String {
    format!("{name} has only text, which equals no number; an enum has the name of its value, as in {name} = 'PAID'")
}
