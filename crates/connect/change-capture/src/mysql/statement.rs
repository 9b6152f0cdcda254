//! Finds the kind and the tables of a statement in the binlog. [`super::ddl`] reads the columns.

use std::borrow::Cow;

use connect_api::{Bytes, Result, Text};

use super::binlog::Event;
use super::catalog::{Catalog, Name};
use super::input::{Input, bit, text};

/// The position of this flag's bit in the SQL mode.
const NO_BACKSLASH_ESCAPES: usize = 20;

/// The parts of a QUERY event.
pub(super) struct Query {
    pub thread: u32,
    /// How long the statement has run, in whole seconds.
    pub duration: u32,
    pub database: String,
    /// The collation whose character set `sql` has.
    pub collation: usize,
    /// Whether a backslash is an escape in strings.
    pub has_escapes: bool,
    pub sql: Bytes,
}

impl Query {
    /// Returns `None` if the event is truncated.
    pub(super) fn parse(event: &Event) -> Option<Query> {
        let mut input = Input(&event.body);
        // `le` reads a little-endian integer of the given number of bytes.
        let thread = input.le(4)?;
        let duration = input.le(4)?;
        let database_length = input.byte()?;
        let _error = input.le(2)?;
        let variables_length = input.le(2)?;
        // The event of LOAD DATA, which has the code 18, has a longer header.
        input.take(if event.code == 18 { 13 } else { 0 })?;
        let mut variables = Input(input.take(variables_length as usize)?);
        let mut has_escapes = true;
        // The flags, the SQL mode, the catalog and the auto-increment settings precede the character sets.
        let collation = loop {
            match variables.byte() {
                // Each status variable starts with its code: 0 for the flags, 3 for the auto-increment settings, 1 for
                // the SQL mode, 6 for the catalog, and 4 for the character sets, of which the client's comes first.
                Some(0 | 3) => variables.take(4)?,
                Some(1) => variables.take(8).inspect(|mode| has_escapes = !bit(mode, NO_BACKSLASH_ESCAPES))?,
                // The catalog is a string after a length of one byte.
                Some(6) => variables.prefixed(1)?,
                Some(4) => break variables.le(2)? as usize,
                // An unknown variable has an unknown length. The collation 0 stands for an unknown one.
                _ => break 0,
            };
        };
        let database = text(input.take(database_length.into())?);
        // The database's name ends with a zero byte.
        input.byte()?;
        // `tail` returns the rest of the event, and decompresses it if MariaDB has compressed it.
        Some(Query {
            thread: thread as u32,
            duration: duration as u32,
            database,
            collation,
            has_escapes,
            sql: event.tail(input)?,
        })
    }

    /// The statement's text and kind.
    pub(super) async fn decode(&self, catalog: &mut Catalog) -> Result<(Text, Statement)> {
        // UTF-8, the default, is assumed if the collation is unknown.
        let charset = if self.collation == 0 { Default::default() } else { catalog.charset(self.collation).await?.0 };
        let sql = charset.decode(&self.sql).unwrap_or_else(|| text(&self.sql).into());
        // The tokenizer always takes a backslash for an escape, so literal ones are doubled for it.
        let escaped = if self.has_escapes { sql.clone() } else { sql.replace('\\', r"\\").into() };
        Ok((sql, classify(&escaped, &self.database)))
    }
}

#[derive(Debug, PartialEq)]
pub(super) enum Statement {
    /// A change of rows in statement format, with its table if it clearly has only one.
    Change(Option<Name>),
    Truncate(Name),
    /// CREATE TEMPORARY TABLE, which is logged only in statement format.
    Temporary(Name),
    Ddl(Ddl),
    /// OPTIMIZE or REPAIR TABLE.
    Rebuild(Vec<Name>),
    /// Accounts, routines and other maintenance.
    Other,
}

/// What a DDL statement does. RENAME TABLE and the statements about indexes count as `Alter`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) enum Action {
    Create,
    #[default]
    Alter,
    Drop,
}

impl Action {
    /// The name in a schema change event.
    pub(super) fn name(self) -> &'static str {
        match self {
            Action::Create => "CREATE",
            Action::Alter => "ALTER",
            Action::Drop => "DROP",
        }
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Ddl {
    pub action: Action,
    /// The tables that it names. A database appears as a name whose table is empty.
    pub names: Vec<Name>,
    /// Whether it can remove, add or convert rows.
    pub changes_rows: bool,
    /// Whether it can add or drop a unique index. That is the key of a table without a primary one.
    pub changes_index: bool,
    /// Whether it is RENAME TABLE, or an ALTER TABLE that names a further table, as with RENAME TO.
    pub renames: bool,
    /// Whether it has the type BOOL or BOOLEAN. Such a column is captured as an integer, which gets a warning.
    pub has_boolean: bool,
}

/// The text, and the quote that it had.
pub(super) type Token<'a> = (Cow<'a, str>, Option<char>);

