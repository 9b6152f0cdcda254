//! Presents a [`Table`] to SQLite.
#![allow(unsafe_code, reason = "SQLite's interface for virtual tables depends on the layout of two structs")]

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_int};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use rusqlite::vtab::{Context, Filters, IndexInfo, Module, VTab, VTabConnection, VTabCursor};
use rusqlite::{Connection, ffi};

use crate::error::Result;
use crate::plan::Plan;
use crate::scan::Row;
use crate::table::{Rows, Table};
use crate::{Value, columns, topic};

/// Makes the table known under its name. An eponymous module is itself a table, and needs no `CREATE VIRTUAL TABLE`.
pub(crate) fn register(connection: &Connection, table: Arc<Table>) -> rusqlite::Result<()> {
    const MODULE: Module<VirtualTable> = Module::eponymous_only_module();
    let name = table.name.clone();
    // A panic fails the whole query, so nothing uses the table afterwards.
    connection.create_module(name.as_str(), &MODULE, Some(AssertUnwindSafe(table)))
}

#[repr(C)]
struct VirtualTable {
    base: Base,
    table: Arc<Table>,
}

#[repr(transparent)]
#[derive(Default)]
struct Base(ffi::sqlite3_vtab);

// SAFETY: only SQLite uses the pointers in it, on the thread that has the connection.
unsafe impl Send for Base {}

// SAFETY: the struct is `repr(C)`, and starts with SQLite's part.
unsafe impl VTab for VirtualTable {
    type Aux = AssertUnwindSafe<Arc<Table>>;
    type Cursor<'a> = Cursor<'a>;

    /// Returns the `CREATE TABLE` statement that declares the columns to SQLite, and the table's state for later calls.
    /// `table` is the one that `register` has passed, so it is never `None`.
    fn connect(
        _: &mut VTabConnection,
        table: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> rusqlite::Result<(Cow<'static, CStr>, Self)> {
        let table = table.ok_or(rusqlite::Error::InvalidQuery)?.0.clone();
        let declaration = CString::new(columns::declaration(&table.columns))?;
        Ok((declaration.into(), VirtualTable { base: Base::default(), table }))
    }

    /// SQLite calls this for each set of conditions that it considers, and later passes the number of the chosen plan
    /// to `filter`. Every set gets a plan, so the result is never `false`.
    fn best_index(&self, info: &mut IndexInfo) -> rusqlite::Result<bool> {
        let table = &self.table;
        let size = topic::count_offsets(&table.state.lock().ranges);
        let number = table.add_plan(Plan::choose(info, &table.columns, size));
        // SQLite keeps only an error's text, so `fail` stores the original in the session.
        info.set_idx_num(number.map_err(|error| table.session.fail(error))? as c_int);
        Ok(true)
    }

    fn open(&self) -> rusqlite::Result<Cursor<'_>> {
        let table = &self.table;
        let paths = table.session.paths.lock();
        let is_watched = table.columns.iter().map(|column| paths.watches_column(&column.name)).collect();
        Ok(Cursor { base: ffi::sqlite3_vtab_cursor::default(), table, is_watched, scan: None, current: None })
    }
}

#[repr(C)]
struct Cursor<'a> {
    base: ffi::sqlite3_vtab_cursor,
    table: &'a Table,
    /// For each column, whether a check after the run needs its texts.
    is_watched: Vec<bool>,
    scan: Option<(Arc<Plan>, Rows<'a>)>,
    /// `None` after the last row.
    current: Option<Current>,
}

enum Current {
    Scanned(Row),
    /// A position in the join index, which holds the table's rows in memory for the look-ups of a join.
    Indexed(usize),
}

impl Cursor<'_> {
    /// Starts the rows of the plan with this number, and moves to the first.
    fn start(&mut self, number: usize, arguments: &Filters<'_>) -> Result<()> {
        self.scan = Some(self.table.rows(number, arguments.iter().map(Value::of_sql).collect())?);
        self.advance()
    }

    fn advance(&mut self) -> Result<()> {
        self.current = match &mut self.scan {
            Some((_, Rows::Scan(scan))) => scan.next()?.map(Current::Scanned),
            Some((_, Rows::Indexed(_, positions))) => positions.next().map(Current::Indexed),
            None => None,
        };
        Ok(())
    }

    fn row(&self) -> Option<&Row> {
        match (self.current.as_ref()?, &self.scan.as_ref()?.1) {
            (Current::Scanned(row), _) => Some(row),
            (Current::Indexed(position), Rows::Indexed(index, _)) => Some(index.row(*position)),
            (Current::Indexed(_), Rows::Scan(_)) => None,
        }
    }

    /// A column's value in the current row, which has only the plan's used columns, in ascending order.
    fn value(&self, column: c_int) -> Option<&Value> {
        let slot = self.scan.as_ref()?.0.used.binary_search(&usize::try_from(column).ok()?).ok()?;
        self.row()?.values.get(slot)
    }
}

// SAFETY: the struct is `repr(C)`, and starts with SQLite's part.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, number: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> rusqlite::Result<()> {
        self.start(number as usize, arguments).map_err(|error| self.table.session.fail(error))
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        self.advance().map_err(|error| self.table.session.fail(error))
    }

    fn eof(&self) -> bool {
        self.current.is_none()
    }

    fn column(&self, context: &mut Context, column: c_int) -> rusqlite::Result<()> {
        // A null in place of a column that was not read would be a wrong result.
        let value = self.value(column).ok_or(rusqlite::Error::InvalidColumnIndex(column as usize))?;
        // These texts are checked after the run, for example for numbers as text that were sorted wrongly.
        if let Value::Text(text) = value
            && self.is_watched[column as usize]
        {
            self.table.session.paths.lock().add_to_column(&self.table.columns[column as usize].name, text);
        }
        context.set_result(value.as_sql())
    }

    fn rowid(&self) -> rusqlite::Result<i64> {
        self.row().map(|row| row.id).ok_or(rusqlite::Error::QueryReturnedNoRows)
    }
}
