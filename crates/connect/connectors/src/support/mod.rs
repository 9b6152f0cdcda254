//! What several built-in connectors share: TLS settings, numbers as text, and the rule for inexact values.

pub(crate) mod digits;
pub(crate) mod hex;
pub(crate) mod inexact;
pub(crate) mod net;
pub(crate) mod reused_offsets;
pub(crate) mod stamps;
