//! Two simulated clusters with a mirror between them. Each is a world of its own, and time passes in both in turns.
//!
//! | name | what must hold |
//! |---|---|
//! | M1 | every replica of the copy has the source's batches, byte for byte and without omissions |
//! | M2 | a promotion loses no record and no group offset |
//! | M3 | after a switch no transaction is open, and no new producer is taken for one of the source's |
//! | M4 | a switch completes whichever nodes fail during it |
//! | M5 | after a failback, each group has read all records before its offset |

mod random;
mod scenarios;

use std::cell::{RefCell, RefMut};
use std::rc::Rc;
use std::sync::Arc;

use batch::{BatchBuilder, Batches};
use config::Settings;
use metadata_files::format::Format;
use replica_manager::partition::Partition;
use replica_manager::peers::{Address, Dialed, PeerError, Role, Transport};
use runtime::Random;
use simulation::{Dialer, FOREIGN_HOST};
use tasks::BoxFuture;
use types::test_size::is_short;
use types::{ErrorCode, NodeId, Offset};
use vltava_client::ClientConfig;
use wire::mirror_request::Setting;
use wire::mirror_response::Topic;
use wire::{Api, DescribeActivityRequest, MirrorRequest, MirrorResponse};

use super::clients::{code, committer, is_passing, produce};
use super::connection::Connection;
use super::network::Network;
use super::shape::Shape;
use super::world::World;

/// How long one world runs before the other. It acts as the latency between them.
const TURN_MS: u64 = 10;
/// The mirrors that copy from the first and from the second cluster.
const FORTH: &str = "forth";
const BACK: &str = "back";
/// A client id with this ending sees a source without topic ids and diverging epochs.
const OLD_PROTOCOL: &str = "-old";

thread_local! {
    static NETWORKS: RefCell<Vec<Network>> = const { RefCell::new(Vec::new()) };
    /// A firewall keeps this broker from opening connections to the other cluster.
    static CUT_OFF: std::cell::Cell<Option<NodeId>> = const { std::cell::Cell::new(None) };
    static WORLDS: RefCell<Vec<Rc<RefCell<World>>>> = const { RefCell::new(Vec::new()) };
}

/// Runs a world of a pair, and the other one for as long. Returns false for any other world.
pub(super) fn run_both(world: &mut World, ms: u64) -> bool {
    let worlds = WORLDS.with_borrow(Vec::clone);
    let Some(mut other) = worlds.iter().find_map(|it| it.try_borrow_mut().ok()) else { return false };
    for start in (0..ms.max(1)).step_by(TURN_MS as usize) {
        world.run_for(TURN_MS.min(ms - start));
        other.run_for(TURN_MS.min(ms - start));
    }
    true
}

/// The transport of the mirror with this client id, on this broker.
#[derive(Debug)]
struct Foreign(String, NodeId);

pub(super) fn transport(config: &ClientConfig, broker: NodeId) -> Arc<dyn Transport> {
    Arc::new(Foreign(config.client_id.clone(), broker))
}

impl Transport for Foreign {
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        let network = NETWORKS.with_borrow(|all| all.get(usize::from(self.0.contains(BACK))).cloned());
        Box::pin(async move {
            // A restored cluster has its mirrors, but no other cluster.
            let network = network.filter(|_| CUT_OFF.get() != Some(self.1)).ok_or(PeerError::TimedOut)?;
            let mut dialed = Dialer { network: network.links, node: FOREIGN_HOST }.dial(role, address).await?;
            for (api, version) in [(Api::Fetch, 11), (Api::Metadata, 9)] {
                let keys = dialed.api_versions.api_keys.iter_mut();
                keys.filter(|it| it.api_key == api.code() && self.0.ends_with(OLD_PROTOCOL))
                    .for_each(|it| it.max_version = version);
            }
            Ok(dialed)
        })
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}
}

/// The two clusters. Only one may be borrowed while time passes.
struct Pair([Rc<RefCell<World>>; 2]);

impl Drop for Pair {
    fn drop(&mut self) {
        WORLDS.take();
        NETWORKS.take();
    }
}

impl Pair {
    fn new(source: &Shape, target: &Shape) -> Pair {
        let mut worlds = [World::new(source), World::new(target)];
        for id in target.nodes() {
            worlds[1]
                .replace_disk(id, &Format { cluster_id: "dGhlLW90aGVyLWNsdXN0ZQ".to_owned(), ..target.format_of(id) });
        }
        NETWORKS.set(worlds.iter().map(|it| it.network.clone()).collect());
        let pair = Pair(worlds.map(|it| Rc::new(RefCell::new(it))));
        WORLDS.set(pair.0.to_vec());
        pair.source().settle();
        pair.target().settle();
        pair
    }

    fn source(&self) -> RefMut<'_, World> {
        self.0[0].borrow_mut()
    }

    fn target(&self) -> RefMut<'_, World> {
        self.0[1].borrow_mut()
    }

    fn create(&self, settings: &[(&str, &str)]) {
        let request = self.source().creation(FORTH, settings);
        self.target().until_done(&request);
    }

    /// M1, up to this offset, for the records that both clusters still have.
    fn assert_same(&self, topic: &str, number: i32, end: Offset) {
        let original = self.source().leader(topic, number);
        for copy in self.target().replicas(topic, number) {
            let start = copy.log_start().max(original.log_start());
            assert!(copy.log_start() <= original.log_start() && copy.log_end() >= end, "M1: the range of {copy}");
            assert!(bytes(&copy, start, end) == bytes(&original, start, end), "M1: {copy} differs before {end}");
        }
    }
}

