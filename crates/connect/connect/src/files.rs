//! Confines connectors to the directories that the operator allows.

#![allow(clippy::disallowed_methods, reason = "connectors use the real file system, so the checks must use it too")]

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use connect_api::{ConfigError, FileAccess, Properties};
use http_server::access::{ConnectorIdentity, Identity};
use security::jaas::LoginModule;
use vltava_client::config::kerberos_file;

use crate::process_login::AllowedLogins;

/// The worker's key that lists the allowed directories.
pub(crate) const ALLOWED_KEY: &str = "vltava.allowed.directories";
/// The number of symbolic links that one path may go through, as on Linux.
const MAX_LINKS: usize = 40;
/// Files that hold keys, by the end of their names. Only the keys of TLS and SASL settings may name them.
const KEY_STORE_EXTENSIONS: [&str; 8] = ["jks", "p12", "pfx", "pem", "keystore", "truststore", "key", "keytab"];

/// The files that connectors may use.
#[derive(Debug)]
pub(crate) struct AllowedFiles {
    allowed: Vec<PathBuf>,
    denied: Vec<PathBuf>,
    /// Files that TLS and SASL keys may name, wherever they are.
    key_files: Vec<PathBuf>,
    /// The files and directories with the code of subprocess connectors.
    code: Vec<PathBuf>,
    logins: AllowedLogins,
    /// Present with `vltava.identity.dir`, the directory of the certificates that the worker's clients can use.
    identity: Option<ConnectorIdentity>,
    /// The operator has listed the directories. A default one is often a home, with `.ssh` and `.bashrc`.
    allows_hidden: bool,
    allows_standard_streams: bool,
}

impl AllowedFiles {
    /// The rules of a worker with these properties, which were read from `properties_file`. `denied` has further files
    /// and directories, such as those of the broker in the same process.
    pub fn new(properties: &Properties, properties_file: Option<&Path>, denied: &[PathBuf]) -> AllowedFiles {
        let allowed = match properties.get(ALLOWED_KEY) {
            Some(list) => list.split(',').map(str::trim).filter(|item| !item.is_empty()).map(PathBuf::from).collect(),
            None => default_directories(properties_file),
        };

        // The worker's own files are denied also within the allowed directories: its properties, the files that they
        // name, its offsets with their temporary file, its executable and its certificates.
        let mut denied: Vec<PathBuf> =
            denied.iter().map(PathBuf::as_path).chain(properties_file).map(Into::into).collect();
        denied.extend(properties.iter().flat_map(|(key, value)| named_files(key, value)).map(PathBuf::from));
        if let Some(offsets) = properties.get("offset.storage.file.filename") {
            denied.extend(["", ".tmp"].map(|suffix| PathBuf::from(format!("{}{suffix}", offsets.trim()))));
        }
        denied.extend(std::env::current_exe());
        denied.extend(Identity::of(properties).map(|identity| identity.directory().to_owned()));

        let allows_hidden = properties.contains_key(ALLOWED_KEY);
        AllowedFiles {
            allowed,
            denied,
            key_files: properties.iter().flat_map(|(key, value)| login_trust_stores(key, value)).collect(),
            code: Vec::new(),
            logins: AllowedLogins::new(properties),
            identity: ConnectorIdentity::of(properties),
            allows_hidden,
            allows_standard_streams: true,
        }
    }

    /// Also lets TLS and SASL keys name these files, whatever the other rules say.
    pub fn with_key_files(self, files: &[PathBuf]) -> AllowedFiles {
        AllowedFiles { key_files: [&self.key_files, files].concat(), ..self }
    }

    /// Also lets these values of `sasl.jaas.config` use the default keytab or ticket cache.
    pub fn with_logins(mut self, logins: &[String]) -> AllowedFiles {
        self.logins.allow(logins);
        self
    }

    /// Also denies these files and directories, because a connector that could write to them could run any command.
    pub fn with_code(self, code: &[PathBuf]) -> AllowedFiles {
        AllowedFiles { code: code.to_vec(), ..self }
    }

