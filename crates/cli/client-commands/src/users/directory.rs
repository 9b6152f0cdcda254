//! The directory with the configuration of one user's clients.
//!
//! ```text
//! shop/client.properties            for Java and `--command-config`
//! shop/librdkafka.properties        for librdkafka and `kcat -F`
//! shop/registry-client.properties   for the registry's client in Python, if the connection has a registry
//! shop/trust.pem                    the CAs, if the connection has any of its own
//! shop/.new-password                only while a command is unfinished
//! ```
//!
//! A generated password is flushed to `.new-password` before the cluster gets it, and moves into the properties once
//! every broker has it. So a killed command loses no password, and no client reads one too early.
//!
//! In an existing file only the password changes, so other edits stay. A file that is not marked as this user's in this
//! cluster is never changed.
#![expect(clippy::disallowed_methods, reason = "runtime::Disk has no files that only their owner may read")]

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use config::Properties;
use runtime::Disk;
use security::jaas::SCRAM_LOGIN_MODULE;
use terminal::connect::settings::URL_KEY;
use terminal::exit::Failure;
use terminal::http::{CREDENTIALS_SOURCE_KEY, SASL_INHERIT};
use tls::{Roots, store};

use super::connection::Connection;

const TRUST: &str = "trust.pem";
const USER_INFO: &str = "basic.auth.user.info";
const PENDING: &str = ".new-password";
/// The random bytes of a password. Each becomes two hexadecimal digits, so the password needs no escapes in any syntax.
const PASSWORD_BYTES: usize = 20;
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// A new random password.
pub(super) fn generate_password() -> String {
    data_encoding::HEXLOWER.encode(&runtime::random_bytes::<PASSWORD_BYTES>())
}

/// The syntax of a properties file.
#[derive(Clone, Copy, PartialEq)]
enum Library {
    Java,
    Librdkafka,
    /// Confluent's `SchemaRegistryClient` for Python. It and librdkafka reject each other's keys.
    Registry,
}

impl Library {
    const ALL: [Library; 3] = [Library::Java, Library::Librdkafka, Library::Registry];

    fn file_name(self) -> &'static str {
        match self {
            Library::Java => "client.properties",
            Library::Librdkafka => "librdkafka.properties",
            Library::Registry => "registry-client.properties",
        }
    }

    /// One line of this library's file. Only Java's is escaped, because librdkafka's tools know no escapes.
    fn line(self, key: &str, value: &str) -> String {
        match self {
            // A value does not need these two escapes, and people copy addresses out of the file.
            Library::Java => {
                Properties::write(&[(key.to_owned(), value.to_owned())]).replace("\\:", ":").replace("\\=", "=")
            }
            Library::Librdkafka | Library::Registry => format!("{key}={value}\n"),
        }
    }

    /// The lines with the user and the password.
    fn login(self, user: &str, password: &str) -> String {
        match self {
            Library::Java => {
                let module = format!("{SCRAM_LOGIN_MODULE} required username=\"{user}\" password=\"{password}\";");
                self.line("sasl.jaas.config", &module)
            }
            Library::Librdkafka => self.line("sasl.username", user) + &self.line("sasl.password", password),
            Library::Registry => self.line(USER_INFO, &format!("{user}:{password}")),
        }
    }

    /// Where a file has the password. `None` unless its only login is the one that `login` writes for this user.
    fn find_password(self, text: &str, user: &str) -> Option<Range<usize>> {
        const MARK: &str = "PASSWORD";
        // The text around a placeholder shows what precedes and follows the password in the file.
        let template = self.login(user, MARK);
        let (before, after) = template.rsplit_once(MARK)?;
        let start = text.find(&format!("\n{before}"))? + 1 + before.len();
        let length = text[start..].find(after)?;

        let login_keys: &[&str] = match self {
            Library::Java | Library::Librdkafka => &["sasl.jaas.config", "sasl.username", "sasl.password"],
            Library::Registry => &[USER_INFO],
        };
        let is_login = |line: &&str| login_keys.iter().any(|key| line.trim_start().starts_with(key));
        let is_only_login = text.lines().filter(is_login).count() == template.lines().count();
        // A generated password is alphanumeric. Anything else may be a config provider's variable, or a further option.
        let is_plain = text[start..start + length].bytes().all(|byte| byte.is_ascii_alphanumeric());
        (is_only_login && is_plain).then_some(start..start + length)
    }
}

/// A properties file that exists.
struct Existing {
    text: String,
    password: Range<usize>,
}

impl Existing {
    fn password(&self) -> &str {
        &self.text[self.password.clone()]
    }
}

