//! The APIs that assign producer ids and describe transactions. The APIs that every transaction calls are in
//! `request-path`.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod describe_transactions;
pub(crate) mod init_producer_id;
pub(crate) mod list_transactions;

/// Whether this client can hang after a failover, and the operator lets the broker prevent that.
pub(crate) fn needs_librdkafka_workarounds(context: &request_path::request::Context) -> bool {
    context.session.is_librdkafka() && context.node.is_on(config::key!("vltava.librdkafka.workarounds.enable"))
}
