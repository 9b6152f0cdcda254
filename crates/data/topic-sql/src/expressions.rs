//! Finds the sort of an expression's values from its tokens. Whatever is not certain has no sort, and is not checked.

use std::cell::{Cell, RefCell};

use crate::Column;
use crate::operand::{Operand, Origin, Scale, Sort};
use crate::tokens::{self, Piece, Token, inside, is_among, items, split};

/// What ends an operand.
pub(crate) const SEPARATORS: &str = ", ; = == != <> < <= > >= ALL AND AS ASC BETWEEN BY CASE COLLATE CROSS DESC \
    DISTINCT ELSE END ESCAPE EXCEPT EXISTS FROM FULL GLOB GROUP GROUPS HAVING IN INNER INTERSECT IS ISNULL JOIN LEFT \
    LIKE LIMIT MATCH MATERIALIZED NATURAL NOT NOTNULL NULLS OFFSET ON OR ORDER OUTER PARTITION RANGE RECURSIVE REGEXP \
    RIGHT ROWS SELECT THEN UNION USING VALUES WHEN WHERE WINDOW WITH";
pub(crate) const ARITHMETIC: &str = "+ - * / % & | << >> ~";

const NUMBER_FUNCTIONS: &str = "abs avg ceil count dense_rank duration floor instr json_array_length julianday length \
    ntile pow rank round row_number sqrt sum total trunc";
const TEXT_FUNCTIONS: &str =
    "concat format group_concat hex lower ltrim printf replace rtrim strftime substr substring time trim upper";
/// They return values of their first argument.
const CHOOSING_FUNCTIONS: &str = "coalesce first_value ifnull lag last_value lead max min nullif";
const JSON_EACH_COLUMNS: [&str; 8] = ["key", "value", "type", "atom", "id", "parent", "fullkey", "path"];

/// Aliases can refer to each other, so the work and the depth need limits.
const MAX_VISITED_TOKENS: usize = 200_000;
const MAX_ALIAS_DEPTH: usize = 8;

/// The names of a statement. Scopes are ignored, so a name with several meanings has a sort only if all agree.
pub(crate) struct Names<'a> {
    text: &'a str,
    tables: &'a [(&'a str, &'a [Column])],
    /// Each alias with its expression, which may be empty.
    aliases: Vec<(String, &'a [Token<'a>])>,
    /// The positions of the aliases that are being resolved. In `max(n) AS n`, the inner name is not the alias.
    resolving: RefCell<Vec<usize>>,
    visited_tokens: Cell<usize>,
}

impl<'a> Names<'a> {
    pub(crate) fn new(text: &'a str, tokens: &'a [Token<'a>], tables: &'a [(&'a str, &'a [Column])]) -> Names<'a> {
        let mut names =
            Names { text, tables, aliases: Vec::new(), resolving: RefCell::default(), visited_tokens: Cell::new(0) };
        names.add_aliases(tokens);
        if tokens.iter().any(|token| is_among(token.as_str(), "json_each json_tree jsonb_each jsonb_tree")) {
            names.aliases.extend(JSON_EACH_COLUMNS.map(|name| (name.to_owned(), &tokens[..0])));
        }
        names
    }

