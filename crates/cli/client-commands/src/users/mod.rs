//! `vltava users`: manages SCRAM credentials. `add` and `rotate` also write the configuration of the user's clients.

mod add;
mod connection;
mod directory;
mod disconnect;
mod rotate;
mod tokens;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use activity::disconnect::Disconnected;
use activity::passwords::{self, PasswordError, Stored};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::password::Password;
use types::ErrorCode;
use vltava_client::{Admin, AdminError, ScramChange, ScramMechanism};

use self::disconnect::NewPassword;

/// The timeout of the search for each kind of thing that a deleted user leaves behind, such as ACLs.
const LEFTOVERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Manage SCRAM users and their credentials.
#[derive(Debug, Args)]
pub struct Users {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(List),
    Add(add::Add),
    Set(Set),
    Rotate(rotate::Rotate),
    Delete(Delete),
}

/// List users and their mechanisms.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava users list
  vltava users list alice --json")]
struct List {
    /// Only these users.
    #[arg(value_name = "USER")]
    users: Vec<String>,
}

/// Create a user, or change a user's password.
#[derive(Debug, Args)]
#[command(
    after_help = "The password is never passed on the command line. The cluster receives only a salted hash of it.
Earlier passwords end at once, and their connections are closed. `vltava users rotate` keeps the
old one for some time.

Examples:
  vltava users set alice --password-file alice.password
  PASSWORD=… vltava users set alice --password-env PASSWORD --mechanism SCRAM-SHA-256"
)]
struct Set {
    /// The user.
    #[arg(value_name = "USER", value_parser = login_name)]
    user: String,
    #[command(flatten)]
    password: Password,
    /// SCRAM-SHA-256 or SCRAM-SHA-512; may be repeated [default: SCRAM-SHA-512, and SCRAM-SHA-256 if the user has it].
    #[arg(long, value_name = "MECHANISM", value_parser = mechanism)]
    mechanism: Vec<ScramMechanism>,
    /// SCRAM iterations, 4096 to 16384. More iterations slow down both password guessing and authentication.
    #[arg(long, value_name = "NUMBER")]
    iterations: Option<u32>,
    /// Close the user's connections even if the password is the same, and expire its delegation tokens. Use it after a
    /// leak.
    #[arg(long)]
    disconnect: bool,
}

/// Delete a user with its connections and delegation tokens, and list what it leaves behind.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava users delete alice
  vltava users delete alice --disconnect       fails unless each broker confirms that no connection is left
  vltava users delete alice --mechanism SCRAM-SHA-256")]
struct Delete {
    /// The user.
    #[arg(value_name = "USER")]
    user: String,
    /// Only the credential for this mechanism; may be repeated [default: all of the user's credentials].
    #[arg(long, value_name = "MECHANISM", value_parser = mechanism)]
    mechanism: Vec<ScramMechanism>,
    /// Let each broker confirm that the user has no connection left, also none with a certificate or an OAuth token.
    #[arg(long, conflicts_with = "mechanism")]
    disconnect: bool,
}

