//! Derives a table's [`Shape`] from CREATE TABLE and ALTER TABLE. The server has accepted these statements, so this
//! checks no syntax. It returns `None` if the result is uncertain, and the shape must then come from the catalog.
//!
//! A shape is what a table's rows need besides their types: the names of the columns, the key, the character sets, and
//! the labels, which are the members of an ENUM or SET. The catalog is the server's `information_schema`.

use std::collections::BTreeSet;

use super::catalog::{Name, SqlType};
use super::shape::{Shape, ShapeColumn, charset_of};
use super::statement::{Token, is, tokens};

/// The reserved words that begin an index or a constraint.
const CONSTRAINTS: &str = "CONSTRAINT PRIMARY UNIQUE KEY INDEX FULLTEXT SPATIAL FOREIGN CHECK";

/// A statement from its verb on, without the partitioning at its end.
pub(super) struct Parsed<'a> {
    tokens: Vec<Token<'a>>,
    /// The tokens do not keep all escapes, and the SQL mode can turn them off.
    has_backslash: bool,
    is_mariadb: bool,
}

/// The rest of a clause. Each token is a pair of its text and the quote character that it had, if any.
#[derive(Clone, Copy)]
struct Words<'a>(&'a [Token<'a>]);

impl<'a> Words<'a> {
    /// Whether the next token is one of `words`. Here and in the other methods, these are alternative keywords with
    /// spaces between them. A quoted token is never a keyword.
    fn peek(&self, words: &str) -> bool {
        self.0.first().is_some_and(|token| is(token, words))
    }

    fn eat(&mut self, words: &str) -> bool {
        self.peek(words) && self.0.split_off_first().is_some()
    }

    fn next(&mut self) -> Option<&'a str> {
        self.0.split_off_first().map(|token| &*token.0)
    }

    /// Passes IF EXISTS or IF NOT EXISTS, and returns whether it was there.
    fn condition(&mut self) -> bool {
        // `|` does not short-circuit, so EXISTS is also consumed after NOT.
        self.eat("IF") && (self.eat("NOT") | self.eat("EXISTS"))
    }

    fn name(&mut self, database: &str) -> Option<Name> {
        let first = self.next()?;
        Some(if self.eat(".") { Name::new(first, self.next()?) } else { Name::new(database, first) })
    }

    /// The content of the parentheses that follow.
    fn group(&mut self) -> Option<Words<'a>> {
        // The group ends before the next token outside of parentheses.
        let length = self.peek("(").then(|| self.outer().nth(1).map_or(self.0.len(), |(index, _)| index))?;
        let group = self.0.split_off(..length)?;
        Some(Words(group.get(1..length - 1)?))
    }

    /// The tokens outside of parentheses with their positions. An opening parenthesis stands for its group.
    fn outer(self) -> impl Iterator<Item = (usize, &'a Token<'a>)> {
        let mut depth = 0;
        self.0.iter().enumerate().filter(move |(_, token)| {
            let is_outer = depth == 0;
            depth += i32::from(is(token, "(")) - i32::from(is(token, ")"));
            is_outer
        })
    }

    /// The tokens after the first of these words outside of parentheses.
    fn after(self, words: &str) -> Option<Words<'a>> {
        self.outer().find(|(_, token)| is(token, words)).map(|(index, _)| Words(&self.0[index + 1..]))
    }

    fn has(self, words: &str) -> bool {
        self.after(words).is_some()
    }

    /// Splits at the commas outside of parentheses.
    fn split(self) -> Vec<Words<'a>> {
        let ends = self.outer().filter(|(_, token)| is(token, ",")).map(|(index, _)| index).chain([self.0.len()]);
        let mut start = 0;
        ends.map(|end| Words(&self.0[std::mem::replace(&mut start, end + 1)..end])).collect()
    }

    /// The character set that options or attributes name. DEFAULT gives an empty one.
    fn charset(self) -> Option<String> {
        let value = |mut rest: Words<'a>| {
            rest.eat("=");
            rest.next().map(|name| if name.eq_ignore_ascii_case("DEFAULT") { String::new() } else { charset_of(name) })
        };
        // `CHARACTER SET` takes precedence over `CHARSET`, and both over the character set of a collation.
        let long = self.after("CHARACTER CHAR").and_then(|mut rest| rest.eat("SET").then_some(rest));
        // MariaDB's UCA collations apply to several character sets.
        let of_collation = || self.after("COLLATE").and_then(value).filter(|name| !name.starts_with("uca"));
        long.or(self.after("CHARSET")).and_then(value).or_else(of_collation)
    }

    /// Whether the clause defines an index, a constraint or a period. PERIOD and VECTOR can also be the names of
    /// columns.
    fn is_constraint(self) -> bool {
        let second = Words(self.0.get(1..).unwrap_or_default());
        self.peek(CONSTRAINTS)
            || (self.peek("PERIOD") && second.peek("FOR"))
            || (self.peek("VECTOR") && second.peek("KEY INDEX ("))
    }
}

