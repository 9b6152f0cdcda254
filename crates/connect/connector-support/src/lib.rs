//! What several built-in connectors share: TLS settings, numbers as text, and the rule for inexact values.
#![allow(missing_docs, reason = "the items are public only for the other crates of connectors")]

pub mod digits;
pub mod hex;
pub mod inexact;
pub mod net;
pub mod reused_offsets;
pub mod stamps;
