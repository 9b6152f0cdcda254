//! SCRAM credentials (KIP-554). The client sends only the salted password, never the password itself.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use security::sasl::{DEFAULT_ITERATIONS, ScramHash};
use types::{ErrorCode, Str};
use wire::alter_user_scram_credentials_request::{Deletion, Upsertion};
use wire::describe_user_scram_credentials_request::User;
use wire::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};

use super::collect::CollectMap;
use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, Each, only};
use crate::cluster::error_of;
use crate::config::Secret;
use crate::join_all::Boxed;

/// A SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ScramMechanism {
    /// `SCRAM-SHA-256`.
    Sha256,
    /// `SCRAM-SHA-512`.
    Sha512,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: [ScramMechanism; 2] = [ScramMechanism::Sha256, ScramMechanism::Sha512];

    /// Returns the SASL name, such as `SCRAM-SHA-256`.
    pub fn name(self) -> &'static str {
        match self {
            ScramMechanism::Sha256 => "SCRAM-SHA-256",
            ScramMechanism::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Returns the mechanism with this SASL name, if there is one.
    pub fn named(name: &str) -> Option<ScramMechanism> {
        ScramMechanism::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }

    /// Returns the mechanism's hash.
    pub fn hash(self) -> ScramHash {
        match self {
            ScramMechanism::Sha256 => ScramHash::Sha256,
            ScramMechanism::Sha512 => ScramHash::Sha512,
        }
    }
}

/// A change of a user's credential, like Java's `UserScramCredentialAlteration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScramChange {
    /// Creates or replaces the credential.
    Set {
        /// The mechanism.
        mechanism: ScramMechanism,
        /// The password.
        password: Secret,
        /// The iteration count, from 4096 to 16384. `None` means 4096.
        iterations: Option<u32>,
    },
    /// Deletes the credential for this mechanism.
    Delete(ScramMechanism),
}

/// A new password for an existing credential, beside which the old one stays valid for some time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScramRotation {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// The new password.
    pub password: Secret,
    /// The salt of the stored credential. Both passwords must share it and the iteration count, because the broker
    /// sends these before it knows which password the client has.
    pub salt: Vec<u8>,
    /// The iteration count of the stored credential.
    pub iterations: u32,
    /// How long the old password stays valid.
    pub keep_old: Duration,
}

/// The number of iterations of each of a user's credentials.
type Iterations = BTreeMap<ScramMechanism, u32>;

impl Admin {
    /// Returns the mechanisms and iteration counts of these users, or of all users if `users` is empty.
    ///
    /// Java's equivalent is `Admin.describeUserScramCredentials`.
    pub async fn describe_scram_credentials<N: Into<String>>(
        &self,
        users: impl IntoIterator<Item = N>,
    ) -> Result<Each<String, BTreeMap<ScramMechanism, u32>>, AdminError> {
        self.describe_scram_credentials_boxed(users.into_iter().map(Into::into).collect()).await
    }

    /// The body of `describe_scram_credentials`. Like the other `_boxed` methods, it is boxed so that it is compiled
    /// once, and not in each crate that awaits it.
    fn describe_scram_credentials_boxed(
        &self,
        users: Vec<String>,
    ) -> Boxed<'_, Result<Each<String, Iterations>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_scram_credentials";
            let users: Vec<String> = users;
            // `rounds`, below, passes the keys and the API version, neither of which this request needs.
            let build = |_: &[()], _| {
                let users = users.iter().map(|name| User { name: name.into(), ..User::default() }).collect::<Vec<_>>();
                // A null list requests all users.
                let users = (!users.is_empty()).then_some(users);
                Ok(DescribeUserScramCredentialsRequest { users, ..DescribeUserScramCredentialsRequest::default() })
            };

