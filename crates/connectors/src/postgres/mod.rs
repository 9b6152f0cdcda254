//! PostgreSQL change capture with Debezium's configuration, records and offsets.

pub(crate) mod connection;
