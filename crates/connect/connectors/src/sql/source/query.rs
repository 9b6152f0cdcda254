//! The query for the rows after a position, and positions as offsets.
//!
//! The setting `mode` says which columns the source follows to find new rows: an incrementing one, a timestamp, both,
//! or with `bulk` none. `settings.suffix` is the SQL of `query.suffix`, such as a LIMIT.

use connect_api::{ConfigError, Error, Result, SourceOffset, Value};
use jiff::Timestamp;

use super::config::{ColumnChoice, Settings};
use super::decode;
use crate::sql::database::{Column, Database, Kind, Row, TableName, find_column};
use crate::sql::dialect::Dialect;

/// The last row that was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    pub time: Option<Timestamp>,
    pub number: Option<i64>,
}

/// The rows that a poll may read: those before the time, and up to the number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    pub time: Timestamp,
    pub number: Option<i64>,
}

impl Position {
    /// Reads an offset in the format of Confluent's JDBC source.
    pub(super) fn parse(offset: &SourceOffset) -> Result<Position> {
        let invalid =
            || Error::fatal("the offset may have only the integers incrementing, timestamp and timestamp_nanos");
        let integer = |key| offset.get(key).map(|value| value.as_i64().ok_or_else(invalid)).transpose();
        if offset.keys().any(|key| !["incrementing", "timestamp", "timestamp_nanos"].contains(&&**key)) {
            return Err(invalid());
        }
        let nanos = integer("timestamp_nanos")?;
        let time = integer("timestamp")?.map(|ms| {
            // `timestamp_nanos` is the whole fraction of the second, so it replaces the milliseconds.
            let nanos = nanos.unwrap_or(ms.rem_euclid(1000) * 1_000_000).try_into().map_err(|_| invalid())?;
            Timestamp::new(ms.div_euclid(1000), nanos).map_err(|_| invalid())
        });
        Ok(Position { time: time.transpose()?, number: integer("incrementing")? })
    }

    pub(super) fn to_offset(self) -> SourceOffset {
        let nanos = self.time.map(|time| time.as_nanosecond().rem_euclid(1_000_000_000) as i64);
        let ms = self.time.map(decode::milliseconds);
        let fields = [("incrementing", self.number), ("timestamp", ms), ("timestamp_nanos", nanos)];
        fields.into_iter().filter_map(|(key, number)| Some((key.to_owned(), number?.into()))).collect()
    }
}

/// The columns of the configured query.
pub(super) async fn columns_of_query(database: &mut dyn Database, settings: &Settings) -> Result<Vec<Column>> {
    let columns = describe_select(database, settings.query.as_deref().unwrap_or_default()).await?;
    // A column that is not the first one with its name is a duplicate.
    match columns.iter().enumerate().find(|(index, column)| find_column(&columns, &column.name) != Some(*index)) {
        Some((_, column)) => Err(Error::failed(format!("two columns are named `{}`; rename one with AS", column.name))),
        None => Ok(columns),
    }
}

/// Fails unless `sql` is valid both alone and as a subquery. That leaves one SELECT, without `INTO OUTFILE`.
pub(super) async fn describe_select(database: &mut dyn Database, sql: &str) -> Result<Vec<Column>> {
    let columns = database.describe(sql).await?;
    // The line break ends a trailing `--` comment, which would hide the parenthesis.
    let nested = database.describe(&format!("SELECT 1 FROM ({sql}\n) q")).await;
    nested.map(|_| columns).map_err(|error| error.context("the query must be one SELECT"))
}

/// A table or the configured query, with the columns that the mode follows.
pub(super) struct Query {
    pub columns: Vec<Column>,
    from: String,
    /// The index of the incrementing column.
    number: Option<usize>,
    /// A row's time, which is selected as a further cell after the columns.
    time: Option<TimeExpression>,
}

struct TimeExpression {
    sql: String,
    /// Whether the value is an absolute time. Otherwise it is a local time in `settings.zone`.
    has_zone: bool,
    /// The number of digits after the seconds.
    digits: u8,
}

