//! Reads the documents of several files, and gives each SCRAM user its password from the Secrets among them.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::{Lookup, text};

use super::fields::Field;
use super::tree::{self, Content, Node};
use super::{Authentication, Document, Kind, Mode, Password, SecretKey, Spec, json, resource};
use crate::{Origin, Problem};

/// Limit on the errors that are collected.
const MAX_PROBLEMS: usize = 1000;
/// Strimzi's kinds that are skipped. Any further kind in its API group is a typing error.
const OTHER_STRIMZI_KINDS: [&str; 7] = [
    "Kafka",
    "KafkaBridge",
    "KafkaConnect",
    "KafkaMirrorMaker",
    "KafkaMirrorMaker2",
    "KafkaNodePool",
    "KafkaRebalance",
];

/// Collects files. Errors are collected too, so that one run reports those of all documents.
#[derive(Default)]
pub struct Input {
    /// Whether a password that cannot be read is only noted.
    is_dry_run: bool,
    loaded: Loaded,
    /// The Secrets of each name, with their files. A Secret is checked only if a user refers to it.
    secrets: BTreeMap<String, Vec<(Node, String)>>,
    problems: Vec<Problem>,
}

/// The content of all files.
#[derive(Default)]
pub struct Loaded {
    /// In the order of the input.
    pub documents: Vec<Document>,
    /// The kind and the name of each resource of another kind, apart from Secrets.
    pub skipped: Vec<(Origin, String)>,
    /// The documents that were not selected.
    pub deselected: Vec<Document>,
    /// What is valid but probably a mistake.
    pub warnings: Vec<Problem>,
}

/// Why a user has no password.
enum NoPassword {
    /// The input is wrong.
    Invalid(Problem),
    /// The input is valid, but this run cannot read the password. Another job, such as the one that deploys, may.
    Unavailable(Problem),
}

impl From<Problem> for NoPassword {
    fn from(problem: Problem) -> NoPassword {
        NoPassword::Invalid(problem)
    }
}

impl Input {
    /// For a dry run, the passwords may be unavailable.
    pub fn new(is_dry_run: bool) -> Input {
        Input { is_dry_run, ..Input::default() }
    }

    /// Adds a YAML or JSON file. `file` is its name in messages.
    pub fn add_file(&mut self, file: &str, bytes: &[u8]) {
        assert!(!file.is_empty(), "a file has a name");
        // The parser reads JSON as YAML, which lacks escaped surrogate pairs. So those are replaced first.
        match decode(bytes).and_then(|text| tree::parse(&json::without_surrogates(&text))) {
            Ok(nodes) => {
                for node in &nodes {
                    self.add(file, node);
                }
            }
            Err(problem) => self.report(in_file(problem, file)),
        }
    }

