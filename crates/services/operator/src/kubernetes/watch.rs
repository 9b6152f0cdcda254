//! Lists the resources of one kind, and follows their changes.

use std::cell::Cell;
use std::time::Duration;

use manifests::Kind;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use types::Backoff;

use super::{Api, Error, MAX_RESPONSE_BYTES, parse, text};
use crate::resource::{CLUSTER_LABEL, Resource, plural, version_of};

/// Current releases of Strimzi serve only the first, and older ones only the second.
const VERSIONS: [&str; 2] = ["v1", "v1beta2"];
const PAGE_SIZE: &str = "100";
/// The API server ends a watch after this time. A connection that outlasts it is dead.
const WATCH_SECONDS: u64 = 60;
const MAX_RETRY_DELAY: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), MAX_RETRY_DELAY);

pub(crate) enum Event {
    /// All resources of the kind.
    Listed(Vec<Resource>),
    Changed(Resource),
    /// The resource was deleted, or has lost its label.
    Deleted(Resource),
    /// The watch ended early, as it does when the CustomResourceDefinition is replaced.
    Interrupted,
    /// Listing failed, so the resources are unknown.
    Unavailable,
    /// The CustomResourceDefinition does not exist.
    Undefined,
}

/// The resources of one kind that have the cluster's label.
pub(crate) struct Collection<'a> {
    api: &'a Api,
    pub(crate) kind: Kind,
    cluster: &'a str,
    /// The element of `VERSIONS` that the API server supports, as the last listing has found.
    version: Cell<&'static str>,
}