impl Query {
    /// Finds the columns that the mode follows. Without a `table`, it reads the configured query.
    pub(super) fn new(
        table: Option<&TableName>,
        columns: Vec<Column>,
        settings: &Settings,
    ) -> Result<Query, ConfigError> {
        let chooser = Chooser { table, columns: &columns, settings };
        let number = settings.incrementing.as_ref().map(|choice| chooser.incrementing(choice)).transpose()?;
        let time = settings.timestamp.as_ref().map(|choice| chooser.time(choice)).transpose()?;
        let from = match table {
            Some(table) => settings.dialect.table(table),
            // The line break ends a trailing `--` comment, which would hide the parenthesis.
            None => format!("({}\n) q", settings.query.as_deref().unwrap_or_default()),
        };
        Ok(Query { columns, from, number, time })
    }

    /// The SQL for the rows after `position` and within `limit`, in order. Without a limit it selects none.
    pub(super) fn sql(&self, position: Position, limit: Option<Limit>, settings: &Settings) -> String {
        let quote = |column: &Column| settings.dialect.quote(&column.name);
        let number = self.number.map(|index| quote(&self.columns[index]));
        let time = self.time.as_ref().map(|time| time.sql.clone());
        let order: Vec<String> = time.iter().chain(&number).cloned().collect();
        // The mode `bulk` follows no column, so it runs the configured query as it is.
        if let Some(query) = settings.query.as_ref().filter(|_| order.is_empty()) {
            return format!("{query}\n{}", settings.suffix);
        }

        let condition = limit.map_or("1 = 0".to_owned(), |limit| self.condition(position, limit, settings));

        // The row's time is selected as a further cell, which `take_position` removes.
        let aliased_time = time.map(|time| format!("{time} AS vltava_position"));
        // MySQL prints a FLOAT with only six digits. The multiplication makes it a DOUBLE, which has all digits.
        let exact = |column: &Column| match (settings.dialect, &column.kind) {
            (Dialect::MySql, Kind::Float) => format!("{0} * 1e0 AS {0}", quote(column)),
            _ => quote(column),
        };
        let selected: Vec<String> = self.columns.iter().map(exact).chain(aliased_time).collect();
        let order = if order.is_empty() { String::new() } else { format!("ORDER BY {}", order.join(", ")) };
        format!("SELECT {} FROM {} WHERE {condition} {order} {}", selected.join(", "), self.from, settings.suffix)
    }

    /// The SQL condition for the rows after `position` and within `limit`.
    fn condition(&self, position: Position, limit: Limit, settings: &Settings) -> String {
        let number = self.number.map(|index| settings.dialect.quote(&self.columns[index].name));
        let after_number = number.as_ref().zip(position.number).map(|(column, last)| format!("{column} > {last}"));
        match (&self.time, number) {
            (Some(time), _) => time.condition(position.time, after_number, limit.time, settings),
            (None, Some(column)) => {
                // A row whose number is NULL has no position, and is left out.
                let start = after_number.unwrap_or_else(|| format!("{column} IS NOT NULL"));
                let end = limit.number.map(|last| format!(" AND {column} <= {last}"));
                start + &end.unwrap_or_default()
            }
            (None, None) => "1 = 1".to_owned(),
        }
    }

    /// The SQL expression that orders the rows first: the time, or else the number. The mode `bulk` has none.
    fn leading(&self, settings: &Settings) -> String {
        let number = || self.number.map(|index| settings.dialect.quote(&self.columns[index].name));
        self.time.as_ref().map(|time| time.sql.clone()).or_else(number).unwrap_or_default()
    }

    /// The SQL for the largest number after `position`, if the mode follows only a number.
    pub(super) fn largest_new_number(&self, position: Position, limit: Limit, settings: &Settings) -> String {
        let condition = self.condition(position, limit, settings);
        format!("SELECT MAX({}) FROM {} WHERE {condition}", self.leading(settings), self.from)
    }

