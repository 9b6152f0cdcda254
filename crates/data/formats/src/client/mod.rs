//! A client of the Schema Registry's REST API. It caches nothing: [`crate::Decoder`] and [`crate::Encoder`] do.

mod options;
mod registration;
mod resolve;
mod transport;
mod types;

use std::sync::Arc;

use reqwest::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

pub use self::options::{ClientOptions, Credentials};
pub use self::resolve::ResolvedSchema;
use self::transport::{Request, Transport};
pub use self::types::{Compatibility, Definition, Reference, Registered, Version};
use crate::Error;
use crate::wire::SchemaId;

/// The `error_code` in the body of the registry's response for an unknown schema.
const SCHEMA_NOT_FOUND: u32 = 40403;

/// A connection pool to one registry. Clones share it.
///
/// A subject of another context is written `:.context:subject`. For configurations and modes, the subject `None` is
/// the default context, and `:.context:` is another.
#[derive(Clone, Debug)]
pub struct Client(Arc<Transport>);

/// A schema with its GUID, which older registries do not return.
#[derive(Deserialize)]
pub(crate) struct Identified {
    pub guid: Option<String>,
    #[serde(flatten)]
    pub definition: Definition,
}

#[derive(Deserialize)]
struct Mode {
    mode: String,
}

impl Client {
    /// Checks the options and reads the key stores that they name. It does not connect yet.
    pub fn new(options: ClientOptions) -> Result<Self, Error> {
        Ok(Self(Arc::new(Transport::new(options)?)))
    }

    /// The contexts. The default one is `.`.
    pub async fn contexts(&self) -> Result<Vec<String>, Error> {
        self.0.send(Request::get(&["contexts"])).await
    }

    /// The subjects that start with `prefix`, or all of them. `deleted` includes soft-deleted ones.
    pub async fn subjects(&self, prefix: Option<&str>, deleted: bool) -> Result<Vec<String>, Error> {
        self.0.send(Request::get(&["subjects"]).parameter("subjectPrefix", prefix).flag("deleted", deleted)).await
    }

    /// The version numbers of a subject.
    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<i32>, Error> {
        self.0.send(Request::get(&["subjects", subject, "versions"]).flag("deleted", deleted)).await
    }

    /// One version of a subject. `None` is the latest.
    pub async fn version(&self, subject: &str, version: Option<i32>, deleted: bool) -> Result<Version, Error> {
        self.0.send(Request::get(&["subjects", subject, "versions", &number(version)]).flag("deleted", deleted)).await
    }

    /// The ids of the schemas that refer to a version.
    pub async fn referenced_by(&self, subject: &str, version: Option<i32>) -> Result<Vec<i32>, Error> {
        self.0.send(Request::get(&["subjects", subject, "versions", &number(version), "referencedby"])).await
    }

    /// The schema with an id in the context of `subject`, or with a GUID. Fails with [`Error::UnknownSchema`].
    pub async fn schema(&self, id: SchemaId, subject: Option<&str>) -> Result<Definition, Error> {
        Ok(self.schema_with_guid(id, subject).await?.definition)
    }

    /// Like `schema`, but also returns the GUID. A numeric id is unique only within a context, which is a namespace of
    /// the registry, and `subject` selects that context. A GUID is unique across contexts.
    pub(crate) async fn schema_with_guid(&self, id: SchemaId, subject: Option<&str>) -> Result<Identified, Error> {
        let request = match id {
            // No schema has a negative id, so the request is not needed.
            SchemaId::Id(..0) => return Err(Error::UnknownSchema(id)),
            SchemaId::Id(id) => Request::get(&["schemas", "ids", &id.to_string()]).parameter("subject", subject),
            SchemaId::Guid(guid) => Request::get(&["schemas", "guids", &guid.to_string()]),
        };
        self.0.send(request).await.map_err(|error| match error {
            Error::Registry { code: SCHEMA_NOT_FOUND, .. } => Error::UnknownSchema(id),
            other => other,
        })
    }

