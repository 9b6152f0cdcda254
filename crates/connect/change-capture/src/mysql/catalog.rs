//! The current definitions of tables, from `information_schema`.

use std::collections::HashMap;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;

use connect_api::{Error, Result};
use types::SharedSort;

use super::charset::Charset;
use super::server::Server;
use super::statement::tokens;
use super::wire::{Wire, code, identifier, if_available, literal};
use crate::debezium::topics::Topics;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Name {
    pub database: String,
    pub table: String,
}

impl Name {
    pub(super) fn new(database: &str, table: &str) -> Name {
        Name { database: database.to_owned(), table: table.to_owned() }
    }

    pub(super) fn sql(&self) -> String {
        format!("{}.{}", identifier(&self.database), identifier(&self.table))
    }

    pub(super) fn condition(&self) -> String {
        format!("table_schema = {} AND table_name = {}", literal(&self.database), literal(&self.table))
    }
}

impl Display for Name {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.database, self.table)
    }
}

/// A column's type. An integer's `width` is in bytes, and the number of a time type is its digits after the point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SqlType {
    Integer {
        width: usize,
        is_unsigned: bool,
    },
    Float,
    Double,
    Decimal {
        precision: usize,
        scale: usize,
    },
    Bit(usize),
    Year,
    Date,
    Time(usize),
    DateTime(usize),
    Timestamp(usize),
    Text,
    #[default]
    Binary,
    Enum,
    Set,
    Json,
    Point,
    Geometry,
    Vector,
    Uuid,
    Inet,
}

#[derive(Clone, Default)]
pub(super) struct Column {
    pub name: String,
    pub sql: SqlType,
    pub is_optional: bool,
    pub charset: Charset,
    /// The length of a CHAR, VARCHAR or their binary forms.
    pub length: Option<usize>,
    /// The values of an ENUM or a SET.
    pub labels: Vec<String>,
    /// The type according to the binlog's table map event, where `declared` is missing or may be newer.
    pub logged: Option<String>,
    /// The type as DDL has it. The binlog lacks this field and the following ones.
    pub declared: String,
    pub collation: String,
    pub default: Option<String>,
    pub is_auto_increment: bool,
    /// Whether the first index on the column has only a prefix of it.
    pub has_prefix_index: bool,
}

#[derive(Clone, Default)]
pub(super) struct Definition {
    pub name: Name,
    pub columns: Vec<Column>,
    /// The positions of the primary key's columns, or else of a unique NOT NULL key's.
    pub key: Vec<usize>,
    pub estimated_rows: i64,
    /// When the table was created or rebuilt, in seconds.
    pub created: i64,
    pub is_transactional: bool,
    pub is_sequence: bool,
    pub collation: String,
    pub ddl: String,
}

pub(super) struct Catalog {
    pub wire: Wire,
    server: Arc<Server>,
    /// The name and the width of each collation's character set.
    collations: HashMap<usize, (String, usize)>,
    charsets: HashMap<String, Charset>,
}

impl Catalog {
    /// Connects, and loads the character set of each collation id, by which the binlog names a column's encoding.
    pub(super) async fn connect(server: &Arc<Server>) -> Result<Catalog> {
        let mut wire = server.connect().await?;
        let mut collations = HashMap::new();
        // MariaDB has some ids only in the second table.
        for table in ["collations", "collation_character_set_applicability"] {
            let sql = format!(
                "SELECT id, character_set_name, maxlen
                FROM information_schema.{table} JOIN information_schema.character_sets USING (character_set_name)"
            );
            // `if_available` gives `None` if this server lacks the table or its `id` column.
            for [id, name, width] in if_available(wire.rows(&sql).await)?.unwrap_or_default() {
                collations.extend(id.parse::<usize>().ok().map(|id| (id, (name, width.parse().unwrap_or(1)))));
            }
        }
        Ok(Catalog { wire, server: server.clone(), collations, charsets: HashMap::new() })
    }

    /// The character set of a collation, and the length of its longest code.
    pub(super) async fn charset(&mut self, collation: usize) -> Result<(Charset, usize)> {
        let unknown = || Error::fatal(format!("the binlog has the collation {collation}, which the server lacks"));
        let (name, width) = self.collations.get(&collation).ok_or_else(unknown)?;
        if !self.charsets.contains_key(name) {
            self.charsets.insert(name.clone(), Charset::load(&mut self.wire, name, *width).await?);
        }
        Ok((self.charsets[name].clone(), (*width).max(1)))
    }

    /// Any collation of a character set.
    pub(super) fn collation_of(&self, charset: &str) -> Option<usize> {
        self.collations.iter().find(|(_, known)| super::shape::charset_of(&known.0) == charset).map(|(id, _)| *id)
    }