/// Where an added or changed column goes.
enum Placement<'a> {
    Unchanged,
    First,
    After(&'a str),
}

/// Adds an index or a constraint to `shape`. `None` if the primary key becomes uncertain.
fn add_constraint(shape: &mut Shape, clause: Words<'_>) -> Option<()> {
    // These constraints create no unique key.
    if clause.has("FOREIGN CHECK") || clause.peek("PERIOD") {
        return Some(());
    }
    let start = clause.outer().find(|(_, token)| is(token, "("))?.0;
    let parts = Words(&clause.0[start..]).group()?.split();
    // A part in its own parentheses is an expression.
    shape.has_expression |= parts.iter().any(|part| part.peek("("));
    shape.has_unique |= clause.has("UNIQUE");
    if clause.has("PRIMARY") {
        // The key of a period has further columns. IF NOT EXISTS may have no effect.
        if clause.has("IF") || parts.iter().any(|part| part.has("WITHOUT")) {
            return None;
        }
        shape.key = parts.into_iter().map(|mut part| part.next().map(str::to_owned)).collect::<Option<_>>()?;
        shape.has_primary = true;
    }
    Some(())
}

impl<'a> Parsed<'a> {
    /// Splits a statement into tokens. It drops whatever precedes the verb.
    pub(super) fn new(sql: &'a str, is_mariadb: bool) -> Parsed<'a> {
        let all = tokens(sql).skip_while(|token| !is(token, "CREATE ALTER RENAME DROP"));
        let mut tokens = Vec::from_iter(all.filter(|token| !is(token, ";")));
        let is_partitioning = |tokens: &[Token<'_>]| {
            (is(&tokens[0], "PARTITION") && is(&tokens[1], "BY"))
                || (is(&tokens[0], "REMOVE") && is(&tokens[1], "PARTITIONING"))
        };
        tokens.truncate(tokens.windows(2).position(is_partitioning).unwrap_or(tokens.len()));
        Parsed { tokens, has_backslash: sql.contains('\\'), is_mariadb }
    }

    pub(super) fn starts_with(&self, verb: &str) -> bool {
        Words(&self.tokens).peek(verb)
    }

    /// Whether it has IF NOT EXISTS or IF EXISTS before the name. The binlog has it also if it had no effect.
    pub(super) fn is_conditional(&self) -> bool {
        Words(&self.tokens).after("TABLE DATABASE SCHEMA").is_some_and(|rest| rest.peek("IF"))
    }

    /// Whether ALTER TABLE gives the table another name.
    pub(super) fn renames_table(&self) -> bool {
        let renames = |mut clause: Words<'_>| clause.eat("RENAME") && !clause.peek("COLUMN INDEX KEY");
        self.body().is_some_and(|body| body.split().into_iter().any(renames))
    }

    /// The old name of each column that ALTER TABLE changes, with its new name unless it is dropped.
    ///
    /// The binlog also has a clause with IF EXISTS that had no effect. A needless drop does no harm.
    /// A conditional rename counts only if `exists` confirms the old name.
    pub(super) fn column_changes(&self, exists: impl Fn(&str) -> bool) -> Vec<(String, Option<String>)> {
        let change = |mut clause: Words<'_>| {
            let verb = clause.peek("DROP MODIFY CHANGE RENAME").then(|| clause.next())??.to_ascii_uppercase();
            let has_column = clause.eat("COLUMN");
            // Without the word COLUMN, RENAME concerns the table or an index, and DROP may concern a constraint or a
            // partition.
            let is_other = verb == "RENAME" || clause.is_constraint() || clause.peek("PARTITION");
            if is_other && !has_column {
                return None;
            }
            let is_conditional = clause.condition();

            let old = clause.next().filter(|old| !is_conditional || verb == "DROP" || exists(old))?;
            let new = match &*verb {
                "DROP" => None,
                "MODIFY" => Some(old),
                "RENAME" => Some(clause.after("TO")?.next()?),
                // CHANGE has the new name right after the old one.
                _ => Some(clause.next()?),
            };
            Some((old.to_owned(), new.map(str::to_owned)))
        };
        let clauses = self.body().filter(|_| self.starts_with("ALTER")).map(Words::split);
        clauses.into_iter().flatten().filter_map(change).collect()
    }

