//! The Records pages: browse, search, tail, export and produce.
//!
//! | question | file |
//! |---|---|
//! | What does a URL select? | `query.rs`, `filter/`, `time.rs`, `cursor.rs` |
//! | How are records read? | `source.rs` finds the offsets, `reader.rs` fetches them |
//! | How is a page of records found? | `scan.rs`, then `results.rs` |
//! | How many scans run, and where? | `slots.rs` |
//! | How is a record shown? | `decode.rs`, `row.rs`, `transactions.rs` |
//! | Handlers | `topics.rs`, `browse.rs`, `search.rs`, `tail.rs`, `export.rs`, `record.rs`, `produce.rs` |

mod browse;
mod cursor;
mod decode;
mod export;
mod export_format;
mod filter;
mod produce;
mod query;
mod reader;
mod record;
mod results;
mod row;
mod scan;
mod search;
mod slots;
mod source;
mod tail;
mod time;
mod topics;
mod transactions;

use crate::frame::{Route, url};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/records", topics::show),
        Route::get("/records/{topic}", browse::show),
        Route::get("/records/{topic}/search", search::events),
        Route::get("/records/{topic}/tail", tail::events),
        Route::get("/records/{topic}/export", export::download),
        Route::get("/records/{topic}/{partition}/{offset}", record::show),
        Route::get("/records/{topic}/{partition}/{offset}/bytes", record::download),
        Route::change("/records/{topic}/{partition}/{offset}/resend", record::resend),
        Route::get("/records/{topic}/produce", produce::show),
        Route::change("/records/{topic}/produce", produce::submit),
    ]
}

/// The path of a topic's list of records.
fn path(topic: &str) -> String {
    format!("records/{}", url::segment(topic))
}
