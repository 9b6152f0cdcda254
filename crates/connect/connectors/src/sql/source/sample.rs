//! The newest rows of a table as hashes. After DDL, they show whether a table is still the same one or was replaced, if
//! the database has no id for tables such as PostgreSQL's OID.
//!
//! A row's *number* is its value in the incrementing column, by which the source finds new rows.

use connect_api::Result;
use md5::{Digest, Md5};

use super::decode;
use super::query::Query;
use crate::sql::database::{Database, available_rows};
use crate::sql::dialect::Dialect;

const MAX_ROWS: usize = 4;
const MAX_COLUMNS: usize = 32;
/// The start of a value that counts, in characters or bytes.
const MAX_VALUE_LENGTH: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sample {
    /// A hash of each column's name and type, so that an altered column is not compared.
    columns: Vec<u16>,
    /// The incrementing number and the hashes of the cells, the newest row first.
    rows: Vec<(i64, Vec<u16>)>,
}

fn hash(text: &str) -> u16 {
    let digest = Md5::digest(text.as_bytes());
    u16::from_be_bytes([digest[0], digest[1]])
}

impl Sample {
    /// Reads the newest rows of the source's `query` whose number is at most `end`. The sample is empty if the
    /// connector's `mode` uses no incrementing column.
    pub(super) async fn read(database: &mut dyn Database, query: &Query, end: i64, dialect: Dialect) -> Result<Sample> {
        let columns = &query.columns[..query.columns.len().min(MAX_COLUMNS)];
        // As hex, the cells of every type arrive as text.
        let cells =
            columns.iter().map(|column| format!("HEX(SUBSTR({}, 1, {MAX_VALUE_LENGTH}))", dialect.quote(&column.name)));
        let Some(sql) = query.newest_rows(&Vec::from_iter(cells), end, MAX_ROWS, dialect) else {
            return Ok(Sample::default());
        };
        // This gives no rows instead of an error if the server lacks a function, or the user a privilege.
        let rows = available_rows(database, &sql).await?;
        // `newest_rows` selects the number before the cells. A null cell gets the hash of the empty text.
        let rows = rows.iter().filter_map(|row| {
            let (number, cells) = row.split_first()?;
            Some((decode::integer(number)?, cells.iter().map(|cell| hash(cell.as_str().unwrap_or_default())).collect()))
        });
        let columns = columns.iter().map(|column| hash(&format!("{} {:?}", column.name, column.kind)));
        Ok(Sample { columns: columns.collect(), rows: rows.collect() })
    }

    pub(super) fn parse(stored: &str) -> Option<Sample> {
        serde_json::from_str(stored).ok().map(|(columns, rows)| Sample { columns, rows })
    }

    pub(super) fn encode(&self) -> String {
        serde_json::json!([self.columns, self.rows]).to_string()
    }

    /// The incrementing number of the newest row, or `None` for an empty sample.
    pub(super) fn newest(&self) -> Option<i64> {
        self.rows.first().map(|row| row.0)
    }

    /// Whether `later`, which ends where this sample does, has other rows. It tolerates some deletes, and updates of
    /// fewer than half of the rows.
    pub(super) fn is_contradicted_by(&self, later: &Sample) -> bool {
        // The rows before a full sample are unknown.
        let start = self.rows.get(MAX_ROWS - 1).map_or(i64::MIN, |row| row.0);
        // A row is known if this sample has its number, and the same hashes in all columns that both samples have.
        let is_known = |(number, cells): &&(i64, Vec<u16>)| {
            let Some((_, own)) = self.rows.iter().find(|row| row.0 == *number) else { return false };
            let own_cell = |column: &u16| own.get(self.columns.iter().position(|known| known == column)?);
            later.columns.iter().zip(cells).all(|(column, cell)| own_cell(column).is_none_or(|own| own == cell))
        };
        let compared = later.rows.iter().filter(|row| row.0 >= start);
        // It is another table if at most half of the compared rows are known, which includes the case that all of
        // `later` precedes this sample.
        !later.rows.is_empty() && compared.clone().filter(is_known).count() * 2 <= compared.count()
    }
}
