//! Joins the fragments into which the server splits an event above 16 MiB. Each has some of the event's fields.

use std::borrow::Cow;

use connect_api::{Error, Result};
use mongodb::bson::{RawDocument, RawDocumentBuf, rawdoc};

use crate::mongo::ID;

pub(super) const SPLIT_STAGE: &str = "$changeStreamSplitLargeEvent";
const SPLIT: &str = "splitEvent";
const MAX_FRAGMENTS: usize = 8;

/// The fragments before an event's last one.
#[derive(Default)]
pub(super) struct Fragments(Vec<RawDocumentBuf>);

impl Fragments {
    /// The whole event, or `None` if more fragments follow. An event that is not split is returned as it is. Each
    /// fragment has its own resume token in `_id`. The whole event gets the last one, so a stream resumes after all of
    /// them. The earlier fragments stay until `clear` is called, so that the caller can pass the last one again.
    pub(super) fn join<'a>(&mut self, event: &'a RawDocument) -> Result<Option<Cow<'a, RawDocument>>> {
        let Ok(split) = event.get_document(SPLIT) else { return Ok(Some(Cow::Borrowed(event))) };
        // Fragments count from 1.
        let [number, count] = ["fragment", "of"].map(|name| split.get_i32(name).unwrap_or(0) as usize);
        // The limit bounds the memory of one event.
        if count > MAX_FRAGMENTS {
            return Err(Error::fatal(format!(
                "an event has over {MAX_FRAGMENTS} fragments; use `$project` in `pipeline`"
            )));
        } else if number != self.0.len() + 1 {
            // The stream has resumed after the event's first fragment, so the event cannot be completed.
            return Err(Error::fatal("the offset is inside a split event; set it to the token of an earlier event"));
        } else if number < count {
            self.0.push(event.to_owned());
            return Ok(None);
        }

        let id = event.get_document(ID).map_err(Error::failed)?;
        let mut whole = rawdoc! {"_id": id.to_owned()};
        for member in self.0.iter().flat_map(|fragment| fragment.iter()).chain(event.iter()) {
            let (name, value) = member.map_err(Error::data)?;
            if !matches!(name.as_str(), ID | SPLIT) {
                whole.append(name, value);
            }
        }
        Ok(Some(Cow::Owned(whole)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