/// Takes the next word, punctuation character or quoted text from `sql`, after spaces and comments.
fn next_token<'a>(sql: &mut &'a str) -> Option<Token<'a>> {
    let after = |text: &'a str, end: &str| text.split_once(end).map_or("", |parts| parts.1);
    loop {
        let rest = sql.trim_ascii_start();
        // The content of a versioned comment is code.
        *sql = match rest.as_bytes() {
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => {
                after(rest, "!").trim_start_matches(char::is_numeric)
            }
            [b'/', b'*', ..] => after(&rest[2..], "*/"),
            // This is the end of a versioned comment.
            [b'*', b'/', ..] => &rest[2..],
            // `--` starts a comment only before a space or a control character.
            [b'#', ..] | [b'-', b'-', ..=b' ', ..] => after(rest, "\n"),
            _ => break *sql = rest,
        };
    }

    let mut letters = sql.chars();
    let first = letters.next()?;
    if !"`'\"".contains(first) {
        let ends_word =
            |character: char| character.is_ascii() && !character.is_ascii_alphanumeric() && !"_$".contains(character);
        // A punctuation character is a token of length 1.
        let (word, rest) = sql.split_at(sql.find(ends_word).unwrap_or(sql.len()).max(1));
        *sql = rest;
        return Some((word.into(), None));
    }

    let mut content = String::new();
    // The text ends at its quote, unless that is doubled. Backslashes are no escapes in an identifier.
    while let Some(letter) = letters.next().filter(|letter| *letter != first || letters.as_str().starts_with(first)) {
        content.push(match letter {
            '\\' if first != '`' => match letters.next()? {
                '0' => '\0',
                'n' => '\n',
                'r' => '\r',
                'Z' => '\x1a',
                other => other,
            },
            _ if letter == first => letters.next()?,
            _ => letter,
        });
    }
    *sql = letters.as_str();
    Some((content.into(), Some(first)))
}

pub(super) fn tokens(mut sql: &str) -> impl Iterator<Item = Token<'_>> + Clone {
    std::iter::from_fn(move || next_token(&mut sql))
}

/// Whether a token is one of the space-separated keywords.
pub(super) fn is((text, quote): &Token<'_>, words: &str) -> bool {
    quote.is_none() && words.split(' ').any(|word| word.eq_ignore_ascii_case(text))
}

struct Parser<'a> {
    rest: &'a str,
    /// The session's default database, for the names that have none.
    database: &'a str,
}