fn bytes(partition: &Partition, mut offset: Offset, end: Offset) -> Vec<u8> {
    let mut all = Vec::new();
    while offset < end {
        let read = partition.read_own(offset, 1).unwrap().expect("a batch").read().unwrap();
        let batch = Batches::new(&read).next().unwrap().unwrap();
        all.extend(batch.bytes());
        offset = batch.next_offset();
    }
    all
}

fn action(name: &str, action: &str) -> MirrorRequest {
    MirrorRequest { action: action.into(), name: name.into(), ..Default::default() }
}

fn with_settings(request: MirrorRequest, settings: &[(&str, &str)]) -> MirrorRequest {
    let setting =
        |(name, value): &(&str, &str)| Setting { name: (*name).into(), value: (*value).into(), ..Default::default() };
    MirrorRequest { settings: settings.iter().map(setting).collect(), ..request }
}

impl World {
    /// The request for a mirror with this cluster as its source.
    fn creation(&self, name: &str, settings: &[(&str, &str)]) -> MirrorRequest {
        let servers = self.shape.brokers.iter().map(|id| format!("node-{id}:9092")).collect::<Vec<_>>().join(",");
        with_settings(action(name, "create"), &[&[("bootstrap.servers", servers.as_str())], settings].concat())
    }

    /// One attempt at any broker.
    fn mirror_call(&self, request: &MirrorRequest) -> impl Future<Output = Option<MirrorResponse>> + use<> {
        let (network, seed) = (self.network.clone(), self.random.next_u64());
        let broker = self.shape.brokers[seed as usize % self.shape.brokers.len()];
        let mut carrier = DescribeActivityRequest::default();
        carrier.set_mirror_request(request);
        async move {
            let response =
                Connection::open(&network, broker, "operator", Random::seeded(seed))?.ask(0, &carrier).await.ok()?;
            Some(response.mirror_response().unwrap())
        }
    }

    fn until(&mut self, request: &MirrorRequest, is_expected: impl Fn(&MirrorResponse) -> bool) -> MirrorResponse {
        let mut last = None;
        for _ in 0..240 {
            match self.complete(self.mirror_call(request)) {
                Some(response) if is_expected(&response) => return response,
                response => last = response.or(last),
            }
            self.run_for(500);
        }
        panic!("M4: seed {}: {} ends with {last:?}", self.shape.seed, request.action);
    }

    fn until_done(&mut self, request: &MirrorRequest) -> MirrorResponse {
        self.until(request, |it| it.error_code == 0 && it.blockers.is_empty())
    }

    fn until_topic(&mut self, mirror: &str, topic: &str, holds: impl Fn(&Topic) -> bool) {
        let is_expected =
            |it: &MirrorResponse| it.mirrors.iter().flat_map(|it| &it.topics).any(|it| it.name == topic && holds(it));
        self.until(&action(mirror, "describe"), is_expected);
    }

    fn replicas(&self, topic: &str, number: i32) -> Vec<Arc<Partition>> {
        self.nodes().filter_map(|node| node.broker.as_ref()?.partitions.topic(topic)?.partition(number)).collect()
    }

    fn leader(&self, topic: &str, number: i32) -> Arc<Partition> {
        self.replicas(topic, number).into_iter().find(|it| it.is_leader()).expect("a leader")
    }

    /// Writes one record to partition 0 as this producer with this sequence number. Returns its offset.
    fn append(
        &mut self,
        topic: &str,
        producer: Option<(i64, i32)>,
        value: &str,
    ) -> Result<Offset, (ErrorCode, String)> {
        let mut builder =
            producer.into_iter().fold(BatchBuilder::new(0), |it, (id, sequence)| it.producer(id, 0, sequence));
        builder.append(self.clock.now_ms(), Some(b"key"), Some(value.as_bytes()), &[]);
        let (request, mut client) =
            (produce(&(topic.to_owned(), 0), builder.build().unwrap(), None), self.client("producer"));
        self.complete(async move {
            loop {
                match client.ask(11, &request).await.map(|it| it.responses[0].partition_responses[0].clone()) {
                    Ok(it) if it.error_code == 0 => return Ok(it.base_offset),
                    Ok(it) if !is_passing(code(it.error_code)) => {
                        return Err((code(it.error_code), it.error_message.unwrap_or_default().into()));
                    }
                    _ => client.back_off().await,
                }
            }
        })
    }

    /// A group's offset in partition 0.
    fn group_offset(&mut self, group: &'static str, topic: &'static str) -> Offset {
        let mut client = self.client("reader");
        self.complete(async move {
            loop {
                match committer::fetch(&mut client, group, topic, 0).await {
                    Some(offset) => return offset,
                    None => client.back_off().await,
                }
            }
        })
    }
}
