//! Three nodes that reach each other only through HAProxy, which accepts connections for a node that is down.
#![allow(clippy::disallowed_methods, reason = "tests touch real files and processes")]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use testkit::{BrokerProcess, Client, committed_values, free_port, produce_request, skipped, wait_until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use types::NodeId;
use vltava_client::{Admin, AdminConfig, ErrorCode, Execution, NewTopic, TopicPartition};
use wire::{
    CreateTopicsRequest, DescribeQuorumRequest, MetadataRequest, create_topics_request, describe_quorum_request,
};

/// The brokers' sessions outlast the test, so only the failure detector and closed connections can cause a failover.
const SETTINGS: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "600000"),
    ("replica.lag.time.max.ms", "600000"),
    ("leader.imbalance.check.interval.seconds", "1"),
    ("min.insync.replicas", "2"),
    ("inter.broker.listener.name", "INTERNAL"),
    ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"),
];

/// HAProxy in front of one listener.
struct Proxy {
    process: Child,
    _file: tempfile::NamedTempFile,
}

impl Proxy {
    fn start(program: &str, port: u16, target: SocketAddr) -> Proxy {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let text = format!(
            "global\n maxconn 200\n nbthread 1\nlisten node\n mode tcp\n retries 0\n timeout connect 5s\n \
             timeout client 1h\n timeout server 1h\n bind 127.0.0.1:{port}\n server node {target}\n"
        );
        std::fs::write(file.path(), text).expect("the file can be written");
        let process = Command::new(program).args(["-db", "-f"]).arg(file.path()).stdout(Stdio::null()).spawn();
        Proxy { process: process.expect("HAProxy starts"), _file: file }
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// The nodes, by id.
struct Cluster {
    haproxy: &'static str,
    nodes: Vec<BrokerProcess>,
    advertised_ports: [u16; 3],
    http_ports: [u16; 3],
    broker_proxies: [Option<Proxy>; 3],
    _controller_proxies: [Proxy; 3],
}

impl Cluster {
    async fn start() -> Option<Cluster> {
        let runs = |program: &&str| Command::new(program).arg("-v").output().is_ok();
        let Some(haproxy) = ["haproxy", "/usr/sbin/haproxy"].into_iter().find(runs) else {
            skipped("haproxy is not installed");
            return None;
        };
        let [advertised_ports, voter_ports, http_ports] = [(); 3].map(|()| [(); 3].map(|()| free_port()));
        let voters = [0, 1, 2].map(|id| format!("{id}@127.0.0.1:{}", voter_ports[id])).join(",");
        let detection_timeout = (1_600 + testkit::stall_allowance_ms()).to_string();
        let nodes = [0, 1, 2].map(|id| {
            let (name, http) = (id.to_string(), format!("127.0.0.1:{}", http_ports[id]));
            let (broker, controller) = (advertised_ports[id], voter_ports[id]);
            let advertised =
                format!("PLAINTEXT://127.0.0.1:0,INTERNAL://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}");
            let own = [
                ("node.id", &*name),
                ("controller.quorum.voters", &voters),
                ("advertised.listeners", &advertised),
                ("vltava.metrics.listener", &http),
                ("vltava.failure.detection.timeout.ms", &detection_timeout),
            ];
            let (program, listeners) =
                (Path::new(env!("CARGO_BIN_EXE_vltava")), ["PLAINTEXT", "INTERNAL", "CONTROLLER"]);
            BrokerProcess::prepare_with(program, &listeners, &[&own, SETTINGS].concat())
        });
        let mut cluster = Cluster {
            _controller_proxies: [0, 1, 2]
                .map(|id| Proxy::start(haproxy, voter_ports[id], nodes[id].address_of("CONTROLLER"))),
            broker_proxies: [None, None, None],
            nodes: nodes.into(),
            haproxy,
            advertised_ports,
            http_ports,
        };
        for id in 0..3 {
            cluster.start_broker_proxy(id);
            cluster.nodes[id].format();
            cluster.nodes[id].start().await;
        }
        for id in 0..3 {
            cluster.await_readiness(id, "200 OK").await;
        }
        Some(cluster)
    }

    fn start_broker_proxy(&mut self, id: usize) {
        let target = self.nodes[id].address_of("INTERNAL");
        self.broker_proxies[id] = Some(Proxy::start(self.haproxy, self.advertised_ports[id], target));
    }

    async fn await_readiness(&self, id: usize, text: &str) {
        let get = async || {
            let mut stream = tokio::net::TcpStream::connect((Ipv4Addr::LOCALHOST, self.http_ports[id])).await?;
            stream.write_all(b"GET /ready?in-sync HTTP/1.0\r\n\r\n").await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await.map(|_| response)
        };
        wait_until(&format!("/ready of node {id} has {text}"), get, |it| {
            it.as_ref().is_ok_and(|response| response.contains(text))
        })
        .await
        .expect("a response");
    }

    async fn client(&self, id: usize) -> Client {
        Client::connect(self.nodes[id].address()).await
    }

    /// Creates a topic that the active controller leads. Returns its first two replicas.
    async fn create_topic(&self) -> (usize, usize) {
        let topic = describe_quorum_request::Topic {
            topic_name: types::CLUSTER_METADATA.into(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let mut client = self.client(0).await;
        let quorum = client.ask(0, &DescribeQuorumRequest { topics: vec![topic], ..Default::default() }).await;
        let replicas = [0, 1, 2].map(|index| (quorum.topics[0].partitions[0].leader_id + index) % 3);
        let topic = create_topics_request::Topic {
            name: "t".into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![create_topics_request::Assignment { broker_ids: replicas.into(), ..Default::default() }],
            ..Default::default()
        };
        let created = client.ask(5, &CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
        assert_eq!(created.topics[0].error_code, 0);
        (replicas[0] as usize, replicas[1] as usize)
    }

    /// Returns when the controller has run its periodic preferred elections, and node `from` has applied the result.
    /// The proof is a new topic whose leadership moves between two reachable nodes.
    async fn await_preferred_elections(&self, from: usize, to: usize) {
        const TOPIC: &str = "marker";
        let admin = Admin::new(AdminConfig::new(self.nodes[from].address().to_string())).expect("valid settings");
        let topic = NewTopic::assigned(TOPIC, BTreeMap::from([(0, vec![from as NodeId, to as NodeId])]));
        if let Err(error) = &admin.create_topics([topic], Execution::Apply).await[TOPIC] {
            // During a change of the controller, the request may be repeated after it has taken effect.
            assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
        }

        let partition = TopicPartition::new(TOPIC, 0);
        let reversed = [(partition.clone(), Some(vec![to as NodeId, from as NodeId]))];
        assert_eq!(admin.alter_partition_reassignments(reversed).await[&partition], Ok(()));

        let mut client = self.client(from).await;
        let leader = async || {
            let metadata = client.ask(12, &MetadataRequest { topics: None, ..Default::default() }).await;
            let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
            topic.and_then(|topic| topic.partitions.first()).map(|partition| partition.leader_id)
        };
        wait_until("the preferred replica leads", leader, |id: &Option<NodeId>| *id == Some(to as NodeId)).await;
    }

    /// Waits until a node leads with an ISR of this size, and writes there. Returns the leader epoch.
    async fn write(&self, leader: usize, in_sync: usize, value: &str) -> i32 {
        let mut client = self.client(leader).await;
        let describe = async || client.ask(12, &MetadataRequest { topics: None, ..Default::default() }).await;
        let epoch = |metadata: &wire::MetadataResponse| {
            let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
            let led = partitions.find(|it| it.leader_id == leader as NodeId && it.isr_nodes.len() == in_sync);
            led.map(|it| it.leader_epoch)
        };
        let metadata =
            wait_until(&format!("node {leader} leads an ISR of {in_sync}"), describe, |it| epoch(it).is_some()).await;

        let response = client.ask(9, &produce_request("t", 0, &[value])).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        epoch(&metadata).expect("it leads")
    }
}

#[tokio::test]
async fn frozen_controller_behind_a_proxy_is_replaced() {
    let Some(cluster) = Cluster::start().await else { return };
    let (first, second) = cluster.create_topic().await;
    cluster.write(first, 3, "a").await;
    cluster.nodes[first].pause();
    cluster.write(second, 2, "b").await;
    assert_eq!(committed_values(&mut cluster.client(second).await, "t", 0).await, ["a", "b"]);
}

#[tokio::test]
async fn killed_node_behind_a_proxy_is_replaced_and_leads_again_only_when_it_is_reachable() {
    let Some(mut cluster) = Cluster::start().await else { return };
    let (first, second) = cluster.create_topic().await;
    cluster.write(first, 3, "a").await;
    cluster.nodes[first].kill();
    let epoch = cluster.write(second, 2, "b").await;

    cluster.broker_proxies[first] = None;
    cluster.nodes[first].start().await;
    cluster.write(second, 3, "c").await;
    let third = (second + 1) % 3;
    cluster.await_preferred_elections(second, third).await;
    cluster.await_readiness(first, "have not reached this node").await;
    assert_eq!(cluster.write(second, 3, "d").await, epoch);

    cluster.start_broker_proxy(first);
    cluster.await_readiness(first, "200 OK").await;
    cluster.write(first, 3, "e").await;
    assert_eq!(committed_values(&mut cluster.client(first).await, "t", 0).await, ["a", "b", "c", "d", "e"]);
}
