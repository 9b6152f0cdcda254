//! Keeps the objects of a recreated topic from replacing those of the old topic, which have the same names.
//!
//! A task reads each name before it commits the plan. So an object that a replay finds is from the same plan. It stays,
//! because compaction or retention may have removed some of its records from the topic since. A task that may not read
//! writes with `If-None-Match` instead, which needs only `s3:PutObject`.
//!
//! A plan describes one upload. A task commits it with its offset, so that a replay builds the same objects again.

use connect_api::{Config, Error, Result, Warnings};
use connector_support::reused_offsets;

use super::store::{Existing, Object, Store};

const GRANT: &str = "grant s3:GetObject and s3:ListBucket";

/// Whether an object with a planned name may be from an earlier attempt of the same plan.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Attempt {
    First,
    Repeated,
    /// The plan is repeated and starts at offset 0, where the objects of an old topic are just as likely.
    RepeatedAtStart,
}

/// How an object is written.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Write {
    Plain,
    Conditional,
    /// An earlier attempt has uploaded it.
    Done,
}

pub(super) struct Uploader {
    store: Store,
    /// `behavior.on.reused.offset=overwrite` allows an upload to replace any object.
    overwrites: bool,
    warnings: Warnings,
}

/// The fatal error for a name that an object with other records has already.
fn reused(object: &Object, remedy: &str) -> Error {
    reused_offsets::failure(format_args!("the object {}", object.name), remedy)
}

impl Uploader {
    pub(super) fn new(store: Store, config: &Config) -> Uploader {
        Uploader { store, overwrites: reused_offsets::overwrites(config), warnings: config.warnings().clone() }
    }

    /// Reads the object's name in the bucket, and decides how to write it. The error is fatal only if the upload may
    /// replace other records.
    pub(super) async fn check(&self, object: &Object, attempt: Attempt) -> Result<Write> {
        if self.overwrites {
            return Ok(Write::Plain);
        }
        // `Same` and `Other` say whether the stored object has the same content as this one.
        match self.store.existing(object).await? {
            Existing::Other if attempt == Attempt::First => Err(reused(object, "set another `topics.dir`")),
            // In a repeated attempt, an object with other content is still from this plan, and may have records that
            // the topic has lost.
            Existing::Same | Existing::Other => Ok(Write::Done),
            Existing::Nothing => Ok(Write::Plain),
            Existing::Unreadable if self.store.has_conditional_writes().await? => Ok(Write::Conditional),
            Existing::Unreadable => Err(Error::fatal(format!(
                "the sink may not read {}, and the store does not support If-None-Match, so an upload could replace \
                 the object of a recreated topic; {GRANT}, or accept that with `behavior.on.reused.offset=overwrite`",
                object.name
            ))),
        }
    }

    /// Uploads an object, with `If-None-Match` if `is_conditional`. The error is fatal only if the upload may replace
    /// other records.
    pub(super) async fn upload(&self, object: &Object, attempt: Attempt, is_conditional: bool) -> Result<()> {
        if !is_conditional {
            return self.store.put(object).await;
        }
        // `create` returns false if an object has the name already.
        if self.store.create(object).await? {
            return Ok(());
        }

        // `Same` and `Other` say whether the stored object has the same content as this one. `Unreadable` means that
        // the sink may not read it.
        match (self.store.existing(object).await?, attempt) {
            (Existing::Same, _) => Ok(()),
            (Existing::Other, Attempt::First) => Err(reused(object, "set another `topics.dir`")),
            // In a first attempt, the object cannot be from this plan. At offset 0, it may as well be from an old
            // topic.
            (Existing::Unreadable, Attempt::First | Attempt::RepeatedAtStart) => {
                Err(reused(object, &format!("set another `topics.dir`, or {GRANT} so that the sink can compare them")))
            }
            (Existing::Unreadable, Attempt::Repeated) => {
                let message = format_args!(
                    "{} existed when its upload was repeated, and stays. The sink takes it for its own, but may not \
                     read it. If the topic was recreated, check that it has the offsets {} to {}; {GRANT}",
                    object.name, object.first_offset, object.last_offset
                );
                // The worker shows this warning until a user dismisses it. The first argument identifies it. `None`
                // takes the place of a table that a source could read again to repair the difference.
                self.warnings.copy_differs("s3.bucket.name (unread)", None, message);
                Ok(())
            }
            // The object has been deleted meanwhile, or an earlier attempt of this plan has written it. Unlike in
            // `check`, it is replaced. The objects for the values, keys and headers of the same records must match, so
            // the caller uploads all of them again if one is missing.
            (Existing::Nothing | Existing::Other, _) => self.store.put(object).await,
        }
    }
}
