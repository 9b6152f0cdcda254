//! Who is connected, who is throttled, what clients report, and what the authorizer has denied.

mod connected;
mod denials;
mod metrics;

use crate::frame::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/clients", connected::list),
        Route::get("/clients/denials", denials::list),
        Route::get("/clients/metrics", metrics::list),
    ]
}
