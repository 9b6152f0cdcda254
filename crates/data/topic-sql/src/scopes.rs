//! Walks the queries of a statement, and resolves their names as SQLite does.
//!
//! A `Term` is what is known of an expression's values. A *guard* is a call that is added to the statement to check
//! values while it runs. A `Place` is an expression over one topic, with which an error finds the record that has a
//! rejected value. The walk collects errors, warnings and guards as it visits each expression.

use std::rc::Rc;

use sqlite3_parser::ast::{
    As, Expr, FromClause, JoinConstraint, JoinOperator, JoinType, Literal, OneSelect, ResultColumn, Select,
    SelectTable, SortedColumn, With,
};

use crate::analysis::Walk;
use crate::guards::Place;
use crate::term::{Access, Class, MAX_PLACES, MAX_TEXT_BYTES, Term};
use crate::tokens::{self, is_among};
use crate::{Column, grouping, signatures, tree};

/// Beyond this size of all queries' columns, nothing is known of further ones, so their values get every guard. SQLite
/// does not limit the columns of a WITH table that is never used, and `SELECT *, *` doubles them in each.
const MAX_COLUMN_BYTES: usize = 32 << 20;

/// A column of a table or of a query.
#[derive(Clone)]
pub(crate) struct Named {
    /// In lower case. It is empty if nothing refers to the column.
    pub(crate) name: String,
    /// Its expression, for messages.
    pub(crate) written: String,
    pub(crate) term: Term,
    /// Whether `*` leaves it out. Such a column of a topic is a *hidden field*, which a statement can still name.
    is_hidden: bool,
}

impl Named {
    fn new(name: &str, term: Term) -> Named {
        Named { name: name.to_ascii_lowercase(), written: name.to_owned(), term, is_hidden: false }
    }

    /// An estimate of its memory. `MAX_TEXT_BYTES` covers the text that its term may keep.
    fn bytes(&self) -> usize {
        let places: usize = self.term.places.iter().map(Place::bytes).sum();
        size_of::<Named>() + self.name.len() + self.written.len() + places + MAX_TEXT_BYTES
    }
}

/// `None` if the columns are not known.
pub(crate) type Columns = Option<Rc<[Named]>>;

pub(crate) fn of_topic(columns: &[Column]) -> Columns {
    let named = |(position, column): (usize, &Column)| Named {
        is_hidden: column.is_hidden,
        ..Named::new(&column.name, Term::of_column(position, column))
    };
    Some(columns.iter().enumerate().map(named).collect())
}

/// The columns of a table-valued function. Only those of SQLite's functions for JSON are known.
fn of_function(name: &str) -> Columns {
    if !is_among(name, "json_each json_tree jsonb_each jsonb_tree") {
        return None;
    }
    let named = |name: &str| match name {
        // `Term::nested` is a value from inside a JSON field. `None` means that its path is unknown.
        "value" | "atom" => Named::new(name, Term::nested(None)),
        "type" | "fullkey" | "path" => Named::new(name, Term::of_class(Class::Text)),
        _ => Named { is_hidden: is_among(name, "json root"), ..Named::new(name, Term::default()) },
    };
    Some("key value type atom id parent fullkey path json root".split(' ').map(named).collect())
}

/// A table in a FROM clause.
struct Source {
    /// What qualifies its columns, in lower case.
    name: String,
    columns: Columns,
    kind: SourceKind,
    /// The columns by which USING or NATURAL joins it. `*` has them only once.
    shared: Vec<String>,
}

enum SourceKind {
    /// With the table's name, and its text in the clause.
    Topic(String, String),
    /// With its text in the clause.
    Function(String),
    Query,
}

impl Source {
    fn column(&self, name: &str) -> Option<&Named> {
        self.columns.as_deref()?.iter().find(|column| column.name == name)
    }
}

/// The names that the expressions of one SELECT can use.
pub(crate) struct Scope<'a> {
    sources: Vec<Source>,
    aliases: Vec<Named>,
    outer: Option<&'a Scope<'a>>,
}