    /// The captured databases, with their default character sets.
    pub(super) async fn databases(&mut self) -> Result<Vec<(Name, String)>> {
        let mut found = Vec::new();
        for [database, charset] in
            self.wire.rows("SELECT schema_name, default_character_set_name FROM information_schema.schemata").await?
        {
            // A name with an empty table stands for a database.
            let name = Name::new(&database, "");
            if self.server.settings.captures_database(&name)? {
                found.push((name, charset));
            }
        }
        Ok(found)
    }

    /// The captured tables, in the order of their names.
    /// It fails if one is system-versioned, or if two would share a topic.
    pub(super) async fn tables(&mut self) -> Result<Vec<Name>> {
        let sql = "SELECT table_schema, table_name, table_type FROM information_schema.tables
            WHERE table_schema NOT IN ('information_schema', 'performance_schema', 'sys', 'mysql')
            AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')";
        let mut names = Vec::new();
        let mut topics = Topics::default();
        let settings = &self.server.settings;
        for [database, table, kind] in self.wire.rows(sql).await? {
            let name = Name { database, table };
            if settings.captures(&name)? {
                check_kind(&name, &kind)?;
                // This fails if another table has the same topic. `None` stands for the OID, which only PostgreSQL's
                // tables have.
                topics.add(None, &name.database, &name.table, &settings.config)?;
                names.push(name);
            }
        }
        names.sort_by_cached_key(Name::to_string);
        Ok(names)
    }

    /// Whether a statement on this table can change others, as far as the user's privileges show.
    pub(super) async fn is_view_or_has_trigger(&mut self, name: &Name) -> Result<bool> {
        let views = name.condition();
        let database = literal(&name.database);
        let table = literal(&name.table);
        let sql = format!(
            "SELECT 1 FROM information_schema.views WHERE {views} UNION SELECT 1 FROM information_schema.triggers
            WHERE event_object_schema = {database} AND event_object_table = {table}"
        );
        Ok(!self.wire.query(&sql).await?.is_empty())
    }

    /// Waits until the DDL that has given a table this name is committed. The binlog has that statement a moment earlier,
    /// and the list of tables does not wait for its lock.
    pub(super) async fn wait_for_ddl(&mut self, name: &Name) -> Result<()> {
        let shown = self.wire.row::<2>(&format!("SHOW CREATE TABLE {}", name.sql())).await;
        if_available(shown).map(drop)
    }

    /// Reads a table's current definition. Returns `None` if the table does not exist, or if the user may not read all
    /// of it. Fails for a system-versioned table, and for a column type that is not supported.
    pub(super) async fn describe(&mut self, name: &Name) -> Result<Option<Definition>> {
        let condition = name.condition();
        let show = format!("SHOW CREATE TABLE {}", name.sql());
        let shown = self.wire.row(&show).await;
        // The errors 1044 and 1142 deny access to the database and to the table. The report names the missing GRANT.
        // `if_available` then turns these errors into `None`, as it does for a missing table.
        if shown.as_ref().is_err_and(|error| matches!(code(error), Some(1044 | 1142))) {
            super::coverage::report_unreadable(&self.server.settings, name)?;
        }
        let Some([_, ddl]) = if_available(shown)? else { return Ok(None) };

        let sql = format!(
            "SELECT table_type, engine, table_rows, table_collation, UNIX_TIMESTAMP(create_time)
            FROM information_schema.tables WHERE {condition}"
        );
        let [kind, engine, rows, collation, created] = self.wire.row(&sql).await?;
        check_kind(name, &kind)?;

        // `rows` returns a NULL as an empty string, so the query also selects whether the default is NULL.
        let sql = format!(
            "SELECT column_name, column_type, is_nullable, character_set_name, collation_name, column_default,
                column_default IS NULL, column_key, extra
            FROM information_schema.columns WHERE {condition} ORDER BY ordinal_position"
        );
        let mut columns = Vec::new();
        let mut key = Vec::new();
        for [column, declared, nullable, charset, collation, default, has_no_default, role, extra] in
            self.wire.rows(&sql).await?
        {
            let unknown = || {
                Error::fatal(format!("the type {declared} of {name} is not supported; change it, or exclude the table"))
            };
            let (sql, length) = parse_type(&declared).ok_or_else(unknown)?;
            // Any collation of the column's character set serves to load that set. A column that is not text has no
            // character set, and gets UTF-8 as a placeholder.
            let id = self.collations.iter().find(|(_, known)| known.0 == charset).map(|(id, _)| *id);
            // Without a primary key, the server also shows a unique NOT NULL key as `PRI`.
            if role == "PRI" {
                key.push(columns.len());
            }
            // The labels of an ENUM or a SET are the quoted tokens of its type.
            columns.push(Column {
                charset: if let Some(id) = id { self.charset(id).await?.0 } else { Charset::Utf8 },
                labels: tokens(&declared)
                    .filter(|(_, quote)| quote.is_some())
                    .map(|(label, _)| label.into_owned())
                    .collect(),
                default: self.constant(default, sql, has_no_default == "1" || extra.contains("GENERATED")),
                is_auto_increment: extra.contains("auto_increment"),
                is_optional: nullable == "YES",
                has_prefix_index: false,
                logged: None,
                name: column,
                sql,
                length,
                declared,
                collation,
            });
        }

        // `key` is in the order of the table's columns, and needs that of the key's index. SHOW INDEX lists that index
        // first, so a column's first row gives its position. In a row, index 4 is the column's name, and 7 the length
        // of the indexed prefix. `shared_sort_by_key` is a `sort_by_key` that compiles to less code.
        let indexed = if_available(self.wire.rows::<8>(&format!("SHOW INDEX FROM {}", name.sql())).await)?;
        key.shared_sort_by_key(|index| indexed.iter().flatten().position(|row| row[4] == columns[*index].name));
        for column in &mut columns {
            let first = indexed.iter().flatten().find(|row| row[4] == column.name);
            column.has_prefix_index = first.is_some_and(|row| !row[7].is_empty());
        }

        let estimated_rows = rows.parse().unwrap_or(0);
        let is_sequence = kind == "SEQUENCE";
        let is_transactional = engine == "InnoDB" || engine == "ROCKSDB";
        Ok(Some(Definition {
            name: name.clone(),
            columns,
            key,
            estimated_rows,
            created: created.parse().unwrap_or(0),
            is_transactional,
            is_sequence,
            collation,
            ddl,
        }))
    }

