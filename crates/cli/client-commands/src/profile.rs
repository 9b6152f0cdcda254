//! `vltava profile …`: saved connection settings. `terminal::profiles` has their files.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use terminal::connect::settings::{self, URL_KEY, is_registry_key, is_service_key};
use terminal::exit::Failure;
use terminal::http::{CONNECT_URL_KEY, TABLES_URL_KEY};
use terminal::output::{Report, Table, dash};
use terminal::pairs::{self, Pairs};
use terminal::profiles::{self, Store, is_secret};
use terminal::{parse, password};
use vltava_client::config::{is_known_key, known_keys};

/// Save the address and credentials of a cluster under a name.
#[derive(Debug, Args)]
pub struct Profile {
    /// Print one JSON document.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a profile and make it the current one.
    #[command(after_help = "Examples:
  vltava profile create local -b localhost:9092
  vltava profile create prod --command-config client.properties
  vltava profile create test -b kafka:9092 -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN \\
    -X sasl.username=alice --password-file -")]
    Create(Changes),
    /// Change the settings of a profile.
    #[command(after_help = "Examples:
  vltava profile set prod -X client.id=operations --unset request.timeout.ms
  vltava profile set prod --connect-url https://worker-1:8083,https://worker-2:8083")]
    Set {
        #[command(flatten)]
        changes: Changes,
        /// Remove a key; may be repeated.
        #[arg(long, value_name = "KEY")]
        unset: Vec<String>,
    },
    /// Choose the profile that commands use by default.
    #[command(after_help = "Examples:
  vltava profile use prod
  vltava profile use --none")]
    Use {
        /// The name of the profile.
        #[arg(value_parser = profiles::name, required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile by default.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the profiles.
    #[command(after_help = "Examples:
  vltava profile list")]
    List,
    /// Show the settings of a profile, without its secrets.
    #[command(after_help = "Examples:
  vltava profile show prod")]
    Show {
        /// The name of the profile [default: the current one].
        #[arg(value_parser = profiles::name)]
        name: Option<String>,
    },
    /// Delete a profile.
    #[command(after_help = "Examples:
  vltava profile delete test")]
    Delete {
        /// The name of the profile.
        #[arg(value_parser = profiles::name)]
        name: String,
    },
}

#[derive(Debug, Args)]
struct Changes {
    /// The name of the profile.
    #[arg(value_parser = profiles::name)]
    name: String,
    /// The brokers, separated by commas.
    #[arg(short = 'b', long, visible_alias = "brokers", value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// The URLs of the cluster's Schema Registry, separated by commas.
    #[arg(long, value_name = "URL")]
    registry: Option<String>,
    /// The URLs of the cluster's Connect workers, separated by commas. Those with https get the Kafka login.
    #[arg(long, value_name = "URL")]
    connect_url: Option<String>,
    /// The same for the table service.
    #[arg(long, value_name = "URL")]
    tables_url: Option<String>,
    /// Copy the settings of this client properties file.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A client setting, by its Java or librdkafka name; may be repeated.
    #[arg(short = 'X', value_name = "KEY=VALUE", value_parser = parse::setting)]
    setting: Vec<(String, String)>,
    /// Take `sasl.password` from the first line of this file; - reads standard input.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

impl Profile {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        // The store is the user's configuration directory, with a file for each profile. The current profile is the one
        // that commands use by default.
        let store = Store::find()?;
        let mut report = Report::new();
        match self.verb {
            Verb::Create(changes) => {
                let name = &changes.name;
                if store.has(name) {
                    return Err(Failure::new(format!(
                        "the profile {name} exists; change it with `vltava profile set`"
                    )));
                }
                store.write(name, &changes.applied_to(Vec::new())?)?;
                store.set_current(Some(name))?;
                done(&mut report, Some(name), "created; it is now the current profile");
            }
            Verb::Set { changes, unset } => {
                let pairs = without(store.read(&changes.name)?, &unset)?;
                store.write(&changes.name, &changes.applied_to(pairs)?)?;
                done(&mut report, Some(&changes.name), "changed");
            }
            // With `--none` there is no name, which clears the current profile. `require` fails if the profile does not
            // exist.
            Verb::Use { name, .. } => {
                name.iter().try_for_each(|name| store.require(name))?;
                store.set_current(name.as_deref())?;
                done(&mut report, name.as_deref(), "is now the current profile");
            }
            Verb::List => list(&store, &mut report)?,
            Verb::Show { name } => show(&store, name, &mut report)?,
            Verb::Delete { name } => {
                // If this was the current profile, none is current afterwards.
                store.delete(&name)?;
                done(&mut report, Some(&name), "deleted");
            }
        }