fn mechanism(text: &str) -> Result<ScramMechanism, String> {
    ScramMechanism::named(&text.to_uppercase()).ok_or_else(|| "expected SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}

impl Users {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Users { mut connect, verb } = self;
        // A destructive command names its cluster if the current profile has chosen it.
        connect.is_destructive = match &verb {
            Verb::Delete(_) => true,
            Verb::Rotate(verb) => verb.ends_old_password(),
            Verb::Set(verb) => verb.disconnect,
            Verb::List(_) | Verb::Add(_) => false,
        };
        let report = block_on(async {
            match verb {
                Verb::List(verb) => verb.run(&connect.admin()?).await,
                Verb::Add(verb) => verb.run(&connect).await,
                Verb::Set(verb) => verb.run(&connect).await,
                Verb::Rotate(verb) => verb.run(&connect).await,
                Verb::Delete(verb) => verb.run(&connect.admin()?).await,
            }
        })?;
        Ok(report.print(connect.json)?)
    }
}

/// Parses the name of a user that gets a password.
/// Names with the part `O=vltava-system` are reserved, and are rejected.
fn login_name(text: &str) -> Result<String, String> {
    if security::is_reserved_name(text) { Err(security::RESERVED_NAME_REASON.to_owned()) } else { Ok(text.to_owned()) }
}

/// Parses the value of `--keep-old`.
pub(crate) fn keep_old(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    // A number alone would be milliseconds, but an operator who writes 7 means days.
    let has_unit = text.bytes().any(|byte| byte.is_ascii_alphabetic());
    let ms = terminal::parse::duration(text).ok().filter(|_| has_unit).and_then(|ms| u64::try_from(ms).ok());
    ms.map(Duration::from_millis).ok_or_else(|| "expected a duration with its unit, such as 12h or 7d, or 0".to_owned())
}

/// The user's mechanisms with their iteration counts. It is empty if the user does not exist.
async fn credentials_of(admin: &Admin, user: &str) -> Result<BTreeMap<ScramMechanism, u32>, AdminError> {
    match admin.describe_scram_credentials([user]).await?.remove(user) {
        Some(Err(error)) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(BTreeMap::new()),
        Some(described) => described,
        None => Err(AdminError::Unanswered("describe_scram_credentials")),
    }
}

/// Sets a password with a new salt, which ends every earlier one.
/// Each of `credentials` is a mechanism with its iteration count, or `None` for the default.
async fn set_password(
    admin: &Admin,
    user: &str,
    password: &str,
    credentials: impl IntoIterator<Item = (ScramMechanism, Option<u32>)>,
) -> Result<(), AdminError> {
    let changes = credentials.into_iter().map(|(mechanism, iterations)| {
        (user.to_owned(), ScramChange::Set { mechanism, password: password.into(), iterations })
    });
    admin.alter_scram_credentials(changes).await.into_values().collect()
}

/// The failure of a password operation, with the user's name.
fn failure(user: &str, error: PasswordError) -> Failure {
    let failure = match error {
        PasswordError::Request(error) => Failure::from(error),
        PasswordError::InProgress(end_ms) => Failure::new(format!(
            "the old password of the last rotation works until {}; wait for that, or end it with --keep-old 0",
            minute(end_ms)
        )),
        error => Failure::new(error),
    };
    failure.about(format!("user {}", terminal::visible(user)))
}

/// `2027-01-11 15:30 UTC`.
fn minute(time_ms: i64) -> String {
    terminal::output::time::in_utc(time_ms).strftime("%Y-%m-%d %H:%M UTC").to_string()
}

impl List {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut documents = Vec::new();
        let mut table = Table::new(&["USER", "MECHANISM", "ITERATIONS"]);
        for (user, outcome) in admin.describe_scram_credentials(self.users).await? {
            match outcome {
                Ok(credentials) => {
                    for (mechanism, iterations) in &credentials {
                        table.row([user.clone(), mechanism.name().to_owned(), iterations.to_string()]);
                    }
                    let credentials: Vec<Value> = credentials
                        .into_iter()
                        .map(|(mechanism, iterations)| json!({ "mechanism": mechanism.name(), "iterations": iterations }))
                        .collect();
                    documents.push(json!({ "name": user, "credentials": credentials }));
                }
                Err(error) => report.fail("user", user, &error),
            }
        }
        report.table(&table, "no users");
        report.set("users", documents);
        Ok(report)
    }
}

impl Set {
    async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        // Only brokers describe credentials and close connections.
        if connect.bootstrap_controller.is_some() && !self.disconnect {
            terminal::warn("with --bootstrap-controller, the connections of an earlier password stay open");
            let mechanisms = self.mechanisms(&BTreeMap::new());
            return self.set(&connect.admin()?, &self.password.read_text()?, &mechanisms).await;
        }
        // If the command changes its own password, it needs the settings to connect again.
        let (admin, settings) = connection::open(connect)?;
        let password = self.password.read_text()?;
        let existing = credentials_of(&admin, &self.user).await.map_err(PasswordError::Request);
        let existing = existing.map_err(|error| failure(&self.user, error))?;
        let mechanisms = self.mechanisms(&existing);
        let has_password = mechanisms.iter().any(|mechanism| existing.contains_key(mechanism));
        let closes = self.disconnect || (has_password && self.ends_password(&admin, &password, &mechanisms).await);