    fn report(&mut self, problem: Problem) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(problem);
        }
    }

    fn add(&mut self, file: &str, node: &Node) {
        if let Err(problem) = self.try_add(file, node) {
            self.report(in_file(problem, file));
        }
    }

    /// Sorts one value of a file into the documents, the Secrets or the skipped resources. A list adds each of its
    /// items.
    fn try_add(&mut self, file: &str, node: &Node) -> Result<(), Problem> {
        match &*node.content {
            // Helm prints an empty document for a template that is turned off.
            Content::Null => return Ok(()),
            Content::List(items) => {
                for item in items.iter() {
                    self.add(file, item);
                }
                return Ok(());
            }
            _ => {}
        }
        // Helm and kubectl accept a repeated key. In a resource that is skipped, only these could hide another one.
        node.reject_repeated(&|key| matches!(key, "apiVersion" | "kind" | "items"))?;
        // `kind_of` knows only KafkaTopic, KafkaUser and KafkaConnector.
        if let Some(kind) = resource::kind_of(node) {
            node.reject_repeated_keys()?;
            self.loaded.documents.push(resource::read(kind, node, file)?);
            return Ok(());
        }

        let root = Field::root(node);
        let field = root.get("kind").ok_or_else(|| root.problem("has no `kind`, so it is no Kubernetes resource"))?;
        let kind = field.name()?;
        let name = node.text_at(&["metadata", "name"]).unwrap_or_default();
        if kind == "Secret" {
            self.secrets.entry(name.to_owned()).or_default().push((node.clone(), file.to_owned()));
        } else if let Some(items) = node.get("items").filter(|_| kind.ends_with("List")) {
            self.add(file, items);
        } else if is_misspelt(node, kind) {
            // Skipping it would remove its object.
            return Err(field.problem("must be KafkaTopic, KafkaUser or KafkaConnector"));
        } else {
            let origin = Origin { file: file.to_owned(), line: node.line };
            self.loaded.skipped.push((origin, format!("{kind} {name}").trim_end().to_owned()));
        }
        Ok(())
    }

    /// Keeps the documents that `is_selected` accepts, and resolves their passwords. `lookup` reads what a config
    /// provider's variable in a Secret refers to.
    pub fn finish(
        mut self,
        is_selected: &dyn Fn(&Document) -> bool,
        lookup: &Lookup<'_>,
    ) -> Result<Loaded, Vec<Problem>> {
        let mut loaded = std::mem::take(&mut self.loaded);
        (loaded.documents, loaded.deselected) = loaded.documents.into_iter().partition(is_selected);
        // The object of a paused or unmanaged document is left as it is, so it needs no password.
        for document in loaded.documents.iter_mut().filter(|document| document.mode == Mode::Managed) {
            if let Err(problem) = self.add_password(document, lookup) {
                self.report(problem);
            }
        }
        loaded.warnings = self.unused_secrets(&loaded);
        if self.problems.is_empty() { Ok(loaded) } else { Err(self.problems) }
    }

    /// Warns of each Secret from which no user takes its password.
    /// With a misnamed Secret or key, a user would keep its old password.
    fn unused_secrets(&self, loaded: &Loaded) -> Vec<Problem> {
        let selected = loaded.documents.iter().map(|document| (document, document.mode == Mode::Managed));
        let mut used = BTreeSet::new();
        for (document, is_applied) in selected.chain(loaded.deselected.iter().map(|document| (document, false))) {
            let Spec::User(user) = &document.spec else { continue };
            // Strimzi's Secret for a TLS user has its certificate.
            let is_tls = user.authentication.is_some_and(|authentication| authentication != Authentication::Scram);
            // The password of a user that is not applied was not looked up, so its Secret counts as used.
            if user.password.is_some() || is_tls || !is_applied {
                used.insert(user.password_from.as_ref().map_or(&document.name, |secret| &secret.name));
            }
        }

        let mut warnings = Vec::new();
        for (name, secrets) in self.secrets.iter().filter(|(name, _)| !used.contains(name)) {
            let message =
                format!("no user takes its password from the Secret {name}; check its name, namespace and key");
            for (secret, file) in secrets {
                warnings.push(in_file(Problem::at_line(secret.line, message.clone()), file));
            }
        }
        warnings
    }

    /// Gives a SCRAM user the password from its Secret. If an optional Secret or its key is absent, `user.password`
    /// is `None`, and the user keeps any credential that it has in the cluster.
    fn add_password(&self, document: &mut Document, lookup: &Lookup<'_>) -> Result<(), Problem> {
        let Spec::User(user) = &mut document.spec else { return Ok(()) };
        if user.authentication != Some(Authentication::Scram) {
            return Ok(());
        }

        // Without a `secretKeyRef`, Strimzi keeps the password in a Secret with the user's name.
        let default_key = SecretKey { name: document.name.clone(), key: "password".to_owned(), is_optional: true };
        let SecretKey { name, key, is_optional } = user.password_from.as_ref().unwrap_or(&default_key);
        // The namespaces must be equal only if both resources have one.
        let mut candidates = self.secrets.get(name).into_iter().flatten().filter(|(secret, _)| {
            let namespaces = secret.text_at(&["metadata", "namespace"]).zip(document.namespace.as_deref());
            namespaces.is_none_or(|(one, other)| one == other)
        });
        let problem = |message| Problem { origin: document.origin.clone(), ..Problem::new(message) };

        let found = match (candidates.next(), candidates.next()) {
            (Some(_), Some(_)) => return Err(problem(format!("the input has two Secrets named {name}; remove one"))),
            (Some((secret, file)), None) => secret_value(secret, key, lookup).map_err(|error| match error {
                NoPassword::Invalid(problem) => NoPassword::Invalid(in_file(problem, file)),
                NoPassword::Unavailable(problem) => NoPassword::Unavailable(in_file(problem, file)),
            }),
            (None, _) => Ok(None),
        };
        let found = match found {
            Ok(None) if !is_optional => Err(NoPassword::Unavailable(problem(format!(
                "the input has no Secret {name} with the key `{key}`; add one, in which the value may be ${{env:NAME}}"
            )))),
            found => found,
        };

        let password = match found {
            Ok(password) => password,
            // A dry run continues with a password whose text is unknown.
            Err(NoPassword::Unavailable(problem)) if self.is_dry_run => {
                document.notes.push(format!("a real run needs its password: {problem}"));
                user.password = Some(Password::UNKNOWN);
                return Ok(());
            }
            Err(NoPassword::Invalid(problem) | NoPassword::Unavailable(problem)) => return Err(problem),
        };
        user.password = password.as_deref().map(Password::from);
        Ok(())
    }
}

