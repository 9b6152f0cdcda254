//! Creates, updates and deletes SCRAM credentials (AlterUserScramCredentials, key 51; KIP-554).
//!
//! A user may appear only once in a request. The command carries keys that the caller has derived, never a password.
//! The rules are those of Kafka's `ScramControlManager`.
//!
//! Vltava adds the rotation: an update that keeps the replaced keys valid for some time, in tagged fields of the new
//! record. Every other update writes a record without them, so that only its own password is valid.
//! And a user that loses its last credential loses its delegation tokens too.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use internal_records::{MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramHash};
use state_machine::Now;
use types::{ErrorCode, Str, TimestampMs};

use super::delegation_tokens;
use super::draft::Draft;
use crate::Refusal;
use crate::image::ScramKey;

/// The maximum length of a salt, in bytes. The challenge for an unknown user imitates the length of a real user's salt,
/// so any unauthenticated client can make the broker generate and send that many bytes.
const MAX_SALT_BYTES: usize = 1_024;

/// Creates, updates and deletes SCRAM credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterScramCredentials {
    /// The credentials to delete, by user and mechanism code.
    pub deletions: Vec<ScramKey>,
    /// The credentials to create or replace.
    pub upsertions: Vec<NewScramCredential>,
}

/// A credential to create or replace.
#[derive(Clone, PartialEq, Eq)]
pub struct NewScramCredential {
    /// The user and the mechanism code.
    pub key: ScramKey,
    /// The requested iteration count.
    pub iterations: i32,
    /// The derived keys; `None` for an unknown mechanism.
    pub credential: Option<ScramCredential>,
    /// For a rotation: how long the replaced password stays valid.
    pub keep_old_ms: Option<i64>,
}

impl fmt::Debug for NewScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewScramCredential({:?}, {} iterations, keys hidden)", self.key, self.iterations)
    }
}

/// The result for one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredScramUser {
    /// The user.
    pub user: Str,
    /// Success, or the error.
    pub result: Result<(), Refusal>,
}

/// The requested change for a user.
enum Change {
    Delete(ScramKey),
    Upsert(NewScramCredential),
}

/// Returns one result for each user. `draft` collects the records.
pub(super) fn alter(draft: &mut Draft<'_>, now: Now, command: AlterScramCredentials) -> Vec<AlteredScramUser> {
    let deletions = command.deletions.into_iter().map(Change::Delete);
    let upsertions = command.upsertions.into_iter().map(Change::Upsert);
    // All entries are checked before any is written, because a second entry for a user fails the first one too.
    let mut users: BTreeMap<Str, Result<Change, Refusal>> = BTreeMap::new();
    for change in deletions.chain(upsertions) {
        // `detached` copies the name, so that it does not keep the request's buffer allocated.
        let user = change.key().user.detached();
        match users.get_mut(&user) {
            Some(earlier @ Ok(_)) => {
                let message = "A user credential cannot be altered twice in the same request";
                *earlier = Err(Refusal::new(ErrorCode::DuplicateResource, message));
            }
            // The user's first error stays.
            Some(Err(_)) => {}
            None => {
                let checked = check(draft, &change).map(|()| change);
                users.insert(user, checked);
            }
        }
    }

    // The tokens go first. If a failover keeps only some of the records, the user still exists and can be deleted again.
    let deleted = users.values().filter_map(|change| match change {
        Ok(Change::Delete(key)) if is_last_credential(draft, key) => Some(key.user.as_str()),
        _ => None,
    });
    let deleted = deleted.collect();
    delegation_tokens::remove_all_of(draft, &deleted);

    let mut results = Vec::with_capacity(users.len());
    for (user, change) in users {
        let result = change.and_then(|change| write(draft, now.wall_ms, change));
        results.push(AlteredScramUser { user, result });
    }
    results
}

/// Whether the user has no credential for another mechanism.
fn is_last_credential(draft: &Draft<'_>, key: &ScramKey) -> bool {
    let mechanisms = [ScramHash::Sha256, ScramHash::Sha512].map(ScramHash::code);
    let mut others = mechanisms.into_iter().filter(|mechanism| *mechanism != key.mechanism);
    others.all(|mechanism| draft.image().scram_credentials().get(&ScramKey { mechanism, ..key.clone() }).is_none())
}

