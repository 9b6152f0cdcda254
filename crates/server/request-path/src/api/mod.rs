//! The APIs that carry records, offsets and transactions. `broker/api/mod.rs` has the other APIs, and the rules of a
//! handler.

mod first_poll;
pub mod groups;
mod records;
pub mod serve;
mod share_records;
pub mod transactions;

use wire::Api;

use self::serve::Row;

/// The APIs of this crate. Only a broker's listeners serve them.
/// A connection starts its later requests while a `pipelined` one waits. Behind a `local` one, they wait for its
/// completion.
pub static ROWS: &[Row] = &[
    Row::pipelined(Api::Produce, |request| request.start_with_first_poll(records::produce::handle)),
    Row::pipelined(Api::Fetch, |request| {
        if request.is_removed_version() {
            request.start(records::fetch::old_formats::handle)
        } else {
            request.start(records::fetch::handle)
        }
    }),
    Row::pipelined(Api::OffsetCommit, |request| request.start(groups::offset_commit::handle)),
    Row::pipelined(Api::ShareFetch, |request| request.start(share_records::share_fetch::handle)),
    Row::pipelined(Api::ShareAcknowledge, |request| request.start(share_records::share_acknowledge::handle)),
    Row::pipelined(Api::WriteTxnMarkers, |request| request.start(transactions::write_txn_markers::handle)),
    Row::local(Api::AddPartitionsToTxn, |request| request.start(transactions::add_partitions_to_txn::handle)),
    Row::local(Api::TxnOffsetCommit, |request| request.start(transactions::txn_offset_commit::handle)),
    Row::local(Api::EndTxn, |request| request.start(transactions::end_txn::handle)),
];