    /// Sets whether connectors may use the standard input and output of the process.
    pub fn with_standard_streams(self, allows_standard_streams: bool) -> AllowedFiles {
        AllowedFiles { allows_standard_streams, ..self }
    }
}

/// The working directory and that of the properties file. The root, where services often start, is left out.
fn default_directories(properties_file: Option<&Path>) -> Vec<PathBuf> {
    let properties_directory =
        properties_file.and_then(|file| Some(std::path::absolute(file).ok()?.parent()?.to_owned()));
    let mut directories: Vec<PathBuf> = std::env::current_dir().into_iter().chain(properties_directory).collect();
    directories.retain(|directory| directory.parent().is_some());
    directories.dedup();
    directories
}

/// The files that a client's or a listener's key names, such as a key store or a token file. The options of a login
/// module can name the stores for an identity provider.
pub(crate) fn named_files(key: &str, value: &str) -> Vec<String> {
    if !key.ends_with("sasl.jaas.config") {
        return Vec::from_iter(kerberos_file(key, value).or(named_file(key, value)).map(str::to_owned));
    }
    // The client rejects a text that does not parse.
    let options = LoginModule::parse(value).into_iter().flatten().flat_map(|module| module.options);
    options
        .filter_map(|(name, file)| {
            let is_named = named_file(&name, &file).is_some();
            kerberos_file(&name, &file).or(is_named.then_some(file.as_str())).map(str::to_owned)
        })
        .collect()
}

/// A connector with a login of its own must repeat the trust store of the worker's identity provider.
/// So the trust stores in a value of `sasl.jaas.config` are allowed. Other keys have none.
fn login_trust_stores(key: &str, value: &str) -> Vec<PathBuf> {
    let modules = key.ends_with("sasl.jaas.config").then(|| LoginModule::parse(value).ok()).flatten();
    let options = modules.into_iter().flatten().flat_map(|module| module.options);
    options.filter(|(name, _)| name.ends_with("ssl.truststore.location")).map(|(_, file)| file.into()).collect()
}

/// The file that a TLS or SASL key names as a path or as a `file:` URL. Other keys give `None`.
fn named_file<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    let value = value.trim();
    let file = if key.ends_with(".location") || key.ends_with(".file") {
        value
    } else if key.ends_with(".url") && value.get(..5)?.eq_ignore_ascii_case("file:") {
        // This must find the path that the client opens.
        let path = value[5..].strip_prefix("//").unwrap_or(&value[5..]);
        path.strip_prefix("localhost").unwrap_or(path)
    } else {
        return None;
    };
    (is_security_key(key) && !file.is_empty()).then_some(file)
}

/// Whether this is a key of TLS, of SASL or of Strimzi's OAuth login module.
fn is_security_key(key: &str) -> bool {
    key.contains("ssl") || key.contains("sasl.") || key.starts_with("oauth.")
}

