//! The source partition and its offsets.
//!
//! `_id` is the last event's id, which in the stream is its resume token. During the copy, the offset also has `copy`,
//! and our own field `resume` with the token from before the first attempt. A repeated copy streams from there, so it
//! also reports the deletes of documents that only the first attempt has copied. Our field `selection` is a checksum
//! of the keys that chose the copied documents, or `none` if the source has started without a copy.

use connect_api::{Config, Error, Result, SourceOffset, SourcePartition};
use md5::{Digest, Md5};
use mongodb::bson::{RawDocument, RawDocumentBuf, Timestamp};

use super::keys::{self, COPY_PIPELINE, COPY_REGEX};
use crate::mongo::client::URI;
use crate::mongo::json::{self, Style};
use crate::mongo::{ID, encode};

pub(super) const COPY: &str = "copy";
const RESUME: &str = "resume";
pub(super) const SELECTION: &str = "selection";
pub(super) const NOTHING_COPIED: &str = "none";

/// The source partition: the URI without credentials and options, with the database and the collection.
pub(super) fn partition(config: &Config) -> SourcePartition {
    let (scheme, rest) = config.text(URI).trim().split_once("://").unwrap_or_default();
    let hosts = rest.split(['/', '?']).next().and_then(|authority| authority.rsplit('@').next()).unwrap_or_default();
    let mut hosts = Vec::from_iter(hosts.split(','));
    // Another order of the same hosts must give the same name.
    hosts.sort_unstable();
    let collection = config.get("collection").map(|name| format!(".{name}")).unwrap_or_default();
    let default = format!("{scheme}://{}/{}{collection}", hosts.join(","), config.text("database"));
    SourcePartition::from_iter([("ns".to_owned(), config.get("offset.partition.name").unwrap_or(&default).into())])
}

/// For a connector without an offset under its present source partition: fails if `stored`, the partitions in which it
/// has offsets, includes the same database and collection under other hosts. Starting again would skip the changes
/// since that offset. With `offset.partition.name`, the user has chosen the partition, so nothing fails.
pub(super) fn check_hosts(config: &Config, stored: &[SourcePartition]) -> Result<()> {
    // The `DATABASE.COLLECTION` at the end of a partition's name, which is its field `ns`.
    fn path(partition: &SourcePartition) -> Option<&str> {
        Some(partition.get("ns")?.as_str()?.split_once("://")?.1.split_once('/')?.1)
    }
    let own = partition(config);
    match stored.iter().find(|partition| path(partition) == path(&own)) {
        Some(old) if config.get("offset.partition.name").is_none() => Err(Error::fatal(format!(
            "the hosts of `{URI}` have changed. To resume, set `offset.partition.name` to {}. To start again, reset \
             the offsets",
            old["ns"]
        ))),
        _ => Ok(()),
    }
}

/// A short checksum of the keys that choose the copied documents. `None` if the source copies nothing.
pub(super) fn selection(config: &Config) -> Option<String> {
    // Other whitespace in a pipeline selects the same documents.
    let compact =
        |text: &str| text.parse::<serde_json::Value>().map_or_else(|_| text.to_owned(), |json| json.to_string());
    let texts = ["database", "collection", "pipeline", COPY_PIPELINE, COPY_REGEX].map(|key| compact(config.text(key)));
    keys::copies(config).then(|| connector_support::hex::hex(&Md5::digest(texts.join("\0"))[..4]))
}

/// The cluster time with which a token starts.
pub(super) fn time(token: &RawDocument) -> Option<Timestamp> {
    // The token is hexadecimal. The type byte 0x82 precedes 32 bits of seconds and 32 bits of increment.
    let bits = u64::from_str_radix(token.get_str("_data").ok()?.strip_prefix("82")?.get(..16)?, 16).ok()?;
    Some(Timestamp { time: (bits >> 32) as u32, increment: bits as u32 })
}

/// The offset after the event with this `id`. `resume` is given during the copy.
pub(super) fn new(id: &RawDocument, resume: Option<&RawDocument>) -> Result<SourceOffset> {
    // `readable` gives JSON, or hexadecimal BSON if the document has invalid UTF-8.
    let mut offset = SourceOffset::from_iter([(ID.to_owned(), super::records::readable(id).into())]);
    if let Some(token) = resume {
        offset.insert(COPY.to_owned(), "true".into());
        offset.insert(RESUME.to_owned(), json::to_text(token, Style::Relaxed)?.into());
    }
    Ok(offset)
}

/// Where the stream resumes. `None` for an offset of a copy by MongoDB's own connector, which lacks `resume`.
pub(super) fn token(offset: &SourceOffset) -> Result<Option<RawDocumentBuf>> {
    let field = match offset.contains_key(COPY) {
        true if !offset.contains_key(RESUME) => return Ok(None),
        true => RESUME,
        false => ID,
    };
    let token = offset.get(field).and_then(|value| json::parse_document(value.as_str()?).ok());
    let invalid = || Error::fatal(format!(r#"the offset's `{field}` must be a string with a token: {{"_data": "…"}}"#));
    encode(&token.filter(|token| token.contains_key("_data")).ok_or_else(invalid)?).map(Some)
}
