//! Who is connected, who is throttled, and what the authorizer has denied.

mod connected;
mod denials;

use crate::frame::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/clients", connected::list), Route::get("/clients/denials", denials::list)]
}
