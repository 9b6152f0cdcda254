//! `vltava users rotate`: changes a password, and keeps the old one valid while the clients get the new one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use activity::owners::{Credential, Owners, USER};
use activity::passwords::{self, PasswordError, Stored};
use clap::Args;
use serde_json::json;
use terminal::connect::Connect;
use terminal::connect::settings::{Settings, user_name};
use terminal::exit::Failure;
use terminal::output::{Report, counted, time};
use types::TimestampMs;
use vltava_client::{Admin, ScramMechanism};

use super::connection::{self, Connection};
use super::directory::{Directory, generate_password};
use super::disconnect::NewPassword;
use super::{credentials_of, failure, keep_old, login_name, minute, report_remaining, set_password};

/// An end within this time is printed with its time of day.
const NEAR_MS: i64 = 2 * 86_400_000;
const UPDATE_PROFILE: &str = "save it with `vltava profile set NAME --password-file FILE`";

/// Change a user's password without an outage, and rewrite the files for its clients.
#[derive(Debug, Args)]
#[command(after_help = "Both passwords work until the old one ends. \
The condition old-password-in-use names the clients that still need the new one. \
Repeat the command to finish an interrupted run.

Examples:
  vltava users rotate shop --keep-old 7d
  vltava users rotate shop --keep-old 0                    after a leak: ends the passwords, connections and tokens
  vltava users rotate alice --keep-old 1d --password-file alice.password")]
pub(super) struct Rotate {
    /// The user.
    #[arg(value_name = "USER", value_parser = login_name)]
    user: String,
    /// How long the old password stays valid, such as 12h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = keep_old)]
    keep_old: Duration,
    /// The directory of `vltava users add`; missing files are created [default: the user's name].
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Take the new password from the first line of this file, and write no files; - reads standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "dir")]
    password_file: Option<PathBuf>,
}

/// The iteration count of each of a user's mechanisms.
type Credentials = BTreeMap<ScramMechanism, u32>;

impl Rotate {
    /// True with `--keep-old 0`, which ends the earlier passwords at once.
    pub(super) fn ends_old_password(&self) -> bool {
        self.keep_old.is_zero()
    }

    /// Changes the password to that of `--password-file`, or to a generated one, which it writes into the user's files.
    /// The user's files are the client properties in the directory that `vltava users add` has written.
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        let user = self.user.as_str();
        let (admin, settings) = connection::open(connect)?;
        let credentials = credentials_of(&admin, user).await?;
        if credentials.is_empty() {
            return Err(failure(user, PasswordError::NoPassword));
        }
        reject_owned_user(&admin, user, &credentials).await?;

        // The profile, which stores this command's own connection settings, does not get the new password. With a
        // generated one, it would stop working when the old password ends.
        let is_own_login = user_name(&settings.pairs).as_deref() == Some(user);
        if is_own_login && self.password_file.is_none() {
            return Err(Failure::new(terminal::visible(&format!(
                "this command authenticates as {user}; write a new password to a file, pass it as --password-file, and \
                 then {UPDATE_PROFILE}"
            ))));
        }

        let mechanisms: Vec<ScramMechanism> = credentials.keys().copied().collect();
        if let Some(file) = &self.password_file {
            let password = terminal::password::in_file(file)?;
            let stored = self.check(&admin, &password).await?;
            let end_ms = self.change(&admin, &password, &credentials, &stored).await?;
            if is_own_login {
                terminal::warn(&format!("this command has authenticated with the old password; {UPDATE_PROFILE}"));
            }
            let no_files = Vec::new();
            let mut report = report(user, &format!("user {user}: password changed"), no_files, end_ms);
            // `lock_out` needs the new password to wait until the brokers accept no other one.
            let new = NewPassword { user, password: &password, mechanisms: &mechanisms };
            self.lock_out(&admin, &settings, &new, &mut report).await;
            return Ok(report);
        }

        // Only the cluster's id is needed here. It marks the files, so that those for another cluster are not changed.
        let include_fenced = false;
        let directory =
            Directory::open(self.dir.clone(), user, &admin.describe_cluster(include_fenced).await?.cluster_id)?;
        // `trusted` returns the CAs that this command trusts, which the directory's `trust.pem` should have too.
        directory.warn_of_missing_cas(connection::trusted(&settings)?)?;
        // The connection's addresses and CAs are needed only to create a missing properties file.
        let connection = directory.lacks_properties().then(|| Connection::of(&settings, &mechanisms)).transpose()?;
        let password = self.choose_password(&admin, &directory).await?;
        let stored = self.check(&admin, &password).await?;

        // The password is on disk before the cluster gets it, and is published in the properties files only afterwards.
        // After a failure, `unfinished` tells the user where it is and how to continue.
        directory.save_pending(&password)?;
        let changed = self.change(&admin, &password, &credentials, &stored).await;
        let end_ms = changed.map_err(|failure| directory.unfinished(failure))?;
        let written =
            directory.publish(&password, connection.as_ref()).map_err(|failure| directory.unfinished(failure))?;

