//! Config providers: `${provider:path:key}` variables in the file of a node or a client (KIP-297, KIP-421).
//!
//! `config.providers` lists the providers, and `config.providers.<name>.class` selects the type of each:
//!
//! | class | a variable | is replaced by |
//! |---|---|---|
//! | `EnvVarConfigProvider` | `${env:NAME}` | a variable of the environment |
//! | `FileConfigProvider` | `${file:/path:key}` | the value of a key in a properties file |
//! | `DirectoryConfigProvider` | `${dir:/path:name}` | the whole text of a file in a directory |
//!
//! Only variables that an operator wrote are resolved, never those in a request. This module does no I/O: the caller
//! supplies a look-up function. No error or warning shows a resolved value.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use crate::error::{ConfigError, Warning};
use crate::properties::Properties;
use crate::text::decode;
use crate::value::list;

/// The key that names the providers.
const PROVIDERS: &str = "config.providers";
/// The pattern for the whole names of the environment variables that a provider may read.
const PATTERN: &str = "allowlist.pattern";
/// A comma-separated list of the paths below which a provider may read.
const PATHS: &str = "allowed.paths";

/// A query to the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elsewhere<'a> {
    /// A variable of the environment.
    Variable(&'a str),
    /// The content of a file.
    File(&'a Path),
    /// The target of a path after following symbolic links, as text.
    Target(&'a Path),
}

/// Queries the operating system. The error describes the failure.
pub type Lookup<'a> = dyn Fn(Elsewhere<'_>) -> Result<Vec<u8>, String> + 'a;

/// Replaces the variables in all values. A variable whose provider is not configured stays unchanged, with a warning. A
/// failed look-up is an error, whereas Kafka would use the variable's text as the value.
pub fn resolve_variables(
    pairs: &mut [(String, String)],
    lookup: &Lookup<'_>,
) -> Result<Vec<Warning>, Vec<ConfigError>> {
    // The keys that configure the providers are read first, so variables in them are not resolved.
    let providers = providers(pairs).map_err(|error| vec![error])?;
    let mut warnings = Vec::new();
    let mut errors = Vec::new();
    for (key, value) in pairs.iter_mut().filter(|(key, _)| !is_about_providers(key)) {
        let mut resolved = String::with_capacity(value.len());
        let mut rest = value.as_str();
        while let Some((before, variable, behind)) = next_variable(rest) {
            resolved.push_str(before);
            rest = behind;
            match providers.get(variable.provider).map(|provider| provider.get(&variable, lookup)) {
                Some(Ok(found)) => resolved.push_str(&found),
                Some(Err(reason)) => errors.push(ConfigError::conflict(key, variable.text, reason)),
                None => {
                    resolved.push_str(variable.text);
                    warnings.push(Warning::NoProvider { key: key.clone(), variable: variable.text.to_owned() });
                }
            }
        }
        resolved.push_str(rest);
        *value = resolved;
    }

    if errors.is_empty() { Ok(warnings) } else { Err(errors) }
}

/// Replaces the variables in a command-line argument. The providers `env`, `file` and `dir` need no configuration and
/// may read everything. Any other provider is an error. The error is a clause for the caller's message.
pub fn resolve_argument(text: &str, lookup: &Lookup<'_>) -> Result<String, String> {
    let mut resolved = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, variable, behind)) = next_variable(rest) {
        // `None` means that there is no allow list.
        let provider = match variable.provider {
            "env" => Provider::Environment(None),
            "file" => Provider::File(None),
            "dir" => Provider::Directory(None),
            // Do not show the text: if it is not a variable, it may be part of a password.
            _ => return Err("only ${env:NAME}, ${file:PATH:KEY} and ${dir:PATH:NAME} can be resolved".to_owned()),
        };
        let found = provider.get(&variable, lookup).map_err(|reason| format!("{}: {reason}", variable.text))?;
        resolved.push_str(before);
        resolved.push_str(&found);
        rest = behind;
    }
    resolved.push_str(rest);
    Ok(resolved)
}

