//! Names the client of a request that has an unsupported version or is malformed. Such a request closes its connection,
//! as in Kafka, so the client itself sees only a disconnect. So is one whose offsets could not be forwarded.
//!
//! The log gets a line, and `vltava clients` and the condition `incompatible-client` read the node's list of rejections.

use activity_reports::RejectedRequest;
use broker_state::activity::{ClientName, Connected, shortened};
use broker_state::node::Node;
use observe::RateLimitedLog;
use types::ErrorCode;
use wire::{Api, DecodeError};

use super::{Context, Session};

const UPGRADE: &str = "use Java's client 0.11, librdkafka 0.11, kafka-python 1.4, ruby-kafka 0.7, KafkaJS 1.16 or a later \
     release; set any fixed Kafka version to 0.11 or later, such as Config.Version in Sarama or api_version in \
     kafka-python; remove api.version.request=false from librdkafka; replace kafka-node and pykafka, which have no \
     such release";
const LOWER_VERSION: &str =
    "lower the Kafka version that the client is set to, such as Config.Version in Sarama, or upgrade Vltava";
const USE_BROKER: &str = "set the client's bootstrap servers to the listeners of brokers";
const USE_CONTROLLER: &str = "send this request to a controller's listener";
const USE_COORDINATOR: &str = "its offsets are not stored or read; use a consumer that keeps them in Kafka, such as \
     ConsumerGroup instead of Consumer in kafka-node";
const REPAIR: &str = "upgrade the client's library, and check any proxy between it and the broker";

/// What is wrong with a request.
pub(crate) enum Fault {
    /// The listener does not serve the API.
    Api,
    /// It serves the API, but not in this version.
    Version,
    /// The request cannot be parsed at this field.
    Malformed { error: DecodeError, field: Option<String> },
    /// It is for offsets in ZooKeeper, and its forwarding to the group's coordinator has failed with this error. The
    /// connection stays open.
    NotForwarded(ErrorCode),
}

/// A request that its client cannot repeat with success.
pub(crate) struct Incompatible<'r> {
    pub(crate) api: Api,
    pub(crate) version: i16,
    pub(crate) client_id: &'r str,
    pub(crate) fault: Fault,
}

impl Incompatible<'_> {
    /// Logs the request, and adds it to the node's list of rejections if its client has authenticated.
    #[cold]
    pub(crate) fn report(&self, node: &Node, session: &Session) {
        let now = node.clock.monotonic();
        let (reason, advice) = self.explain(session);
        // `client` is `None` until the connection has authenticated. The client chooses its id, so that is truncated.
        let client = session.client();
        let client_id = shortened(self.client_id);

        // Each kind has its own rate limit, so that a flood of one does not hide the others. `left_out` below is the
        // number of suppressed lines.
        static UNSUPPORTED: RateLimitedLog = RateLimitedLog::new();
        static MALFORMED: RateLimitedLog = RateLimitedLog::new();
        static MISDIRECTED: RateLimitedLog = RateLimitedLog::new();
        let (line, summary) = match self.fault {
            Fault::Api | Fault::Version => (&UNSUPPORTED, "closed a connection: unsupported API or version"),
            Fault::Malformed { .. } => (&MALFORMED, "closed a connection: cannot parse the request"),
            Fault::NotForwarded(_) => (&MISDIRECTED, "rejected a request for offsets in ZooKeeper"),
        };
        line.log(now, |left_out| {
            tracing::warn!(
                connection = session.id(),
                peer = %session.host(),
                principal = client.as_ref().map(|client| client.principal.as_str()),
                client_id,
                api = %self.api,
                version = self.version,
                reason,
                advice,
                left_out,
                "{summary}"
            );
        });

        // An unauthenticated connection must not raise an alert, or displace the entries of real clients.
        let Some(client) = client else { return };
        // The list has one entry for each client, API and version, in which `add` sums up `count`. The client id is
        // that of this request.
        let name = ClientName { client_id: client_id.into(), ..ClientName::from(client) };
        let request = RejectedRequest {
            api: self.api.name().to_owned(),
            version: self.version,
            reason,
            advice: advice.to_owned(),
            count: 1,
            at_ms: node.clock.now_ms(),
        };
        node.activity.rejected_requests.add(name, request, now);
    }

    /// The reason, and the release or setting that helps.
    fn explain(&self, session: &Session) -> (String, &'static str) {
        let first = *self.api.stable_versions().start();
        let last = *self.api.stable_versions().end();
        match &self.fault {
            Fault::Api if session.is_for_controllers() => ("controllers do not serve this API".to_owned(), USE_BROKER),
            Fault::Api => ("brokers do not serve this API".to_owned(), USE_CONTROLLER),
            Fault::Version if self.version < 0 => ("the version is negative".to_owned(), REPAIR),
            Fault::Version if self.version > last => {
                (format!("the version is too new, and the last supported one is {last}"), LOWER_VERSION)
            }
            Fault::Version => (format!("the version is too old, and the first supported one is {first}"), UPGRADE),
            Fault::Malformed { error, field: Some(field) } => (format!("it is malformed at {field} ({error})"), REPAIR),
            Fault::Malformed { error, field: None } => (format!("it is malformed ({error})"), REPAIR),
            Fault::NotForwarded(code) => (
                format!("it expects offsets in ZooKeeper, and forwarding it to the group's coordinator gave {code}"),
                USE_COORDINATOR,
            ),
        }
    }
}

impl Context {
    /// Reports this request, which the caller then rejects.
    pub(crate) fn report_incompatible(&self, fault: Fault) {
        // `sent_version` is the version on the wire, which differs from the handler's for a translated request.
        let request = Incompatible { api: self.api, version: self.sent_version, client_id: self.client_id(), fault };
        request.report(&self.node, &self.session);
    }
}