impl FileAccess for AllowedFiles {
    /// The real path of the file that `key` names, if connectors may use it. All rules compare real paths, so that a
    /// symbolic link cannot bypass them.
    /// `key` is the connector's configuration key, and `path` is its value.
    fn resolve(&self, key: &str, path: &str) -> Result<PathBuf, ConfigError> {
        let error = |problem: String| ConfigError::new(key, format!("cannot use {path}: {problem}"));
        let real = real_path(Path::new(path)).map_err(|cause| error(cause.to_string()))?;
        if is_security_key(key) && self.key_files.iter().any(|file| real_path(file).is_ok_and(|file| file == real)) {
            return Ok(real);
        }

        let is_within = |base: &PathBuf| real_path(base).is_ok_and(|base| real.starts_with(base));
        if !self.allowed.iter().any(is_within) {
            let allowed: Vec<String> = self.allowed.iter().map(|directory| directory.display().to_string()).collect();
            return Err(error(format!(
                "it is outside the directories that connectors may use ({}); add its directory to `{ALLOWED_KEY}` in \
                 the worker's properties",
                if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") }
            )));
        }

        let is_visible = |base: &PathBuf| real_path(base).is_ok_and(|base| is_visible_below(&base, &real));
        if !self.allows_hidden && !self.allowed.iter().any(is_visible) {
            return Err(error(format!(
                "it is hidden, or in a hidden directory; list its directory in `{ALLOWED_KEY}` in the worker's \
                 properties"
            )));
        }

        // These files can hold secrets, so they are denied also within the allowed directories. A key store is allowed
        // only for a TLS or SASL key, so that a connector cannot read it as data.
        if is_configuration(&real)
            || self.denied.iter().any(|denied| is_within(denied) || is_same_file(denied, &real))
            || (is_key_store(&real) && !is_security_key(key))
        {
            return Err(error(
                "connectors may not use a worker's or a broker's configuration, keys or data".to_owned(),
            ));
        }

        if let Some(code) = self.code.iter().find(|code| is_within(code) || is_same_file(code, &real)) {
            return Err(error(format!(
                "{} has the code of a subprocess connector; keep that code and the connectors' data in separate \
                 directories",
                code.display()
            )));
        }

        // Every broker's log directory has this file, so this also protects the brokers in other processes.
        let is_log_directory = |directory: &Path| directory.join("meta.properties").exists();
        if real.ancestors().any(is_log_directory) {
            return Err(error("it belongs to a broker's log directory; use another directory".to_owned()));
        }
        Ok(real)
    }

    /// Checks that a client with these keys may use the worker's AWS role, a keytab or a ticket cache with its
    /// bootstrap servers. An error names its key with `prefix`.
    fn check_login(&self, prefix: &str, client: &Properties) -> Result<(), ConfigError> {
        self.logins.check(prefix, client)
    }

    /// The keys that a Schema Registry client with the keys `own` inherits from the worker's identity.
    fn inherited_registry_keys(&self, own: &Properties) -> Properties {
        self.identity.as_ref().map(|identity| identity.for_connector(own)).unwrap_or_default()
    }

    fn allows_standard_streams(&self) -> bool {
        self.allows_standard_streams
    }
}

/// Whether `path` is within `base`, and no name below `base` begins with a dot.
fn is_visible_below(base: &Path, path: &Path) -> bool {
    path.strip_prefix(base).is_ok_and(|below| below.iter().all(|name| !name.as_encoded_bytes().starts_with(b".")))
}

/// A broker's configuration and its logins are often in the directory of the worker's properties.
fn is_configuration(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.ends_with(".properties") || (name.ends_with(".conf") && name.contains("jaas"))
}

fn is_key_store(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| KEY_STORE_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)))
}

