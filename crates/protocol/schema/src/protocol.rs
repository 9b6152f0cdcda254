//! The messages of the wire protocol, from `protocol.txt`. The crates `wire-codec` and `wire` each generate a part of them.

use crate::model::{Message, Section};
use crate::parse::{ParseError, parse, parse_unclipped};

const TABLE: &str = include_str!("../protocol.txt");

/// The APIs whose handlers are in the broker's crate `request-path`.
const REQUEST_PATH: [&str; 9] = [
    "Produce",
    "Fetch",
    "OffsetCommit",
    "ShareFetch",
    "ShareAcknowledge",
    "WriteTxnMarkers",
    "AddPartitionsToTxn",
    "TxnOffsetCommit",
    "EndTxn",
];

/// Every message of the protocol.
pub fn protocol() -> Result<Vec<Message>, ParseError> {
    Ok(protocol_sections()?.into_iter().flat_map(|section| section.messages).collect())
}

/// The whole table, with its `fixed` structs.
pub fn protocol_sections() -> Result<Vec<Section>, ParseError> {
    parse(TABLE)
}

/// Every message, with the fields and the field versions from before its first version, which Kafka 4 has removed.
pub fn protocol_with_removed_versions() -> Result<Vec<Message>, ParseError> {
    Ok(parse_unclipped(TABLE)?.into_iter().flat_map(|section| section.messages).collect())
}

/// Whether a steady load sends this message all the time. `wire-codec` generates these, and is optimized for speed.
pub fn is_in_request_path(message: &Message) -> bool {
    let name = message.name.as_str();
    let api = name.strip_suffix("Request").or_else(|| name.strip_suffix("Response"));
    matches!(name, "RequestHeader" | "ResponseHeader") || api.is_some_and(|api| REQUEST_PATH.contains(&api))
}

/// Whether the enum `ApiKey` covers this message. It gets no new variants: see `newer_apis.rs` in `wire`.
pub fn has_api_key(message: &Message) -> bool {
    // The enum has Kafka's API keys up to 92, and Vltava's DescribeActivity, 10000. Headers and data have no number.
    matches!(message.number, None | Some(..=92 | 10_000))
}