        // `set` adds a field to the document that `--json` prints.
        report.set("current", store.current()?);
        Ok(report.print(self.json)?)
    }
}

/// Reports what has happened to a profile. There is no name after `use --none`.
fn done(report: &mut Report, name: Option<&str>, what: &str) {
    report.line(name.map_or_else(|| "there is no current profile".to_owned(), |name| format!("{name}: {what}")));
    report.set("name", name);
}

/// Removes the keys of `--unset`, each by its Java or its librdkafka name. Fails for one that the profile lacks.
fn without(mut pairs: Pairs, keys: &[String]) -> Result<Pairs, Failure> {
    for key in keys {
        // `with_java_names` translates pairs, so the key gets an empty value.
        let java_name = vltava_client::config::with_java_names([(key, "")]).swap_remove(0).0;
        let index = pairs.iter().position(|(name, _)| *name == java_name || name == key);
        pairs.remove(index.ok_or_else(|| Failure::new(format!("--unset {key}: the profile has no such key")))?);
    }
    Ok(pairs)
}

impl Changes {
    /// A profile's settings with these changes on top: first the file of `--command-config`, and then the flags. It
    /// makes paths absolute, and warns of misspelt keys.
    fn applied_to(&self, mut pairs: Pairs) -> Result<Pairs, Failure> {
        if let Some(file) = &self.command_config {
            settings::overlay(&mut pairs, pairs::properties(file)?);
        }

        let mut given = self.setting.clone();
        given.extend(self.bootstrap_server.iter().map(|servers| ("bootstrap.servers".to_owned(), servers.clone())));
        for (key, urls) in
            [(URL_KEY, &self.registry), (CONNECT_URL_KEY, &self.connect_url), (TABLES_URL_KEY, &self.tables_url)]
        {
            given.extend(urls.iter().map(|urls| (key.to_owned(), urls.clone())));
        }
        if let Some(file) = &self.password_file {
            given.push(("sasl.password".to_owned(), password::in_file(file)?));
        }

        // `overlay` translates librdkafka's keys to Java's, and also removes earlier keys that conflict with the new
        // ones.
        settings::overlay(&mut pairs, given);
        for (key, value) in &mut pairs {
            // The profile is used from any working directory.
            let is_path = key.ends_with(".location") || key.ends_with(".file");
            // A `${provider:key}` variable is resolved only when the profile is used.
            if is_path && !value.is_empty() && !config::has_variable(value) {
                *value = std::path::absolute(value.trim())?.display().to_string();
            }
            let is_known = is_known_key(key) || is_registry_key(key) || is_service_key(key);
            let names = known_keys().chain([CONNECT_URL_KEY, TABLES_URL_KEY]);
            if let Some(nearest) = config::nearest_of(names, key).filter(|_| !is_known) {
                terminal::warn(&format!("the key `{key}` is unknown; did you mean `{nearest}`?"));
            }
        }
        Ok(pairs)
    }
}

fn list(store: &Store, report: &mut Report) -> Result<(), Failure> {
    let current = store.current()?;
    let mut table = Table::new(&["PROFILE", "CURRENT", "BROKERS"]);
    let mut profiles = Vec::new();
    for name in store.names()? {
        let pairs = vltava_client::config::with_java_names(store.read(&name)?);
        let servers = pairs::value(&pairs, "bootstrap.servers");
        let is_current = current.as_ref() == Some(&name);
        table.row([name.as_str(), if is_current { "*" } else { "" }, &dash(servers)]);
        profiles.push(json!({ "name": name, "current": is_current, "bootstrap_servers": servers }));
    }
    report.table(&table, "no profiles");
    report.set("profiles", profiles);
    Ok(())
}

fn show(store: &Store, name: Option<String>, report: &mut Report) -> Result<(), Failure> {
    let name = name.or(store.current()?);
    let name = name.ok_or_else(|| Failure::new("there is no current profile; give the name of one"))?;
    let file = store.file(&name).display().to_string();
    let mut table = Table::new(&["KEY", "VALUE"]);
    let mut document = Map::new();
    for (key, value) in store.read(&name)? {
        // A secret becomes `None`, which is null in JSON.
        let value = Some(value).filter(|value| !is_secret(&key, value));
        table.row([key.as_str(), value.as_deref().unwrap_or("(hidden)")]);
        document.insert(key, value.into());
    }
    report.line(format!("{name}  ({file})"));
    report.table(&table, "no settings");
    report.set("name", name);
    report.set("file", file);
    report.set("settings", Value::Object(document));
    Ok(())
}