        // `password` returns what the files had when the directory was opened.
        let verb = if directory.password().is_some() { "rewrote" } else { "wrote" };
        let mut report = report(user, &format!("{verb} {}", directory.name()), written, end_ms);
        let new = NewPassword { user, password: &password, mechanisms: &mechanisms };
        self.lock_out(&admin, &settings, &new, &mut report).await;
        Ok(report)
    }

    /// With `--keep-old 0`, closes the connections of the earlier passwords, and expires the user's delegation tokens.
    /// Each one that may remain is a failure in the report, because a thief could still use it.
    async fn lock_out(&self, admin: &Admin, settings: &Settings, new: &NewPassword<'_>, report: &mut Report) {
        if !self.ends_old_password() {
            return;
        }
        // The boxes keep the inner futures' sizes out of this one.
        match Box::pin(new.close_connections(admin, settings)).await {
            Ok(result) => {
                if result.closed > 0 {
                    report.line(format!("closed {} of the user", counted(result.closed, "connection")));
                }
                report_remaining(report, &self.user, &result);
            }
            Err(failure) => report.refuse("connections of", &self.user, failure),
        }
        Box::pin(new.expire_tokens(admin, settings, report)).await;
    }

    /// The password of an interrupted run, or else a new one.
    async fn choose_password(&self, admin: &Admin, directory: &Directory) -> Result<String, Failure> {
        // An unpublished password is saved in the directory, but is in no properties file, so no client has read it.
        if let Some(password) = directory.unpublished() {
            return Ok(password.to_owned());
        }
        // A run that was killed between its files is finished only while its rotation lasts. Later, a new one is meant.
        if let Some(password) = directory.pending().filter(|_| !self.ends_old_password()) {
            let stored = passwords::compare(admin, &self.user, password).await;
            let stored = stored.map_err(|error| failure(&self.user, error))?;
            // The rotation lasts if the cluster has this password, and the old one is still valid.
            if stored.iter().all(|credential| credential.is_equal && credential.old_end_ms.is_some()) {
                return Ok(password.to_owned());
            }
        }
        Ok(generate_password())
    }

    /// Checks that the user can rotate to this password, and returns its stored credentials for `change`. `--keep-old
    /// 0` simply overwrites them, so the result is then empty.
    async fn check(&self, admin: &Admin, password: &str) -> Result<Vec<Stored>, Failure> {
        if self.ends_old_password() {
            return Ok(Vec::new());
        }
        passwords::check(admin, &self.user, password).await.map_err(|error| failure(&self.user, error))
    }

    /// Gives the cluster the new password, and returns the time at which the old one ends, or `None` if it has ended.
    /// `stored` is the result of `check`.
    async fn change(
        &self,
        admin: &Admin,
        password: &str,
        credentials: &Credentials,
        stored: &[Stored],
    ) -> Result<Option<TimestampMs>, Failure> {
        let user = self.user.as_str();
        if self.ends_old_password() {
            // `set_password` ends the password in the files at once, so the caller must publish the new one without
            // waiting for the slowest broker.
            let credentials = credentials.iter().map(|(mechanism, iterations)| (*mechanism, Some(*iterations)));
            set_password(admin, user, password, credentials).await?;
            return Ok(None);
        }

        terminal::progress("waiting until every broker has the new password");
        let rotated = passwords::rotate(admin, user, password, stored, self.keep_old).await;
        terminal::end_progress();
        rotated.map_err(|error| failure(user, error))
    }
}

/// Fails if the user's password belongs to an owner, which sets it from a Secret with `vltava apply`.
///
/// An owner recognizes its own passwords by their iteration count, which a rotation keeps. The owner's next run would
/// therefore set the Secret's password again, and lock out every client that has the new one.
async fn reject_owned_user(admin: &Admin, user: &str, credentials: &Credentials) -> Result<(), Failure> {
    let mut owners = Owners::default();
    // `refresh` reads the owners' claims from their topic. The box keeps the size of its future out of this one.
    let owner = match Box::pin(owners.refresh(admin)).await {
        Ok(()) => {
            let claim = owners.claim_on(USER, &format!("User:{user}"));
            // A claim is orphaned if its owner has no document for the user any more.
            let claim = claim.filter(|claim| claim.credential == Some(Credential::Password) && !claim.is_orphaned());
            claim.map(|claim| format!("the owner {}", claim.owner))
        }
        Err(error) => {
            // Without the claims, the iteration count still shows an owner, because owners use other counts than the
            // default.
            let is_owned = credentials.values().any(|iterations| manifests::OWNER_ITERATIONS.contains(iterations));
            is_owned.then(|| format!("an owner, whose name cannot be read ({error})"))
        }
    };
    let Some(owner) = owner else { return Ok(()) };
    Err(Failure::new(terminal::visible(&format!(
        "user {user} belongs to {owner}; put the new password into its Secret, and run `vltava apply` with --keep-old"
    ))))
}

/// The result of a rotation. `end_ms` is the end of the old password, or `None` if that has ended.
fn report(user: &str, done: &str, files: Vec<String>, end_ms: Option<TimestampMs>) -> Report {
    let now_ms = runtime::Clock::system().now_ms();
    let old_password = match end_ms {
        Some(end_ms) if end_ms.saturating_sub(now_ms) < NEAR_MS => format!("works until {}", minute(end_ms)),
        Some(end_ms) => format!("works until {}", time::in_utc(end_ms).date()),
        None => "no longer works".to_owned(),
    };
    let mut report = Report::new();
    report.line(format!("{done}; the old password {old_password}"));
    report.set("users", vec![json!({ "name": user, "old_password_end_ms": end_ms })]);
    report.set("files", files);
    report
}