impl Parser<'_> {
    /// Consumes the next token if it is one of the space-separated `words`, and returns whether it was.
    fn eat(&mut self, words: &str) -> bool {
        let mut rest = self.rest;
        next_token(&mut rest).filter(|token| is(token, words)).inspect(|_| self.rest = rest).is_some()
    }

    fn skip(&mut self, words: &str) {
        while self.eat(words) {}
    }

    /// Moves past the next of these words.
    /// Returns false, at the end of the statement, if there is none. A word after a dot is a name, and does not count.
    fn seek(&mut self, words: &str) -> bool {
        let mut follows_dot = false;
        std::iter::from_fn(|| next_token(&mut self.rest))
            .any(|token| !std::mem::replace(&mut follows_dot, is(&token, ".")) && is(&token, words))
    }

    /// Whether the rest has one of these words, other than as a name after a dot. It consumes nothing.
    fn has(&self, words: &str) -> bool {
        self.has_pair(|previous, token| is(token, words) && !is(previous, "."))
    }

    /// Whether any two adjacent tokens of the rest pass `test`. An empty token precedes the first.
    fn has_pair(&self, test: impl Fn(&Token<'_>, &Token<'_>) -> bool) -> bool {
        let previous = std::iter::once(Token::default()).chain(tokens(self.rest));
        previous.zip(tokens(self.rest)).any(|pair| test(&pair.0, &pair.1))
    }

    /// Consumes the next token after any IF EXISTS or IF NOT EXISTS.
    fn word(&mut self) -> String {
        self.skip("IF NOT EXISTS");
        next_token(&mut self.rest).unwrap_or_default().0.into_owned()
    }

    fn name(&mut self) -> Name {
        let first = self.word();
        if self.eat(".") { Name::new(&first, &self.word()) } else { Name::new(self.database, &first) }
    }

    /// Classifies the statement by its first words.
    fn statement(&mut self) -> Statement {
        // MariaDB's `SET STATEMENT ... FOR` precedes another statement, which decides the kind.
        if self.eat("SET") && !(self.eat("STATEMENT") && self.seek("FOR")) {
            return Statement::Other;
        }
        // MariaDB's ANALYZE runs the statement that follows it, possibly after `FORMAT=JSON`.
        let is_analysis = self.eat("ANALYZE");
        match &*self.word().to_ascii_uppercase() {
            verb @ ("INSERT" | "REPLACE" | "UPDATE" | "DELETE" | "LOAD") => {
                if verb == "LOAD" {
                    self.seek("TABLE");
                }
                self.skip("LOW_PRIORITY HIGH_PRIORITY DELAYED QUICK IGNORE INTO FROM");
                let name = self.name();
                // An UPDATE or DELETE with anything else after its first table, such as an alias or a join, may change
                // several.
                let is_alone = tokens(self.rest).next().is_none_or(|token| is(&token, "SET WHERE ORDER LIMIT"));
                let is_single = !matches!(verb, "UPDATE" | "DELETE") || is_alone;
                Statement::Change(is_single.then_some(name))
            }
            // These are in the binlog only if they have changed rows, as through a stored function.
            "SELECT" | "DO" | "CALL" | "WITH" | "(" => Statement::Change(None),
            "FORMAT" if is_analysis => Statement::Change(None),
            "TRUNCATE" => {
                self.eat("TABLE");
                Statement::Truncate(self.name())
            }
            "OPTIMIZE" | "REPAIR" if self.seek("TABLE TABLES") => {
                let mut names = vec![self.name()];
                while self.eat(",") {
                    names.push(self.name());
                }
                Statement::Rebuild(names)
            }
            "CREATE" => self.ddl(Action::Create, false),
            "ALTER" => self.ddl(Action::Alter, false),
            "RENAME" => self.ddl(Action::Alter, true),
            "DROP" => self.ddl(Action::Drop, false),
            _ => Statement::Other,
        }
    }

    /// Whether this ALTER TABLE has a clause that is not known to be harmless.
    fn alters_rows(&self) -> bool {
        let all = Vec::from_iter(tokens(self.rest));
        let mut depth = 0;
        let ends_clause = |token: &Token<'_>| {
            depth += i32::from(is(token, "(")) - i32::from(is(token, ")"));
            depth == 0 && is(token, ",")
        };
        !all.split(ends_clause).all(is_harmless)
    }

    /// Reads the rest of CREATE, ALTER, DROP or RENAME. `renames` is true for RENAME TABLE. The result is `Other`
    /// unless the statement is about a table, an index or a database.
    ///
    /// A list of words, as in `eat("OR IGNORE")`, matches any one of them, and is not a phrase.
    fn ddl(&mut self, action: Action, renames: bool) -> Statement {
        self.eat("ONLINE");
        // CREATE OR REPLACE drops the old table, and ALTER IGNORE deletes the rows that violate a new unique key. A
        // rename changes which rows a name has. The binlog has no row events for any of these.
        let changes_rows = self.eat("OR IGNORE") || action == Action::Drop || renames;
        let mut ddl = Ddl { action, changes_rows, renames, ..Ddl::default() };
        // PRIMARY also counts in quotes, because DROP INDEX names the primary key that way.
        let has_primary = tokens(self.rest).any(|token| token.0.eq_ignore_ascii_case("PRIMARY"));
        let is_unique = self.has("UNIQUE");
        self.skip("REPLACE ONLINE UNIQUE FULLTEXT SPATIAL VECTOR");

        if self.eat("DATABASE SCHEMA") {
            // ALTER DATABASE without a name changes the session's default database.
            let name = if self.eat("DEFAULT CHARACTER CHARSET COLLATE") { self.database.into() } else { self.word() };
            ddl.names.push(Name::new(&name, ""));
        } else if self.eat("INDEX") && self.seek("ON") {
            // CREATE INDEX and DROP INDEX count as an ALTER of their table. A change of the primary key counts as one
            // of the rows, because they get other keys. DROP INDEX does not say whether the index is unique, so any
            // may be.
            let names = vec![self.name()];
            let changes_index = action == Action::Drop || is_unique;
            ddl = Ddl { action: Action::Alter, names, changes_rows: has_primary, changes_index, ..Ddl::default() };
        } else if action == Action::Create && self.eat("TEMPORARY") && self.eat("TABLE") {
            return Statement::Temporary(self.name());
        } else if self.eat("TABLE TABLES") {
            ddl.names.push(self.name());
            // A table that is created from a query gets its rows from this statement, and not from row events.
            if action == Action::Create
                && (self.has("SELECT TABLE") || self.has_pair(|token, next| is(token, "VALUES") && is(next, "( ROW")))
            {
                return Statement::Change(ddl.names.pop());
            }

            ddl.has_boolean = self.has("BOOL BOOLEAN");
            ddl.changes_rows |= action == Action::Alter && self.alters_rows();
            let drops_index = self.has_pair(|verb, object| is(verb, "DROP") && is(object, "INDEX KEY CONSTRAINT"));
            ddl.changes_index = action == Action::Alter && (is_unique || drops_index);
            // DROP and RENAME TABLE list further tables. In ALTER TABLE, one follows RENAME, or TABLE as in EXCHANGE
            // PARTITION. Renaming a column or an index names no table.
            let is_list = action == Action::Drop || renames;
            while self.seek(if is_list { ", TO" } else { "RENAME TABLE" }) {
                if !self.eat("COLUMN INDEX KEY") {
                    self.skip("TO AS");
                    ddl.names.push(self.name());
                    // A further table is dropped, renamed, or exchanges its rows with a partition. RENAME TABLE has the
                    // action `Alter` too, so only DROP leaves `renames` false.
                    ddl.changes_rows = true;
                    ddl.renames = action == Action::Alter;
                }
            }
        } else {
            return Statement::Other;
        }
        Statement::Ddl(ddl)
    }
}