        let mut report = self.set(&admin, &password, &mechanisms).await?;
        if report.has_failures() || !closes {
            return Ok(report);
        }
        let new = NewPassword { user: &self.user, password: &password, mechanisms: &mechanisms };
        match new.close_connections(&admin, &settings).await {
            Ok(result) => {
                report.line(format!("user {}: closed {}", self.user, counted(result.closed, "connection")));
                report_remaining(&mut report, &self.user, &result);
            }
            // `refuse` records a failure that the command itself has found.
            Err(failure) => report.refuse("connections of", &self.user, failure),
        }
        if self.disconnect {
            new.expire_tokens(&admin, &settings, &mut report).await;
        } else if report.has_failures() {
            report.line("the password is set, so add --disconnect when you repeat the command");
        }
        Ok(report)
    }

    /// Without `--mechanism`, all `existing` credentials change. The old password would otherwise stay valid in one.
    fn mechanisms(&self, existing: &BTreeMap<ScramMechanism, u32>) -> Vec<ScramMechanism> {
        if !self.mechanism.is_empty() {
            return self.mechanism.clone();
        }
        let is_set =
            |mechanism: &ScramMechanism| *mechanism == ScramMechanism::Sha512 || existing.contains_key(mechanism);
        ScramMechanism::ALL.into_iter().filter(is_set).collect()
    }

    /// Whether the change ends another password, whose connections the brokers can then close. Scripts set the same
    /// password again and again, which must not disturb the user's clients.
    async fn ends_password(&self, admin: &Admin, password: &str, mechanisms: &[ScramMechanism]) -> bool {
        let cause = match passwords::compare(admin, &self.user, password).await {
            Ok(mut others) => {
                others.retain(|stored| !stored.is_equal || stored.old_end_ms.is_some());
                let is_changed = |stored: &Stored| mechanisms.contains(&stored.mechanism);
                match others.iter().find(|stored| !is_changed(stored)) {
                    Some(kept) if others.iter().any(is_changed) => {
                        format!("the user keeps another password for {}", kept.mechanism.name())
                    }
                    _ => return others.iter().any(is_changed),
                }
            }
            Err(error @ PasswordError::CannotCompare(_)) => error.to_string(),
            Err(_) => return true,
        };
        terminal::warn(&format!("the connections of an earlier password stay open, because {cause}"));
        false
    }

    async fn set(&self, admin: &Admin, password: &str, mechanisms: &[ScramMechanism]) -> Result<Report, Failure> {
        let changes = mechanisms.iter().map(|&mechanism| {
            (self.user.clone(), ScramChange::Set { mechanism, password: password.into(), iterations: self.iterations })
        });
        let report = alter(admin, changes.collect(), "credentials set").await?;
        // An owner manages a user from a document, with `vltava apply`. This warns if one has the password in a Secret.
        if !report.has_failures() {
            crate::ownership::warn_of_password(admin, &self.user).await;
        }
        Ok(report)
    }
}

impl Delete {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut mechanisms = self.mechanism.clone();
        // Without `--mechanism`, all of the user's credentials are deleted.
        if mechanisms.is_empty() {
            // The result has one entry, which is an error if the user has no credentials.
            let known = admin.describe_scram_credentials([self.user.as_str()]).await?;
            for outcome in known.into_values() {
                match outcome {
                    Ok(credentials) => mechanisms.extend(credentials.into_keys()),
                    Err(error) => return Ok(self.without_credentials(admin, &error).await),
                }
            }
        }