impl<'a> Scope<'a> {
    fn within(outer: Option<&'a Scope<'a>>) -> Scope<'a> {
        Scope { sources: Vec::new(), aliases: Vec::new(), outer }
    }

    /// A column of its own tables. After USING, several have the name.
    /// The term then covers the values of all of them.
    pub(crate) fn column(&self, qualifier: Option<&str>, name: &str) -> Option<Term> {
        let columns = self.qualified(qualifier).filter_map(|source| source.column(name));
        columns.map(|column| column.term.clone()).reduce(Term::or)
    }

    /// Whether its tables have such a column, apart from hidden fields, which the user may not know of.
    pub(crate) fn has_own_column(&self, name: &str) -> bool {
        let mut columns = self.sources.iter().filter_map(|source| source.column(name));
        // The columns that every table has, such as `_offset`, start with `_`. They count although `*` hides most of
        // them.
        columns.any(|column| !column.is_hidden || name.starts_with('_'))
    }

    fn qualified(&self, qualifier: Option<&str>) -> impl Iterator<Item = &Source> {
        self.sources.iter().filter(move |source| qualifier.is_none_or(|name| source.name == name))
    }

    /// `None` if it is not certain what the name means.
    /// Its own columns come first, then the aliases of its result, and then the enclosing queries. A table with unknown
    /// columns could have any name.
    pub(crate) fn resolve(&self, qualifier: Option<&str>, name: &str) -> Option<Term> {
        if self.qualified(qualifier).any(|source| source.columns.is_none()) {
            return None;
        }
        let alias = || self.aliases.iter().find(|alias| qualifier.is_none() && alias.name == name);
        self.column(qualifier, name)
            .or_else(|| alias().map(|alias| alias.term.clone()))
            .or_else(|| self.outer?.resolve(qualifier, name))
    }

    pub(crate) fn reads_topic(&self) -> bool {
        self.sources.iter().any(|source| matches!(source.kind, SourceKind::Topic(..)))
    }

    /// Where to search for the record from which an expression has a value. SQLite later rejects the places that lack
    /// the expression's columns.
    pub(crate) fn places(&self, expression: &Expr<'_>, term: &Term) -> Vec<Place> {
        // A constant comes from no record, and a term from a subquery, an alias or an aggregate has its places already.
        if term.is_constant || !term.places.is_empty() {
            return term.places.clone();
        }
        // The expression may use a function's columns, such as those of `json_each`. So each topic is also tried with
        // them.
        let mut functions = String::new();
        for source in &self.sources {
            if let SourceKind::Function(call) = &source.kind {
                functions.push_str(&format!(", {call}"));
            }
        }

        let expression = tree::written(expression);
        let mut places = Vec::new();
        for source in &self.sources {
            let SourceKind::Topic(table, from) = &source.kind else { continue };
            let alias = source.name.clone();
            let place = Place { table: table.clone(), alias, from: from.clone(), expression: expression.clone() };
            places.push(place.clone());
            if !functions.is_empty() {
                places.push(Place { from: format!("{from}{functions}"), ..place });
            }
        }
        places.retain(Place::is_short);
        places.truncate(MAX_PLACES);
        places
    }

    /// The columns of `*` or `TABLE.*`. It adds their size to `bytes`.
    /// `None` if a table's columns are unknown, or if `bytes` exceeds the limit.
    fn star(&self, qualifier: Option<&str>, bytes: &mut usize) -> Option<Vec<Named>> {
        let mut columns = Vec::new();
        for source in self.qualified(qualifier) {
            for column in source.columns.as_deref()?.iter().filter(|column| !column.is_hidden) {
                if qualifier.is_none() && source.shared.contains(&column.name) {
                    continue;
                }
                let mut column = column.clone();
                // A shared column can have the value of either side of its join.
                if self.sources.iter().any(|other| other.shared.contains(&column.name)) {
                    column.term = self.column(None, &column.name)?;
                } else if let SourceKind::Topic(table, from) = &source.kind {
                    let expression = crate::columns::quoted(&column.name);
                    column.term.places = vec![Place {
                        table: table.clone(),
                        alias: source.name.clone(),
                        from: from.clone(),
                        expression,
                    }];
                    column.term.places.retain(Place::is_short);
                }
                *bytes += column.bytes();
                if *bytes > MAX_COLUMN_BYTES {
                    return None;
                }
                columns.push(column);
            }
        }
        Some(columns)
    }
}

pub(crate) fn alias_name(alias: &As<'_>) -> String {
    let (As::As(name) | As::Elided(name)) = alias;
    tokens::name(name.0)
}

/// The position of the result's column that a term of ORDER BY or GROUP BY names by its number.
pub(crate) fn column_number(expression: &Expr<'_>) -> Option<usize> {
    let Expr::Literal(Literal::Numeric(digits)) = expression else { return None };
    digits.parse::<usize>().ok()?.checked_sub(1)
}

/// The result's column that a term of ORDER BY names.
fn referenced<'a>(columns: &'a [Named], expression: &Expr<'_>) -> Option<&'a Named> {
    match expression {
        Expr::Id(name) => columns.iter().find(|column| column.name == tokens::name(name.0)),
        _ => columns.get(column_number(expression)?),
    }
}