/// The first words of the clauses and table options that change no row.
const HARMLESS: &str = "ALTER ALGORITHM LOCK FORCE ENABLE DISABLE ORDER WITH WITHOUT ANALYZE CHECK OPTIMIZE REBUILD COALESCE \
    PARTITION REMOVE ENGINE AUTO_INCREMENT COMMENT DEFAULT CHARACTER CHARSET COLLATE ROW_FORMAT KEY_BLOCK_SIZE COMPRESSION \
    ENCRYPTION TABLESPACE STATS_PERSISTENT STATS_AUTO_RECALC STATS_SAMPLE_PAGES MAX_ROWS MIN_ROWS AVG_ROW_LENGTH PACK_KEYS \
    CHECKSUM DELAY_KEY_WRITE AUTOEXTEND_SIZE PAGE_CHECKSUM PAGE_COMPRESSED TRANSACTIONAL";

/// Whether a clause of ALTER TABLE is known to keep the existing rows and their primary key.
fn is_harmless(clause: &[Token<'_>]) -> bool {
    // A single word is FORCE, or continues a list of names.
    let [verb, object, ..] = clause else { return true };
    let has = |words| clause.iter().any(|token| is(token, words));
    // The names of indexes and engines can have quotes.
    let names = |words| clause.iter().any(|token| is(&(token.0.clone(), None), words));
    match &*verb.0.to_ascii_uppercase() {
        // MariaDB's `WAIT n` or NOWAIT precedes the first clause, so the words after it decide.
        "WAIT" | "NOWAIT" => {
            let start =
                clause.iter().position(|token| !is(token, "WAIT NOWAIT .") && !token.0.starts_with(char::is_numeric));
            start.is_none_or(|start| start > 0 && is_harmless(&clause[start..]))
        }
        "ADD" | "DROP" | "RENAME" if is(object, "INDEX KEY UNIQUE FULLTEXT SPATIAL FOREIGN CHECK CONSTRAINT") => {
            !names("PRIMARY")
        }
        "ADD" if is(object, "PARTITION") => true,
        // A new column is harmless if it is null. Without explicit_defaults_for_timestamp, a TIMESTAMP is NOT NULL.
        "ADD" => {
            // Generated, auto-increment and versioning columns get values. So does a column with NOT NULL, or with a
            // DEFAULT other than NULL, which the pairs of words find.
            !has("PRIMARY AS AUTO_INCREMENT SERIAL VERSIONING")
                && (!has("TIMESTAMP") || has("NULL"))
                && !clause.windows(2).any(|pair| is(&pair[0], if is(&pair[1], "NULL") { "NOT" } else { "DEFAULT" }))
        }
        // With `VALUES IN`, the partitions are lists of values, and the server drops the rows that no new list has.
        "REORGANIZE" => !has("IN"),
        // UNION chooses the tables of a MERGE table. Only the listed engines are known to keep the rows.
        _ => is(verb, HARMLESS) && !has("UNION") && (!has("ENGINE") || names("InnoDB MyISAM Aria RocksDB")),
    }
}

/// The columns whose default this ALTER TABLE sets or drops.
pub(super) fn altered_defaults(sql: &str) -> Vec<String> {
    let all = Vec::from_iter(tokens(sql));
    let clauses = all.windows(3).filter(|words| is(&words[1], "SET DROP") && is(&words[2], "DEFAULT"));
    // The name precedes SET DEFAULT or DROP DEFAULT.
    clauses.map(|clause| clause[0].0.to_lowercase()).collect()
}

/// Whether a foreign key in this DDL changes rows by itself.
pub(super) fn has_cascade(ddl: &str) -> bool {
    Parser { rest: ddl, database: "" }.has_pair(|event, action| is(event, "DELETE UPDATE") && is(action, "CASCADE SET"))
}

/// `database` is the session's default.
pub(super) fn classify(sql: &str, database: &str) -> Statement {
    Parser { rest: sql, database }.statement()
}