    fn add_aliases(&mut self, tokens: &'a [Token<'a>]) {
        let pieces = split(tokens, SEPARATORS);
        for (position, piece) in pieces.iter().enumerate() {
            let parts = items(piece.tokens);
            // An operand that follows another separator is only the end of the aliased expression.
            let whole = |piece: &Piece<'a>, tokens: &'a [Token<'a>]| {
                if piece.follows("SELECT DISTINCT ALL , FROM JOIN") { tokens } else { &tokens[..0] }
            };

            if let Some(name) = tokens::name(piece.tokens).filter(|_| piece.follows("AS END")) {
                let before = &pieces[position - 1];
                let expression = if piece.follows("AS") { before.tokens } else { &tokens[..0] };
                self.aliases.push((name, whole(before, expression)));
            } else if let Some((expression, name)) = without_alias(piece.tokens) {
                self.aliases.push((name, whole(piece, expression)));
            }
            // The columns in `WITH name(a, b) AS (…)`.
            let next = pieces.get(position + 1).filter(|next| next.follows("AS"));
            if let (Some(next), [_, list]) = (next, &parts[..])
                && tokens::name(next.tokens).is_none()
            {
                self.aliases.extend(list.chunks(1).filter_map(|it| Some((tokens::name(it)?, &tokens[..0]))));
            }

            parts.into_iter().filter_map(inside).for_each(|contents| self.add_aliases(contents));
        }
    }

    pub(crate) fn operand(&self, tokens: &'a [Token<'a>]) -> Option<Operand> {
        let (sort, origin) = self.sort(tokens)?;
        let written = &self.text[tokens.first()?.start()..tokens.last()?.end()];
        Some(Operand { written: written.to_owned(), sort, origin })
    }

    fn sort(&self, tokens: &'a [Token<'a>]) -> Option<(Sort, Origin)> {
        self.visited_tokens.update(|count| count + tokens.len() + 1);
        if self.visited_tokens.get() > MAX_VISITED_TOKENS || without_alias(tokens).is_some() {
            return None;
        }
        match &split(tokens, SEPARATORS)[..] {
            [_] => {}
            [_, only, from, ..] if only.follows("SELECT") && from.follows("FROM") => return self.sort(only.tokens),
            _ => return None,
        }

        if let terms @ [_, _, ..] = &split(tokens, ARITHMETIC)[..] {
            return Some((Sort::Number(self.scale(terms)), Origin::Computed));
        }
        if let [_, .., last] = &split(tokens, "|| -> ->>")[..] {
            let sort = if last.follows("->>") { nested(last.tokens)? } else { Sort::Text };
            return Some((sort, Origin::Computed));
        }
        match items(tokens)[..] {
            [[token]] => self.of_token(tokens, token.as_str()),
            [item] => self.sort(inside(item)?),
            [qualifier, [dot], name] if dot.as_str() == "." => {
                self.of_name(&tokens::name(name)?, self.table(&tokens::name(qualifier)?))
            }
            [name, arguments, ..] => self.of_call(&tokens::name(name)?, inside(arguments)?),
            [] => None,
        }
    }

    /// A time stays one only if something else is added to it.
    fn scale(&self, terms: &[Piece<'a>]) -> Scale {
        let scale = |term: &Piece<'a>| match self.sort(term.tokens) {
            Some((Sort::Number(scale), _)) => Some(scale),
            _ => None,
        };
        let scales: Vec<Option<Scale>> = terms.iter().map(scale).collect();
        let is_shifted = terms[1..].iter().all(|term| term.follows("+ -"))
            && scales[1..].iter().all(|scale| *scale == Some(Scale::Other));
        match scales[0] {
            _ if scales.contains(&Some(Scale::Fractions)) => Scale::Fractions,
            Some(first) if is_shifted => first,
            _ => Scale::Other,
        }
    }

    fn of_token(&self, item: &[Token<'_>], text: &str) -> Option<(Sort, Origin)> {
        let sort = match tokens::string(item) {
            Some(string) => Sort::of_text(string),
            None if text.starts_with(|first: char| first.is_ascii_digit() || first == '.') => {
                Sort::Number(Scale::of_digits(text))
            }
            None if is_among(text, ":start :end") => Sort::Number(Scale::Milliseconds),
            None if is_among(text, "current_date") => return self.of_call("date", &[]),
            None if is_among(text, "current_timestamp") => return self.of_call("datetime", &[]),
            None if is_among(text, "true false") => Sort::Boolean,
            None => return self.of_name(&tokens::name(item)?, None),
        };
        Some((sort, Origin::Literal))
    }

    /// The columns of the table that a qualifier certainly means.
    fn table(&self, qualifier: &str) -> Option<&'a [Column]> {
        let mut meanings = self.aliases.iter().filter(|(alias, _)| alias == qualifier);
        let name = match (meanings.next(), meanings.next()) {
            (None, _) => qualifier.to_owned(),
            (Some((_, expression)), None) => tokens::name(expression)?,
            _ => return None,
        };
        self.tables.iter().find(|(table, _)| table.eq_ignore_ascii_case(&name)).map(|(_, columns)| *columns)
    }

    fn of_name(&self, name: &str, table: Option<&[Column]>) -> Option<(Sort, Origin)> {
        let is_named = |column: &&Column| column.name.eq_ignore_ascii_case(name);
        let of_column = |column: &Column| Operand::of_column(column).map(|it| (it.sort, it.origin));
        if let Some(columns) = table {
            return of_column(columns.iter().find(is_named)?);
        }

        let columns = self.tables.iter().filter_map(|(_, columns)| columns.iter().find(is_named));
        let mut meanings: Vec<(Sort, Origin)> = columns.map(of_column).collect::<Option<_>>()?;
        for (position, (_, expression)) in self.aliases.iter().enumerate().filter(|(_, (alias, _))| alias == name) {
            if self.resolving.borrow().len() >= MAX_ALIAS_DEPTH {
                return None;
            }
            if !self.resolving.borrow().contains(&position) {
                self.resolving.borrow_mut().push(position);
                let meaning = self.sort(expression);
                self.resolving.borrow_mut().pop();
                // A constant with a name is often the first row of a recursion or a union.
                meanings.push(meaning.filter(|(_, origin)| *origin != Origin::Literal)?);
            }
        }

        // The first is a column if there is one, and a column allows the most comparisons.
        let first = meanings.first()?;
        meanings.iter().all(|(sort, _)| *sort == first.0).then(|| first.clone())
    }

    fn of_call(&self, name: &str, contents: &'a [Token<'a>]) -> Option<(Sort, Origin)> {
        let arguments = split(contents, ",");
        let time = |form: &str| Sort::Time(Some(form.to_owned()));
        let sort = match (name, arguments.len()) {
            ("cast", _) => {
                let target = split(contents, "AS").last()?.tokens.first()?.as_str();
                let sort = if is_among(target, "TEXT VARCHAR CHAR") { Sort::Text } else { Sort::Number(Scale::Other) };
                return Some((sort, Origin::Column)).filter(|_| !is_among(target, "BLOB"));
            }
            ("ago" | "epoch_ms", _) => Sort::Number(Scale::Milliseconds),
            ("unixepoch", _) => Sort::Number(Scale::Seconds),
            ("date", _) => time("0000-00-00"),
            ("datetime", _) => time("0000-00-00 00:00:00"),
            ("iso_time", 1) => time("0000-00-00T00:00:00.000Z"),
            ("time_bucket", 2) => time("0000-00-00T00:00:00Z"),
            // No literal has this form, because the offset changes with the season.
            ("iso_time" | "time_bucket", _) => time("0000-00-00T00:00:00±00:00"),
            ("json_extract", 2) => nested(arguments[1].tokens)?,
            _ if is_among(name, NUMBER_FUNCTIONS) => Sort::Number(Scale::Other),
            _ if is_among(name, TEXT_FUNCTIONS) => Sort::Text,
            _ if is_among(name, CHOOSING_FUNCTIONS) => self.sort(arguments[0].tokens)?.0,
            _ => return None,
        };
        Some((sort, Origin::Computed))
    }
}

fn nested(path: &[Token<'_>]) -> Option<Sort> {
    tokens::string(path).map(|path| Sort::Nested(path.to_owned()))
}

/// Splits `EXPRESSION NAME`, an alias without `AS`.
pub(crate) fn without_alias<'a>(tokens: &'a [Token<'a>]) -> Option<(&'a [Token<'a>], String)> {
    let (expression, last) = tokens.split_at_checked(tokens.len().checked_sub(1)?)?;
    let before = expression.last()?.as_str();
    let is_operator =
        is_among(before, ARITHMETIC) || is_among(before, ". || -> ->> OVER") || is_among(before, SEPARATORS);
    Some((expression, tokens::name(last).filter(|_| !is_operator)?))
}
