//! Debezium's keys, records and types, as far as the connectors for PostgreSQL and MySQL share them.

pub(crate) mod column_ids;
pub(crate) mod coverage;
pub(crate) mod envelopes;
pub(crate) mod formats;
pub(crate) mod keys;
pub(crate) mod packed;
pub(crate) mod selection;
pub(crate) mod time;
pub(crate) mod topics;
pub(crate) mod values;
pub(crate) mod waiting;