            // `rounds` is the retry loop of the admin calls, and returns a result for each key. One request to any
            // broker covers all users, so the call has the single key `()`, whose result `only` extracts. `|_| false`
            // means that no error code is retried. A top-level error fails the call, and a user's error only that
            // user's entry in `Each`, a map of results.
            let outcome = self.rounds(Call::new(CALL, |_| false), Route::Any, [()], build, |_, response| {
                if let Some(rejection) = error_of(response.error_code, response.error_message.as_ref()) {
                    return vec![((), Err(rejection))];
                }
                let described = response.results.into_iter().map(|result| {
                    // A credential with an unknown mechanism or a negative iteration count is left out.
                    let credentials = result.credential_infos.iter().filter_map(|info| {
                        let hash = ScramHash::from_code(info.mechanism)?;
                        let mechanism = ScramMechanism::ALL.into_iter().find(|mechanism| mechanism.hash() == hash)?;
                        Some((mechanism, u32::try_from(info.iterations).ok()?))
                    });
                    let credentials = credentials.collect_map();
                    let outcome = match error_of(result.error_code, result.error_message.as_ref()) {
                        Some((code, message)) => Err(AdminError::Refused { code, message }),
                        None => Ok(credentials),
                    };
                    (String::from(result.user), outcome)
                });
                vec![((), Ok(described.collect_map()))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Creates, replaces or deletes credentials. A user's changes are applied in the given order, in separate
    /// requests, and the first error skips the user's remaining changes.
    ///
    /// Java's equivalent is `Admin.alterUserScramCredentials`.
    pub async fn alter_scram_credentials(
        &self,
        changes: impl IntoIterator<Item = (String, ScramChange)>,
    ) -> Each<String, ()> {
        self.alter_scram_credentials_boxed(changes.into_iter().collect()).await
    }

    fn alter_scram_credentials_boxed(&self, changes: Vec<(String, ScramChange)>) -> Boxed<'_, Each<String, ()>> {
        Box::pin(async move {
            let mut remaining: BTreeMap<String, VecDeque<ScramChange>> = BTreeMap::new();
            for (user, change) in changes {
                remaining.entry(user).or_default().push_back(change);
            }

            // A user's result is a success until one of that user's changes fails.
            let mut outcomes: Each<String, ()> = remaining.keys().map(|user| (user.clone(), Ok(()))).collect_map();
            // A request may contain only one change for each user.
            while !remaining.is_empty() {
                let round: BTreeMap<String, ScramChange> = remaining
                    .iter_mut()
                    .filter_map(|(user, changes)| Some((user.clone(), changes.pop_front()?)))
                    .collect_map();
                for (user, outcome) in self.alter_one_credential_per_user(&round).await {
                    if outcome.is_err() {
                        remaining.remove(&user);
                        outcomes.insert(user, outcome);
                    }
                }
                remaining.retain(|_, changes| !changes.is_empty());
            }
            outcomes
        })
    }

    /// Applies one change for each user in a single request, and returns each user's result.
    async fn alter_one_credential_per_user(&self, changes: &BTreeMap<String, ScramChange>) -> Each<String, ()> {
        let build = |users: &[String], _| {
            let mut request = AlterUserScramCredentialsRequest::default();
            for user in users {
                match &changes[user] {
                    ScramChange::Delete(mechanism) => request.deletions.push(Deletion {
                        name: user.into(),
                        mechanism: mechanism.hash().code(),
                        ..Deletion::default()
                    }),
                    ScramChange::Set { mechanism, password, iterations } => {
                        let iterations = iterations.unwrap_or(DEFAULT_ITERATIONS);
                        // The salt consists of 16 random bytes from the operating system.
                        let salt = runtime::Random::system().next_16();
                        request.upsertions.push(upsertion(user, *mechanism, password, &salt, iterations)?);
                    }
                }
            }
            Ok(request)
        };

        // Any broker forwards the request to the controller. The call is retried if the controller has changed or has
        // throttled it.
        let call = Call::new("alter_scram_credentials", is_controller_retry);
        self.rounds(call, Route::Any, changes.keys().cloned(), build, |_, response| {
            let altered = response.results.into_iter();
            altered
                .map(|result| (result.user.into(), key_result(result.error_code, result.error_message.as_ref(), ())))
                .collect()
        })
        .await
    }

    /// Replaces a password, and keeps the old one valid for some time. Repeating the call changes nothing.
    ///
    /// Only Vltava supports this. Apache Kafka ignores `keep_old` and ends the old password at once, so the caller must
    /// make sure that the cluster runs Vltava, as `vltava users rotate` does.
    pub async fn rotate_scram_credential(&self, user: &str, rotation: &ScramRotation) -> Result<(), AdminError> {
        self.rotate_scram_credential_boxed(user, rotation).await
    }

    fn rotate_scram_credential_boxed<'a>(
        &'a self,
        user: &'a str,
        rotation: &'a ScramRotation,
    ) -> Boxed<'a, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "rotate_scram_credential";
            let ScramRotation { mechanism, password, salt, iterations, keep_old } = rotation;
            let mut upsertion = upsertion(user, *mechanism, password, salt, *iterations)?;
            upsertion.set_keep_old_ms(i64::try_from(keep_old.as_millis()).unwrap_or(i64::MAX));
            let build = |_: &[()], _| {
                Ok(AlterUserScramCredentialsRequest { upsertions: vec![upsertion.clone()], ..Default::default() })
            };

            let outcome = self.rounds(Call::new(CALL, is_controller_retry), Route::Any, [()], build, |_, response| {
                let results = response.results.into_iter();
                results.map(|result| ((), key_result(result.error_code, result.error_message.as_ref(), ()))).collect()
            });
            only(CALL, outcome.await)
        })
    }
}

/// Builds the request entry that creates or replaces a credential. It has the salted password, which is derived with
/// PBKDF2, and not the password itself.
fn upsertion(
    user: &str,
    mechanism: ScramMechanism,
    password: &Secret,
    salt: &[u8],
    iterations: u32,
) -> Result<Upsertion, AdminError> {
    // Key derivation is slow, so fail early if the broker would reject the iteration count.
    if iterations > security::sasl::MAX_ITERATIONS {
        return Err(AdminError::Refused {
            code: ErrorCode::UnacceptableCredential,
            message: Some("Too many iterations".to_owned()),
        });
    }
    let salted = mechanism.hash().salted_password(password.reveal(), salt, iterations);
    Ok(Upsertion {
        name: Str::from(user),
        mechanism: mechanism.hash().code(),
        iterations: iterations as i32,
        salt: Bytes::copy_from_slice(salt),
        salted_password: salted.into(),
        ..Upsertion::default()
    })
}