    /// The text of a default. As in Debezium, the current time is the start of 1970, and other expressions are none.
    /// `is_computed` means that the column has no default, or a generated one.
    fn constant(&self, text: String, sql: SqlType, is_computed: bool) -> Option<String> {
        let is_now = ["current_timestamp", "now("].iter().any(|function| text.to_lowercase().starts_with(function));
        if is_now && matches!(sql, SqlType::DateTime(_) | SqlType::Timestamp(_)) {
            return Some("1970-01-01 00:00:00".to_owned());
        }
        // MariaDB quotes strings, so its other unquoted defaults, besides numbers and bit literals, are expressions.
        let is_plain = !self.server.is_mariadb || text.parse::<f64>().is_ok() || text.starts_with("b'");
        match &Vec::from_iter(tokens(&text))[..] {
            _ if is_computed => None,
            _ if is_plain => Some(text.clone()),
            [(content, Some('\''))] => Some(content.to_string()),
            _ => None,
        }
    }
}

fn check_kind(name: &Name, kind: &str) -> Result<()> {
    let problem =
        "is system-versioned, so the binlog mixes its rows with their history; add it to `table.exclude.list`";
    if kind == "SYSTEM VERSIONED" { Err(Error::fatal(format!("{name} {problem}"))) } else { Ok(()) }
}

/// Parses a type as the catalog spells it, such as `decimal(10,2) unsigned`. It also returns the length of a CHAR, a
/// VARCHAR, their binary forms or a VECTOR. `None` if the type is not supported.
pub(super) fn parse_type(declared: &str) -> Option<(SqlType, Option<usize>)> {
    let mut parts = declared.split(['(', ',', ')', ' ']);
    let name = parts.next()?;
    // The two numbers in parentheses. A missing one is 0.
    let [first, scale] = [(); 2].map(|()| parts.next().and_then(|number| number.parse().ok()).unwrap_or(0));
    let integer = |width| SqlType::Integer { width, is_unsigned: declared.contains("unsigned") };
    let sql = match name {
        "char" | "varchar" => return Some((SqlType::Text, Some(first))),
        "binary" | "varbinary" => return Some((SqlType::Binary, Some(first))),
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "float" => SqlType::Float,
        "double" => SqlType::Double,
        "decimal" => SqlType::Decimal { precision: first, scale },
        "bit" => SqlType::Bit(first),
        // Queries return and compare two digits of a YEAR(2), but the binlog has four.
        "year" if first != 2 => SqlType::Year,
        "date" => SqlType::Date,
        "time" => SqlType::Time(first.min(6)),
        "datetime" => SqlType::DateTime(first.min(6)),
        "timestamp" => SqlType::Timestamp(first.min(6)),
        "enum" => SqlType::Enum,
        "set" => SqlType::Set,
        "json" => SqlType::Json,
        "point" => SqlType::Point,
        // Each dimension is a float of four bytes.
        "vector" => return Some((SqlType::Vector, Some(4 * first))),
        "uuid" => SqlType::Uuid,
        "inet4" | "inet6" => SqlType::Inet,
        _ if ["geom", "multi", "linestring", "polygon"].iter().any(|prefix| name.starts_with(prefix)) => {
            SqlType::Geometry
        }
        _ if name.ends_with("text") => SqlType::Text,
        _ if name.ends_with("blob") => SqlType::Binary,
        _ => return None,
    };
    Some((sql, None))
}