    /// The old and new names of the columns that ALTER TABLE renames, and the names that it drops and adds again.
    pub(super) fn moved_names(&self) -> BTreeSet<String> {
        let clauses = self.body().map(Words::split).unwrap_or_default();
        // The spelling of `name` in an ADD clause, if one mentions it.
        let added = |name: &str| {
            let mut tokens = clauses.iter().filter(|clause| clause.peek("ADD")).flat_map(|clause| clause.0);
            tokens.find(|token| token.0.to_lowercase() == name.to_lowercase()).map(|token| token.0.to_string())
        };

        let mut moved = BTreeSet::new();
        // A conditional clause is assumed to have had an effect. A change of case alone moves no name.
        for (old, new) in self.column_changes(|_| true) {
            let new =
                new.map_or_else(|| added(&old), |new| Some(new).filter(|new| new.to_lowercase() != old.to_lowercase()));
            moved.extend(new.map(|new| [old, new]).into_iter().flatten());
        }
        moved
    }

    /// Whether ALTER TABLE only gives columns names that none of them had before.
    pub(super) fn only_renames_columns(&self) -> bool {
        let clauses = self.body().filter(|_| self.starts_with("ALTER")).map(Words::split).unwrap_or_default();
        let renames = |mut clause: Words<'_>| clause.eat("RENAME") && clause.peek("COLUMN");
        // Each rename moves two names, unless a name occurs twice.
        !clauses.is_empty()
            && clauses.iter().all(|clause| renames(*clause))
            && self.moved_names().len() == 2 * clauses.len()
    }

    /// The character set of CREATE DATABASE or ALTER DATABASE.
    pub(super) fn charset(&self) -> Option<String> {
        Words(&self.tokens).charset()
    }

