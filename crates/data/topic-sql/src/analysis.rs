//! Checks a statement on its syntax tree, and adds [guards](crate::guards) where only the values can tell.
//!
//! `scopes.rs` walks the queries and resolves their names, `expressions.rs` finds what is known of each expression, and
//! `usages.rs` decides what each use of one needs.
//!
//! A *guard* is a call that is added around an operand, and checks each of its values while the query runs.

use std::collections::{BTreeMap, BTreeSet};

use sqlite3_parser::Bump;

use crate::guards::Guard;
use crate::operand::Sort;
use crate::paths::LateCheck;
use crate::scopes::Columns;
use crate::term::Term;
use crate::tree::Rewriter;
use crate::units::Unit;
use crate::{Column, tokens, tree};

/// The limit on a statement's guards. Each new guard costs a search for an equal one.
pub(crate) const MAX_GUARDS: usize = 2_000;

#[derive(Default)]
pub(crate) struct Analysis {
    /// The statement with its guards. `None` if it needs no change.
    pub(crate) text: Option<String>,
    /// Whether it needs guards, and could not be given all of them. The query then fails, or runs with a warning if it
    /// tolerates invalid values.
    pub(crate) is_incomplete: bool,
    /// The rewritten statement refers to a guard by its position.
    pub(crate) guards: Vec<Guard>,
    /// Why the statement would give a wrong result. Each of these places also has a guard.
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The paths that are strings in the statement.
    pub(crate) paths: BTreeSet<String>,
    /// The uses of values that can be judged only after a run, such as sorting by a nested value.
    pub(crate) late_checks: Vec<LateCheck>,
    /// The `AGE` of each `_timestamp > ago('AGE')`.
    pub(crate) ages: Vec<String>,
    /// The other expressions that have such a lower bound, each with its `AGE`.
    pub(crate) field_ages: Vec<(String, String)>,
    /// For each column of the result. It is empty if they are not known.
    pub(crate) shapes: Vec<Shape>,
}

/// What a column of the result is, beyond the type of its values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shape {
    /// Arithmetic with doubles has made it, so its last digits are noise.
    pub(crate) is_computed: bool,
    /// Milliseconds since 1970, which people want to read as a time.
    pub(crate) is_time_ms: bool,
    /// JSON text, such as that of `json_object` or `->`.
    pub(crate) is_json: bool,
    /// The path inside of a field from which all its values come, apart from a default.
    pub(crate) path: Option<String>,
}

impl Shape {
    /// `term` is what is known of the column's expression.
    fn of(term: &Term) -> Shape {
        Shape {
            is_computed: term.is_computed,
            // A literal only looks like a time by its size, and a caller of `epoch_ms` has asked for the number.
            is_time_ms: term.unit == Some(Unit::Milliseconds) && term.literal.is_none() && !term.is_asked_as_number,
            is_json: term.is_json,
            path: if let Some(Sort::Nested(path)) = &term.sort { Some(path.clone()) } else { None },
        }
    }
}

/// One walk over a statement.
pub(crate) struct Walk<'a> {
    pub(crate) found: Analysis,
    /// The words of the statement, to which the guards' calls are added.
    pub(crate) rewriter: Rewriter,
    pub(crate) needs_rewriting: bool,
    /// The name and the columns of each topic's table.
    pub(crate) topics: Vec<(&'a str, Columns)>,
    /// The tables of the enclosing WITH clauses, innermost last.
    pub(crate) common_tables: Vec<(String, Columns)>,
    /// The quoted names, by their canonical text. One may name a subquery's column that has no alias, as in `"count(*)"`.
    pub(crate) quoted_names: BTreeMap<String, &'a str>,
    /// How many queries enclose the current expression.
    pub(crate) depth: usize,
    /// Whether the statement's functions may give one time in several forms, such as a day from `date` and from
    /// `date_trunc`. Their results then get a collation that compares them as instants. Other statements do without it,
    /// because it is slower.
    pub(crate) mixes_time_forms: bool,
    /// The size of the columns of all queries so far.
    pub(crate) column_bytes: usize,
    /// Once it is true, the walk visits no further expression.
    pub(crate) must_stop: &'a dyn Fn() -> bool,
}

impl Analysis {
    /// Walks a statement over tables with these columns, and returns its guards, errors and warnings.
    /// SQLite must have accepted the statement's syntax. Nothing is known of a table that `topics` lacks. The
    /// result is of no use if `must_stop` has returned true.
    pub(crate) fn of(text: &str, topics: &[(&str, &[Column])], must_stop: &dyn Fn() -> bool) -> Analysis {
        let arena = Bump::new();
        // `parse` returns a tree only for a SELECT that it can parse. Any other statement stays unchecked.
        let Some(select) = tree::parse(&arena, text) else {
            // EXPLAIN reads no values.
            let is_incomplete = !tokens::of(text).first().is_some_and(|first| first.is("EXPLAIN"));
            return Analysis { is_incomplete, ..Analysis::default() };
        };
        let tokens = tokens::of(text);
        // Whether the statement calls one of the functions in `names`, which are separated by spaces.
        let calls = |names: &str| tokens.windows(2).any(|pair| pair[0].is(names) && pair[1].is("("));
        let quoted = tokens.iter().filter(|token| token.text.starts_with(['"', '`', '[']));
        // A canonical text ignores case, quotes and spaces, so that a quoted name can be matched with an expression.
        let canonical = |name: &str| tree::canonical(tokens::of(&tokens::unquoted(name)).iter().map(|word| word.text));
        let mut walk = Walk {
            found: Analysis::default(),
            rewriter: Rewriter::new(select, text),
            needs_rewriting: false,
            topics: topics.iter().map(|(name, columns)| (*name, crate::scopes::of_topic(columns))).collect(),
            common_tables: Vec::new(),
            quoted_names: quoted.map(|token| (canonical(token.text), token.text)).collect(),
            depth: 0,
            mixes_time_forms: calls("date_trunc") || (calls("time_bucket") && calls("date datetime")),
            column_bytes: 0,
            must_stop,
        };
        // The outermost query has no enclosing scope. The result is `None` if the query's columns are not known.
        let columns = walk.select(select, None);

        let mut found = walk.found;
        found.shapes = columns.iter().flat_map(|all| all.iter()).map(|column| Shape::of(&column.term)).collect();
        if walk.needs_rewriting {
            // The rewriter has no text if it could not match the tree with the statement's words.
            found.text = walk.rewriter.text();
            found.is_incomplete |= found.text.is_none();
        }
        found
    }
}

#[cfg(test)]
mod tests;
