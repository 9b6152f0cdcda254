//! Rotates a user's SCRAM password, so that the old one stays valid for some time.
//!
//! Each broker learns of a new password by itself, and clients do not retry a failed authentication. So a rotation is
//! complete only when every unfenced broker has the password. A fenced one catches up before clients are sent to it.

use std::fmt;
use std::time::Duration;

use security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramCredential};
use tokio::time::Instant;
use types::{ErrorCode, NodeId, TimestampMs};
use vltava_client::{Admin, AdminError, ScramMechanism, ScramRotation};
use wire::{DescribeActivityRequest, PasswordQuery, password_query};

use crate::features::{self, OLD_PASSWORDS, Unsupported};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// One credential of a user, compared with a password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Its mechanism.
    pub mechanism: ScramMechanism,
    /// Whether the compared password is its current one.
    pub is_equal: bool,
    /// The end of its old password, if that is still valid.
    pub old_end_ms: Option<TimestampMs>,
    salt: Vec<u8>,
    iterations: u32,
}

/// Why a password was not compared or rotated.
#[derive(Debug)]
pub enum PasswordError {
    /// This broker runs Apache Kafka or an earlier version.
    CannotCompare(NodeId),
    /// A node would ignore the old password.
    Unsupported(Unsupported),
    /// The user has no credential.
    NoPassword,
    /// The old password of the last rotation is valid until this time.
    InProgress(TimestampMs),
    /// The brokers have not reached the expected state within the timeout, for this reason.
    TimedOut(String),
    /// A request has failed.
    Request(AdminError),
}

impl fmt::Display for PasswordError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PasswordError::CannotCompare(id) => {
                write!(f, "broker {id} runs Apache Kafka or an earlier version, and cannot compare passwords")
            }
            PasswordError::Unsupported(unsupported) => write!(f, "{unsupported}"),
            PasswordError::NoPassword => f.write_str("the user has no password; `vltava users add` creates one"),
            PasswordError::InProgress(_) => f.write_str(
                "the old password of the last rotation is still valid; wait for its end, or end it with --keep-old 0",
            ),
            PasswordError::TimedOut(reason) => write!(f, "timed out, because {reason}"),
            PasswordError::Request(error) => write!(f, "{error}"),
        }
    }
}

impl std::error::Error for PasswordError {}

/// Compares a password with the user's credentials, once all brokers agree on them. It needs Alter on the cluster.
pub async fn compare(admin: &Admin, user: &str, password: &str) -> Result<Vec<Stored>, PasswordError> {
    // Any credentials will do, so this waits only for the brokers to agree.
    poll(admin, user, password, |_| true).await
}

/// Waits until every broker has this password in the user's credentials for these mechanisms.
pub async fn wait_for(
    admin: &Admin,
    user: &str,
    password: &str,
    mechanisms: &[ScramMechanism],
) -> Result<Vec<Stored>, PasswordError> {
    let has_password = |credentials: &[Stored]| {
        let has = |mechanism: &ScramMechanism| {
            credentials.iter().any(|stored| stored.mechanism == *mechanism && stored.is_equal)
        };
        mechanisms.iter().all(has)
    };
    poll(admin, user, password, has_password).await
}

/// Checks that the user can rotate to this password, and returns the credentials for [`rotate`]. Changes nothing.
pub async fn check(admin: &Admin, user: &str, password: &str) -> Result<Vec<Stored>, PasswordError> {
    // This fails unless the cluster has the feature that keeps an old password valid.
    features::require(admin, OLD_PASSWORDS).await.map_err(PasswordError::Unsupported)?;
    let credentials = compare(admin, user, password).await?;
    if credentials.is_empty() {
        return Err(PasswordError::NoPassword);
    }
    // A second rotation would end the old password early. Credentials that already have the new password do not count,
    // so that an interrupted rotation can be repeated.
    match credentials.iter().filter(|stored| !stored.is_equal).filter_map(|stored| stored.old_end_ms).max() {
        Some(end_ms) => Err(PasswordError::InProgress(end_ms)),
        None => Ok(credentials),
    }
}

/// Gives these credentials the new password, and waits until every broker has it. Returns the end of the old password,
/// if that is still valid. After a failure, call [`check`] and this again with the same password.
pub async fn rotate(
    admin: &Admin,
    user: &str,
    password: &str,
    credentials: &[Stored],
    keep_old: Duration,
) -> Result<Option<TimestampMs>, PasswordError> {
    // A request may change only one credential of a user. Repeating it for a rotated credential changes nothing.
    for stored in credentials {
        // The salt and the iteration count stay, because a broker sends them before it knows which of the two passwords
        // a client has.
        let rotation = ScramRotation {
            mechanism: stored.mechanism,
            password: password.into(),
            salt: stored.salt.clone(),
            iterations: stored.iterations,
            keep_old,
        };
        admin.rotate_scram_credential(user, &rotation).await.map_err(PasswordError::Request)?;
    }

    let mechanisms: Vec<ScramMechanism> = credentials.iter().map(|stored| stored.mechanism).collect();
    let rotated = wait_for(admin, user, password, &mechanisms).await?;
    Ok(rotated.iter().filter_map(|stored| stored.old_end_ms).min())
}

