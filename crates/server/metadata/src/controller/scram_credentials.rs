//! SCRAM credentials come, change and go (AlterUserScramCredentials, key 51; KIP-554).
//!
//! One user may stand in a request once. The command carries derived keys, never a password: whoever asks has derived them
//! before. The rules are those of Kafka's `ScramControlManager`.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use records::{MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential, ScramHash};
use types::{ErrorCode, Str};

use super::draft::Draft;
use crate::Refusal;
use crate::image::ScramKey;

/// The longest salt, in bytes. Whoever tries to log in is sent one that is as long as some user's.
const MAX_SALT_BYTES: usize = 1_024;

/// SCRAM credentials come, change and go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterScramCredentials {
    /// Credentials that go, by user and Kafka's number of the mechanism.
    pub deletions: Vec<ScramKey>,
    /// Credentials that come or change.
    pub upsertions: Vec<NewScramCredential>,
}

/// A credential that comes, or takes the place of an earlier one.
#[derive(Clone, PartialEq, Eq)]
pub struct NewScramCredential {
    /// Whose, and Kafka's number of the mechanism.
    pub key: ScramKey,
    /// The rounds, as they were asked for.
    pub iterations: i32,
    /// The derived keys; none for a mechanism that nobody knows.
    pub credential: Option<ScramCredential>,
}

impl fmt::Debug for NewScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewScramCredential({:?}, {} iterations, keys hidden)", self.key, self.iterations)
    }
}

/// What became of a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlteredScramUser {
    /// The user.
    pub user: Str,
    /// Done, or why not.
    pub result: Result<(), Refusal>,
}

/// What shall happen to a user.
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
