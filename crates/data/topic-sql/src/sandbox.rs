//! An empty SQLite database in which a statement can only read, within limits.

use rusqlite::Connection;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;

use crate::{Limits, heap};

/// The heap limit of all queries together, in a process that cannot have one for each.
pub(crate) const SHARED_HEAP_BYTES: u64 = 1 << 30;
/// The buffers of a statement's sorts must fit, however low its memory limit is.
const MIN_HEAP_BYTES: u64 = 256 << 20;
const MAX_VALUE_BYTES: u64 = 256 << 20;
const STATEMENT_BYTES: i32 = 256 << 10;
/// SQLite recurses for each level of a statement. Its thread's stack is large enough for these, also in a debug build.
pub(crate) const STACK_BYTES: usize = 32 << 20;
const EXPRESSION_DEPTH: i32 = 250;
const PARSER_DEPTH: i32 = 300;
const COMMON_TABLE_EXPRESSIONS: i32 = 1_000;
/// SQLite cannot be interrupted within one match, whose time grows with the pattern.
const PATTERN_BYTES: i32 = 500;
const COMPOUND_SELECTS: i32 = 100;
/// What a sort keeps in memory before it writes to a file.
const CACHE_KIB: i32 = 16 << 10;

/// The longest text or binary value, and the longest row.
pub(crate) fn max_value_bytes(limits: &Limits) -> u64 {
    (limits.memory_bytes / 16).clamp(1 << 20, MAX_VALUE_BYTES)
}

/// The most that SQLite allocates for a query. Sorts and groups use temporary files, so only long values come near it.
pub(crate) fn heap_bytes(limits: &Limits) -> u64 {
    limits.memory_bytes.saturating_mul(2).max(MIN_HEAP_BYTES)
}

/// Opens the database with its limits. Call it on the query's own thread, which gets the heap limit.
pub(crate) fn open(limits: &Limits) -> rusqlite::Result<Connection> {
    let has_own_limit = heap::limit_thread(heap_bytes(limits));
    let mut connection = Connection::open_in_memory()?;
    // A limit for each thread needs a wrapper around SQLite's allocator. That cannot be installed once the process has
    // used SQLite, which leaves only SQLite's own limit for all connections together.
    if !has_own_limit {
        connection.pragma_update_and_check(None, "hard_heap_limit", SHARED_HEAP_BYTES as i64, |_| Ok(()))?;
    }
    // A negative size is in KiB instead of pages.
    connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
    connection.pragma_update(None, "temp_store", "FILE")?;

    // Otherwise a misspelt name in double quotes would be a string.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DML, false)?;
    // A standing query runs its statement again for each time window, with other bound values. Without the query
    // planner stability guarantee, SQLite could plan it again each time.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
    // This disables the SQL features that can corrupt a database.
    connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;

    let limits = [
        (Limit::SQLITE_LIMIT_LENGTH, max_value_bytes(limits) as i32),
        (Limit::SQLITE_LIMIT_PARSER_DEPTH, PARSER_DEPTH),
        (Limit::SQLITE_LIMIT_CTES, COMMON_TABLE_EXPRESSIONS),
        (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, PATTERN_BYTES),
        (Limit::SQLITE_LIMIT_SQL_LENGTH, STATEMENT_BYTES),
        (Limit::SQLITE_LIMIT_EXPR_DEPTH, EXPRESSION_DEPTH),
        (Limit::SQLITE_LIMIT_COMPOUND_SELECT, COMPOUND_SELECTS),
        (Limit::SQLITE_LIMIT_ATTACHED, 0),
    ];
    for (limit, value) in limits {
        connection.set_limit(limit, value)?;
    }
    connection.authorizer(Some(authorize))?;
    Ok(connection)
}

/// Allows only what a SELECT needs. The two denied functions could load or call native code.
fn authorize(context: AuthContext<'_>) -> Authorization {
    match context.action {
        AuthAction::Function { function_name: "load_extension" | "fts3_tokenizer" } => Authorization::Deny,
        AuthAction::Select | AuthAction::Recursive | AuthAction::Read { .. } | AuthAction::Function { .. } => {
            Authorization::Allow
        }
        _ => Authorization::Deny,
    }
}
