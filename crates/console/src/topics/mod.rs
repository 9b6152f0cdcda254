//! The pages of topics.

use crate::frame::Route;

pub(crate) fn routes() -> Vec<Route> {
    Vec::new()
}
