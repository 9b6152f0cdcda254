//! `vltava certs`. `dev` creates a CA for development, and the certificates that it signs. `renew` and `revoke` work on
//! the directory of `vltava setup`, so they are in `setup/renewal.rs`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use issuer::{Authority, Purpose, Request, SECONDS_PER_DAY};
use runtime::Clock;
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::Report;

use crate::setup::renewal::{Renew, Revoke};

const DEFAULT_CLIENT_FILE: &str = "client.pem";

/// Create, renew and revoke TLS certificates.
#[derive(Debug, Args)]
pub struct Certs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Dev(Dev),
    Renew(Renew),
    Revoke(Revoke),
}

/// Create development certificates for a CA, a server and clients.
#[derive(Debug, Args)]
#[command(after_help = "The CA's private key is discarded, so it cannot sign more certificates.
Existing files are not overwritten.

Examples:
  vltava certs dev
  vltava certs dev --directory certs --host kafka.test --client alice --client bob")]
struct Dev {
    /// Output directory.
    #[arg(long, value_name = "DIRECTORY", default_value = "certs")]
    directory: PathBuf,
    /// A host name or IP address of the server, in addition to localhost; may be repeated.
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// Create the certificate client-NAME.pem for this client; may be repeated. The default one is client.pem.
    #[arg(long, value_name = "NAME", default_value = "client")]
    client: Vec<String>,
    /// Validity of the certificates, in days.
    #[arg(long, value_name = "NUMBER", default_value_t = 365, value_parser = terminal::parse::days)]
    days: u16,
    /// Print the result as one JSON document.
    #[arg(long)]
    json: bool,
}

impl Certs {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let (report, as_json) = match self.verb {
            Verb::Dev(verb) => (verb.make(), verb.json),
            Verb::Renew(verb) => (verb.run(), verb.json),
            Verb::Revoke(verb) => (verb.run(), verb.json),
        };
        terminal::end_progress();
        Ok(report?.print(as_json)?)
    }
}

impl Dev {
    /// Creates a CA and the key stores that it signs, writes them, and reports the properties that use them.
    fn make(&self) -> Result<Report, Failure> {
        if let Some(name) = self.client.iter().find(|name| name.is_empty() || name.contains(['/', '\0'])) {
            return Err(Failure::usage(format!(
                "a client cannot be named `{name}`: the name must be a valid file name"
            )));
        }

        // The certificates are valid from yesterday, to allow for clock skew.
        let now = Clock::system().now_ms() / 1000;
        let validity = now - SECONDS_PER_DAY..now + i64::from(self.days) * SECONDS_PER_DAY;
        // `authority` signs certificates. Of its PEM texts in `authority_files`, only the certificate is written, so
        // its private key is discarded.
        let (authority, authority_files) = Authority::generate("Vltava development authority", validity.clone())?;

        // A key store in PEM has the private key and the chain in one file.
        let key_store = |common_name: &str, hosts: Vec<String>| -> Result<String, Failure> {
            let purpose = Purpose::ClientAndServer;
            let request = Request { common_name, organization: None, hosts, purpose, validity: validity.clone() };
            let issued = authority.issue(&request)?;
            Ok(format!("{}{}{}", issued.key_pem, issued.certificate_pem, authority_files.certificate_pem))
        };

        // The order of `files` is the CA, the server and then the clients. The report below relies on it.
        let mut hosts = vec!["localhost".to_owned(), "127.0.0.1".to_owned(), "::1".to_owned()];
        hosts.extend(self.host.iter().cloned());
        let mut files = vec![("ca.pem".to_owned(), authority_files.certificate_pem.clone())];
        files.push(("server.pem".to_owned(), key_store("localhost", hosts)?));
        for name in &self.client {
            let file = if name == "client" { DEFAULT_CLIENT_FILE.to_owned() } else { format!("client-{name}.pem") };
            // A client's certificate names no hosts.
            files.push((file, key_store(name, Vec::new())?));
        }

        make_directory(&self.directory)?;
        let directory = std::path::absolute(&self.directory)?;
        // Check all files before writing any, so that a directory never mixes the files of two CAs.
        if let Some((name, _)) = files.iter().find(|(name, _)| directory.join(name).exists()) {
            let path = directory.join(name);
            return Err(Failure::new(format!("{} already exists; choose another --directory", path.display())));
        }

        let mut report = Report::new();
        for (name, content) in &files {
            let path = directory.join(name);
            write_new(&path, content)
                .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
            report.line(format!("wrote {}", path.display()));
        }
        if files.iter().any(|(name, _)| name == DEFAULT_CLIENT_FILE) {
            // The link lets scripts use the form `client-NAME.pem` for this client too. A failure is ignored, because
            // not every file system has links.
            let _ = std::os::unix::fs::symlink(DEFAULT_CLIENT_FILE, directory.join("client-client.pem"));
        }

        // `paths[0]` is the CA's certificate, `paths[1]` the server's key store, and `paths[2]` the first client's.
        // There is always a client, because `--client` has a default.
        let paths: Vec<String> = files.iter().map(|(name, _)| directory.join(name).display().to_string()).collect();
        report.lines("\nServer properties, for SSL or SASL_SSL listeners:");
        report.lines(format!("  ssl.keystore.type=PEM\n  ssl.keystore.location={}", paths[1]));
        report.lines(format!("  ssl.truststore.type=PEM\n  ssl.truststore.location={}", paths[0]));
        report.lines("\nClient properties; the key store is needed only if the server requests client certificates:");
        report.lines(format!("  ssl.truststore.type=PEM\n  ssl.truststore.location={}", paths[0]));
        report.lines(format!("  ssl.keystore.type=PEM\n  ssl.keystore.location={}", paths[2]));

        // These are the fields of the output of `--json`.
        report.set("authority", paths[0].as_str());
        report.set("server", paths[1].as_str());
        let clients = self.client.iter().zip(&paths[2..]).map(|(name, path)| json!({ "name": name, "file": path }));
        report.set("clients", clients.collect::<Vec<_>>());
        Ok(report)
    }
}

/// The directory holds private keys, so only its owner may read it.
fn make_directory(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

#[expect(clippy::disallowed_methods, reason = "runtime::Disk has no files that only their owner may read")]
fn write_new(path: &Path, content: &str) -> io::Result<()> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content.as_bytes())
}