    /// The SQL for the `count` newest times or numbers after `position` and within `limit`, each with its row count.
    pub(super) fn newest_counts(&self, position: Position, limit: Limit, count: usize, settings: &Settings) -> String {
        let (leading, condition) = (self.leading(settings), self.condition(position, limit, settings));
        let from = &self.from;
        format!("SELECT {leading}, COUNT(*) FROM {from} WHERE {condition} GROUP BY 1 ORDER BY 1 DESC LIMIT {count}")
    }

    /// A time or a number from `newest_counts`, as an integer with the same order.
    pub(super) fn rank(&self, cell: &Value, settings: &Settings) -> Option<i128> {
        match &self.time {
            Some(time) => decode::timestamp(cell, time.has_zone, &settings.zone).map(|time| time.as_nanosecond()),
            None => decode::integer(cell).map(i128::from),
        }
    }

    /// The incrementing column and the SQL for its largest value, if the mode follows only that column.
    pub(super) fn largest_number(&self, settings: &Settings) -> Option<(&Column, String)> {
        let column = &self.columns[self.number.filter(|_| self.time.is_none())?];
        Some((column, format!("SELECT MAX({}) FROM {}", settings.dialect.quote(&column.name), self.from)))
    }

    /// The SQL for the last `count` rows whose incrementing number is at most `end`. It selects that number and the
    /// expressions in `cells`. `None` if the mode has no incrementing column.
    pub(super) fn newest_rows(&self, cells: &[String], end: i64, count: usize, dialect: Dialect) -> Option<String> {
        let number = dialect.quote(&self.columns[self.number?].name);
        let cells = cells.join(", ");
        Some(format!(
            "SELECT {number}, {cells} FROM {} WHERE {number} <= {end} ORDER BY {number} DESC LIMIT {count}",
            self.from
        ))
    }

    /// The position of a row. It removes the cell that only serves for that.
    pub(super) fn take_position(&self, row: &mut Row, settings: &Settings) -> Result<Position> {
        let time = self.time.as_ref().map(|time| {
            // `sql` selects the time expression as the last cell.
            let cell = row.pop().unwrap_or_default();
            let time = decode::timestamp(&cell, time.has_zone, &settings.zone);
            time.ok_or_else(|| Error::failed(format!("the timestamp column contains `{cell}`; set timestamp.initial")))
        });
        let number = self.number.and_then(|index| row.get(index)).filter(|cell| !cell.is_null()).map(|cell: &Value| {
            decode::integer(cell).ok_or_else(|| Error::failed("the incrementing column contains no 64-bit integer"))
        });
        Ok(Position { time: time.transpose()?, number: number.transpose()? })
    }
}

impl TimeExpression {
    /// The SQL condition for the rows after the time `last` and before `horizon`. `after_number` is the condition on
    /// the incrementing column, which decides among the rows at the time `last`.
    fn condition(
        &self,
        last: Option<Timestamp>,
        after_number: Option<String>,
        horizon: Timestamp,
        settings: &Settings,
    ) -> String {
        // Rows that are written later can still get the horizon's time, rounded down to the column's precision.
        // So the horizon is rounded down too, and those rows wait for a later poll.
        let excess = horizon.as_nanosecond().rem_euclid(10i128.pow(9 - u32::from(self.digits.min(9))));
        let horizon = Timestamp::from_nanosecond(horizon.as_nanosecond() - excess).unwrap_or(horizon);
        let time = &self.sql;
        let end = self.literal(horizon, settings);
        match (last.map(|last| self.literal(last, settings)), after_number) {
            // MySQL's zero date is before the year 1.
            (None, _) if settings.dialect == Dialect::MySql => format!("{time} < {end} AND {time} >= '0001-01-01'"),
            (None, _) => format!("{time} < {end}"),
            (Some(last), None) => format!("{time} < {end} AND {time} > {last}"),
            (Some(last), Some(after)) => {
                format!("{time} < {end} AND {time} >= {last} AND ({time} > {last} OR {after})")
            }
        }
    }

