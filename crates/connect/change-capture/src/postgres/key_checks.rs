//! Finds the streamed changes whose key may not identify their row.

use std::collections::HashSet;
use std::hash::BuildHasher;

use connect_api::Result;
use connector_support::inexact;

use super::capture::Capture;
use super::pgoutput::{Cell, Change};
use super::table::{NO_OLD_KEY, Table};
use crate::incremental::{Cause, Effect};

const MAX_ADDED_KEYS: usize = 100_000;
const SHARED_KEY: &str = "two rows may have shared a deferrable key within a transaction, so copies can lack one";

/// Has a row if the table's replica identity lacks one of the columns in `$2`.
const LACKING_IDENTITY: &str = "
    SELECT FROM pg_class c WHERE oid = $1 AND relreplident <> 'f' AND NOT $2::text[] <@ ARRAY(
        SELECT attname::text FROM pg_index JOIN pg_attribute ON attrelid = indrelid
        WHERE indrelid = c.oid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
            AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))";

#[derive(Default)]
pub(super) struct KeyChecks {
    /// The hashes of the deferrable keys that the open transaction has given to rows.
    added: HashSet<u64>,
    /// Whether `added` may lack some.
    is_incomplete: bool,
    /// The tables whose identity has the key by now, although their last Relation message lacks it.
    corrected: HashSet<u32>,
}

impl KeyChecks {
    /// Starts a transaction. `is_resumed` means that an earlier run has processed a part of it.
    pub(super) fn begin(&mut self, is_resumed: bool) {
        self.added.clear();
        self.is_incomplete = is_resumed;
    }

    /// Handles a Relation message, which may have another identity.
    pub(super) fn forget(&mut self, table: u32) {
        self.corrected.remove(&table);
    }

    /// Fails at an update or a delete that lacks the old key. Such a change stays in the WAL, so it passes once the
    /// table has a sufficient identity, and a read then repairs the copies.
    pub(super) async fn check_identity(&mut self, capture: &Capture, table: &Table) -> Result<()> {
        let oid = table.definition.oid;
        if !inexact::stops(&capture.settings.config) || self.corrected.contains(&oid) {
            return Ok(());
        }
        if !capture.catalog.query(LACKING_IDENTITY, &[&oid, &table.key_columns()]).await?.is_empty() {
            return Err(inexact::failure(&table.id, NO_OLD_KEY));
        }
        self.corrected.insert(oid);
        Ok(())
    }

    /// Requests a read if a change removes a deferrable key that its transaction has also given to a row. The key may
    /// then belong to two rows, as in a swap, and the tombstone would remove the one that stays.
    pub(super) fn check_deferrable(&mut self, capture: &mut Capture, table: &Table, change: &Change) -> Result<()> {
        let (removed, added) = match (change.old.as_deref(), change.new.as_deref()) {
            (_, new) if change.is_insert => (None, new),
            (Some(old), None) if table.has_key(old) => (Some(old), None),
            (Some(old), Some(new)) if table.changes_key(old, new)? => (Some(old), Some(new)),
            _ => return Ok(()),
        };
        if let Some(old) = removed
            && (self.is_incomplete || self.added.contains(&self.hash(table, old)?))
        {
            capture.report(&table.id, Cause::new(Effect::Differs, &table.id, "key", SHARED_KEY));
        }
        match added {
            Some(new) if self.added.len() < MAX_ADDED_KEYS => _ = self.added.insert(self.hash(table, new)?),
            Some(_) => self.is_incomplete = true,
            None => {}
        }
        Ok(())
    }

    /// It hashes the converted key, because different text can be the same value.
    fn hash(&self, table: &Table, cells: &[Cell]) -> Result<u64> {
        Ok(self.added.hasher().hash_one((table.definition.oid, table.key(cells)?.value.to_string())))
    }
}
