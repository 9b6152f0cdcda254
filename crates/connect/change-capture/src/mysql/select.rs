//! Reads a table's rows in key order. It uses prepared statements, because text results round floats.

use connect_api::{Bytes, Result};
use connector_support::hex::hex;

use super::catalog::{Column, Definition, SqlType};
use super::input::{Input, bit, malformed, text};
use super::rows::{Cell, date_text, time_text};
use super::table::Table;
use super::types::parse;
use super::wire::{Wire, code, identifier, if_available};
use crate::debezium::time::{DAY_US, Date, SECOND_US};
use crate::debezium::values::decimal;
use crate::incremental::RowKey;

const COM_STMT_PREPARE: u8 = 0x16;
const COM_STMT_EXECUTE: u8 = 0x17;
const COM_STMT_CLOSE: u8 = 0x19;
const UNSIGNED_FLAG: u64 = 32;
/// The server's error for a query that KILL QUERY has ended.
const INTERRUPTED: u16 = 1317;
/// The longest string that an index can hold.
const MAX_KEY_LENGTH: usize = 3072;

/// An expression to sort by, for a column that the server does not sort as it compares it.
fn substitute(column: &Column) -> Option<String> {
    let name = identifier(&column.name);
    let is_string = matches!(column.sql, SqlType::Text | SqlType::Binary);
    // MariaDB pads a CHAR in an index, whatever its collation.
    let is_padded = column.declared.starts_with("char") && column.collation.contains("nopad");
    if is_string && column.length.is_none_or(|length| length > MAX_KEY_LENGTH) {
        // A sort uses only the start of a long value, and an offset could not hold all of it.
        Some(format!("UNHEX(SHA2({name}, 256))"))
    } else if column.sql == SqlType::Text && (column.has_prefix_index || is_padded) {
        // Equal texts can have different prefixes, as `ss` and `ß` do.
        Some(format!("CAST({name} AS BINARY)"))
    } else {
        // A SET with 64 members uses all bits of an integer, and comparisons take the last one for the sign.
        (column.sql == SqlType::Set && column.labels.len() == 64).then(|| format!("CAST({name} AS UNSIGNED)"))
    }
}

/// The expression that gives a column's order, if its own value does not.
fn sort_value(column: &Column) -> Option<String> {
    match column.sql {
        // The server sorts these by their numbers, but would compare them with a string by their labels.
        SqlType::Enum | SqlType::Set => Some(format!("CAST({} AS UNSIGNED)", identifier(&column.name))),
        _ => substitute(column),
    }
}

/// The key in whose order a table is read. Its values are SQL literals, since only the server can compare them.
pub(super) struct Order<'a> {
    pub table: &'a Table,
    /// The positions of the key's columns. It is empty for a read without an order.
    pub key: &'a [usize],
}

impl Order<'_> {
    /// The expressions to sort and to compare by, one for each column of the key.
    fn names(&self) -> impl Iterator<Item = String> {
        let columns = self.key.iter().map(|index| &self.table.definition.columns[*index]);
        columns.map(|column| substitute(column).unwrap_or_else(|| identifier(&column.name)))
    }

    /// Changes whenever the order does.
    pub(super) fn signature(&self) -> String {
        let columns = self.key.iter().map(|index| &self.table.definition.columns[*index]);
        Vec::from_iter(
            columns.zip(self.names()).map(|(column, name)| format!("{name} {} {}", column.declared, column.collation)),
        )
        .join(", ")
    }

    /// A query of the table's columns. The key's [`sort_value`]s follow.
    /// `direction` is `DESC`, or empty for ascending order.
    pub(super) fn query(&self, condition: &str, direction: &str) -> String {
        let Definition { name, columns, .. } = &self.table.definition;
        // A column that neither the records nor the key need is selected as NULL, so that the others keep their
        // positions.
        let is_used = |index: usize| self.table.uses(index) || self.key.contains(&index);
        let used = columns
            .iter()
            .enumerate()
            .map(|(index, column)| if is_used(index) { identifier(&column.name) } else { "NULL".into() });
        let list = Vec::from_iter(used.chain(self.key.iter().filter_map(|index| sort_value(&columns[*index]))));
        let order = Vec::from_iter(self.names().map(|name| format!("{name} {direction}"))).join(", ");
        // `ORDER BY NULL` requests no order.
        let order = if order.is_empty() { "NULL" } else { &order };
        format!("SELECT {} FROM {} WHERE {condition} ORDER BY {order}", list.join(", "), name.sql())
    }

    /// The rows after (`>`) or up to (`<=`) a key. The servers use an index for this form, but not for rows of values.
    /// Without a key, the condition is `TRUE`.
    pub(super) fn bound(&self, operator: &str, key: Option<&RowKey>) -> String {
        let mut pairs = Vec::from_iter(self.names().zip(key.into_iter().flatten()));
        let last = pairs.pop().map_or("TRUE".to_owned(), |(name, value)| format!("{name} {operator} {value}"));
        // For two columns, this gives `(a > 1 OR a = 1 AND b > 2)`. Only the last column has the whole operator, and
        // `:.1` makes it strict for the others.
        pairs
            .into_iter()
            .rfold(last, |rest, (name, value)| format!("({name} {operator:.1} {value} OR {name} = {value} AND {rest})"))
    }

    /// The key of a row of [`Order::query`], unless it has a null.
    /// It is also `None` for a read without an order.
    pub(super) fn literals(&self, cells: &[Cell]) -> Option<RowKey> {
        let columns = &self.table.definition.columns;
        let mut sort_values = cells.iter().skip(columns.len());
        let literal = |index: &usize| {
            let column = &columns[*index];
            // Whether the column's own value gives the order. Otherwise the next cell after the table's columns does.
            let is_own = sort_value(column).is_none();
            let cell = if is_own { cells.get(*index) } else { sort_values.next() };
            Some(match cell? {
                Cell::Null => return None,
                Cell::Integer(number) => number.to_string(),
                Cell::Float(number) => format!("{number:e}"),
                Cell::Decimal(number) => number.to_string(),
                Cell::Time(us) => format!("TIME '{}'", time_text(*us)),
                Cell::DateTime(date, us) => format!("'{} {}'", date_text(date), time_text(*us)),
                Cell::Bytes(bytes) => {
                    // Text is still in its column's character set, which the literal must name.
                    let charset = column.collation.split_once('_').filter(|_| is_own && column.sql == SqlType::Text);
                    format!("_{} x'{}'", charset.map_or("binary", |parts| parts.0), hex(bytes))
                }
            })
        };
        self.key.iter().map(literal).collect::<Option<RowKey>>().filter(|key| !key.is_empty())
    }
}