/// Whether this key configures providers, and so is not needed once the variables are replaced.
pub fn is_about_providers(key: &str) -> bool {
    key.strip_prefix(PROVIDERS).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Whether this key is a known setting of a provider.
pub(crate) fn is_setting_of_a_provider(key: &str) -> bool {
    let setting = key.strip_prefix(PROVIDERS).and_then(|rest| rest.strip_prefix('.')?.split_once('.'));
    setting.is_some_and(|(_, setting)| {
        setting == "class" || setting.strip_prefix("param.").is_some_and(|name| matches!(name, PATTERN | PATHS))
    })
}

/// `${provider:path:key}` or `${provider:key}`.
#[derive(Debug, PartialEq)]
struct Variable<'a> {
    text: &'a str,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

/// Whether the value contains a `${provider:key}` variable.
pub fn has_variable(value: &str) -> bool {
    next_variable(value).is_some()
}

/// Splits the text into the part before the next variable, the variable and the rest. Braces without a colon are not a
/// variable.
fn next_variable(text: &str) -> Option<(&str, Variable<'_>, &str)> {
    let mut from = 0;
    loop {
        let begin = from + text[from..].find("${")?;
        let end = begin + text[begin..].find('}')?;
        let Some((provider, rest)) = text[begin + 2..end].split_once(':') else {
            // Search again from just after this `${`.
            from = begin + 2;
            continue;
        };
        let (path, key) = rest.split_once(':').unwrap_or(("", rest));
        let variable = Variable { text: &text[begin..=end], provider, path, key };
        return Some((&text[..begin], variable, &text[end + 1..]));
    }
}

/// A config provider, with the optional restriction on what it may read.
enum Provider {
    Environment(Option<Regex>),
    File(Option<Vec<PathBuf>>),
    Directory(Option<Vec<PathBuf>>),
}

/// The providers in the comma-separated list `config.providers`, by name. A name without a class is skipped, so its
/// variables stay unresolved, with a warning.
fn providers(pairs: &[(String, String)]) -> Result<BTreeMap<String, Provider>, ConfigError> {
    // The last value of a duplicate key is used.
    let value = |key: &str| pairs.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.trim());
    let mut providers = BTreeMap::new();
    for name in list(value(PROVIDERS).unwrap_or_default()) {
        let class_key = format!("{PROVIDERS}.{name}.class");
        let Some(class) = value(&class_key) else { continue };
        // Returns the parameter's full key, for an error, and its value unless that is empty.
        let parameter = |parameter: &str| {
            let key = format!("{PROVIDERS}.{name}.param.{parameter}");
            let text = value(&key).filter(|text| !text.is_empty());
            (key, text)
        };
        // Only the class's simple name counts, without its Java package.
        let provider = match class.rsplit('.').next().unwrap_or(class) {
            "EnvVarConfigProvider" => {
                let (key, pattern) = parameter(PATTERN);
                let compile = |pattern: &str| {
                    // Compile the pattern alone first. `A)|(B` would be valid inside the group, and would escape the
                    // anchors.
                    let whole = Regex::new(pattern).and_then(|_| Regex::new(&format!(r"\A(?:{pattern})\z")));
                    whole.map_err(|_| ConfigError::conflict(&key, pattern, "it is not a valid regular expression"))
                };
                Provider::Environment(pattern.map(compile).transpose()?)
            }
            "FileConfigProvider" => Provider::File(allowed(parameter(PATHS))?),
            "DirectoryConfigProvider" => Provider::Directory(allowed(parameter(PATHS))?),
            _ => {
                return Err(ConfigError::Unsupported {
                    key: class_key,
                    value: class.to_owned(),
                    reason: "only Kafka's EnvVarConfigProvider, FileConfigProvider and DirectoryConfigProvider are supported"
                        .to_owned(),
                });
            }
        };
        providers.insert(name, provider);
    }
    Ok(providers)
}

/// Parses the key and the value of `allowed.paths`. `None` if it is not set, which allows all paths.
fn allowed((key, paths): (String, Option<&str>)) -> Result<Option<Vec<PathBuf>>, ConfigError> {
    let Some(paths) = paths else { return Ok(None) };
    let absolute = |path: String| match Path::new(&path).is_absolute() {
        true => Ok(normalized(Path::new(&path))),
        false => Err(ConfigError::conflict(&key, path.as_str(), "the path must begin with /")),
    };
    list(paths).into_iter().map(absolute).collect::<Result<Vec<PathBuf>, ConfigError>>().map(Some)
}

/// The path with `.` and `..` resolved lexically.
fn normalized(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if normalized.file_name().is_some() => {
                normalized.pop();
            }
            // There is nothing above the root.
            Component::ParentDir if normalized.has_root() => {}
            other => normalized.push(other),
        }
    }
    normalized
}