/// A user's directory. No other command uses it while this exists.
pub(super) struct Directory {
    path: PathBuf,
    user: String,
    /// The line that marks a file as this user's in this cluster.
    header: String,
    /// In the order of [`Library::ALL`].
    files: Vec<Option<Existing>>,
    pending: Option<String>,
    /// Whether this command has created the directory.
    is_created: bool,
    _lock: File,
}

impl Directory {
    /// Opens or creates the directory, which by default has the user's name, locks it, and reads its files. It fails if
    /// a file is not marked as this user's in this cluster, or if the login in it was edited.
    pub(super) fn open(path: Option<PathBuf>, user: &str, cluster_id: &str) -> Result<Directory, Failure> {
        check_user(user)?;
        let path = match path {
            Some(path) => path,
            None if user.contains('/') || user.starts_with('.') => {
                return Err(Failure::usage("this user's name cannot be a directory's; choose one with --dir"));
            }
            None => PathBuf::from(user),
        };
        if path.to_str().is_none_or(|text| text.contains(char::is_control)) {
            return Err(Failure::usage("the directory's name must be UTF-8 without control characters"));
        }

        // `vltava setup` keeps the key of the cluster's CA at this path. The directory is handed to the application's
        // team, so it must not hold that key.
        if Disk::os().exists(&path.join("private/ca.key")) {
            return Err(Failure::usage("this directory has a cluster's CA key; choose another with --dir"));
        }

        let is_created = !Disk::os().exists(&path);
        DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(|error| failed(&path, &error))?;
        let handle = File::open(&path).map_err(|error| failed(&path, &error))?;
        // Only a lock that another command holds is a failure. Other errors are ignored, because some network file
        // systems cannot lock a directory.
        if matches!(handle.try_lock(), Err(TryLockError::WouldBlock)) {
            return Err(Failure::new(format!("another command is changing {}; wait for it", path.display())));
        }

        let header = format!("# Vltava user {user} of the cluster {cluster_id}\n");
        let mut directory = Directory {
            path,
            user: user.to_owned(),
            header,
            files: Vec::new(),
            pending: None,
            is_created,
            _lock: handle,
        };

        for library in Library::ALL {
            let existing = directory.read_properties(library)?;
            directory.files.push(existing);
        }
        let pending = directory.read(PENDING)?;
        // The password is the last line, after the header and a comment.
        directory.pending = pending.and_then(|text| text.lines().last().map(str::to_owned));
        Ok(directory)
    }

