//! The client with which a broker looks up schema ids, for topics with schema validation.
//!
//! It uses `confluent.schema.registry.url`, or else the node's own registry. A node with an identity presents its own
//! certificate, unless it has `confluent.ssl.*` keys.
//!
//! An identity is the directory of certificates in `vltava.identity.dir`.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use batch::{RecordPart, SchemaRef};
use broker::{SchemaRegistry, ServerOptions, Subject};
use config::{Settings, SubjectNameStrategy, Warning, key};
use formats::SubjectStrategy;
use formats::client::{Client, ClientOptions};
use formats::wire::{Guid, SchemaId};

use super::identity;
use super::services::{OnRegistryStart, REGISTRY_KEY};

const URL_KEY: &str = key!("confluent.schema.registry.url");
/// Short enough that a second URL gets its turn within the broker's timeout for a lookup.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// It opens no connection before its first lookup.
struct BrokerRegistry {
    node: Settings,
    state: Mutex<State>,
}

struct State {
    /// `None` until the node's own registry listens. Before that, its port may belong to another cluster's registry.
    urls: Option<String>,
    client: Option<Client>,
}

/// Gives a broker its registry client, if it has a registry. If that is the node's own, it returns a callback that must
/// be called with the registry's URLs once it listens. In every other case it returns `None`.
///
/// Keys that cannot be used give only a warning, because the broker's other topics work without a registry.
pub(super) fn add_to_node(options: &mut ServerOptions, warnings: &mut Vec<Warning>) -> Option<OnRegistryStart> {
    let node = &options.settings;
    let urls = Some(node.get_str(URL_KEY).to_owned()).filter(|urls| !urls.trim().is_empty());
    let uses_own = urls.is_none();
    // `REGISTRY_KEY` is the listener of the node's own registry, which is off if that is empty.
    if !node.is_broker() || (uses_own && node.get_str(REGISTRY_KEY).is_empty()) {
        return None;
    }

    let registry = Arc::new(BrokerRegistry { node: node.clone(), state: Mutex::new(State { urls, client: None }) });
    // With a configured URL the client can be built at once, which finds unusable keys at the start.
    if !uses_own && let Err(error) = registry.client() {
        let advice = format!("the broker cannot validate schema ids: {error}");
        warnings.push(Warning::Doubtful { key: URL_KEY.to_owned(), advice });
        return None;
    }
    options.schema_registry = Some(registry.clone());

    let note_urls = move |urls: String| registry.state.lock().unwrap_or_else(PoisonError::into_inner).urls = Some(urls);
    uses_own.then(|| Arc::new(note_urls) as OnRegistryStart)
}

impl BrokerRegistry {
    /// The shared client, which the first successful call creates.
    fn client(&self) -> Result<Client, String> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = &state.client {
            return Ok(client.clone());
        }
        let urls = state.urls.as_deref().ok_or("the node's own registry has not started")?;
        let client = self.options(urls).and_then(Client::new).map_err(|error| error.to_string())?;
        Ok(state.client.insert(client).clone())
    }

    /// The client's options for these URLs, with the node's credentials and TLS keys.
    fn options(&self, urls: &str) -> Result<ClientOptions, formats::Error> {
        let mut options = ClientOptions::from_properties([
            ("schema.registry.url", urls),
            ("basic.auth.user.info", self.node.get_str(key!("confluent.basic.auth.user.info"))),
            ("bearer.auth.token", self.node.get_str(key!("confluent.bearer.auth.token"))),
        ])?;
        options.timeout = REQUEST_TIMEOUT;
        // The broker retries by itself.
        options.retries = 0;

        let own = self.node.with_prefix("confluent.ssl.").into_iter();
        options.ssl = BTreeMap::from_iter(own.map(|(key, value)| (format!("ssl.{key}"), value)));
        if let Some(identity) = identity::identity_of(&self.node).filter(|_| options.ssl.is_empty()) {
            options.ssl = identity.broker_registry_client();
        }
        Ok(options)
    }
}

impl SchemaRegistry for BrokerRegistry {
    fn is_registered<'a>(
        &'a self,
        subject: &'a Subject,
        schema: SchemaRef,
    ) -> Pin<Box<dyn Future<Output = Result<bool, String>> + Send + 'a>> {
        let id = match schema {
            SchemaRef::Id(id) => SchemaId::Id(id),
            SchemaRef::Guid(guid) => SchemaId::Guid(Guid(guid)),
        };
        let strategy = match subject.strategy {
            SubjectNameStrategy::TopicName => SubjectStrategy::Topic,
            SubjectNameStrategy::RecordName => SubjectStrategy::Record,
            SubjectNameStrategy::TopicRecordName => SubjectStrategy::TopicRecord,
        };
        // The future is boxed because the broker holds its registry as a trait object.
        Box::pin(async move {
            let client = self.client()?;
            let found = client.is_registered(id, &subject.topic, subject.part == RecordPart::Key, &strategy).await;
            found.map_err(|error| error.to_string())
        })
    }
}

impl std::fmt::Debug for BrokerRegistry {
    /// The URLs can contain a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerRegistry").finish_non_exhaustive()
    }
}