/// Repeats [`read`] until the credentials are as expected. It lists the brokers each time, so a broker that is down
/// delays it only until it is fenced.
async fn poll(
    admin: &Admin,
    user: &str,
    password: &str,
    is_expected: impl Fn(&[Stored]) -> bool,
) -> Result<Vec<Stored>, PasswordError> {
    let deadline = Instant::now() + admin.timeout();
    loop {
        let reason = match read(admin, user, password).await {
            Ok(credentials) if is_expected(&credentials) => return Ok(credentials),
            Ok(_) => "the brokers do not have the new password".to_owned(),
            Err(PasswordError::TimedOut(reason)) => reason,
            Err(error) => return Err(error),
        };
        if Instant::now() >= deadline {
            return Err(PasswordError::TimedOut(reason));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// One attempt. `TimedOut` means that a later one may succeed.
async fn read(admin: &Admin, user: &str, password: &str) -> Result<Vec<Stored>, PasswordError> {
    let include_fenced = false;
    let cluster = admin.describe_cluster(include_fenced).await.map_err(PasswordError::Request)?;
    let brokers: Vec<NodeId> = cluster.nodes.iter().map(|broker| broker.node.id).collect();
    // The shorter timeout limits how long a broker that hangs delays this attempt.
    let admin = admin.within(crate::brokers::TIMEOUT.min(admin.timeout()));

    // The first round only fetches the salts and iteration counts. The second compares the password, hashed with those.
    let salts = ask(&admin, &brokers, &query(user, password, &[])).await?;
    let compared = ask(&admin, &brokers, &query(user, password, &salts)).await?;

    // With another salt, even the right password would differ.
    if !compared.iter().map(|stored| &stored.salt).eq(salts.iter().map(|stored| &stored.salt)) {
        return Err(PasswordError::TimedOut("the user's password keeps changing".to_owned()));
    }
    Ok(compared)
}

/// The query for all mechanisms. It compares the password with those credentials whose salts are given.
pub(crate) fn query(user: &str, password: &str, salts: &[Stored]) -> PasswordQuery {
    // A check value identifies a credential, but lets no eavesdropper authenticate. An empty one compares nothing. The
    // iteration count comes from a broker, and decides how long the hashing takes, so it must be within SCRAM's limits.
    let check_value = |mechanism: ScramMechanism| match salts.iter().find(|stored| stored.mechanism == mechanism) {
        Some(stored) if (MIN_ITERATIONS..=MAX_ITERATIONS).contains(&stored.iterations) => {
            ScramCredential::of_password(mechanism.hash(), password, &stored.salt, stored.iterations).check_value()
        }
        _ => Vec::new(),
    };
    let mut query = PasswordQuery::default();
    query.credentials.extend(ScramMechanism::ALL.map(|mechanism| password_query::Credential {
        name: user.into(),
        mechanism: mechanism.hash().code(),
        check_value: check_value(mechanism).into(),
        ..password_query::Credential::default()
    }));
    query
}

/// Sends the query to these brokers, and returns the user's credentials if all of them report the same. Brokers that
/// disagree or are unreachable give `TimedOut` at once, which makes `poll` try again until its deadline.
async fn ask(admin: &Admin, brokers: &[NodeId], query: &PasswordQuery) -> Result<Vec<Stored>, PasswordError> {
    // DescribeActivity is Vltava's own API. With a password query in it, a broker compares passwords with the stored
    // credentials.
    let mut request = DescribeActivityRequest::default();
    request.set_password_query(query);

    let mut agreed: Option<(NodeId, Vec<Stored>)> = None;
    for (id, response) in admin.describe_activity(brokers, &request).await {
        let report = match response {
            // A broker that supports the API but not the query responds without a report.
            Ok(response) => response.password_report().map_err(|_| PasswordError::CannotCompare(id))?,
            Err(error) => return Err(failure(id, error)),
        };
        let mut credentials = Vec::new();
        // The report has the credentials in the order of the query.
        for (mechanism, reported) in ScramMechanism::ALL.into_iter().zip(report.credentials) {
            // A credential that does not exist has no iterations.
            let Ok(iterations @ 1..) = u32::try_from(reported.iterations) else { continue };
            credentials.push(Stored {
                mechanism,
                is_equal: reported.is_equal,
                old_end_ms: reported.old_password_end_ms(),
                salt: reported.salt.to_vec(),
                iterations,
            });
        }

        let (first, expected) = agreed.get_or_insert_with(|| (id, credentials.clone()));
        if *expected != credentials {
            return Err(PasswordError::TimedOut(format!("the brokers {first} and {id} have different passwords")));
        }
    }
    let (_, credentials) = agreed.ok_or_else(|| PasswordError::TimedOut("no broker is running".to_owned()))?;
    Ok(credentials)
}

/// Classifies a broker's error. `TimedOut` makes `poll` try again, and the others end it.
fn failure(broker: NodeId, error: AdminError) -> PasswordError {
    match error.code() {
        Some(ErrorCode::UnsupportedVersion) => PasswordError::CannotCompare(broker),
        Some(ErrorCode::ClusterAuthorizationFailed) => PasswordError::Request(error),
        _ => PasswordError::TimedOut(format!("broker {broker} does not respond ({error})")),
    }
}
