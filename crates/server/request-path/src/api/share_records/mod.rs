//! The records of share groups: fetching and acknowledging.

mod access;
mod acknowledgements;
pub(crate) mod share_acknowledge;
pub(crate) mod share_fetch;
