//! What operators watch: elections, reassignments, transactions, and the checks before a node is stopped.

mod checks;
mod events;
mod reassignments;
mod transactions;

use crate::frame::Route;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/operations", events::list),
        Route::get("/operations/reassignments", reassignments::list),
        Route::get("/operations/transactions", transactions::list),
        Route::get("/operations/safe-to-stop", checks::safe_to_stop),
        Route::get("/operations/health", checks::health),
    ]
}
