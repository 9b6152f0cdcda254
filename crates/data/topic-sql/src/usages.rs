//! Decides what each use of an operand needs: nothing, an objection before the query runs, or a guard.
//!
//! Only what is known to be harmless goes without a guard. But a guard hides a column from SQLite's planner, so it is
//! never put around one that limits a scan or that a join looks up.
//!
//! A *guard* is a call that is added to the statement to check or convert values while it runs. An *objection* says why
//! a use would mislead. A *late check* is judged after a run, from all the values that it has seen. A *nested* value
//! comes from inside a field, as with `->>`, and its type is unknown before the run.
//!
//! A `Term` is what is known of an expression: its `class` is certain, and its `sort` may rest on a sample. It is
//! *opaque* if it has its own collation or is a row, so that a guard cannot compare it. Its `Access` is `Bounded` for
//! the partition, the offset and the timestamp, whose conditions limit a scan. It is `Typed` for a topic's column with
//! a declared type, to which SQLite converts what a join looks up in it.
//!
//! A column is *watched* if the sample cannot tell whether it has numbers as text of different lengths. A term *lacks a
//! path* if it is a nested value whose position in the field is unknown, such as a value of `json_each`.

use sqlite3_parser::ast::{Expr, Literal, OneSelect, Operator, ResultColumn, Select};

use crate::analysis::{MAX_GUARDS, Walk};
use crate::collation::Measure;
use crate::functions::{Operation, TIME_COLLATION};
use crate::guards::{self, Guard, Need, Place, Side};
use crate::operand::{Origin, Scale, Sort, Usage, mirrored};
use crate::paths::LateCheck;
use crate::scopes::{Named, Scope};
use crate::term::{Access, Class, Term};
use crate::tokens::is_among;
use crate::units::Unit;
use crate::{Value, quirks, signatures, tree};

/// An expression with what is known of it.
#[derive(Clone)]
pub(crate) struct Visited<'a> {
    pub(crate) expression: &'a Expr<'a>,
    pub(crate) term: Term,
}

impl Visited<'_> {
    /// What a guard needs to know of this operand, with the places in which to search for the record of a rejected
    /// value.
    fn side(&self, scope: &Scope<'_>) -> Side {
        let Term { origin, unit, lacks_zone, is_json, .. } = self.term;
        let places = scope.places(self.expression, &self.term);
        Side { written: tree::written(self.expression), origin, unit, lacks_zone, is_json, places }
    }

    /// Why this use of the operand would mislead. An operand whose `sort` is unknown gets no objection.
    fn objection(&self, usage: &Usage) -> Option<String> {
        self.term.operand(tree::written(self.expression))?.objection(usage)
    }

    /// The objection to looking for an integer that SQLite rounds.
    fn rounded_id(&self) -> Option<String> {
        let Expr::Literal(Literal::Numeric(digits)) = self.expression else { return None };
        let is_rounded = digits.bytes().all(|byte| byte.is_ascii_digit()) && digits.parse::<i64>().is_err();
        is_rounded.then(|| {
            format!("{digits} is beyond the integers of 64 bits, so it is rounded; compare text with '{digits}'")
        })
    }

    /// The objection to comparing this number with what is certainly a time in another unit. It also covers `=`, whose
    /// two sides may otherwise be ids.
    fn unit_mismatch(&self, time: &Visited<'_>) -> Option<String> {
        let own = match self.term.sort {
            Some(Sort::Number(Scale::Seconds)) => Unit::Seconds,
            Some(Sort::Number(Scale::Milliseconds)) => Unit::Milliseconds,
            _ => return None,
        };
        let unit = time.term.unit.filter(|unit| *unit != own && time.term.literal.is_none())?;
        Some(own.mismatch(&tree::written(self.expression), unit, &tree::written(time.expression)))
    }

    /// The objection to comparing a time or a duration with a string that is none.
    fn misfit(&self, operator: &str, other: &Visited<'_>) -> Option<String> {
        let Some(Value::Text(literal)) = &other.term.literal else { return None };
        // A word such as `NA` can stand for a missing value.
        let is_placeholder = operator == "=" && !literal.contains(|character: char| character.is_ascii_digit());
        let sort = self.term.sort.as_ref().filter(|_| self.term.literal.is_none() && !is_placeholder)?;
        sort.misfit(&tree::written(self.expression), literal)
    }
}