    /// Registers a schema. If the subject already has it, this returns its id.
    pub async fn register(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Registered, Error> {
        let request = Request::new(Method::POST, &["subjects", subject, "versions"]);
        self.0.send(request.flag("normalize", normalize).body(json!(definition))).await
    }

    /// Registers a version with its id and its number. The subject must be in the mode IMPORT.
    pub async fn import(&self, version: &Version) -> Result<Registered, Error> {
        let mut body = json!(version.definition);
        body["id"] = version.id.into();
        body["version"] = version.version.into();
        self.0.send(Request::new(Method::POST, &["subjects", &version.subject, "versions"]).body(body)).await
    }

    /// The version of a subject that has this schema.
    pub async fn lookup(&self, subject: &str, definition: &Definition, normalize: bool) -> Result<Version, Error> {
        let request = Request::new(Method::POST, &["subjects", subject]);
        self.0.send(request.flag("normalize", normalize).body(json!(definition))).await
    }

    /// Checks a schema against one version. With `None`, it checks the versions that registering would check.
    pub async fn check(
        &self,
        subject: &str,
        version: Option<i32>,
        definition: &Definition,
        normalize: bool,
    ) -> Result<Compatibility, Error> {
        let request = Request::new(Method::POST, &["compatibility", "subjects", subject, "versions"]);
        let request = request.segment(version.map(|version| version.to_string()).as_deref());
        // `verbose` makes the registry return the reasons for an incompatibility.
        self.0.send(request.flag("verbose", true).flag("normalize", normalize).body(json!(definition))).await
    }

    /// Deletes a subject and returns its version numbers. A permanent delete needs a soft delete first.
    pub async fn delete_subject(&self, subject: &str, permanent: bool) -> Result<Vec<i32>, Error> {
        self.0.send(Request::new(Method::DELETE, &["subjects", subject]).flag("permanent", permanent)).await
    }

    /// Deletes a version, or the latest, and returns its number. A permanent delete needs a soft delete first.
    pub async fn delete_version(&self, subject: &str, version: Option<i32>, permanent: bool) -> Result<i32, Error> {
        let request = Request::new(Method::DELETE, &["subjects", subject, "versions", &number(version)]);
        self.0.send(request.flag("permanent", permanent)).await
    }

    /// A configuration, whose level is `compatibilityLevel`. Unless `inherited` is set, a subject without a
    /// configuration of its own gives `None`.
    pub async fn config(&self, subject: Option<&str>, inherited: bool) -> Result<Option<Map<String, Value>>, Error> {
        optional(self.0.send(Request::get(&["config"]).segment(subject).flag("defaultToGlobal", inherited)).await)
    }

    /// Changes the given keys of a configuration. It accepts what [`Self::config`] returns.
    pub async fn set_config(&self, subject: Option<&str>, mut config: Map<String, Value>) -> Result<(), Error> {
        // The API returns the level under one key, and takes it under another.
        if let Some(level) = config.remove("compatibilityLevel") {
            config.insert("compatibility".to_owned(), level);
        }
        self.0.execute(Request::new(Method::PUT, &["config"]).segment(subject).body(config.into())).await.map(drop)
    }

    /// Removes a configuration.
    pub async fn delete_config(&self, subject: Option<&str>) -> Result<(), Error> {
        self.0.execute(Request::new(Method::DELETE, &["config"]).segment(subject)).await.map(drop)
    }

    /// A mode, such as `READWRITE`. Unless `inherited` is set, a subject without a mode of its own gives `None`.
    pub async fn mode(&self, subject: Option<&str>, inherited: bool) -> Result<Option<String>, Error> {
        let mode = self.0.send(Request::get(&["mode"]).segment(subject).flag("defaultToGlobal", inherited)).await;
        optional(mode.map(|Mode { mode }| mode))
    }

    /// Sets a mode. `force` allows IMPORT although there are subjects.
    pub async fn set_mode(&self, subject: Option<&str>, mode: &str, force: bool) -> Result<(), Error> {
        let request = Request::new(Method::PUT, &["mode"]).segment(subject).flag("force", force);
        self.0.execute(request.body(json!({ "mode": mode }))).await.map(drop)
    }

    /// Removes the mode of a subject or a context.
    pub async fn delete_mode(&self, subject: &str) -> Result<(), Error> {
        self.0.execute(Request::new(Method::DELETE, &["mode", subject])).await.map(drop)
    }
}

/// A version as a segment of a path.
fn number(version: Option<i32>) -> String {
    version.map_or_else(|| "latest".to_owned(), |version| version.to_string())
}

/// Maps "no such subject", "no configuration" and "no mode" to `None`.
fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Registry { code: 40401 | 40408 | 40409, .. }) => Ok(None),
        other => other.map(Some),
    }
}
