//! The arguments of a handler: the request's `Context` and its connection's `Session`.

mod cache;
mod changes;
mod charge;
mod forward;
pub(crate) mod incompatible;
pub(crate) mod limits;
mod mutations;
mod node_ref;
mod outcome;
mod peer;
mod pending_writes;
pub mod rejected_batches;
mod session;
mod topic_traffic;

pub use cache::{ClientQuotas, TopicKey, Unavailable};
pub use changes::{PendingChanges, partition_key};
pub use forward::Forwarded;
pub use mutations::Mutations;
pub use node_ref::{NodeRef, NodeRefs};
pub use outcome::{Finish, Outcome};
pub use session::{Postponed, Session};

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use broker_state::authorization::{Asked, Audit, Question};
use metadata::Command;
use security::{Operation, Principal, Resource, ResourceType};
use types::{ErrorCode, Str};
use wire::{Api, RequestHeader};

use crate::removed_versions;

/// The denials of one request that are kept for DescribeActivity. A request can name many thousands of resources.
const MAX_KEPT_DENIALS: usize = 10;

/// A request in progress: its header, its connection and its client.
pub struct Context {
    pub node: NodeRef,
    pub session: Arc<Session>,
    header: RequestHeader,
    api: Api,
    /// The version on the wire. The header has that of the handler, which differs if the request is translated.
    sent_version: i16,
    bytes: usize,
    /// The estimated memory of the request and its response. It is set when the request is decoded.
    pub memory: usize,
    started: Duration,
    /// The request's lines for the audit log, which are written when it is dropped.
    audit: Audit,
    /// How many denials have counted against `MAX_KEPT_DENIALS`.
    denials: AtomicUsize,
    /// The connection's principal with the groups that it had when the request arrived, if it had any.
    member: Option<Arc<Principal>>,
    /// The client, if a broker has forwarded the request.
    forwarded: Option<Arc<Forwarded>>,
    /// Why the request could not be forwarded to the active controller.
    forwarding_error: Option<ErrorCode>,
}

impl Context {
    /// Creates the context of a request whose frame has `bytes` bytes, and that arrived at the monotonic time
    /// `started`.
    pub fn new(
        node: NodeRef,
        session: Arc<Session>,
        api: Api,
        mut header: RequestHeader,
        bytes: usize,
        started: Duration,
    ) -> Context {
        // No handler reads the header's unknown tagged fields, and they can be as long as the frame.
        header.unknown_tags = Default::default();
        let audit = Audit::default();
        Context {
            node,
            member: session.member(),
            session,
            sent_version: header.request_api_version,
            header,
            api,
            bytes,
            memory: bytes,
            started,
            audit,
            denials: AtomicUsize::new(0),
            forwarded: None,
            forwarding_error: None,
        }
    }

    /// The same request as that of the client behind an Envelope.
    pub fn on_behalf_of(self, client: Arc<Forwarded>) -> Context {
        Context { forwarded: Some(client), ..self }
    }

    /// The same request of a removed version, as its handler sees it.
    pub(crate) fn in_handled_version(mut self) -> Context {
        self.header.request_api_version = removed_versions::handled_version(self.api);
        self
    }

    /// Did the request arrive in an Envelope?
    pub fn is_forwarded(&self) -> bool {
        self.forwarded.is_some()
    }

    /// The client's address.
    pub fn host(&self) -> IpAddr {
        self.forwarded.as_ref().map_or_else(|| self.session.host(), |client| client.host)
    }

    /// Did the client authenticate with a delegation token?
    pub fn is_by_token(&self) -> bool {
        self.forwarded.as_ref().map_or_else(|| self.session.authentication().is_by_token(), |client| client.is_by_token)
    }

    /// Checks the permission that the APIs between nodes need.
    /// A connection that has it counts as another node's from then on.
    pub fn require_cluster_action(&self) -> Result<(), ErrorCode> {
        if !self.allows(Operation::ClusterAction, Resource::CLUSTER) {
            return Err(ErrorCode::ClusterAuthorizationFailed);
        }
        self.session.peer().mark_as_peer();
        Ok(())
    }

    /// Whether a Vltava node has sent the request on its own behalf. Without an authorizer, this trusts the client.
    pub fn is_from_node(&self) -> bool {
        let claims_to_be_node =
            self.session.software() == Some(replica_manager::peers::SOFTWARE_NAME) && !self.is_forwarded();
        let inter_broker = &self.node.settings.listeners().inter_broker_name;
        let is_listener_of_nodes = self.session.is_for_controllers() || self.session.listener() == inter_broker;
        claims_to_be_node && is_listener_of_nodes && self.would_allow(Operation::ClusterAction, Resource::CLUSTER)
    }

