//! The Records pages: browse, search, tail, export and produce.
//!
//! | question | file |
//! |---|---|
//! | What does a URL select? | `query.rs`, `cursor.rs`; the crate `record-filter` has filters and columns |
//! | How are records read? | `source.rs` finds the offsets, `reader.rs` fetches them |
//! | How is a page of records found? | `scan.rs`, then `results.rs` |
//! | How many scans run, and where? | `slots.rs` |
//! | How is a record shown? | `view.rs`, `row.rs`, `transactions.rs`, `dead_letter.rs`, `original.rs` |
//! | How is it decoded? | `decode.rs`; by choice with `decoders.rs`, `binary_json.rs`, `protobuf.rs` |
//! | What is hidden? | `masking.rs`; in dead letters, `mask_scope.rs` |
//! | Handlers | `topics.rs`, `browse.rs`, `search.rs`, `tail.rs`, `export.rs`, `counts.rs`, `record.rs`, `produce.rs`, `edit.rs` |

mod binary_json;
mod browse;
mod counts;
mod cursor;
mod dead_letter;
mod decode;
mod decoders;
mod edit;
mod export;
mod export_format;
mod holders;
mod mask_scope;
mod masking;
mod original;
mod produce;
mod protobuf;
mod query;
#[cfg(feature = "sql")]
mod query_masks;
mod reader;
mod record;
mod results;
mod row;
mod scan;
mod search;
mod slots;
mod source;
mod tail;
mod topics;
mod transactions;
mod view;

pub(crate) use self::dead_letter::Letters;
pub(crate) use self::masking::MaskingRules;
#[cfg(feature = "sql")]
pub(crate) use self::query_masks::query_masks;
pub(crate) use self::reader::size;
pub(crate) use self::slots::start_thread;
#[cfg(feature = "sql")]
pub(crate) use self::slots::{Slot, acquire_search};
use crate::frame::{Route, url};

/// `Route::change` is a POST that read-only mode rejects. `Route::check` is a POST that changes nothing.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/records", topics::show),
        Route::get("/records/{topic}", browse::show),
        Route::get("/records/{topic}/search", search::events),
        Route::get("/records/{topic}/tail", tail::events),
        Route::get("/records/{topic}/export", export::download),
        Route::get("/records/{topic}/counts", counts::show),
        Route::get("/records/{topic}/{partition}/{offset}", record::show),
        Route::get("/records/{topic}/{partition}/{offset}/bytes", record::download),
        Route::change("/records/{topic}/{partition}/{offset}/resend", record::resend),
        Route::get("/records/{topic}/produce", produce::show),
        Route::change("/records/{topic}/produce", produce::submit),
        Route::check("/records/{topic}/validate", produce::validate),
        Route::get("/records/{topic}/{partition}/{offset}/edit", edit::show),
        Route::get("/records/{topic}/protobuf", protobuf::show),
        Route::check("/records/{topic}/protobuf", protobuf::upload).with_upload_limit(protobuf::MAX_UPLOAD_BYTES),
    ]
}

/// The path of a topic's list of records.
fn path(topic: &str) -> String {
    format!("records/{}", url::segment(topic))
}