impl Provider {
    /// The value of a variable. The error is a clause for the caller's message, and contains none of the data read.
    fn get(&self, variable: &Variable<'_>, lookup: &Lookup<'_>) -> Result<String, String> {
        let text = |bytes| String::from_utf8(bytes).map_err(|_| "its value is not valid UTF-8".to_owned());
        match self {
            Provider::Environment(_) if !variable.path.is_empty() => {
                Err("environment variables have no path: write ${provider:NAME}".to_owned())
            }
            Provider::Environment(Some(pattern)) if !pattern.is_match(variable.key) => {
                Err(format!("the provider's {PATTERN} does not allow it"))
            }
            Provider::Environment(_) => text(lookup(Elsewhere::Variable(variable.key))?),
            Provider::File(allowed) => {
                let path = permitted(variable.path, allowed.as_deref())?;
                let name = path.display().to_string();
                let content = content(&path, allowed.as_deref(), lookup)?;
                let file = Properties::parse(&name, &content).map_err(|error| error.to_string())?;
                // `effective` keeps the last value of each key. Its warnings about duplicates are not needed here.
                let found = file.effective().0.into_iter().find(|(key, _)| key == variable.key);
                found.map(|(_, value)| value).ok_or_else(|| format!("{name} has no key {}", variable.key))
            }
            Provider::Directory(allowed) => {
                let directory = permitted(variable.path, allowed.as_deref())?;
                let mut parts = Path::new(variable.key).components();
                // The key must be a single file name, so that `..` or a slash cannot lead out of the directory.
                if !matches!((parts.next(), parts.next()), (Some(Component::Normal(_)), None)) {
                    return Err("the directory must be followed by the name of a file in it".to_owned());
                }
                let bytes = content(&directory.join(variable.key), allowed.as_deref(), lookup)?;
                decode(&bytes).map(String::from).map_err(|error| error.to_string())
            }
        }
    }
}

/// The path, if the provider may read there.
/// This check is lexical, and `content` checks symbolic links.
fn permitted(path: &str, allowed: Option<&[PathBuf]>) -> Result<PathBuf, String> {
    if path.is_empty() {
        return Err("a path is required: write ${provider:/path:key}".to_owned());
    }
    let Some(allowed) = allowed else { return Ok(PathBuf::from(path)) };
    let path = normalized(Path::new(path));
    if allowed.iter().any(|allowed| path.starts_with(allowed)) { Ok(path) } else { Err(outside()) }
}

/// Reads a file. A symbolic link must not lead outside the allowed paths.
fn content(path: &Path, allowed: Option<&[PathBuf]>, lookup: &Lookup<'_>) -> Result<Vec<u8>, String> {
    let Some(allowed) = allowed else { return lookup(Elsewhere::File(path)) };
    let target = |path: &Path| {
        let text = String::from_utf8(lookup(Elsewhere::Target(path))?);
        text.map(PathBuf::from).map_err(|_| format!("{} resolves to a path that is not valid UTF-8", path.display()))
    };
    let file = target(path)?;
    // An allowed path may be a link itself, so both sides are resolved.
    let is_inside = allowed.iter().any(|allowed| target(allowed).is_ok_and(|allowed| file.starts_with(allowed)));
    if is_inside { lookup(Elsewhere::File(&file)) } else { Err(outside()) }
}