    pub fn api(&self) -> Api {
        self.api
    }

    /// The length of the request's frame.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The version of the request, and so of the response.
    pub fn version(&self) -> i16 {
        self.header.request_api_version
    }

    /// The version that the client has sent. It is below [`Context::version`] if the request was translated.
    pub fn sent_version(&self) -> i16 {
        self.sent_version
    }

    /// The client id; empty if the request has none.
    pub fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or("")
    }

    /// Releases the buffer that the request arrived in.
    pub(crate) fn detach(&mut self) {
        self.header.client_id = self.header.client_id.as_ref().map(Str::detached);
    }

    /// Returns true if the principal may perform this operation. A denial is written to the audit log.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.ask(operation, resource, 1, Asked::ToDo)
    }

    /// The same for a topic, with the number of its partitions that the request names.
    pub(crate) fn allows_partitions(&self, operation: Operation, topic: &str, partitions: usize) -> bool {
        self.ask(operation, Resource::topic(topic), partitions.max(1), Asked::ToDo)
    }

    /// The same for a check that rejects nothing: it filters a list, or another permission would also suffice.
    pub fn would_allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.ask(operation, resource, 1, Asked::ToFilter)
    }

    /// Calls the authorizer. `times` is the count for the audit log. `Asked::ToDo` means that a denial rejects the
    /// request, so the denial is also kept for DescribeActivity.
    fn ask(&self, operation: Operation, resource: Resource<'_>, times: usize, asked: Asked) -> bool {
        let Some(principal) = self.principal() else { return false };
        let question = Question { principal, host: self.host(), operation, resource, times, api: self.api };
        let node = &self.node;
        let cache = self.has_connections_identity().then(|| self.session.decisions());
        let allowed = node.authorization.allows(&question, asked, cache, &self.audit);
        if !allowed && asked == Asked::ToDo && self.denials.fetch_add(1, Ordering::Relaxed) < MAX_KEPT_DENIALS {
            node.activity.denials.add(&question, &node.authorization.now(), node.clock.now_ms());
        }
        allowed
    }

    /// The connection's caches are valid only for its own principal, with the groups of its latest login.
    fn has_connections_identity(&self) -> bool {
        // The forwarded requests of many clients share a connection.
        // `planted` is a deliberate bug that only tests turn on.
        let is_own = self.forwarded.is_none() || types::canary::planted("forwarded-requests-share-permissions");
        // A request can be delayed across a re-authentication.
        let has_same_groups = self.member.as_ref().map(Arc::as_ptr) == self.session.member().as_ref().map(Arc::as_ptr);
        is_own && has_same_groups
    }

    /// Returns true if the principal may perform this operation on any resource of a type.
    pub fn allows_any(&self, operation: Operation, kind: ResourceType) -> bool {
        let authorizer = self.node.authorization.now();
        self.principal().is_some_and(|principal| authorizer.allows_any(principal, self.host(), operation, kind))
    }

    /// The principal's authorized operations, as the bit field that responses carry.
    pub fn allowed_bits(&self, resource: Resource<'_>) -> i32 {
        let authorizer = self.node.authorization.now();
        self.principal().map_or(0, |principal| authorizer.allowed_bits(principal, self.host(), resource))
    }

    /// The client's principal; `None` before it has authenticated.
    pub fn principal(&self) -> Option<&Principal> {
        match &self.forwarded {
            Some(client) => Some(&client.principal),
            None => self.member.as_deref().or_else(|| self.session.authentication().principal()),
        }
    }

    /// Submits a command to this node's controller, as soon as there is memory for the command and its result.
    pub async fn ask_controller(&self, command: Command) -> Result<metadata::Answer, ErrorCode> {
        // The caller has tried to forward the request first, and that error takes the place of the result.
        self.forwarding_error.map_or(Ok(()), Err)?;
        let memory = Arc::new(self.node.memory.controller.acquire(self.memory).await);
        // A success also has the metadata offset that includes the command's effect.
        let decided = self.node.controller.ask_here(command, Some(memory.clone())).await;
        if let Some(client) = &self.forwarded {
            // The forwarding broker needs that offset, or must learn that this node is not the active controller.
            client.note(&decided);
        }
        if let Ok((answer, _)) = &decided {
            // The node's conditions report the entries that a limit of the controller has rejected.
            limits::note_controller(&self.node, answer);
        }
        decided.map(|(answer, _)| answer)
    }
}