    /// A file's text, or `None` if it does not exist. Fails if the file lacks this user's and this cluster's header.
    fn read(&self, name: &str) -> Result<Option<String>, Failure> {
        let path = self.path.join(name);
        let bytes = match Disk::os().read_at_most(&path, config::MAX_FILE_BYTES) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| failed(&path, &error))?,
        };
        match String::from_utf8(bytes) {
            Ok(text) if text.contains(&self.header) => Ok(Some(text)),
            _ => Err(Failure::new(format!(
                "{} was not written for this user and this cluster, so nothing was changed; move it away, or choose \
                 another directory with --dir",
                path.display()
            ))),
        }
    }

    /// The library's file with the position of its password, or `None` if it does not exist.
    fn read_properties(&self, library: Library) -> Result<Option<Existing>, Failure> {
        let Some(text) = self.read(library.file_name())? else { return Ok(None) };
        let Some(password) = library.find_password(&text, &self.user) else {
            return Err(Failure::new(format!(
                "the login in {} was edited, so nothing was changed; move the file away, or choose another directory \
                 with --dir",
                self.path.join(library.file_name()).display()
            )));
        };
        Ok(Some(Existing { text, password }))
    }

    /// The password in the properties.
    pub(super) fn password(&self) -> Option<&str> {
        self.files.iter().flatten().map(Existing::password).next()
    }

    /// The password of an unfinished command.
    pub(super) fn pending(&self) -> Option<&str> {
        self.pending.as_deref()
    }

    /// The same, unless a client may have read it. It may then have leaked, so it cannot serve as a new password.
    pub(super) fn unpublished(&self) -> Option<&str> {
        self.pending().filter(|pending| !self.files.iter().flatten().any(|file| file.password() == *pending))
    }

    /// Whether [`Directory::publish`] needs a connection.
    pub(super) fn lacks_properties(&self) -> bool {
        Library::ALL.into_iter().zip(&self.files).any(|(library, file)| library != Library::Registry && file.is_none())
    }

    /// Stores a password that the cluster is about to get.
    pub(super) fn save_pending(&self, password: &str) -> Result<(), Failure> {
        let advice = "# A command was interrupted, and the cluster may have this password. Run the command again.";
        self.write(PENDING, &format!("{}{advice}\n{password}\n", self.header), PRIVATE)?;
        // A new directory survives a crash only if its entry in the parent is flushed too.
        if self.is_created {
            let parent = self.path.join("..");
            Disk::os().sync_dir(&parent).map_err(|error| failed(&parent, &error))?;
        }
        Ok(())
    }

    /// Puts the password into the properties. With a connection, it also creates the missing files. Returns the files
    /// that it has written.
    pub(super) fn publish(&self, password: &str, connection: Option<&Connection>) -> Result<Vec<String>, Failure> {
        // The properties name trust.pem, so it comes first.
        let trust = connection.and_then(|connection| connection.trust.as_deref());
        let missing_trust = trust.filter(|_| !Disk::os().exists(&self.path.join(TRUST)));
        if let Some(pem) = missing_trust {
            self.write(TRUST, pem, PUBLIC)?;
        }

        let mut written = Vec::new();
        for (library, existing) in Library::ALL.into_iter().zip(&self.files) {
            let text = match (existing, connection) {
                (Some(file), _) if file.password() == password => continue,
                (Some(file), _) => {
                    let mut text = file.text.clone();
                    text.replace_range(file.password.clone(), password);
                    text
                }
                // Only a connection with a usable registry gets the registry's file.
                (None, _)
                    if library == Library::Registry
                        && connection.and_then(|connection| self.registry(connection)).is_none() =>
                {
                    continue;
                }
                (None, Some(connection)) => self.properties(library, connection, password)?,
                (None, None) => unreachable!("the caller has checked `lacks_properties`"),
            };
            self.write(library.file_name(), &text, PRIVATE)?;
            written.push(library.file_name());
        }
        written.extend(missing_trust.map(|_| TRUST));

        // The properties have the password, so its pending copy is not needed any more.
        let pending = self.path.join(PENDING);
        match std::fs::remove_file(&pending) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(&pending, &error)),
            _ => {}
        }
        Ok(written.into_iter().map(|name| self.path.join(name).display().to_string()).collect())
    }

    /// Warns if an existing `trust.pem` lacks one of the command's own CAs. It is not replaced, because it may have the
    /// application's other CAs.
    pub(super) fn warn_of_missing_cas(&self, trusted: Option<Roots>) -> Result<(), Failure> {
        let path = self.path.join(TRUST);
        let Some(trusted) = trusted.filter(|_| Disk::os().exists(&path)) else { return Ok(()) };
        let present = store::roots_of_pem(&terminal::input::bytes(&path, store::MAX_STORE_BYTES)?);
        if !present.is_ok_and(|present| trusted.iter().all(|ca| present.contains(ca))) {
            terminal::warn(&format!(
                "{} lacks a CA that this command trusts, so the user's clients may reject the servers; to get a new \
                 file, delete it, and run `vltava users add {} --dir {}`",
                path.display(),
                config::shell_word(&self.user),
                config::shell_word(&self.path.to_string_lossy())
            ));
        }
        Ok(())
    }

    /// `shop/`.
    pub(super) fn name(&self) -> String {
        self.path.join("").display().to_string()
    }

    /// Prints where the password is and how to continue, before the command fails.
    pub(super) fn unfinished(&self, failure: Failure) -> Failure {
        let pending = self.path.join(PENDING);
        terminal::note(&format!("the new password is in {}; run the same command again to finish", pending.display()));
        failure
    }

    /// The registry's URLs, if this user can authenticate there. HTTP's basic authentication has no user name with a
    /// colon.
    fn registry<'a>(&self, connection: &'a Connection) -> Option<&'a str> {
        connection.registry.as_deref().filter(|_| !self.user.contains(':'))
    }

    /// The text of a new properties file for this library.
    fn properties(&self, library: Library, connection: &Connection, password: &str) -> Result<String, Failure> {
        let mut text = self.header.clone();
        text.push_str("# `vltava users rotate` needs the line above, and changes only the password.\n");
        let registry = self.registry(connection);
        if library == Library::Registry {
            text += &library.line("url", registry.expect("only a connection with a registry gets this file"));
        } else {
            text += &library.line("bootstrap.servers", &connection.servers);
            text += &library.line("security.protocol", if connection.has_tls { "SASL_SSL" } else { "SASL_PLAINTEXT" });
            text += &library.line("sasl.mechanism", connection.mechanism.name());
        }
        text += &library.login(&self.user, password);

        // Clients resolve a relative path against their working directory, and not against this file.
        let trust = std::path::absolute(self.path.join(TRUST)).map_err(|error| failed(&self.path, &error))?;
        // Without CAs of its own, the connection trusts the system's, which needs no lines.
        let trust_lines = |prefix: &str| match library {
            _ if connection.trust.is_none() => String::new(),
            Library::Java => {
                library.line(&format!("{prefix}ssl.truststore.type"), "PEM")
                    + &library.line(&format!("{prefix}ssl.truststore.location"), &trust.display().to_string())
            }
            Library::Librdkafka | Library::Registry => library.line("ssl.ca.location", &trust.display().to_string()),
        };
        text += &trust_lines("");

        // Confluent's serializers read the same file as the client, but not its trust store.
        if let Some(urls) = registry.filter(|_| library == Library::Java) {
            text += &library.line(URL_KEY, urls);
            // With `SASL_INHERIT`, they authenticate to the registry with the Kafka user and password.
            text += &library.line(CREDENTIALS_SOURCE_KEY, SASL_INHERIT);
            text += &trust_lines("schema.registry.");
        }
        // With the URLs of Connect and the table service, the file is a whole profile for Vltava's commands. Java's
        // clients ignore them.
        if library == Library::Java {
            text.extend(connection.services.iter().map(|(key, urls)| library.line(key, urls)));
        }
        Ok(text)
    }

    /// Replaces a file in one step, and flushes it to disk. `mode` is for a new file.
    fn write(&self, name: &str, content: &str, mode: u32) -> Result<(), Failure> {
        // A symbolic link stays, and so does the access that the application was given to the file.
        let path = self.path.join(name);
        let path = path.canonicalize().unwrap_or(path);
        let former = path.metadata().ok();
        let temporary = path.with_file_name(format!(".{name}.tmp"));

        let replace = || {
            // A killed command may have left it. Any other cause fails the next step.
            let _ = std::fs::remove_file(&temporary);
            let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
            if let Some(former) = &former {
                std::os::unix::fs::fchown(&file, Some(former.uid()), Some(former.gid()))?;
                file.set_permissions(former.permissions())?;
            }
            file.write_all(content.as_bytes())?;
            file.sync_all()?;
            std::fs::rename(&temporary, &path)?;
            Disk::os().sync_dir(path.parent().unwrap_or(&self.path))
        };
        replace().map_err(|error| failed(&path, &error))
    }
}

