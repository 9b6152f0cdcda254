//! Creates, updates and deletes SCRAM credentials (AlterUserScramCredentials, key 51; KIP-554).
//!
//! A user may appear only once in a request. The command carries keys that the caller has derived, never a password.
//! The rules are those of Kafka's `ScramControlManager`.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use internal_records::{MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramHash};
use types::{ErrorCode, Str};

use super::draft::Draft;
use crate::Refusal;
use crate::image::ScramKey;

/// The maximum length of a salt, in bytes. Any unauthenticated client can be sent a salt that is as long as a real
/// user's.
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

pub(super) fn alter(draft: &mut Draft<'_>, command: AlterScramCredentials) -> Vec<AlteredScramUser> {
    let deletions = command.deletions.into_iter().map(Change::Delete);
    let upsertions = command.upsertions.into_iter().map(Change::Upsert);
    let mut users: BTreeMap<Str, Result<Change, Refusal>> = BTreeMap::new();
    for change in deletions.chain(upsertions) {
        let user = change.key().user.detached();
        match users.get_mut(&user) {
            Some(earlier @ Ok(_)) => {
                let message = "A user credential cannot be altered twice in the same request";
                *earlier = Err(Refusal::new(ErrorCode::DuplicateResource, message));
            }
            Some(Err(_)) => {}
            None => {
                let checked = check(draft, &change).map(|()| change);
                users.insert(user, checked);
            }
        }
    }
    let mut results = Vec::with_capacity(users.len());
    for (user, change) in users {
        let result = change.map(|change| draft.push(change.into_record()));
        results.push(AlteredScramUser { user, result });
    }
    results
}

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
        Change::Upsert(new) if new.credential.as_ref().is_some_and(|it| it.salt.len() > MAX_SALT_BYTES) => {
            refuse(ErrorCode::UnacceptableCredential, "The salt is too long")
        }
        Change::Delete(_) | Change::Upsert(_) => Ok(()),
    }
}

impl Change {
    fn key(&self) -> &ScramKey {
        match self {
            Change::Delete(key) => key,
            Change::Upsert(new) => &new.key,
        }
    }

    fn into_record(self) -> MetadataRecord {
        match self {
            Change::Delete(key) => MetadataRecord::RemoveUserScramCredential(RemoveUserScramCredentialRecord {
                name: key.user.detached(),
                mechanism: key.mechanism,
                ..Default::default()
            }),
            Change::Upsert(new) => {
                let credential = new.credential.expect("a mechanism that is known has derived keys");
                scram_record(&new.key, &credential)
            }
        }
    }
}

/// The record of a credential.
pub fn scram_record(key: &ScramKey, credential: &ScramCredential) -> MetadataRecord {
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: key.user.detached(),
        mechanism: key.mechanism,
        salt: Bytes::copy_from_slice(&credential.salt),
        stored_key: Bytes::copy_from_slice(&credential.stored_key),
        server_key: Bytes::copy_from_slice(&credential.server_key),
        iterations: credential.iterations as i32,
        ..Default::default()
    })
}