    /// Sessions run in UTC, so a literal needs no offset.
    fn literal(&self, time: Timestamp, settings: &Settings) -> String {
        const FORMAT: &str = "'%Y-%m-%d %H:%M:%S%.6f'";
        match settings.dialect {
            // In SQLite, the time expression gives milliseconds.
            Dialect::Sqlite => decode::milliseconds(time).to_string(),
            _ if self.has_zone => time.strftime(FORMAT).to_string(),
            _ => settings.zone.to_datetime(time).strftime(FORMAT).to_string(),
        }
    }
}

/// Finds and checks the columns that a mode follows.
struct Chooser<'a> {
    table: Option<&'a TableName>,
    columns: &'a [Column],
    settings: &'a Settings,
}

impl Chooser<'_> {
    fn error(&self, choice: &ColumnChoice, problem: impl std::fmt::Display) -> ConfigError {
        let subject = self.table.map_or("the query".to_owned(), |table| format!("the table {table}"));
        ConfigError::new(choice.key, format!("{subject} {problem}"))
    }

    /// The indexes of the columns that the configuration names for this table, if any.
    fn named(&self, choice: &ColumnChoice) -> Result<Vec<usize>, ConfigError> {
        let find = |name: &String| {
            find_column(self.columns, name).ok_or_else(|| self.error(choice, format!("has no column `{name}`")))
        };
        let found: Vec<usize> =
            choice.names(self.table, &self.settings.database).iter().map(find).collect::<Result<_, _>>()?;
        // The first column that is not null counts, so one NOT NULL column suffices. A query's columns do not show that
        // constraint.
        let may_be_null = !found.is_empty() && found.iter().all(|index| self.columns[*index].nullable);
        if may_be_null && self.settings.requires_not_null && self.table.is_some() {
            let problem =
                "allows NULL in this column, and such rows are not read; add NOT NULL or set validate.non.null=false";
            return Err(self.error(choice, problem));
        }
        Ok(found)
    }

    /// The index of the incrementing column. The default is the primary key.
    fn incrementing(&self, choice: &ColumnChoice) -> Result<usize, ConfigError> {
        let mut found = self.named(choice)?;
        if found.is_empty() {
            found.extend((0..self.columns.len()).filter(|index| self.columns[*index].is_key));
        }
        // `Kind::Any` is a column of SQLite without a declared type.
        match found[..] {
            [index] if matches!(self.columns[index].kind, Kind::Integer(_) | Kind::Decimal(_) | Kind::Any) => Ok(index),
            _ => Err(self.error(choice, "needs one integer column for this mode; name it in this key")),
        }
    }

    /// The SQL expression for a row's time, which is the first of the configured columns that is not null.
    fn time(&self, choice: &ColumnChoice) -> Result<TimeExpression, ConfigError> {
        let dialect = self.settings.dialect;
        let columns: Vec<&Column> = self.named(choice)?.into_iter().map(|index| &self.columns[index]).collect();
        let names: Vec<String> = columns.iter().map(|column| dialect.quote(&column.name)).collect();
        let sql = if names.len() == 1 { names.concat() } else { format!("COALESCE({})", names.join(", ")) };
        match columns.first().map(|column| &column.kind) {
            // SQLite stores milliseconds or text in several forms, often without fractions of a second.
            Some(_) if dialect == Dialect::Sqlite => {
                let ms = format!(
                    "CASE typeof({sql}) WHEN 'text' THEN round(unixepoch({sql}, 'subsec') * 1000) ELSE {sql} END"
                );
                // With `digits: 0`, the horizon is rounded down to a whole second.
                Ok(TimeExpression { sql: format!("CAST({ms} AS INTEGER)"), has_zone: true, digits: 0 })
            }
            Some(&Kind::Timestamp { has_zone, digits }) => Ok(TimeExpression { sql, has_zone, digits }),
            _ => Err(self.error(choice, "needs a column of a timestamp type for this mode; name it in this key")),
        }
    }
}