fn outside() -> String {
    format!("it is outside the provider's {PATHS}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLASS: &str = "org.apache.kafka.common.config.provider";

    fn lookup(what: Elsewhere<'_>) -> Result<Vec<u8>, String> {
        match what {
            Elsewhere::Variable("PASSWORD") => Ok(b"from the environment".to_vec()),
            Elsewhere::Variable("BYTES") => Ok(vec![0xff]),
            Elsewhere::File(path) if path == Path::new("/run/all.properties") => {
                Ok(b"key=from a file\nother=1".to_vec())
            }
            Elsewhere::File(path) if path == Path::new("/run/secrets/key") => Ok(b"a whole\nfile".to_vec()),
            Elsewhere::File(path) if path == Path::new("/etc/shadow") => Ok(b"from a file of others".to_vec()),
            Elsewhere::Target(path) if path == Path::new("/run/secrets/link") => Ok(b"/etc/shadow".to_vec()),
            Elsewhere::Target(path) if path == Path::new("/link") => Ok(b"/run/secrets".to_vec()),
            Elsewhere::Target(path) if path == Path::new("/link/key") => Ok(b"/run/secrets/key".to_vec()),
            Elsewhere::Target(path) => Ok(path.display().to_string().into_bytes()),
            _ => Err("there is no such thing".to_owned()),
        }
    }

    fn resolved(more: &[(&str, &str)], value: &str) -> Result<(String, Vec<Warning>), String> {
        let classes = [("env", "EnvVar"), ("file", "File"), ("dir", "Directory")];
        let mut pairs = vec![(PROVIDERS.to_owned(), "env, file,dir".to_owned())];
        pairs.extend(
            classes
                .map(|(name, class)| (format!("{PROVIDERS}.{name}.class"), format!("{CLASS}.{class}ConfigProvider"))),
        );
        pairs.extend(more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        pairs.push(("ssl.key.password".to_owned(), value.to_owned()));
        let warnings = resolve_variables(&mut pairs, &lookup)
            .map_err(|errors| errors.iter().map(ConfigError::to_string).collect::<Vec<_>>().join("; "))?;
        Ok((pairs.pop().expect("it was pushed").1, warnings))
    }

    fn value(text: &str) -> String {
        resolved(&[], text).expect("it can be replaced").0
    }

    #[test]
    fn variables_are_replaced_at_any_position() {
        assert_eq!(value("${env:PASSWORD}"), "from the environment");
        assert_eq!(value("<${file:/run/all.properties:key}> ${dir:/run/secrets:key}!"), "<from a file> a whole\nfile!");
        for plain in ["", "$", "${", "${x}", "$1 ${}", "a}b", "${x} and ${y"] {
            assert_eq!(value(plain), plain);
        }
        assert_eq!(value("${x}${env:PASSWORD}"), "${x}from the environment");
    }

    #[test]
    fn variable_without_a_provider_is_kept_with_a_warning() {
        let (value, warnings) = resolved(&[], "${vault:a:b}").expect("no provider is queried");
        assert_eq!(value, "${vault:a:b}");
        assert!(warnings[0].to_string().contains("${vault:a:b}"), "{}", warnings[0]);
    }

    #[test]
    fn failed_lookup_is_an_error_with_key_and_variable() {
        for variable in [
            "${env:ABSENT}",
            "${env:BYTES}",
            "${env:a:PASSWORD}",
            "${file:/run/all.properties:absent}",
            "${file:/run/absent:key}",
            "${file:key}",
            "${dir:/run:secrets/key}",
            "${dir:/run/secrets:..}",
        ] {
            let refused = resolved(&[], variable).expect_err(variable);
            assert!(refused.contains("ssl.key.password") && refused.contains(variable), "{refused}");
            assert!(!refused.contains("from a"), "{refused}");
        }
    }

    #[test]
    fn providers_obey_their_allow_lists() {
        let pattern = [("config.providers.env.param.allowlist.pattern", "PASS")];
        assert!(resolved(&pattern, "${env:PASSWORD}").is_err(), "the whole name must fit");
        let pattern = [("config.providers.env.param.allowlist.pattern", "PASS)|(X")];
        assert!(resolved(&pattern, "").is_err(), "it is no pattern");
        let pattern = [("config.providers.env.param.allowlist.pattern", "PASS.*")];
        assert!(resolved(&pattern, "${env:PASSWORD}").is_ok());
        let paths = [("config.providers.dir.param.allowed.paths", "/etc,/run/secrets/")];
        assert!(resolved(&paths, "${dir:/run/secrets:key}").is_ok());
        assert!(resolved(&paths, "${dir:/run/../run/./secrets:key}").is_ok());
        for outside in ["${dir:/run:key}", "${dir:/run/secrets-of-others:key}", "${dir:/run/secrets/..:key}"] {
            assert!(resolved(&paths, outside).expect_err(outside).contains(PATHS), "{outside}");
        }
        assert!(resolved(&[("config.providers.dir.param.allowed.paths", "run")], "").is_err());
    }

    #[test]
    fn symbolic_links_cannot_escape_allowed_paths() {
        let only = [("config.providers.dir.param.allowed.paths", "/run/secrets")];
        assert!(resolved(&only, "${dir:/run/secrets:link}").expect_err("it leads elsewhere").contains(PATHS));
        let by_link = [("config.providers.dir.param.allowed.paths", "/link")];
        assert!(resolved(&by_link, "${dir:/link:key}").is_ok(), "what is allowed may be a link itself");
    }

    #[test]
    fn argument_needs_no_configured_providers() {
        let value = |text| resolve_argument(text, &lookup);
        assert_eq!(
            value("<${env:PASSWORD}> ${file:/run/all.properties:key}").unwrap(),
            "<from the environment> from a file"
        );
        assert_eq!(value("${dir:/run/secrets:key}").unwrap(), "a whole\nfile");
        assert_eq!(value("a${b}$").unwrap(), "a${b}$");
        assert!(value("${env:ABSENT}").unwrap_err().contains("${env:ABSENT}"));
        assert!(!value("my${odd:password}").unwrap_err().contains("odd"));
    }

    #[test]
    fn other_classes_are_rejected() {
        let class = [("config.providers.env.class", "com.example.VaultConfigProvider")];
        assert!(resolved(&class, "").expect_err("no such class").contains("com.example.VaultConfigProvider"));
    }

    #[test]
    fn settings_of_providers_are_known() {
        assert!(is_setting_of_a_provider("config.providers.env.param.allowlist.pattern"));
        assert!(is_setting_of_a_provider("config.providers.file.class"));
        assert!(!is_setting_of_a_provider("config.providers.file.param.allowed.path"));
        assert!(is_about_providers(PROVIDERS) && !is_about_providers("config.providersx"));
    }
}