/// Whether a guard converts this time as text, to compare it with the other term.
fn is_converted_time(text: &Term, other: &Term) -> bool {
    matches!(text.sort, Some(Sort::Time(_)))
        && text.origin != Origin::Literal
        && !text.lacks_zone
        && other.unit.is_some()
}

/// Whether SQLite's own comparison of the two is right for all their values.
fn is_comparable(left: &Term, right: &Term) -> bool {
    if left.class == Class::Text && right.class == Class::Text {
        // The collation of the left column counts, or else that of the right one.
        let is_collated = left.has_time_collation || (left.column.is_none() && right.has_time_collation);
        return is_collated || !(left.is_ordered_by_time || right.is_ordered_by_time);
    }
    // Two columns of numbers may be times in different units, and so may a known time and anything but a literal.
    let may_differ_in_unit = match (left.unit, right.unit) {
        (Some(first), Some(second)) => first != second,
        (Some(_), None) => right.literal.is_none(),
        (None, Some(_)) => left.literal.is_none(),
        (None, None) => left.origin == Origin::Column && right.origin == Origin::Column,
    };
    left.class.is_number() && right.class.is_number() && !may_differ_in_unit
}

/// Whether the order of the two is right only for the sample, whose numbers as text have one length.
fn is_ordered_by_sample(left: &Term, right: &Term) -> bool {
    [left, right].iter().all(|term| matches!(term.sort, Some(Sort::Digits(_))))
        && [left, right].iter().any(|term| term.watched_column.is_some())
}

/// Whether a value of another type or form can be meant by this literal.
/// For example, `'1'` may mean the number, `'true'` the boolean, and a time any other form of the same instant.
fn has_twins(literal: &Term) -> bool {
    match &literal.literal {
        Some(Value::Text(text)) => {
            // `Measure::of` recognizes a text that stands for an instant, a time of day or a duration.
            literal.sort != Some(Sort::Text) || Measure::of(text).is_some() || is_among(text, "true false")
        }
        _ => !literal.is_null(),
    }
}

/// Whether the term is written as JSON, so that it is meant to be compared with JSON text.
fn is_json_text(term: &Term) -> bool {
    let is_json = |text: &str| text.starts_with(['"', '{', '[']) || is_among(text, "true false null");
    term.is_json || matches!(&term.literal, Some(Value::Text(text)) if is_json(text))
}

/// The `AGE` of `ago('AGE')`.
fn age_of(expression: &Expr<'_>) -> Option<String> {
    let Expr::FunctionCall { name, args: Some([age]), .. } = expression else { return None };
    tree::string(age).filter(|_| is_among(name.0, "ago"))
}

/// The `AGE` of an `ago('AGE')` anywhere in the expression, as in `ago('5m') / 1000`.
fn age_within(expression: &Expr<'_>) -> Option<String> {
    age_of(expression).or_else(|| tree::operands(expression).into_iter().find_map(age_within))
}

fn start_of_call(guard: usize) -> String {
    format!("{}({guard}, ", guards::FUNCTION)
}