struct ResultColumn {
    /// The protocol's type code.
    code: u8,
    is_unsigned: bool,
    sql: SqlType,
    /// The position of its cell.
    target: usize,
}

/// A running query. It must be read to its end before the connection is used again.
pub(super) struct Select {
    statement: [u8; 4],
    columns: Vec<ResultColumn>,
    cell_count: usize,
}

impl Select {
    /// Prepares a statement, and returns its id.
    pub(super) async fn prepare(wire: &mut Wire, sql: &str) -> Result<[u8; 4]> {
        wire.command(COM_STMT_PREPARE, sql.as_bytes()).await?;
        let response = wire.packet().await?;
        // The response has the status 0, the id, and the numbers of columns and of parameters. The ones make a short
        // response fail the pattern.
        let [0, a, b, c, d, counts @ ..] = *response.first_chunk::<9>().unwrap_or(&[1; 9]) else {
            return Err(malformed("a response"));
        };
        // A list of definitions follows for each number that is not 0. They are skipped. `item` returns `None` at the
        // end of a list.
        for _list in counts.chunks(2).filter(|count| **count != [0, 0]) {
            while wire.item().await?.is_some() {}
        }
        Ok([a, b, c, d])
    }

    /// Runs a query, and reads its columns. Those of a user's query (`is_custom`) are matched to the table's by name.
    pub(super) async fn start(wire: &mut Wire, sql: &str, table: &Table, is_custom: bool) -> Result<Select> {
        let statement = Select::prepare(wire, sql).await?;
        let known = &table.definition.columns;
        // After the id come the flags, which request no cursor, and an iteration count of 1.
        wire.command(COM_STMT_EXECUTE, &[&statement[..], &[0, 1, 0, 0, 0]].concat()).await?;
        // The first packet of a result set has only the number of columns, and is not needed.
        // An OK packet, which starts with 0, comes in place of a result set.
        if wire.packet().await?.first() == Some(&0) {
            return Err(connect_api::Error::fatal("the snapshot's statement returns no rows; use a SELECT"));
        }

        let mut columns = Vec::new();
        // Each packet defines one column. `item` returns `None` after the last.
        while let Some(packet) = wire.item().await? {
            let (name, code, flags) = describe(Input(&packet)).ok_or_else(|| malformed("a column"))?;
            // A column that the table lacks goes into a spare cell after the table's, which no record uses.
            let by_name =
                || known.iter().position(|column| column.name.eq_ignore_ascii_case(&name)).unwrap_or(known.len());
            let target = if is_custom { by_name() } else { columns.len() };
            // The cells after the table's columns, which are the spare one or the key's sort values, get the default
            // type.
            let sql = known.get(target).map(|column| column.sql).unwrap_or_default();
            columns.push(ResultColumn { code, is_unsigned: flags & UNSIGNED_FLAG != 0, sql, target });
        }

        // `uses` is true for a column that the records' keys or values contain.
        if (0..known.len()).any(|index| table.uses(index) && columns.iter().all(|column| column.target != index)) {
            // The first argument is the kind of the warning.
            table.warn("left out", "the snapshot's query lacks a column, so its rows have null or the default there");
        }
        // The result of a user's query needs the spare cell too.
        Ok(Select { statement, cell_count: columns.len().max(known.len() + usize::from(is_custom)), columns })
    }

