//! `vltava users add`: creates a user with a generated password, its ACLs, and the configuration of its clients.

use std::path::PathBuf;

use activity::passwords::{self, PasswordError};
use clap::Args;
use serde_json::json;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::roles::{self, Role, Scope};
use vltava_client::{Admin, ScramMechanism};

use super::connection::{self, Connection};
use super::directory::{Directory, generate_password};
use super::{credentials_of, failure, login_name, set_password};

/// Create a user with a generated password, grant it roles, and write the files for its clients.
#[derive(Debug, Args)]
#[command(after_help = "The files have the addresses, the protocol and the CAs of this command's connection. \
The password is in no output. Repeat the command to finish an interrupted run.

Examples:
  vltava users add shop --role producer,consumer --topic orders --group shop
  vltava users add billing --role streams --group billing --topic orders --dir secrets/billing")]
pub(super) struct Add {
    /// The user.
    #[arg(value_name = "USER", value_parser = login_name)]
    user: String,
    /// Grant the ACLs of this role, as `vltava acls add --role` does; may be repeated.
    #[arg(long, value_enum, value_name = "NAME", value_delimiter = ',', hide_possible_values = true)]
    role: Vec<Role>,
    /// A topic of the roles; may be repeated.
    #[arg(long, value_name = "NAME", requires = "role")]
    topic: Vec<String>,
    /// A group of the roles; may be repeated.
    #[arg(long, value_name = "NAME", requires = "role")]
    group: Vec<String>,
    /// A transactional id of the roles; may be repeated.
    #[arg(long, value_name = "ID", requires = "role")]
    transactional_id: Vec<String>,
    /// Treat these names as prefixes.
    #[arg(long, requires = "role")]
    prefixed: bool,
    /// Let `*` or a prefix in a role include the services' own topics and groups, which contain passwords.
    #[arg(long, requires = "role")]
    include_internal: bool,
    /// The directory for the files [default: the user's name].
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
}

impl Add {
    /// Creates the user, its ACLs and its files. For a user that exists, it keeps the password and adds what is
    /// missing.
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        let Add { user, role, topic, group, transactional_id, prefixed, include_internal, dir } = self;
        if user.starts_with("User:") {
            return Err(Failure::usage("give the name without User:, which only ACLs use"));
        }
        let principal = format!("User:{user}");
        let scope = Scope {
            topics: topic,
            groups: group,
            transactional_ids: transactional_id,
            is_prefixed: prefixed,
            includes_internal: include_internal,
        };
        // A role is a named set of ACLs for a job, such as `consumer`. For the name `*`, it also has deny ACLs that
        // protect the internal topics and groups.
        let mut acls = if role.is_empty() { Vec::new() } else { roles::acls(&role, &principal, &scope)? };

        let (admin, settings) = connection::open(connect)?;
        // A user without SCRAM credentials does not exist yet, and can get either mechanism.
        let existing: Vec<ScramMechanism> = credentials_of(&admin, &user).await?.into_keys().collect();
        // `Connection` is what the clients' files say besides the user and the password, such as the addresses, the CAs
        // and the SCRAM mechanism.
        let connection =
            Connection::of(&settings, if existing.is_empty() { &ScramMechanism::ALL[..] } else { &existing[..] })?;
        let include_fenced = false;
        // `open` creates and locks the directory. It fails if the files in it belong to another user or cluster.
        let directory = Directory::open(dir, &user, &admin.describe_cluster(include_fenced).await?.cluster_id)?;
        // An existing `trust.pem` is not replaced, so this warns if it lacks a CA that this command trusts.
        directory.warn_of_missing_cas(connection::trusted(&settings)?)?;
        // A new user gets the password that an interrupted run has saved. `unpublished` withholds one that is already
        // in a client's properties file, because it may have leaked from there.
        let password = if existing.is_empty() {
            directory.unpublished().map_or_else(generate_password, str::to_owned)
        } else {
            known_password(&admin, &user, &directory).await?
        };

        // The ACLs come first, so a broker that has the password also has them.
        let has_roles = !acls.is_empty();
        if has_roles {
            // This drops each deny ACL of the roles that would take away a permission that the principal has.
            crate::acls::reconcile_roles(&admin, &mut acls).await?;
            // No allow ACL is created unless all deny ACLs exist, because these may be what limits it.
            for outcome in crate::acls::create_denials_first(&admin, acls).await.into_values() {
                outcome.map_err(|error| Failure::from(error).about("cannot grant the roles"))?;
            }
        }
        if existing.is_empty() {
            // The password is on disk before the cluster gets it, so a killed command cannot lose it.
            directory.save_pending(&password)?;
            let created = create(&admin, &user, &password, connection.mechanism).await;
            // `unfinished` tells the user where the password is, and to run the command again.
            created.map_err(|error| directory.unfinished(failure(&user, error)))?;
        }
        // `publish` puts the password into the clients' properties files, and creates the missing files from
        // `connection`. It returns the files that it has changed.
        let written = directory.publish(&password, Some(&connection))?;
        // A user may be managed from a document, with `vltava apply`. This warns if applying it will undo the change.
        crate::ownership::warn(&admin, crate::ownership::USER, vec![principal]).await;

        if has_roles && !existing.is_empty() {
            terminal::note("the user now has the ACLs of these roles, besides its earlier ones");
        }

        let mut report = Report::new();
        if written.is_empty() {
            report.line(format!("the user exists, and {} has its password", directory.name()));
        } else {
            report.line(format!("wrote {}", written.join(", ")));
        }
        report.set("users", vec![json!({ "name": user })]);
        report.set("files", written);
        Ok(report)
    }
}

/// The password of a user that exists, if an earlier run with this directory has created it.
async fn known_password(admin: &Admin, user: &str, directory: &Directory) -> Result<String, Failure> {
    // The pending password is that of an interrupted run. Otherwise the properties files have the candidate.
    if let Some(password) = directory.pending().or(directory.password()) {
        let is_current = match passwords::compare(admin, user, password).await {
            Ok(credentials) => credentials.iter().all(|stored| stored.is_equal),
            // Apache Kafka cannot compare passwords, so the files' header line, which names the user and the cluster,
            // must do. The user keeps its password either way.
            Err(PasswordError::CannotCompare(_)) => true,
            Err(error) => return Err(failure(user, error)),
        };
        if is_current {
            return Ok(password.to_owned());
        }
    }
    Err(Failure::new(terminal::visible(&format!(
        "the user {user} exists, and {} does not have its password; `vltava users rotate` writes the files with a new \
         one, and `vltava acls add --role` grants roles",
        directory.name()
    ))))
}

/// Gives the user its first credential, and waits until every broker has it.
async fn create(admin: &Admin, user: &str, password: &str, mechanism: ScramMechanism) -> Result<(), PasswordError> {
    let default_iterations = None;
    set_password(admin, user, password, [(mechanism, default_iterations)]).await.map_err(PasswordError::Request)?;
    match passwords::wait_for(admin, user, password, &[mechanism]).await {
        // Apache Kafka does not report when a broker has the password.
        Ok(_) | Err(PasswordError::CannotCompare(_)) => Ok(()),
        Err(error) => Err(error),
    }
}