fn in_file(mut problem: Problem, file: &str) -> Problem {
    file.clone_into(&mut problem.origin.file);
    problem
}

/// Decodes a file to text with Unix line ends.
fn decode(bytes: &[u8]) -> Result<String, Problem> {
    let text = text::decode(bytes).map_err(|error| Problem::at_line(error.line, error.fault.to_string()))?;
    // Files that were concatenated keep their byte order marks, and some editors end a file with NUL or Ctrl-Z.
    let text = text::unix_line_ends(&text).replace("\n\u{feff}", "\n");
    Ok(text.trim_end_matches(['\0', '\u{1a}']).to_owned())
}

/// Whether an unknown `kind` is a typing error: a supported kind in another case, or none that Strimzi's API group has.
fn is_misspelt(node: &Node, kind: &str) -> bool {
    let group = node.text_at(&["apiVersion"]).and_then(|version| version.split('/').next());
    let is_ours = Kind::ALL.iter().any(|known| known.resource_kind().eq_ignore_ascii_case(kind));
    is_ours || (group == Some(resource::GROUP) && !OTHER_STRIMZI_KINDS.contains(&kind))
}

/// The value of a Secret's key. No error shows it.
/// `None` if the Secret lacks the key.
fn secret_value(secret: &Node, key: &str, lookup: &Lookup<'_>) -> Result<Option<String>, NoPassword> {
    secret.reject_repeated_keys()?;
    let root = Field::root(secret);
    if let Some(field) = root.get("sops") {
        let problem = field.problem("shows that the Secret is encrypted; apply the output of `sops --decrypt`");
        return Err(NoPassword::Unavailable(problem));
    }
    root.allow(&["apiVersion", "kind", "metadata", "type", "immutable", "data", "stringData"])?;

    let [plain, encoded] = ["stringData", "data"].map(|name| root.get(name).and_then(|section| section.get(key)));
    // As in Kubernetes, `stringData` takes precedence over `data`.
    let (value, field) = match (plain, encoded) {
        (Some(field), _) => (resolve(&field, lookup)?, field),
        (None, Some(field)) => {
            let bytes = STANDARD.decode(field.text()?.replace(['\n', ' '], "")).ok();
            let value = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            (value.ok_or_else(|| field.problem("must be UTF-8 text in Base64; put plain text in `stringData`"))?, field)
        }
        (None, None) => return Ok(None),
    };
    // A CI system gives an empty value for a secret that it withholds.
    if value.is_empty() { Err(NoPassword::Unavailable(field.problem("is empty"))) } else { Ok(Some(value)) }
}

/// Resolves a value that is one variable. In any other value, `${` is a part of the password.
fn resolve(field: &Field<'_>, lookup: &Lookup<'_>) -> Result<String, NoPassword> {
    let text = field.text()?;
    if !text.starts_with("${") || text.find('}') != Some(text.len() - 1) {
        return Ok(text.to_owned());
    }
    let unresolved = |reason: &str| field.problem(&format!("cannot be resolved: {reason}"));
    let value = config::resolve_argument(text, lookup).map_err(|error| NoPassword::Unavailable(unresolved(&error)))?;
    // Text that names no config provider comes back unchanged.
    if value == text {
        return Err(unresolved("write a variable as ${env:NAME}").into());
    }
    // A file usually ends with a line break that is no part of the password.
    Ok(value.trim_end_matches(['\n', '\r']).to_owned())
}