    /// Ends the query of the connection `id` early, through another connection. Its transaction stays open.
    pub(super) async fn cancel(self, wire: &mut Wire, id: &str, other: &mut Wire) -> Result<()> {
        let tolerate = |outcome: Result<()>| {
            outcome.or_else(|error| if code(&error) == Some(INTERRUPTED) { Ok(()) } else { Err(error) })
        };
        // A user without the privilege cannot kill the query. `if_available` ignores that error, and the query is
        // then read to its end.
        if_available(other.query(&format!("KILL QUERY {id}")).await)?;
        let rest = async {
            while wire.item().await?.is_some() {}
            Ok(())
        };
        tolerate(rest.await)?;
        wire.command(COM_STMT_CLOSE, &self.statement).await?;
        // If the query had ended already, the kill can hit the next statement.
        tolerate(wire.query("DO 0").await.map(drop))
    }

    /// Reads a row into `cells`, and returns its packet.
    /// At the end of the result, it closes the statement and returns `None`.
    pub(super) async fn next(&self, wire: &mut Wire, cells: &mut Vec<Cell>) -> Result<Option<Bytes>> {
        let Some(row) = wire.item().await? else {
            return wire.command(COM_STMT_CLOSE, &self.statement).await.map(|()| None);
        };
        cells.resize(self.cell_count, Cell::Null);
        let mut input = Input(&row);
        // A row has a header byte, and a bitmap of nulls whose first two bits are unused. So the first column has bit
        // 10.
        let nulls = input.take(1 + (self.columns.len() + 2).div_ceil(8)).ok_or_else(|| malformed("a row"))?;
        for (index, column) in self.columns.iter().enumerate() {
            let cell = if bit(nulls, index + 10) { Some(Cell::Null) } else { column.read(&mut input, &row) };
            cells[column.target] = cell.ok_or_else(|| malformed("a row"))?;
        }
        Ok(Some(row))
    }
}

/// The name, the type code and the flags.
fn describe(mut input: Input<'_>) -> Option<(String, u8, u64)> {
    // Six strings precede the fixed fields: the catalog, the database, and the table and the column with their original
    // names. The fixed fields start with 6 bytes for the character set and the length.
    let [.., name, _original, fixed] = [(); 7].map(|()| input.string());
    let mut fixed = Input(fixed?.get(6..)?);
    Some((text(name?), fixed.byte()?, fixed.le(2)?))
}

impl ResultColumn {
    /// Decodes one value that is not null from the binary protocol.
    fn read(&self, input: &mut Input<'_>, row: &Bytes) -> Option<Cell> {
        let width = match self.code {
            // TINY, SHORT or YEAR, LONG or INT24, and LONGLONG.
            1 => 1,
            2 | 13 => 2,
            3 | 9 => 4,
            8 => 8,
            // FLOAT and DOUBLE.
            4 => return Some(Cell::Float(f32::from_bits(input.le(4)? as u32).into())),
            5 => return Some(Cell::Float(f64::from_bits(input.le(8)?))),
            _ => return self.string(input.string()?, row),
        };
        input.integer(width, self.is_unsigned).map(Cell::Integer)
    }

    /// Decodes a value of any type that the protocol sends with a length. `bytes` is a part of `row`.
    fn string(&self, bytes: &[u8], row: &Bytes) -> Option<Cell> {
        // Dates and times leave out their last parts if these are 0.
        let mut input = Input(bytes);
        let mut part = |width| input.le(width).unwrap_or(0) as i64;
        let clock = |[hours, minutes, seconds, us]: [i64; 4]| (hours * 3600 + minutes * 60 + seconds) * SECOND_US + us;
        Some(match (self.code, self.sql) {
            // TIMESTAMP, DATE and DATETIME. The numbers are the widths of the parts in bytes.
            (7 | 10 | 12, _) => {
                Cell::DateTime(Date { year: part(2), month: part(1), day: part(1) }, clock([1, 1, 1, 4].map(part)))
            }
            // TIME has a byte that is 1 if it is negative, and then the days. Their limit prevents an overflow.
            (11, _) => {
                Cell::Time((1 - 2 * part(1).min(1)) * (part(4).min(999) * DAY_US + clock([1, 1, 1, 4].map(part))))
            }
            // BIT and DECIMAL.
            (16, _) => Cell::Integer(Input(bytes).be(bytes.len())?.into()),
            (246, _) => Cell::Decimal(decimal(std::str::from_utf8(bytes).ok()?)?),
            // MariaDB sends these as text, and the cell must have the bytes that the binlog has.
            (_, SqlType::Uuid | SqlType::Inet) => parse(self.sql, &text(bytes))?,
            _ => Cell::Bytes(row.slice_ref(bytes)),
        })
    }
}