/// Detects hard links, and other spellings on a file system that ignores case.
fn is_same_file(one: &Path, other: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    let identity = |path: &Path| std::fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// The absolute path without `..` and symbolic links. Unlike `canonicalize`, it allows missing files and dangling links.
fn real_path(path: &Path) -> std::io::Result<PathBuf> {
    let mut real = PathBuf::new();
    let mut links_followed = 0;
    follow(&mut real, &std::path::absolute(path)?, &mut links_followed)?;
    Ok(real)
}

/// Appends `path` to `real`, and replaces each symbolic link with its target. `links` counts them, to end a cycle.
fn follow(real: &mut PathBuf, path: &Path, links: &mut usize) -> std::io::Result<()> {
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(real.pop()),
            Component::RootDir | Component::Prefix(_) => real.push(component),
            Component::Normal(name) => {
                real.push(name);
                match std::fs::symlink_metadata(&real) {
                    Ok(metadata) if metadata.is_symlink() => {
                        *links += 1;
                        if *links > MAX_LINKS {
                            return Err(std::io::Error::other("it has too many levels of symbolic links"));
                        }
                        let target = std::fs::read_link(&real)?;
                        // A relative target starts at the link's directory.
                        real.pop();
                        follow(real, &target, links)?;
                    }
                    Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn connectors_share_only_the_trust_store_of_the_workers_login() {
        let login = r#"M required ssl.truststore.location="/keys/ca.pem" ssl.keystore.location="/keys/b.p12";"#;
        let properties = [("sasl.jaas.config".to_owned(), login.to_owned())].into();
        let files = AllowedFiles::new(&properties, None, &[]).with_key_files(&[]);
        assert!(files.resolve("producer.override.sasl.jaas.config", "/keys/ca.pem").is_ok());
        assert!(files.resolve("producer.override.sasl.jaas.config", "/keys/b.p12").is_err());
        assert!(files.resolve("file", "/keys/ca.pem").is_err());
    }

    #[test]
    fn a_shared_key_file_resolves_only_for_a_security_key() {
        let properties = [("ssl.keystore.location".to_owned(), "/keys/b.p12".to_owned())].into();
        let files = AllowedFiles::new(&properties, None, &[]).with_key_files(&["/keys/b.p12".into()]);
        assert!(files.resolve("target.cluster.ssl.keystore.location", "/keys/b.p12").is_ok());
        assert!(files.resolve("target.cluster.ssl.keystore.location", "/keys/other.p12").is_err());
        assert!(files.resolve("file", "/keys/b.p12").is_err());
    }

    #[test]
    fn only_ordinary_files_within_allowed_directories_resolve() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let at = |path: &str| root.join(path);
        for directory in ["allowed/data/orders-0", "outside"] {
            std::fs::create_dir_all(at(directory)).unwrap();
        }
        for file in ["allowed/data/meta.properties", "allowed/worker.properties"] {
            std::fs::write(at(file), "").unwrap();
        }
        std::fs::hard_link(at("allowed/worker.properties"), at("allowed/hard")).unwrap();
        for (target, link) in [("../outside", "out"), ("../outside/new", "dangling"), ("loop", "loop"), ("a", "b")] {
            symlink(target, at("allowed").join(link)).unwrap();
        }
        let properties =
            [("producer.ssl.keystore.location", "allowed/identity"), ("offset.storage.file.filename", "allowed/o")];
        let properties = properties.map(|(key, file)| (key.to_owned(), at(file).display().to_string())).into();
        let files = AllowedFiles::new(&properties, Some(&at("allowed/worker.properties")), &[at("allowed/broker")]);
        let resolve = |path: &str| files.resolve("file", at("allowed").join(path).to_str().unwrap());

        assert_eq!(resolve("new/../b").unwrap(), at("allowed/a"));
        for (problem, paths) in [
            ("outside the directories", &["../outside/x", "../allowed2", "out/x", "dangling", "missing/../out/x"][..]),
            (
                "configuration, keys or data",
                &[
                    "worker.properties",
                    "hard",
                    "identity",
                    "o",
                    "o.tmp",
                    "broker/x",
                    "a.P12",
                    "server.properties",
                    "kafka_jaas.conf",
                ],
            ),
            ("log directory", &["data/orders-0/0.log", "data/new"]),
            ("too many levels", &["loop"]),
        ] {
            for path in paths {
                assert!(resolve(path).unwrap_err().message.contains(problem), "{path}");
            }
        }
    }

    #[test]
    fn each_spelling_of_a_file_url_names_the_path_that_the_client_opens() {
        for url in ["file:/run/token", "FILE:///run/token", "file://localhost/run/token", "file:localhost/run/token"] {
            assert_eq!(named_file("sasl.oauthbearer.token.endpoint.url", url), Some("/run/token"), "{url}");
        }
    }

    #[test]
    fn hidden_files_resolve_only_in_listed_directories() {
        let home = tempfile::Builder::new().prefix(".home").tempdir().unwrap();
        let by_default = AllowedFiles::new(&Properties::new(), Some(&home.path().join("worker.properties")), &[]);
        let listed = AllowedFiles::new(&[(ALLOWED_KEY.into(), home.path().display().to_string())].into(), None, &[]);
        for (name, is_hidden) in [("data/in.txt", false), (".bashrc", true), (".ssh/authorized_keys", true)] {
            let path = home.path().join(name).display().to_string();
            assert_eq!(by_default.resolve("file", &path).is_err(), is_hidden, "{name}");
            assert!(listed.resolve("file", &path).is_ok(), "{name}");
        }
    }
}