impl<'a> Collection<'a> {
    pub(crate) fn new(api: &'a Api, kind: Kind, cluster: &'a str) -> Collection<'a> {
        Collection { api, kind, cluster, version: Cell::new(VERSIONS[0]) }
    }

    /// The URL of the collection, followed by `rest`.
    pub(crate) fn url(&self, rest: &str) -> String {
        self.api.url(&format!("apis/kafka.strimzi.io/{}", self.version.get()), &format!("{}{rest}", plural(self.kind)))
    }

    fn query(&self, pairs: &[(&str, &str)]) -> String {
        self.url(&format!("?{}", form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()))
    }

    fn selector(&self) -> String {
        format!("{CLUSTER_LABEL}={}", self.cluster)
    }

    /// Whether a resource has the cluster's label, or `None` if it does not exist. This is a listing, because the 404
    /// of a single object could also mean that its definition is gone.
    pub(crate) async fn is_selected(&self, name: &str) -> Result<Option<bool>, Error> {
        let list = self.api.get(&self.query(&[("fieldSelector", &format!("metadata.name={name}"))])).await?;
        let items = list["items"].as_array().ok_or_else(not_a_list)?;
        Ok(items.first().map(|item| item["metadata"]["labels"][CLUSTER_LABEL] == self.cluster))
    }

    /// The names of the topics, users or connectors of the resources that no operator has applied, whatever their
    /// labels. Such a resource may be a renamed one with a misspelt label.
    pub(crate) async fn waiting(&self) -> Result<Vec<String>, Error> {
        // The empty selector matches all labels.
        let (resources, _) = self.list("").await?;
        Ok(resources.into_iter().filter(|resource| !resource.was_applied).map(|resource| resource.object).collect())
    }

    /// Whether the CustomResourceDefinition exists and is not being deleted. Discovery needs no permission, and omits
    /// the verb `create` for a terminating definition.
    pub(crate) async fn is_defined(&self) -> Result<bool, Error> {
        let server = self.api.server.url.trim_end_matches('/');
        let discovery = self.api.get(&format!("{server}/apis/kafka.strimzi.io/{}", self.version.get())).await?;
        let resources = discovery["resources"].as_array().ok_or_else(not_a_list)?;
        let verbs = resources
            .iter()
            .find(|resource| resource["name"] == plural(self.kind))
            .and_then(|resource| resource["verbs"].as_array());
        Ok(verbs.is_some_and(|verbs| verbs.iter().any(|verb| verb == "create")))
    }

    /// Whether the first page of the kind's resources, whatever their labels, has one with a lower version or with this
    /// uid. Deleting a CustomResourceDefinition deletes all its resources, so such a one proves that it has survived.
    pub(crate) async fn has_older_resource(&self, version: u64, uid: Option<&str>) -> Result<bool, Error> {
        let list = self.api.get(&self.query(&[("limit", PAGE_SIZE)])).await?;
        let mut items = list["items"].as_array().ok_or_else(not_a_list)?.iter();
        let has_uid = |item: &Value| uid.is_some_and(|uid| item["metadata"]["uid"] == uid);
        Ok(items.any(|item| has_uid(item) || version_of(item).is_some_and(|found| found < version)))
    }

    /// Whether the API server can still watch from this resource version. Its cache of a definition's resources
    /// starts with that definition, so it cannot after a new one. Neither can it after its own restart.
    pub(crate) async fn remembers(&self, version: u64) -> Result<bool, Error> {
        // The watch lasts one second, and its events are ignored. 410 Gone means that the version is too old.
        match self.watch(&mut version.to_string(), 1, &|_, _| {}).await {
            Err(error) if error.status == Some(410) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Lists and watches the resources, and reports all events. It lists again whenever the watch cannot continue, and
    /// never returns.
    pub(crate) async fn follow(&self, report: &dyn Fn(Kind, Event)) {
        let plural = plural(self.kind);
        let mut backoff = RETRY;
        loop {
            match self.list_any_version().await {
                Ok((resources, version)) => {
                    info!("watching {} {plural} with the label {}", resources.len(), self.selector());
                    report(self.kind, Event::Listed(resources));
                    self.watch_from(version, &mut backoff, report).await;
                }
                Err(error) if error.is_not_found() => {
                    warn!("cannot list {plural}: install the CustomResourceDefinition {plural}.kafka.strimzi.io");
                    report(self.kind, Event::Undefined);
                }
                Err(error) => {
                    warn!("cannot list {plural}: {error}");
                    report(self.kind, Event::Unavailable);
                }
            }
            // The random number is the backoff's jitter.
            sleep(backoff.next_delay(runtime::Random::system().next_u64())).await;
        }
    }

    /// Lists with the first API version that the server supports, and keeps that version for later requests.
    async fn list_any_version(&self) -> Result<(Vec<Resource>, String), Error> {
        self.version.set(VERSIONS[0]);
        match self.list(&self.selector()).await {
            Err(error) if error.is_not_found() => self.version.set(VERSIONS[1]),
            result => return result,
        }
        self.list(&self.selector()).await
    }

    /// Returns the resources and the resource version of the listing.
    async fn list(&self, selector: &str) -> Result<(Vec<Resource>, String), Error> {
        let mut resources = Vec::new();
        let mut continue_token = String::new();
        loop {
            let url = self.query(&[("labelSelector", selector), ("limit", PAGE_SIZE), ("continue", &continue_token)]);
            let page = self.api.get(&url).await?;
            let items = page["items"].as_array().ok_or_else(not_a_list)?;
            resources.extend(items.iter().map(|item| Resource::new(self.kind, item)));

            text(&page["metadata"]["continue"]).clone_into(&mut continue_token);
            if continue_token.is_empty() {
                return Ok((resources, text(&page["metadata"]["resourceVersion"]).to_owned()));
            }
        }
    }

    /// Reports the changes after the resource version `version`, with one watch request after another, each from where
    /// the last one ended. Returns if the server rejects a watch, so that the caller lists the resources again.
    async fn watch_from(&self, mut version: String, backoff: &mut Backoff, report: &dyn Fn(Kind, Event)) {
        loop {
            let started = Instant::now();
            let result = self.watch(&mut version, WATCH_SECONDS, report).await;
            // The watch has ended before its timeout, with one second of tolerance. The definition may have been
            // deleted with all its resources, so the receiver cancels the pending removals of topics.
            if started.elapsed().as_secs() + 1 < WATCH_SECONDS {
                report(self.kind, Event::Interrupted);
            }
            // A watch that has lasted this long has worked, so the next delay is short again.
            if started.elapsed() > MAX_RETRY_DELAY {
                backoff.reset();
            }

            match result {
                Ok(()) => {}
                // 410 Gone: the server no longer has the changes since `version`.
                Err(error) if error.status == Some(410) => return debug!("listing again: {error}"),
                Err(error) => {
                    warn!("cannot watch {}: {error}", plural(self.kind));
                    // An error without an HTTP status is a lost connection or an unreadable event. The watch then
                    // continues from `version`, because a new listing would have no events for the deletions in
                    // between.
                    if error.status.is_some() {
                        return;
                    }
                }
            }
            sleep(backoff.next_delay(runtime::Random::system().next_u64())).await;
        }
    }

    /// Reports the events after `version` until the server ends the watch after `seconds`. It advances `version` with
    /// each event.
    async fn watch(&self, version: &mut String, seconds: u64, report: &dyn Fn(Kind, Event)) -> Result<(), Error> {
        let url = self.query(&[
            ("labelSelector", &self.selector()),
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", version),
            ("timeoutSeconds", &seconds.to_string()),
        ]);
        // The margin lets the server end the watch first, so this timeout ends only a dead connection.
        let request = self.api.client.get(url).timeout(Duration::from_secs(seconds + 10));
        let mut response = self.api.send(request).await?;

        // Each event is one line of JSON, which can span several chunks.
        let mut line = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(http_client::Error::from)? {
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                line.extend_from_slice(part);
                if line.len() > MAX_RESPONSE_BYTES {
                    return Err(http_client::Error::TooLarge(MAX_RESPONSE_BYTES).into());
                }
                if line.ends_with(b"\n") {
                    *version = self.dispatch(&parse(&std::mem::take(&mut line))?, report)?;
                }
            }
        }
        Ok(())
    }

    /// Reports one event of a watch, and returns its resource version.
    fn dispatch(&self, event: &Value, report: &dyn Fn(Kind, Event)) -> Result<String, Error> {
        let object = &event["object"];
        match text(&event["type"]) {
            "ADDED" | "MODIFIED" => report(self.kind, Event::Changed(Resource::new(self.kind, object))),
            "DELETED" => report(self.kind, Event::Deleted(Resource::new(self.kind, object))),
            // A bookmark only advances the resource version.
            "BOOKMARK" => {}
            // The type is ERROR, and its object is a `Status`.
            _ => {
                let status = object["code"].as_u64().and_then(|code| u16::try_from(code).ok());
                return Err(Error::of_status(status.unwrap_or(500), object));
            }
        }
        Ok(text(&object["metadata"]["resourceVersion"]).to_owned())
    }
}

fn not_a_list() -> Error {
    Error::local("the response is not a Kubernetes list; check the API server's URL")
}