impl Walk<'_> {
    /// Returns the start of the guard's call, or `None` if the statement has too many guards.
    fn add_guard(&mut self, guard: Guard) -> Option<String> {
        self.number_guard(guard).map(start_of_call)
    }

    /// Equal guards have one number, so that equal expressions stay equal.
    /// `None` at `MAX_GUARDS`, which marks the analysis as incomplete.
    fn number_guard(&mut self, guard: Guard) -> Option<usize> {
        let guards = &mut self.found.guards;
        if guards.len() >= MAX_GUARDS {
            self.found.is_incomplete = true;
            return None;
        }
        let number = guards.iter().position(|known| *known == guard).unwrap_or(guards.len());
        if number == guards.len() {
            guards.push(guard);
        }
        self.needs_rewriting = true;
        Some(number)
    }

    /// Wraps a call that may give numbers as text in a guard that notes what its texts are. Returns the number of that
    /// guard.
    pub(crate) fn sample(&mut self, call: &Expr<'_>) -> Option<usize> {
        let number = self.number_guard(Guard::Sample(tree::written(call)))?;
        self.rewriter.wrap(call, &start_of_call(number), ")");
        Some(number)
    }

    /// Warns of a use that takes an array as its JSON text, although other databases take its items.
    pub(crate) fn use_as_one_text(&mut self, operand: &Visited<'_>, remedy: &str) {
        if operand.term.is_structure {
            let name = tree::written(operand.expression);
            self.found.warnings.push(format!("{name} is JSON text, and not a list of items; for an array, {remedy}"));
        }
    }

    fn guard_operand(&mut self, operand: &Visited<'_>, guard: Guard) {
        if let Some(call) = self.add_guard(guard) {
            self.rewriter.wrap(operand.expression, &call, ")");
        }
    }

    /// The guard takes the operator's place, and `test` follows it.
    fn guard_operator(&mut self, whole: &Expr<'_>, guard: Guard, test: &str) {
        if let Some(call) = self.add_guard(guard) {
            self.rewriter.make_call(whole, &call, &format!(") {test}"));
        }
    }

    /// For an operand that must be a number, since SQLite takes other text as 0. `need` says what the number is for.
    pub(crate) fn use_as_number(&mut self, operand: &Visited<'_>, need: Need, scope: &Scope<'_>) {
        let term = &operand.term;
        let is_harmless = match &need {
            // The function is not defined for all numbers, so even a number needs a guard unless it is constant.
            Need::Argument(function) if signatures::domain(function).is_some() => {
                term.is_constant && term.class.is_number()
            }
            // A double can be beyond the integers.
            Need::Integer => term.class == Class::Integer,
            // The other side is a time, and this number may be a time in another unit.
            Need::Difference(..) => term.literal.is_some() && term.class.is_number(),
            _ => term.class.is_number(),
        };
        if is_harmless || term.is_null() {
            return;
        }
        self.found.errors.extend(operand.objection(&Usage::Arithmetic));
        if need == Need::Integer {
            self.found.warnings.extend(operand.objection(&Usage::Truncated));
        }
        self.guard_operand(operand, Guard::Number(operand.side(scope), need));
    }

    /// For the argument of a function of times. Unlike the function, a guard can name the record of a placeholder.
    /// A placeholder is text such as `NA`. A term that lacks its zone is a function's result, and gets no guard.
    pub(crate) fn use_as_time(&mut self, operand: &Visited<'_>, function: &str, scope: &Scope<'_>) {
        if !operand.term.class.is_number() && !operand.term.is_constant && !operand.term.lacks_zone {
            self.guard_operand(operand, Guard::Time(operand.side(scope), function.to_owned()));
        }
    }

    /// For the argument of one of SQLite's functions of JSON, whose own error names no record and cannot be skipped.
    pub(crate) fn use_as_json(&mut self, operand: &Visited<'_>, scope: &Scope<'_>) {
        let term = &operand.term;
        if !(term.is_structure || term.is_json || term.is_constant || term.class.is_number()) {
            self.guard_operand(operand, Guard::Json(operand.side(scope)));
        }
    }

    /// Turns text that stands for bytes into those.
    pub(crate) fn use_as_bytes(&mut self, operand: &Visited<'_>) {
        if let Some(bytes) = operand.term.bytes {
            self.guard_operand(operand, Guard::Bytes(bytes));
        }
    }

    /// For a value that is compared with binary data, which equals no text.
    fn use_beside_binary(&mut self, operand: &Visited<'_>) {
        let term = &operand.term;
        if term.bytes.is_none() && (term.is_nested || term.class == Class::Text) {
            let name = tree::written(operand.expression);
            self.found.errors.push(format!(
                "{name} is text, and is compared with binary data; for bytes in Base64, write from_base64({name})"
            ));
        }
        self.use_as_bytes(operand);
    }

    /// Checks both operands of an arithmetic or bitwise operator. It also makes arithmetic with decimals exact, and
    /// catches a division that drops a fraction.
    pub(crate) fn use_in_arithmetic(
        &mut self,
        whole: &Expr<'_>,
        left: &Visited<'_>,
        operator: Operator,
        right: &Visited<'_>,
        scope: &Scope<'_>,
    ) {
        for (operand, other) in [(left, right), (right, left)] {
            if matches!(operand.expression, Expr::Binary(_, Operator::Concat, _)) {
                let written = tree::written(whole);
                self.found.warnings.push(format!("in {written}, || comes before the arithmetic; add parentheses"));
            }
            let need = match (operator, other.term.unit) {
                (Operator::Subtract, Some(unit)) if operand.term.unit != Some(unit) && !operand.term.is_constant => {
                    Need::Difference(tree::written(other.expression), unit)
                }
                (Operator::Add | Operator::Subtract | Operator::Multiply | Operator::Divide, _) => Need::Number,
                // `%` and the bitwise operators drop fractions.
                _ => Need::Integer,
            };
            self.use_as_number(operand, need, scope);
        }

        let operation = match operator {
            Operator::Add => Some(Operation::Add),
            Operator::Subtract => Some(Operation::Subtract),
            Operator::Multiply => Some(Operation::Multiply),
            _ => None,
        };
        if let Some(operation) = operation.filter(|_| left.term.is_decimal || right.term.is_decimal) {
            // The guard gives the result itself, so no test follows it.
            return self.guard_operator(whole, Guard::Decimal(operation), "");
        }

        let classes = [left.term.class, right.term.class];
        if operator != Operator::Divide || classes.contains(&Class::Real) {
            return;
        }
        // A division of two integers certainly truncates. With other operands, only the values can tell.
        if classes == [Class::Integer; 2] {
            self.found.warnings.push(guards::integer_division(&tree::written(whole)));
        } else {
            self.guard_operator(whole, Guard::Division(tree::written(whole)), "");
        }
    }

    /// Takes back the warning of an integer division whose result the statement truncates anyway. `first_warning` is
    /// the position of the first warning about the operand.
    pub(crate) fn accept_truncation(&mut self, operand: &Expr<'_>, first_warning: usize) {
        if matches!(operand, Expr::Binary(_, Operator::Divide, _)) && self.found.warnings.len() > first_warning {
            let warning = guards::integer_division(&tree::written(operand));
            self.found.warnings.pop_if(|last| *last == warning);
        }
    }

    /// Gives an expression the collation that a column of times has.
    pub(crate) fn collate_by_time(&mut self, expression: &Expr<'_>) {
        self.rewriter.wrap(expression, "(", &format!(") COLLATE {TIME_COLLATION}"));
        self.needs_rewriting = true;
    }

    /// For values of which an expression gives one. A time or a duration in a literal may have another form than the
    /// others, so it gets their collation, which SQLite passes on to the expression.
    pub(crate) fn use_as_choices(&mut self, choices: &[Visited<'_>]) {
        if !choices.iter().any(|choice| choice.term.is_nested || choice.term.is_ordered_by_time) {
            return;
        }
        for choice in choices {
            if matches!(&choice.term.literal, Some(Value::Text(text)) if Measure::of(text).is_some()) {
                self.collate_by_time(choice.expression);
            }
        }
    }

    pub(crate) fn use_as_text(&mut self, operand: &Visited<'_>) {
        self.found.warnings.extend(operand.objection(&Usage::AsText));
    }

    /// For a value that is sorted, or ranked by `min` or `max`. Times as text get the collation of times, and an order
    /// that may mislead gets a warning or a late check. `written` names the value in messages.
    pub(crate) fn use_for_order(&mut self, expression: &Expr<'_>, term: &Term, written: String) {
        if term.is_opaque {
            return;
        }
        // A quirk is a type that SQLite compares as text although it has other rules, such as an enum or a UUID.
        self.found.warnings.extend(term.quirk.as_ref().and_then(|quirk| quirk.of_order(&written)));
        // Nothing is known of such values before the run. The collation orders texts that are no times by their bytes.
        // A term has a sampling guard if a pattern has cut it out of a text.
        let may_be_time = (term.is_nested && !term.is_json) || (term.watched_column.is_some() && term.sort.is_none());
        if may_be_time || term.sampling_guard.is_some() || (term.is_ordered_by_time && !term.has_time_collation) {
            self.collate_by_time(expression);
        }
        // The sample cannot tell whether the column has numbers as text of different lengths.
        if let Some(name) = &term.watched_column {
            self.found.late_checks.push(LateCheck::ColumnOrder(name.clone(), written.clone()));
        }
        if let Some(sampling) = term.sampling_guard {
            // This guard has no call. After a run, it judges the texts that the sampling guard has seen.
            self.number_guard(Guard::Order(sampling));
        }
        match term.operand(written) {
            Some(operand) if term.is_json && term.is_nested => {
                let name = operand.written;
                self.found.warnings.push(format!("{name} is JSON text, so 9 sorts after 10; ->> gives the value"));
            }
            Some(operand) if matches!(operand.sort, Sort::Nested(_)) => {
                self.found.late_checks.push(LateCheck::Order(operand));
            }
            Some(operand) => self.found.warnings.extend(operand.objection(&Usage::Ordered)),
            None => {}
        }
    }

    /// For values that are ordered among themselves, as by `max(a, b)` or in a comparison of rows.
    pub(crate) fn use_in_ranking(&mut self, values: &[Visited<'_>], scope: &Scope<'_>) {
        let Some(number) = values.iter().find(|value| value.term.class.is_number()) else { return };
        for value in values {
            self.use_beside_number(value, number, scope);
        }
    }

    /// For a value that SQLite orders against a number where no guard can take the place of an operator.
    pub(crate) fn use_beside_number(&mut self, value: &Visited<'_>, number: &Visited<'_>, scope: &Scope<'_>) {
        if !value.term.class.is_number() && !value.term.is_null() {
            // `Guard::Bound` converts the value to a number.
            self.guard_operand(value, Guard::Bound(number.side(scope), "<", value.side(scope)));
        }
    }

    /// Makes `->` give the value, as `->>` does. With its quotes, a string equals no ordinary text.
    pub(crate) fn open_json_string(&mut self, operand: &mut Visited<'_>, scope: &Scope<'_>) {
        if !(operand.term.is_json && operand.term.is_nested) {
            return;
        }
        self.rewriter.wrap(operand.expression, "((", ") ->> '$')");
        self.needs_rewriting = true;

        let opened = |place: Place| Place { expression: format!("({}) ->> '$'", place.expression), ..place };
        let places = scope.places(operand.expression, &operand.term).into_iter().map(opened).collect();
        operand.term = Term { is_json: false, column: None, places, ..operand.term.clone() };
    }

    /// Reports what is known against a comparison, and returns whether there is anything.
    fn object(&mut self, left: &Visited<'_>, operator: &'static str, right: &Visited<'_>) -> bool {
        for (own, other) in [(left, right), (right, left)] {
            let name = || tree::written(own.expression);
            self.found.warnings.extend(quirks::of_comparison(&own.term, name, operator != "=", &other.term));
        }
        self.add_age(left, operator, right);
        self.add_age(right, mirrored(operator), left);
        // A guard converts the time, so comparing it with a number is no mistake.
        if is_converted_time(&left.term, &right.term) || is_converted_time(&right.term, &left.term) {
            return false;
        }
        let other = right.term.operand(tree::written(right.expression));
        let objection = other
            .and_then(|other| left.objection(&Usage::Compared(operator, other)))
            .or_else(|| left.misfit(operator, right))
            .or_else(|| right.misfit(operator, left))
            .or_else(|| right.rounded_id().filter(|_| operator == "="))
            .or_else(|| left.unit_mismatch(right))
            .or_else(|| right.unit_mismatch(left));
        let has_objection = objection.is_some();
        self.found.errors.extend(objection);
        has_objection
    }

    /// Notes a lower bound of the form `left > ago('AGE')`. A standing query checks that its window reaches that far
    /// back.
    fn add_age(&mut self, left: &Visited<'_>, operator: &str, right: &Visited<'_>) {
        if !is_among(operator, "> >=") || left.term.is_constant {
            return;
        }
        if tree::column_name(left.expression).is_some_and(|name| name == "_timestamp") {
            self.found.ages.extend(age_of(right.expression));
        } else if right.term.is_constant {
            let ages = age_within(right.expression).map(|age| (tree::written(left.expression), age));
            self.found.field_ages.extend(ages);
        }
    }

    /// For an equality that has no expression of its own. Each term has its text.
    /// It only warns of types that SQLite compares as text, such as UUIDs.
    fn use_in_match(&mut self, [left, right]: [(&Term, &str); 2]) {
        let is_ordered = false;
        for ((own, name), (other, _)) in [(left, right), (right, left)] {
            self.found.warnings.extend(quirks::of_comparison(own, || name.to_owned(), is_ordered, other));
        }
    }

    /// For a binary comparison. It reports what is known against it, and picks a guard that leaves SQLite its scan
    /// bounds and join lookups.
    pub(crate) fn use_in_comparison<'e>(
        &mut self,
        whole: &Expr<'_>,
        mut left: Visited<'e>,
        operator: &'static str,
        mut right: Visited<'e>,
        scope: &Scope<'_>,
    ) {
        // A comparison with NULL does not depend on the other side's type or form.
        if left.term.is_null() || right.term.is_null() {
            return;
        }
        if left.term.is_binary != right.term.is_binary {
            return self.use_beside_binary(if left.term.is_binary { &right } else { &left });
        }
        let is_ordered = is_among(operator, "< <= > >=");
        // SQLite reads `a < x < b` as `(a < x) < b`.
        if is_ordered && matches!(left.expression, Expr::Binary(_, inner, _) if tree::is_ordering(*inner)) {
            let written = tree::written(whole);
            self.found.errors.push(format!("{written} compares the 1 or 0 of its first part; write a < x AND x < b"));
        }
        // `IS TRUE` and `IS FALSE` use their operand as a condition.
        if operator.starts_with("IS") && matches!(right.term.literal, Some(Value::Boolean(_))) {
            return self.use_as_number(&left, Need::Condition, scope);
        }
        // An equality of two JSON texts is meant as written, with the quotes of its strings.
        let is_meant_as_json = !is_ordered && is_json_text(&left.term) && is_json_text(&right.term);
        if is_meant_as_json && (left.term.is_json || right.term.is_json) {
            return;
        }
        // Any other operand that `->` has taken out of a field is compared as its value, without JSON's quotes.
        self.open_json_string(&mut left, scope);
        self.open_json_string(&mut right, scope);

        // An equality with a literal is treated as a list of one item.
        if !is_ordered && right.term.literal.is_some() {
            return self.use_in_list(left, &[right], scope);
        }
        if !is_ordered && left.term.literal.is_some() {
            return self.use_in_list(right, &[left], scope);
        }

        // `!=`, `IS` and `IS NOT` get the same checks as `=`.
        let plain_operator = if is_ordered { operator } else { "=" };
        let has_objection = self.object(&left, plain_operator, &right);
        // A collation does not matter beside a number.
        let has_number = left.term.class.is_number() || right.term.class.is_number();
        let is_opaque = (left.term.is_opaque || right.term.is_opaque) && !has_number;
        let is_doubtful = has_objection || (is_ordered && is_ordered_by_sample(&left.term, &right.term));
        if is_opaque || (!is_doubtful && is_comparable(&left.term, &right.term)) {
            return;
        }

        let is_time = is_converted_time(&left.term, &right.term) || is_converted_time(&right.term, &left.term);
        // An equality with a bare column may be one that SQLite looks up for a join, so it counts as one.
        let is_join = !is_ordered && !is_time && (left.term.column.is_some() || right.term.column.is_some());
        // A column that limits a scan must stay bare, so the guard converts the other side. A join must stay a plain
        // equality for its lookup, so it is checked after the run. Otherwise a guard takes the operator's place.
        if left.term.column == Some(Access::Bounded) && (is_ordered || is_time) {
            // `Guard::Bound` converts its second side to a number. The first is the column, with the operator as seen
            // from it.
            self.guard_operand(&right, Guard::Bound(left.side(scope), plain_operator, right.side(scope)));
        } else if right.term.column == Some(Access::Bounded) && (is_ordered || is_time) {
            self.guard_operand(&left, Guard::Bound(right.side(scope), mirrored(operator), left.side(scope)));
        } else if is_join && (left.term.lacks_path() || right.term.lacks_path()) {
            self.use_in_join_without_path(whole, &left, operator, &right, scope);
        } else if is_join {
            // SQLite prefers the left side's collation. That of times makes different forms of one instant equal.
            if !left.term.has_time_collation && (left.term.is_ordered_by_time || right.term.is_ordered_by_time) {
                self.collate_by_time(left.expression);
            }
            let written = |operand: &Visited<'_>| tree::written(operand.expression);
            self.check_join_later([(&left.term, written(&left)), (&right.term, written(&right))]);
        } else {
            self.guard_comparison(whole, &left, operator, &right, scope);
        }
    }

    /// Replaces `a < b` with a guard that gives -1, 0 or 1, followed by `< 0`.
    fn guard_comparison(
        &mut self,
        whole: &Expr<'_>,
        left: &Visited<'_>,
        operator: &'static str,
        right: &Visited<'_>,
        scope: &Scope<'_>,
    ) {
        let guard = Guard::Comparison(left.side(scope), operator, right.side(scope));
        self.guard_operator(whole, guard, &format!("{operator} 0"));
    }

    /// Nothing can tell later what `json_each` has given, so the equality itself must convert.
    fn use_in_join_without_path(
        &mut self,
        whole: &Expr<'_>,
        left: &Visited<'_>,
        operator: &'static str,
        right: &Visited<'_>,
        scope: &Scope<'_>,
    ) {
        let (value, other) = if left.term.lacks_path() { (left, right) } else { (right, left) };
        if !matches!(other.term.column, Some(Access::Typed | Access::Bounded)) {
            self.guard_comparison(whole, left, operator, right, scope);
        } else if other.term.class == Class::Text || other.term.class == Class::Any {
            // SQLite converts an expression to the type of a text column, but not another column. The unary plus makes
            // the value an expression.
            self.rewriter.wrap(value.expression, "(+(", "))");
            self.needs_rewriting = true;
        }
    }

    /// For `IN` with a query, whose only column is `column`.
    pub(crate) fn use_in_query(&mut self, value: &Visited<'_>, query: &Select<'_>, column: &Named) {
        let written = [tree::written(value.expression), column.written.clone()];
        self.use_in_match([(&value.term, &written[0]), (&column.term, &written[1])]);
        // A guard can be put around the query's result only if that is a single expression.
        let member = match &query.body.select {
            OneSelect::Select { columns: [ResultColumn::Expr(member, _)], .. } if query.body.compounds.is_none() => {
                Some(member)
            }
            _ => None,
        };
        // A late check needs a path. For values without one, a guard watches both sides for numbers against numbers as
        // text.
        let is_unknown = value.term.lacks_path() || column.term.lacks_path();
        let is_converted = matches!(column.term.column, Some(Access::Typed | Access::Bounded));
        let Some(member) = member.filter(|_| is_unknown && !is_converted) else {
            let [left, right] = written;
            return self.check_join_later([(&value.term, left), (&column.term, right)]);
        };

        // The call also makes SQLite convert the members to the type of a column on the left.
        let Some(call) = self.add_guard(Guard::Membership(written)) else { return };
        // The guard's last argument is the side: 1 for the right, and 0 for the left.
        self.rewriter.wrap(member, &call, ", 1)");
        // A column that converts the members stays bare, because a guard would hide its type.
        let is_converting = value.term.class.is_number() && value.term.origin == Origin::Column;
        if !is_converting && value.term.column != Some(Access::Typed) {
            self.rewriter.wrap(value.expression, &call, ", 0)");
        }
    }

    /// For `value BETWEEN low AND high`, which is checked as two comparisons. `operands` has the three in that order.
    pub(crate) fn use_between(
        &mut self,
        whole: &Expr<'_>,
        mut operands: [Visited<'_>; 3],
        is_negated: bool,
        scope: &Scope<'_>,
    ) {
        for operand in &mut operands {
            self.open_json_string(operand, scope);
        }
        let [value, low, high] = &operands;
        let mut doubtful = Vec::new();
        for (operator, bound) in [(">=", low), ("<=", high)] {
            let is_sound = is_comparable(&value.term, &bound.term) && !is_ordered_by_sample(&value.term, &bound.term);
            if self.object(value, operator, bound) || !is_sound {
                doubtful.push((operator, bound));
            }
        }
        let has_numbers = low.term.class.is_number() && high.term.class.is_number();
        if doubtful.is_empty() || (!has_numbers && operands.iter().any(|operand| operand.term.is_opaque)) {
            return;
        }

        // A column that limits a scan must stay bare, whether it is the value or a bound, so the other side gets the
        // guard. Otherwise a guard replaces the operator, and gives 0 for a value between the bounds.
        if value.term.column == Some(Access::Bounded) {
            for (operator, bound) in doubtful {
                self.guard_operand(bound, Guard::Bound(value.side(scope), operator, bound.side(scope)));
            }
        } else if let Some(bounded) = [low, high].iter().find(|bound| bound.term.column == Some(Access::Bounded))
            && [low, high].iter().all(|bound| is_comparable(&bounded.term, &bound.term))
        {
            self.guard_operand(value, Guard::Bound(bounded.side(scope), "<=", value.side(scope)));
        } else {
            let guard = Guard::Between(operands.each_ref().map(|operand| operand.side(scope)).into());
            self.guard_operator(whole, guard, if is_negated { "<> 0" } else { "= 0" });
        }
    }

    /// For `IN`, `CASE` with an operand, and `=` with a literal.
    pub(crate) fn use_in_list(&mut self, mut value: Visited<'_>, items: &[Visited<'_>], scope: &Scope<'_>) {
        // The list has JSON text, so the value is meant to be compared with its quotes.
        if value.term.is_json && items.iter().any(|item| is_json_text(&item.term)) {
            return;
        }
        if !value.term.is_binary && items.iter().any(|item| item.term.is_binary) {
            return self.use_beside_binary(&value);
        }
        self.open_json_string(&mut value, scope);

        // These are the literals that a value of another type or form may mean. The guard turns such a value into its
        // literal.
        let mut literals = Vec::new();
        for item in items {
            let has_objection = self.object(&value, "=", item);
            let has_same_class = (value.term.class.is_number() && item.term.class.is_number())
                || (item.term.class == Class::Text && is_comparable(&value.term, &item.term));
            match &item.term.literal {
                Some(literal) if has_twins(&item.term) && (has_objection || !has_same_class) => {
                    literals.push(literal.clone());
                }
                Some(_) => {}
                None => self.check_join_later([
                    (&value.term, tree::written(value.expression)),
                    (&item.term, tree::written(item.expression)),
                ]),
            }
        }
        if !literals.is_empty() && !value.term.is_opaque && value.term.column != Some(Access::Bounded) {
            self.guard_operand(&value, Guard::Among(value.side(scope), literals));
        }
    }

    /// For a column of USING, which SQLite compares with the collation of its left side.
    pub(crate) fn use_as_shared(&mut self, name: &str, left: &Term, right: &Term) {
        self.use_in_match([(left, name), (right, name)]);
        let has_other_form = matches!(left.sort, Some(Sort::Time(_))) && left.sort != right.sort;
        if has_other_form && right.is_ordered_by_time && !left.has_time_collation {
            self.found.errors.push(format!(
                "{name} has times in different forms on the two sides of the join, which USING would compare as text; \
                 join with ON"
            ));
        }
        self.check_join_later([(left, name.to_owned()), (right, name.to_owned())]);
    }

    /// For an equality that gets no guard, because SQLite may look it up in an index. Each term has its text.
    pub(crate) fn check_join_later(&mut self, [left, right]: [(&Term, String); 2]) {
        // SQLite converts the other side to the type of such a term.
        let converts = |term: &Term, other: &Term| match term.sort {
            Some(Sort::Number(_)) => term.origin == Origin::Column,
            _ => term.column == Some(Access::Typed) && other.column.is_none(),
        };
        // Without a nested value, the types are known before the run.
        if converts(left.0, right.0) || converts(right.0, left.0) || !(left.0.is_nested || right.0.is_nested) {
            return;
        }
        if let Some((left, right)) = left.0.operand(left.1).zip(right.0.operand(right.1)) {
            self.found.late_checks.push(LateCheck::Join(left, right));
        }
    }
}
