//! Produce and Fetch.

pub(super) mod fetch;
pub(super) mod leader_hints;
pub(super) mod produce;
