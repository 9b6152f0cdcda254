//! Finds a column that is neither grouped nor aggregated. SQLite takes its value from any row of the group.
//!
//! Expressions are compared by their *canonical* texts, which ignore case, quotes, spaces and qualifiers. A *hidden*
//! field is a column that `*` leaves out, so the user may not know of it. A `Scope` has the columns of a SELECT's
//! tables: its `column` finds any of them, and its `has_own_column` ignores hidden fields.

use std::collections::{BTreeMap, BTreeSet};

use sqlite3_parser::ast::{Expr, FunctionTail, Over, ResultColumn, Window};

use crate::scopes::{Scope, alias_name, column_number};
use crate::tokens::{self, is_among};
use crate::{signatures, tree};

/// The warning about the first ungrouped column of one SELECT, or `None` if there is none. `windows` are those of its
/// WINDOW clause, and `uses` are the expressions of HAVING and ORDER BY.
pub(crate) fn objection<'a>(
    results: &[ResultColumn<'_>],
    group_by: Option<&[Expr<'_>]>,
    windows: impl Iterator<Item = &'a Window<'a>>,
    uses: impl Iterator<Item = &'a Expr<'a>>,
    scope: &Scope<'_>,
) -> Option<String> {
    let selected = selected(results);
    // `selected` leaves out `*` and `TABLE.*`.
    let has_star = selected.len() < results.len();

    let mut search = Search::of_groups(&selected, group_by, scope);
    for (expression, _) in &selected {
        search.visit(expression);
    }
    // From here on, `search.column` is for the other clauses. The result's expressions count as grouped there, because
    // they have been searched already.
    let selected_column = search.column.take();
    search.groups.extend(selected.iter().map(|(expression, _)| tree::canonical_of(expression)));
    for window in windows {
        search.visit_window(window);
    }
    // These may use the aliases of the result.
    search.groups.extend(selected.iter().filter_map(|(_, alias)| alias.clone()));
    for expression in uses {
        search.visit(expression);
    }

    // The query does not group its rows.
    if group_by.is_none() && search.aggregates == 0 {
        return None;
    }
    let name = match (search.extremes.len(), has_star) {
        // With one `min` or `max`, SQLite takes the other columns of the result from the row that has that value.
        // So only a column in the other clauses gets the warning.
        (1, true) => return None,
        (1, false) => search.column?,
        // The columns of `*` are not searched. For a topic they certainly include ungrouped ones, but a subquery may
        // have only grouped ones.
        (_, true) => scope.reads_topic().then(|| "a column of *".to_owned())?,
        (_, false) => selected_column.or(search.column)?,
    };
    Some(format!(
        "{name} is neither grouped nor aggregated, so it comes from any row of its group; add it to GROUP BY, or \
         use min or max"
    ))
}

/// The error for a column in HAVING that is neither grouped nor aggregated. One row would decide for its whole group.
pub(crate) fn ungrouped_condition(
    results: &[ResultColumn<'_>],
    group_by: Option<&[Expr<'_>]>,
    having: &Expr<'_>,
    scope: &Scope<'_>,
) -> Option<String> {
    let selected = selected(results);
    let mut search = Search::of_groups(&selected, group_by, scope);
    // Aliases count as grouped. One that is also the name of a column is checked by `hidden_alias` instead.
    search.groups.extend(selected.into_iter().filter_map(|(_, alias)| alias));
    search.visit(having);

    let name = search.column?;
    Some(format!(
        "{name} in HAVING is neither grouped nor aggregated, so one row would decide for its whole group; test it in \
         WHERE, or write an aggregate such as max({name})"
    ))
}

/// An expression of the result, with its alias.
type Selected<'a> = (&'a Expr<'a>, Option<String>);

fn selected<'a>(results: &'a [ResultColumn<'a>]) -> Vec<Selected<'a>> {
    let expression = |result: &'a ResultColumn<'a>| match result {
        ResultColumn::Expr(expression, alias) => Some((expression, alias.as_ref().map(alias_name))),
        _ => None,
    };
    results.iter().filter_map(expression).collect()
}

/// The error for an aggregate's alias that is also the name of a column. In HAVING and within the expressions of
/// ORDER BY, SQLite takes that name as the column, whose value comes from any row of the group.
pub(crate) fn hidden_alias<'a>(
    results: &[ResultColumn<'_>],
    group_by: Option<&[Expr<'_>]>,
    uses: impl Iterator<Item = &'a Expr<'a>>,
    scope: &Scope<'_>,
) -> Option<String> {
    let mut search = Search::new(scope);
    // The alias of each result that contains an aggregate, with its canonical text.
    let mut aliases = Vec::new();
    for result in results {
        let ResultColumn::Expr(expression, alias) = result else { continue };
        let aggregates_before = search.aggregates;
        search.visit(expression);
        if let Some(alias) = alias.as_ref().filter(|_| search.aggregates > aggregates_before) {
            aliases.push((alias_name(alias), tree::canonical_of(expression)));
        }
    }

    // Only the columns in `uses` matter, so those of the result are forgotten.
    search.unqualified.clear();
    for group in group_by.unwrap_or_default().iter() {
        search.add_group(group);
    }
    for expression in uses {
        search.visit(expression);
    }

    // With only `max(x) AS x`, the column comes from the row that has that value.
    let is_column_itself = |name: &str, aggregate: &str| {
        search.extremes.len() == 1
            && [format!("min ( {name} )"), format!("max ( {name} )")].iter().any(|own| own == aggregate)
    };
    let (name, _) = aliases
        .iter()
        .find(|(name, aggregate)| search.unqualified.contains(name) && !is_column_itself(name, aggregate))?;
    Some(format!(
        "{name} is both a column and the alias of an aggregate, and here it would be the column of any row of the \
         group; give the aggregate another alias"
    ))
}

/// The number of the result's column that a term of GROUP BY means, if SQLite would take a hidden field of that name.
/// It is `None` if the term needs no replacement by that number.
pub(crate) fn shadowed_alias(results: &[ResultColumn<'_>], group: &Expr<'_>, scope: &Scope<'_>) -> Option<usize> {
    let Expr::Id(name) = group else { return None };
    let name = tokens::name(name.0);
    // The name must be that of a column, and only of a hidden one.
    if scope.has_own_column(&name) || scope.column(None, &name).is_none() {
        return None;
    }
    for (position, result) in results.iter().enumerate() {
        // After `*`, the numbers of the result's columns are not known.
        let ResultColumn::Expr(expression, alias) = result else { return None };
        if alias.as_ref().is_some_and(|alias| alias_name(alias) == name) {
            let mut search = Search::new(scope);
            search.visit(expression);
            // GROUP BY cannot name an aggregate, and its numbers start at 1.
            return (search.aggregates == 0).then_some(position + 1);
        }
    }
    None
}

/// A walk over expressions that collects their aggregates, and the columns outside of both aggregates and groups.
struct Search<'a> {
    scope: &'a Scope<'a>,
    /// The canonical texts of the grouped expressions.
    groups: BTreeSet<String>,
    /// For each grouped column, the qualifiers that GROUP BY gives it.
    qualifiers: BTreeMap<String, BTreeSet<Option<String>>>,
    aggregates: usize,
    /// The different calls of `min` and `max`.
    extremes: BTreeSet<String>,
    /// The first column that is outside of both groups and aggregates.
    column: Option<String>,
    /// All such columns that have no qualifier.
    unqualified: BTreeSet<String>,
}

impl<'a> Search<'a> {
    fn new(scope: &'a Scope<'a>) -> Search<'a> {
        Search {
            scope,
            groups: BTreeSet::new(),
            qualifiers: BTreeMap::new(),
            aggregates: 0,
            extremes: BTreeSet::new(),
            column: None,
            unqualified: BTreeSet::new(),
        }
    }

    /// A search that knows the terms of GROUP BY. A term that is an alias or a number also groups that expression of
    /// the result.
    fn of_groups(selected: &[Selected<'_>], group_by: Option<&[Expr<'_>]>, scope: &'a Scope<'a>) -> Search<'a> {
        let mut search = Search::new(scope);
        for group in group_by.unwrap_or_default() {
            // SQLite prefers a column to an alias.
            let name = tree::column_name(group).filter(|name| !scope.has_own_column(name));
            let by_alias = selected.iter().find(|(_, alias)| alias.is_some() && *alias == name);
            let by_number = column_number(group).and_then(|position| selected.get(position));
            search.add_group(group);
            if let Some((expression, _)) = by_alias.or(by_number) {
                search.add_group(expression);
            }
        }
        search
    }

    /// Notes a grouped expression. What is within its parentheses or before its COLLATE is grouped too.
    fn add_group(&mut self, group: &Expr<'_>) {
        self.groups.insert(tree::canonical_of(group));
        match group {
            Expr::Id(name) => _ = self.qualifiers.entry(tokens::name(name.0)).or_default().insert(None),
            Expr::Qualified(table, name) => {
                self.qualifiers.entry(tokens::name(name.0)).or_default().insert(Some(tokens::name(table.0)));
            }
            Expr::Collate(inner, _) => self.add_group(inner),
            Expr::Parenthesized(items) => items.iter().for_each(|item| self.add_group(item)),
            _ => {}
        }
    }

    /// Whether it is a column that has only the name of a grouped one.
    /// That is `b.id` with `GROUP BY a.id`, whose canonical texts are equal.
    fn is_of_other_table(&self, expression: &Expr<'_>) -> bool {
        let Expr::Qualified(table, name) = expression else { return false };
        let grouped = self.qualifiers.get(&tokens::name(name.0));
        grouped.is_some_and(|tables| !tables.contains(&None) && !tables.contains(&Some(tokens::name(table.0))))
    }

    fn visit_window(&mut self, window: &Window<'_>) {
        for partition in window.partition_by.unwrap_or_default().iter() {
            self.visit(partition);
        }
        for sorted in window.order_by.unwrap_or_default().iter() {
            self.visit(&sorted.expr);
        }
    }

    /// Records the aggregates and the ungrouped columns of an expression. It does not descend into an aggregate or a
    /// grouped expression.
    fn visit(&mut self, expression: &Expr<'_>) {
        if let Some(name) = aggregate_name(expression) {
            self.aggregates += 1;
            if is_among(&name, "min max") {
                self.extremes.insert(tree::canonical_of(expression));
            }
            return;
        }
        let is_grouped = !self.groups.is_empty() && self.groups.contains(&tree::canonical_of(expression));
        if is_grouped && !self.is_of_other_table(expression) {
            return;
        }
        if let Expr::FunctionCall { filter_over, .. } | Expr::FunctionCallStar { filter_over, .. } = expression
            && let Some(FunctionTail { over_clause: Some(Over::Window(window)), .. }) = filter_over
        {
            self.visit_window(window);
        }

        let (qualifier, name) = match expression {
            Expr::Id(name) => (None, name.0),
            Expr::Qualified(table, name) => (Some(tokens::name(table.0)), name.0),
            _ => return tree::operands(expression).into_iter().for_each(|operand| self.visit(operand)),
        };
        let column = self.scope.column(qualifier.as_deref(), &tokens::name(name));
        // A constant column, as from a subquery, has the same value in every row.
        if column.is_some_and(|term| !term.is_constant) {
            self.column.get_or_insert_with(|| tree::written(expression));
            self.unqualified.extend(qualifier.is_none().then(|| tokens::name(name)));
        }
    }
}

/// The function's name, if the expression aggregates a group.
fn aggregate_name(expression: &Expr<'_>) -> Option<String> {
    let (name, count, tail) = match expression {
        Expr::FunctionCall { name, args, filter_over, .. } => (name, args.map_or(0, <[_]>::len), filter_over),
        Expr::FunctionCallStar { name, filter_over } => (name, 0, filter_over),
        _ => return None,
    };
    let name = tokens::name(name.0);
    // With OVER, a function aggregates a window. With several arguments, `min` and `max` only compare those.
    let has_window = matches!(tail, Some(FunctionTail { over_clause: Some(_), .. }));
    let is_scalar = is_among(&name, "min max") && count > 1;
    (signatures::is_aggregate(&name) && !has_window && !is_scalar).then_some(name)
}