impl Drop for Directory {
    /// A command that has written nothing leaves no empty directory.
    fn drop(&mut self) {
        if self.is_created {
            // This fails if the directory has a file, as it should.
            let _ = std::fs::remove_dir(&self.path);
        }
    }
}

/// The name must mean the same in a JAAS string and in librdkafka's file.
fn check_user(user: &str) -> Result<(), Failure> {
    let is_special = |character: char| character.is_control() || matches!(character, '"' | '\\');
    if user.is_empty() || user != user.trim() || user.contains(is_special) {
        return Err(Failure::usage(
            "the files cannot hold a name that is empty, or has quotes, backslashes, control characters or outer \
             blanks; choose another name, or pass your own password to `vltava users set` or `vltava users rotate`",
        ));
    }
    Ok(())
}

fn failed(path: &Path, error: &io::Error) -> Failure {
    Failure::new(error).about(path.display())
}

#[cfg(test)]
mod tests {
    use security::jaas::LoginModule;

    use super::*;

    #[test]
    fn password_is_found_for_every_accepted_name_and_java_reads_the_same_login() {
        let random = runtime::Random::seeded(1);
        let parts = ["a", "PASSWORD", " ", "=", ":", "#", ";", ",", "é", "password=", "\"", "\\", "\n", "'", "/"];
        for _ in 0..2_000 {
            let user: String = (0..4).map(|_| parts[random.next_u64() as usize % parts.len()]).collect();
            if check_user(&user).is_err() {
                continue;
            }
            for library in Library::ALL {
                let text = format!("# header\n{}acks=all\n", library.login(&user, "0a1b"));
                assert_eq!(library.find_password(&text, &user).map(|range| &text[range]), Some("0a1b"), "{user:?}");
                assert_eq!(library.find_password(&text, "other"), None, "{user:?}");
            }

            let text = Library::Java.login(&user, "0a1b");
            let (pairs, _) = Properties::parse("client.properties", text.as_bytes()).unwrap().effective();
            assert_eq!(LoginModule::parse(&pairs[0].1).unwrap()[0].options["username"], user);
        }
    }

    #[test]
    fn edited_login_is_not_recognized() {
        for library in Library::ALL {
            let login = library.login("shop", "0a1b");
            for edited in [format!("#{login}"), login.repeat(2), login.replace("0a1b", "${env:PASSWORD}")] {
                assert_eq!(library.find_password(&format!("# header\n{edited}"), "shop"), None, "{edited}");
            }
        }
    }
}