    /// What follows the table's name.
    fn body(&self) -> Option<Words<'_>> {
        let mut rest = Words(&self.tokens).after("TABLE")?;
        rest.condition();
        // The name is only skipped, so its database does not matter.
        rest.name("")?;
        // MariaDB allows NOWAIT or WAIT with a number here.
        if !rest.eat("NOWAIT") && rest.eat("WAIT") {
            rest.next();
        }
        Some(rest)
    }

    /// The original of CREATE TABLE … LIKE.
    pub(super) fn like(&self, database: &str) -> Option<Name> {
        let mut body = self.body()?;
        body.eat("(");
        body.eat("LIKE").then(|| body.name(database))?
    }

    /// The shape after CREATE TABLE. `charset` is the database's default.
    pub(super) fn create(&self, charset: &str) -> Option<Shape> {
        let mut options = self.body()?;
        let clauses = options.group()?.split();
        let mut shape = Shape { charset: options.charset().unwrap_or_else(|| charset.to_owned()), ..Shape::default() };
        for clause in clauses {
            if clause.is_constraint() {
                add_constraint(&mut shape, clause)?;
            } else {
                let column = self.column(&mut shape, clause)?.0;
                shape.columns.push(column);
            }
        }
        finish(shape)
    }

    /// The shape after ALTER TABLE, CREATE INDEX or DROP INDEX. Clauses that cannot change a shape, such as `ENGINE` or
    /// `ALTER COLUMN`, are ignored.
    pub(super) fn alter(&self, old: &Shape) -> Option<Shape> {
        let all = Words(&self.tokens);
        let mut shape = old.clone();
        // CREATE INDEX or DROP INDEX. After a drop of the primary key, only the catalog shows the new key.
        if !self.starts_with("ALTER") {
            let drops_key =
                self.starts_with("DROP") && all.0.iter().any(|token| token.0.eq_ignore_ascii_case("PRIMARY"));
            if self.starts_with("CREATE") {
                add_constraint(&mut shape, all)?;
            }
            return finish(shape).filter(|_| !drops_key);
        }

        let clauses = self.body()?.split();
        // A table option or CONVERT TO can name a new default character set. It applies to all columns that the
        // statement defines, wherever it stands, so it is read first.
        for clause in clauses.iter().filter(|clause| !clause.peek("ADD MODIFY CHANGE DROP RENAME ALTER")) {
            shape.charset = clause.charset().unwrap_or(shape.charset);
        }

        // Clauses name the columns as they were before the statement. Only `AFTER column` uses the new names.
        // `kept` has the old columns at their old positions, with `None` for a dropped one. `placed` has the new and
        // the moved columns, which are inserted afterwards. `converts` is set by CONVERT TO CHARACTER SET.
        let mut kept = Vec::from_iter(old.columns.iter().cloned().map(Some));
        let mut placed = Vec::new();
        let mut keeps_key = old.has_primary;
        let mut converts = false;
        // The key is cleared, so that `has_primary` shows afterwards whether a clause has defined a new one.
        // `keeps_key` stays true unless a clause drops the old one.
        shape.key = Vec::new();
        shape.has_primary = false;

        for mut clause in clauses {
            if clause.eat("ADD") {
                if !clause.eat("COLUMN") && clause.peek("PARTITION") {
                    continue;
                }
                let is_conditional = clause.condition();
                // ADD takes one item, or a list in parentheses.
                for item in clause.group().map_or_else(|| vec![clause], Words::split) {
                    if item.is_constraint() {
                        add_constraint(&mut shape, item)?;
                    } else if let Some(index) = old.position(&item.0.first()?.0).filter(|_| is_conditional) {
                        // IF NOT EXISTS has no effect on an existing column. The result is uncertain if this statement
                        // has dropped it.
                        kept[index].as_ref()?;
                    } else {
                        placed.push(self.column(&mut shape, item)?);
                    }
                }
            } else if clause.peek("DROP MODIFY CHANGE RENAME") {
                let verb = clause.next()?.to_ascii_uppercase();
                let has_column = clause.eat("COLUMN");
                if verb == "DROP" && !has_column && (clause.is_constraint() || clause.peek("PARTITION")) {
                    // Both DROP PRIMARY KEY and a DROP INDEX with the quoted name `PRIMARY` drop the primary key.
                    keeps_key &= !clause.0.iter().any(|token| token.0.eq_ignore_ascii_case("PRIMARY"));
                    continue;
                } else if verb == "RENAME" && !has_column {
                    // This renames the table or an index.
                    continue;
                }
                let is_conditional = clause.condition();
                let Some(index) = old.position(&clause.0.first()?.0) else {
                    // An unknown column is expected only with IF EXISTS.
                    is_conditional.then_some(())?;
                    continue;
                };
                // Skip the old name. MODIFY has only one name, which starts the new definition.
                if verb != "MODIFY" {
                    clause.next();
                }
                match &*verb {
                    "DROP" => kept[index] = None,
                    "RENAME" => kept[index].as_mut()?.name = clause.after("TO")?.next()?.to_owned(),
                    _ => {
                        let (column, placement) = self.column(&mut shape, clause)?;
                        *kept[index].as_mut()? = column.clone();
                        if !matches!(placement, Placement::Unchanged) {
                            placed.push((column, placement));
                        }
                    }
                }
            } else if clause.eat("CONVERT") {
                // Any other CONVERT, such as that of a partition, makes the result uncertain.
                converts = clause.eat("TO").then_some(true)?;
            }
        }

        // The old primary key continues under the new names of its columns.
        if keeps_key && !shape.has_primary {
            shape.key =
                old.key.iter().filter_map(|name| Some(kept[old.position(name)?].as_ref()?.name.clone())).collect();
            // A key column that is dropped and added again stays in the key on some servers, so the result is
            // uncertain.
            shape.has_primary = (shape.key.len() == old.key.len()).then_some(true)?;
        }

        shape.columns = kept.into_iter().flatten().collect();
        for (column, placement) in placed {
            if let Some(index) = shape.position(&column.name) {
                // Only a moved column should be there already. Without a new position, the result is uncertain.
                (!matches!(placement, Placement::Unchanged)).then(|| shape.columns.remove(index))?;
            }
            let index = match placement {
                Placement::Unchanged => shape.columns.len(),
                Placement::First => 0,
                Placement::After(other) => shape.position(other)? + 1,
            };
            shape.columns.insert(index, column);
        }

        // CONVERT TO gives the table's new character set to every text column.
        for column in
            shape.columns.iter_mut().filter(|column| converts && column.has_text() && column.charset != "binary")
        {
            // The server keeps the bytes of labels that it does not convert, so only ASCII labels are certain.
            column.labels.iter().all(|label| label.is_ascii()).then(|| column.charset.clone_from(&shape.charset))?;
        }
        finish(shape)
    }

    /// Reads a column's definition, and adds its keys to `shape`.
    fn column<'b>(&self, shape: &mut Shape, mut clause: Words<'b>) -> Option<(ShapeColumn, Placement<'b>)> {
        let mut column = ShapeColumn { name: clause.next()?.to_owned(), ..ShapeColumn::default() };
        let given = clause.next()?.to_ascii_lowercase();
        // Map each synonym to a type that the catalog uses.
        column.kind = match &*given {
            "bool" | "boolean" | "int1" => "tinyint",
            "int2" => "smallint",
            "int3" | "middleint" => "mediumint",
            "integer" | "int4" => "int",
            "int8" | "serial" => "bigint",
            "dec" | "numeric" | "fixed" => "decimal",
            "real" | "float4" | "float8" => "double",
            "character" | "nchar" | "nvarchar" => "varchar",
            "json" if self.is_mariadb => "longtext",
            other => other,
        }
        .to_owned();

        // `sql` parses `kind`. An unknown type makes the result uncertain.
        let sql = column.sql()?;
        if matches!(sql, SqlType::Enum | SqlType::Set) {
            let label = |words: Words<'_>| match words.0 {
                // A label is uncertain if it may have had an escape, or a character that became `?`. The server removes
                // trailing spaces.
                [(text, Some(_))] if !self.has_backslash && !text.contains('?') => {
                    Some(text.trim_end_matches(' ').to_owned())
                }
                _ => None,
            };
            column.labels = clause.group()?.split().into_iter().map(label).collect::<Option<_>>()?;
        }

        let placement = match clause.0 {
            [.., after, other] if is(after, "AFTER") => Placement::After(&other.0),
            [.., first] if is(first, "FIRST") => Placement::First,
            _ => Placement::Unchanged,
        };
        // The column after AFTER must not be taken for an attribute.
        let attributes =
            Words(&clause.0[..clause.0.len() - if matches!(placement, Placement::After(_)) { 2 } else { 0 }]);
        // SERIAL implies a unique key, and as a type also UNSIGNED.
        let is_serial = given == "serial" || attributes.has("SERIAL");
        column.is_unsigned =
            matches!(sql, SqlType::Integer { .. }) && (given == "serial" || attributes.has("UNSIGNED ZEROFILL"));

        column.charset = match (&*given, attributes.charset()) {
            _ if column.has_bytes() => "binary".to_owned(),
            _ if !column.has_text() => String::new(),
            (_, Some(charset)) => charset,
            // These attributes are shorthands for character sets, which only the catalog resolves.
            _ if attributes.has("ASCII UNICODE BYTE") => return None,
            ("nchar" | "nvarchar", _) => "utf8mb3".to_owned(),
            ("json", _) => "utf8mb4".to_owned(),
            _ => shape.charset.clone(),
        };
        shape.has_unique |= is_serial || attributes.has("UNIQUE");
        // In a column's definition, KEY alone means PRIMARY KEY.
        if attributes.has("PRIMARY") || (attributes.has("KEY") && !attributes.has("UNIQUE")) {
            shape.key = vec![column.name.clone()];
            shape.has_primary = true;
        }
        Some((column, placement))
    }
}

/// Returns the shape if it is certain: it has columns, including those of its key, and a primary key or no unique key.
/// Without a primary key, the server chooses among the unique keys by rules that only the catalog shows.
fn finish(shape: Shape) -> Option<Shape> {
    let has_key = shape.key.iter().all(|name| shape.position(name).is_some());
    (has_key && !shape.columns.is_empty() && (shape.has_primary || !shape.has_unique)).then_some(shape)
}