        let changes = mechanisms.into_iter().map(|mechanism| (self.user.clone(), ScramChange::Delete(mechanism)));
        let mut report = alter(admin, changes.collect(), "deleted").await?;
        if report.has_failures() {
            return Ok(report);
        }

        // A user can have an owner: `vltava apply` or the Kubernetes operator, which manages it from a YAML document
        // and a Secret. The owner does not undo this deletion, so this warns that its runs can fail until `remedy`
        // holds.
        let remedy = "its Secret has a new password, or its document is deleted";
        crate::ownership::warn_of_conflict(admin, crate::ownership::USER, &format!("User:{}", self.user), remedy).await;
        if self.disconnect {
            self.close_connections(admin, &mut report).await;
        }
        // A user that loses only some mechanisms may still exist, so nothing counts as left behind.
        if self.mechanism.is_empty() {
            self.list_leftovers(admin, &mut report).await;
        }
        Ok(report)
    }

    /// Lists what the user leaves behind on standard error, and in the document.
    async fn list_leftovers(&self, admin: &Admin, report: &mut Report) {
        let leftovers = activity::leftovers::of_user(&admin.within(LEFTOVERS_TIMEOUT), &self.user).await;
        let mut document = json!({});
        if !leftovers.found.is_empty() {
            terminal::note("the user leaves behind:");
        }
        for leftover in &leftovers.found {
            // The kind, such as `acls` or `quotas`, is also the name of the subcommand that shows these things.
            let line = format!("  {}: {} (see `vltava {}`)", leftover.title, leftover.some_names(), leftover.kind);
            terminal::note(&terminal::visible(&line));
            document[leftover.kind] = leftover.names.clone().into();
        }
        for note in leftovers.notes.iter() {
            terminal::note(&terminal::visible(note));
        }
        report.set("leftovers", document);
        report.set("unknown", leftovers.notes);
    }

    /// A user that was deleted before can still have connections. A name that has none either is probably mistyped.
    /// So the report has `error`, from the lookup of the credentials, unless `--disconnect` has closed a connection.
    async fn without_credentials(&self, admin: &Admin, error: &AdminError) -> Report {
        let mut report = Report::new();
        let is_absent = error.code() == Some(ErrorCode::ResourceNotFound);
        if !(self.disconnect && is_absent && self.close_connections(admin, &mut report).await > 0) {
            report.fail("user", &self.user, error);
        }
        // A user with a certificate or an OAuth login never has credentials, but it can leave things behind.
        if is_absent {
            self.list_leftovers(admin, &mut report).await;
        }
        report
    }

    /// Returns the number of closed connections.
    async fn close_connections(&self, admin: &Admin, report: &mut Report) -> u64 {
        match activity::disconnect::user(admin, &self.user).await {
            Ok(result) => {
                // The count would lack the connections that the deletion itself has closed.
                if result.remaining.is_empty() {
                    report.line(format!("user {}: all connections are closed", self.user));
                }
                report_remaining(report, &self.user, &result);
                result.closed
            }
            Err(error) => {
                report.fail("connections of", &self.user, &error);
                0
            }
        }
    }
}

/// Adds the number of closed connections to the JSON, and a failure for each reason why others may still be open.
fn report_remaining(report: &mut Report, user: &str, result: &Disconnected) {
    report.set("closed_connections", result.closed);
    for reason in result.remaining.iter() {
        report.refuse("connections of", user, reason);
    }
}

/// Applies the changes. `outcome_text` is what the report says of each user that was changed.
async fn alter(admin: &Admin, changes: Vec<(String, ScramChange)>, outcome_text: &str) -> Result<Report, Failure> {
    let mut report = Report::new();
    let mut altered = Vec::new();
    for (user, outcome) in admin.alter_scram_credentials(changes).await {
        match outcome {
            Ok(()) => {
                report.line(format!("user {user}: {outcome_text}"));
                altered.push(json!({ "name": user }));
            }
            Err(error) => report.fail("user", user, &error),
        }
    }
    report.set("users", altered);
    Ok(report)
}
