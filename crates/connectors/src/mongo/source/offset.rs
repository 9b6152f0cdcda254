//! The source partition and its offsets.
//!
//! `_id` is the last event's id, which in the stream is its resume token. During the copy, the offset also has `copy`,
//! and our own field `resume` with the token from before the first attempt. A repeated copy streams from there, so it
//! also reports the deletes of documents that only the first attempt has copied.

use connect_api::{Config, Error, Result, SourceOffset, SourcePartition};
use mongodb::bson::{RawDocument, RawDocumentBuf};

use crate::mongo::client::URI;
use crate::mongo::json::{self, Style};
use crate::mongo::{ID, encode};

pub(super) const COPY: &str = "copy";
const RESUME: &str = "resume";

pub(super) fn partition(config: &Config) -> SourcePartition {
    let (scheme, rest) = config.text(URI).trim().split_once("://").unwrap_or_default();
    let hosts = rest.split(['/', '?']).next().and_then(|it| it.rsplit('@').next()).unwrap_or_default();
    let mut hosts = Vec::from_iter(hosts.split(','));
    hosts.sort_unstable();
    let collection = config.get("collection").map(|name| format!(".{name}")).unwrap_or_default();
    let default = format!("{scheme}://{}/{}{collection}", hosts.join(","), config.text("database"));
    SourcePartition::from_iter([("ns".to_owned(), config.get("offset.partition.name").unwrap_or(&default).into())])
}

/// `resume` is given during the copy.
pub(super) fn new(id: &RawDocument, resume: Option<&RawDocument>) -> Result<SourceOffset> {
    let mut offset = SourceOffset::from_iter([(ID.to_owned(), json::to_text(id, Style::Relaxed)?.into())]);
    if let Some(token) = resume {
        offset.insert(COPY.to_owned(), "true".into());
        offset.insert(RESUME.to_owned(), json::to_text(token, Style::Relaxed)?.into());
    }
    Ok(offset)
}

/// Where the stream resumes. The original's offsets of a copy do not have that.
pub(super) fn token(offset: &SourceOffset) -> Result<Option<RawDocumentBuf>> {
    let field = match offset.contains_key(COPY) {
        true if !offset.contains_key(RESUME) => return Ok(None),
        true => RESUME,
        false => ID,
    };
    let token = offset.get(field).and_then(|it| json::parse_document(it.as_str()?).ok());
    let invalid = || Error::fatal(format!(r#"the offset's `{field}` must be a string with a token: {{"_data": "…"}}"#));
    encode(&token.filter(|it| it.contains_key("_data")).ok_or_else(invalid)?).map(Some)
}