/// The columns of a UNION or of VALUES, which have the names of the first part.
fn united(first: Option<Vec<Named>>, second: Option<Vec<Named>>) -> Option<Vec<Named>> {
    let (first, second) = first.zip(second).filter(|(first, second)| first.len() == second.len())?;
    let unite = |(first, second): (Named, Named)| Named { term: first.term.or(second.term), ..first };
    Some(first.into_iter().zip(second).map(unite).collect())
}

impl Walk<'_> {
    /// Returns the query's columns, as an enclosing query sees them.
    pub(crate) fn select(&mut self, select: &Select<'_>, outer: Option<&Scope<'_>>) -> Columns {
        // The query was cancelled or has reached a limit.
        if (self.must_stop)() {
            return None;
        }
        self.depth += 1;
        let known_tables = self.common_tables.len();
        if let Some(with) = &select.with {
            self.add_common_tables(with, outer);
        }

        let order = select.order_by.unwrap_or_default();
        let is_compound = select.body.compounds.is_some();
        let mut columns = self.simple_select(&select.body.select, order, is_compound, outer);
        for compound in select.body.compounds.iter().flatten() {
            // ORDER BY belongs to the whole compound, and was visited with its first part.
            columns = united(columns, self.simple_select(&compound.select, &[], true, outer));
        }
        // These are the terms that name a column of the result. `simple_select` has handled the others.
        for sorted in order {
            if let Some(column) = columns.as_deref().and_then(|columns| referenced(columns, &sorted.expr)) {
                // This gives times as text their collation, and warns of an order that may mislead, or has it checked
                // during the run.
                self.use_for_order(&sorted.expr, &column.term, column.written.clone());
            }
        }
        // LIMIT and OFFSET can use no column, so their scope is empty.
        if let Some(limit) = select.limit {
            for bound in [&limit.expr].into_iter().chain(&limit.offset) {
                self.term(bound, &Scope::within(None));
            }
        }

        self.common_tables.truncate(known_tables);
        self.depth -= 1;
        // To the enclosing query, each result is a column. One that was an expression has no declared type.
        let as_column = |mut column: Named| {
            column.term.column.get_or_insert(Access::Untyped);
            column
        };
        Some(columns?.into_iter().map(as_column).collect())
    }

    /// Walks the tables of a WITH clause, and makes them known to the rest of the query.
    fn add_common_tables(&mut self, with: &With<'_>, outer: Option<&Scope<'_>>) {
        // A table may refer to itself or to a later one, whose columns are not known yet.
        let first = self.common_tables.len();
        self.common_tables.extend(with.ctes.iter().map(|table| (tokens::name(table.tbl_name.0), None)));

        for (position, table) in with.ctes.iter().enumerate() {
            let mut columns = self.select(table.select, outer);
            // The table has its own list of column names.
            if let Some(names) = table.columns {
                let known = columns.filter(|columns| columns.len() == names.len());
                let term = |at: usize| known.as_ref().map_or_else(Term::default, |columns| columns[at].term.clone());
                let named = names.iter().enumerate();
                columns = Some(named.map(|(at, name)| Named::new(&tokens::name(name.col_name.0), term(at))).collect());
            }
            self.common_tables[first + position].1 = columns;
        }
    }

    /// Walks one SELECT or VALUES, which is a part of a compound such as a UNION if `is_compound` is set. Returns its
    /// columns, if they are known. `order` has the terms of ORDER BY, and `outer` the names of the enclosing query.
    fn simple_select(
        &mut self,
        select: &OneSelect<'_>,
        order: &[SortedColumn<'_>],
        is_compound: bool,
        outer: Option<&Scope<'_>>,
    ) -> Option<Vec<Named>> {
        let mut scope = Scope::within(outer);
        let (results, from, where_clause, group_by, having, windows) = match select {
            OneSelect::Select { columns, from, where_clause, group_by, having, window_clause, .. } => {
                (*columns, from, *where_clause, *group_by, *having, *window_clause)
            }
            OneSelect::Values(rows) => {
                // Each column's term covers the values of all rows.
                let rows = rows.iter().map(|row| Some(self.values_row(row, &scope)));
                return rows.reduce(united).flatten();
            }
        };
        if let Some(from) = from {
            self.add_sources(from, &mut scope);
        }

        let (columns, aliases) = self.result_columns(results, &scope);

        // `objection` warns of columns that are neither grouped nor aggregated. These checks need the scope without the
        // aliases. The ORDER BY of a compound sorts the whole result, so it does not count for this part.
        let named_windows = windows.unwrap_or_default().iter().map(|definition| &definition.window);
        let own_order = order.iter().map(|sorted| &sorted.expr).filter(|_| !is_compound);
        let uses = having.into_iter().chain(own_order);
        self.found.warnings.extend(grouping::objection(results, group_by, named_windows, uses, &scope));
        // `hidden_alias` rejects a use of an alias that SQLite would take for a column of the same name. In ORDER BY,
        // SQLite does that only within an expression, so plain names are left out.
        let computed_order = order.iter().map(|sorted| &sorted.expr).filter(|term| tree::column_name(term).is_none());
        let uses = having.into_iter().chain(computed_order);
        self.found.errors.extend(grouping::hidden_alias(results, group_by, uses, &scope));
        // This rejects a HAVING that uses a column which is neither grouped nor aggregated.
        let ungrouped = having.and_then(|having| grouping::ungrouped_condition(results, group_by, having, &scope));
        self.found.errors.extend(ungrouped);
        scope.aliases = aliases;

        // The remaining clauses can use the aliases. `term` visits an expression and adds the guards that it needs.
        // `condition`, `window` and `sorted` do the same, and also check its use as a truth value or for sorting.
        if let Some(from) = from {
            self.visit_joins(from, &scope);
        }
        for condition in where_clause.into_iter().chain(having) {
            self.condition(condition, &scope);
        }
        for group in group_by.unwrap_or_default() {
            self.term(group, &scope);
            // SQLite would group by a hidden field with the alias's name, so the column's number replaces the name.
            if let Some(number) = grouping::shadowed_alias(results, group, &scope) {
                self.rewriter.replace(group, number.to_string());
                self.needs_rewriting = true;
            }
        }
        for definition in windows.unwrap_or_default() {
            self.window(&definition.window, &scope);
        }
        // The caller, `select`, checks the order by a term that names a column of the result.
        for sorted in order {
            if is_compound {
                // The term must stay equal to a column of the result, so it gets the same guards and no collation.
                self.term(&sorted.expr, &scope);
            } else if referenced(columns.as_deref().unwrap_or(&scope.aliases), &sorted.expr).is_none() {
                self.sorted(sorted, &scope);
            }
        }
        columns
    }

    fn values_row(&mut self, row: &[Expr<'_>], scope: &Scope<'_>) -> Vec<Named> {
        let named = |(at, value)| Named::new(&format!("column{}", at + 1), self.term(value, scope));
        row.iter().enumerate().map(named).collect::<Vec<Named>>()
    }

    /// Also returns those of the columns that have an alias.
    /// The columns are `None` if a `*` covers unknown ones.
    fn result_columns(&mut self, results: &[ResultColumn<'_>], scope: &Scope<'_>) -> (Option<Vec<Named>>, Vec<Named>) {
        let mut columns = Some(Vec::new());
        let mut aliases = Vec::new();
        for result in results {
            let added = match result {
                ResultColumn::Star => scope.star(None, &mut self.column_bytes),
                ResultColumn::TableStar(table) => scope.star(Some(&tokens::name(table.0)), &mut self.column_bytes),
                ResultColumn::Expr(expression, alias) => {
                    let mut term = self.term(expression, scope);
                    term.places = scope.places(expression, &term);
                    let name = match alias {
                        Some(alias) => alias_name(alias),
                        None => tree::column_name(expression).unwrap_or_else(|| self.keep_name(expression)),
                    };
                    let mut column = Named { name, written: tree::written(expression), term, is_hidden: false };
                    self.column_bytes += column.bytes();
                    // Beyond the limit, the column keeps its name, but nothing is known of its values.
                    if self.column_bytes > MAX_COLUMN_BYTES {
                        column.term = Term::default();
                    }
                    if alias.is_some() {
                        aliases.push(column.clone());
                    }
                    Some(vec![column])
                }
            };
            columns = columns.zip(added).map(|(mut all, added)| {
                all.extend(added);
                all
            });
        }
        (columns, aliases)
    }

    /// A subquery's column without an alias has its text as its name, which rewriting changes. So it gets an alias if
    /// the statement uses that name.
    /// Returns the name, or an empty one if nothing refers to the column.
    fn keep_name(&mut self, expression: &Expr<'_>) -> String {
        // `quoted_names` has the statement's quoted names, such as `"count(*)"`, under their normalized text.
        let quoted = self.quoted_names.get(&tree::canonical_of(expression)).copied();
        // At depth 1 it is a column of the final result, to which no enclosing query can refer.
        let Some(quoted) = quoted.filter(|_| self.depth > 1) else { return String::new() };
        self.rewriter.wrap(expression, "", &format!(" AS {quoted}"));
        tokens::name(quoted)
    }

    /// Adds the tables of a FROM clause to the scope, and checks the columns that USING and NATURAL compare.
    fn add_sources(&mut self, from: &FromClause<'_>, scope: &mut Scope<'_>) {
        if let Some(table) = from.select {
            self.add_source(table, scope);
        }
        for join in from.joins.iter().flatten() {
            let first = scope.sources.len();
            self.add_source(&join.table, scope);

            let is_natural =
                matches!(join.operator, JoinOperator::TypedJoin(Some(kind)) if kind.contains(JoinType::NATURAL));
            let (earlier, added) = scope.sources.split_at_mut(first);
            for source in added {
                let names: Vec<String> = match &join.constraint {
                    Some(JoinConstraint::Using(names)) => names.iter().map(|name| tokens::name(name.0)).collect(),
                    _ if is_natural => {
                        let columns = source.columns.iter().flat_map(|columns| columns.iter());
                        columns.map(|column| column.name.clone()).collect()
                    }
                    _ => Vec::new(),
                };
                for name in names {
                    let left = earlier.iter().find_map(|source| source.column(&name));
                    if let Some((left, right)) = left.zip(source.column(&name)) {
                        if is_natural && name == "_timestamp" {
                            let warning = "NATURAL JOIN also compares _timestamp and _key; name the columns with USING";
                            self.found.warnings.push(warning.to_owned());
                        }
                        // This warns if the two columns have types that SQLite compares as text, such as UUIDs.
                        self.use_as_shared(&name, &left.term, &right.term);
                        source.shared.push(name);
                    }
                }
            }
        }
    }

    /// Adds one item of a FROM clause. A table of a WITH clause hides a topic with the same name.
    fn add_source(&mut self, table: &SelectTable<'_>, scope: &mut Scope<'_>) {
        let (own_name, alias, columns, kind) = match table {
            SelectTable::Table(name, alias, _) => {
                let name = tokens::name(name.name.0);
                let common = self.common_tables.iter().rev().find(|(common, _)| *common == name);
                let topic = self.topics.iter().find(|(topic, _)| topic.eq_ignore_ascii_case(&name));
                let (columns, kind) = match (common, topic) {
                    (Some((_, columns)), _) => (columns.clone(), SourceKind::Query),
                    (None, Some((topic, columns))) => {
                        (columns.clone(), SourceKind::Topic((*topic).to_owned(), tree::written(table)))
                    }
                    (None, None) => (None, SourceKind::Query),
                };
                (name, alias, columns, kind)
            }
            SelectTable::TableCall(name, _, alias) => {
                let name = tokens::name(name.name.0);
                let columns = of_function(&name);
                (name, alias, columns, SourceKind::Function(tree::written(table)))
            }
            // A subquery in FROM sees the enclosing queries, but not the other tables of its own clause.
            SelectTable::Select(select, alias) => {
                (String::new(), alias, self.select(select, scope.outer), SourceKind::Query)
            }
            // The tables of a join in parentheses enter the scope directly. Its alias is a further source, with unknown
            // columns.
            SelectTable::Sub(from, alias) => {
                self.add_sources(from, scope);
                if alias.is_none() {
                    return;
                }
                (String::new(), alias, None, SourceKind::Query)
            }
        };
        let name = alias.as_ref().map_or(own_name, alias_name);
        scope.sources.push(Source { name, columns, kind, shared: Vec::new() });
    }

    /// Visits the conditions of joins and the arguments of functions, which can use all of the scope.
    fn visit_joins(&mut self, from: &FromClause<'_>, scope: &Scope<'_>) {
        let joins = || from.joins.iter().flatten();
        for table in from.select.into_iter().chain(joins().map(|join| &join.table)) {
            match table {
                SelectTable::TableCall(name, Some(arguments), _) => {
                    for (position, argument) in arguments.iter().enumerate() {
                        let argument = self.visit(argument, scope);
                        if position == 0 && signatures::takes_json(&tokens::name(name.name.0)) {
                            // This guards the JSON argument, because SQLite's own error names no record and cannot be
                            // skipped.
                            self.use_as_json(&argument, scope);
                        }
                    }
                }
                SelectTable::Sub(from, _) => self.visit_joins(from, scope),
                _ => {}
            }
        }
        for join in joins() {
            if let Some(JoinConstraint::On(condition)) = &join.constraint {
                self.condition(condition, scope);
            }
        }
    }
}