/// Validates one change against the metadata version and the stored credentials.
fn check(draft: &Draft<'_>, change: &Change) -> Result<(), Refusal> {
    let refuse = |code, message: &'static str| Err(Refusal::new(code, Str::from_static(message)));
    let key = change.key();
    if !draft.image().metadata_version().has_scram() {
        return refuse(ErrorCode::UnsupportedVersion, "The current metadata.version does not support SCRAM");
    }
    if key.user.is_empty() {
        return refuse(ErrorCode::UnacceptableCredential, "Username must not be empty");
    }
    if ScramHash::from_code(key.mechanism).is_none() {
        return refuse(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    }
    match change {
        Change::Delete(key) if draft.image().scram_credentials().get(key).is_none() => {
            refuse(ErrorCode::ResourceNotFound, "Attempt to delete a user credential that does not exist")
        }
        Change::Upsert(new) if new.iterations < MIN_ITERATIONS as i32 => {
            refuse(ErrorCode::UnacceptableCredential, "Too few iterations")
        }
        Change::Upsert(new) if new.iterations > MAX_ITERATIONS as i32 => {
            refuse(ErrorCode::UnacceptableCredential, "Too many iterations")
        }
        Change::Upsert(new)
            if new.credential.as_ref().is_some_and(|credential| credential.salt.len() > MAX_SALT_BYTES) =>
        {
            refuse(ErrorCode::UnacceptableCredential, "The salt is too long")
        }
        Change::Delete(_) | Change::Upsert(_) => Ok(()),
    }
}

fn write(draft: &mut Draft<'_>, now_ms: TimestampMs, change: Change) -> Result<(), Refusal> {
    match change {
        Change::Delete(key) => draft.push(MetadataRecord::RemoveUserScramCredential(RemoveUserScramCredentialRecord {
            name: key.user.detached(),
            mechanism: key.mechanism,
            ..Default::default()
        })),
        Change::Upsert(new) => {
            let credential = new.credential.expect("a mechanism that is known has derived keys");
            match new.keep_old_ms {
                Some(keep_old_ms) => rotate(draft, now_ms, &new.key, &credential, keep_old_ms)?,
                None => draft.push(scram_record(&new.key, &credential)),
            }
        }
    }
    Ok(())
}

/// Replaces a user's password, and keeps the old one valid for `keep_old_ms`. `draft` has the current metadata, and
/// collects the new record.
fn rotate(
    draft: &mut Draft<'_>,
    now_ms: TimestampMs,
    key: &ScramKey,
    new: &ScramCredential,
    keep_old_ms: i64,
) -> Result<(), Refusal> {
    if keep_old_ms <= 0 {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "The time to keep the old password must be positive"));
    }
    let Some(stored) = draft.image().scram_credentials().get(key).cloned() else {
        return Err(Refusal::new(ErrorCode::ResourceNotFound, "The user has no password to rotate"));
    };

    let current = stored.current();
    // Both passwords must share the salt and the iteration count, because the broker sends these before it knows which
    // password the client has.
    if new.salt != current.salt || new.iterations != current.iterations {
        let message = "The salt or the iterations differ from those of the current password, which may just have been \
                       set; rotate again";
        return Err(Refusal::new(ErrorCode::UnacceptableCredential, message));
    }
    // A check value is a hash that identifies a password. If the new password is already the current one, this is a
    // repeated request, which succeeds, and neither drops the old password nor extends its life.
    if current.has_check_value(&new.check_value()) {
        return Ok(());
    }
    if stored.valid_old(now_ms).is_some() {
        let message = "The old password of the last rotation is still valid, and a user cannot have three";
        return Err(Refusal::new(ErrorCode::UnacceptableCredential, message));
    }

    let mut record = record_of(key, new);
    record.set_old_password_end_ms(now_ms.saturating_add(keep_old_ms));
    record.set_old_stored_key(current.stored_key);
    record.set_old_server_key(current.server_key);
    draft.push(MetadataRecord::UserScramCredential(record));
    Ok(())
}

impl Change {
    fn key(&self) -> &ScramKey {
        match self {
            Change::Delete(key) => key,
            Change::Upsert(new) => &new.key,
        }
    }
}

/// The record of a credential.
pub fn scram_record(key: &ScramKey, credential: &ScramCredential) -> MetadataRecord {
    MetadataRecord::UserScramCredential(record_of(key, credential))
}

fn record_of(key: &ScramKey, credential: &ScramCredential) -> UserScramCredentialRecord {
    UserScramCredentialRecord {
        name: key.user.detached(),
        mechanism: key.mechanism,
        salt: Bytes::copy_from_slice(&credential.salt),
        stored_key: Bytes::copy_from_slice(&credential.stored_key),
        server_key: Bytes::copy_from_slice(&credential.server_key),
        iterations: credential.iterations as i32,
        ..Default::default()
    }
}
