//! The sample `server.properties` files and the README's pipeline work with only their addresses and paths replaced.

use super::*;

const README: &str = include_str!("../../../../../README.md");
const SINGLE_NODE: &str = include_str!("../../../../../deploy/single-node/server.properties");
const THREE_NODES: &str = include_str!("../../../../../deploy/three-nodes/server.properties");

/// Runs a script in which `vltava` uses the broker at `port`, and returns its output.
fn shell(directory: &Path, port: u16, script: &str) -> String {
    let programs = Path::new(VLTAVA).parent().expect("a folder").display();
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).current_dir(directory);
    shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap_or_default()));
    shell.env("VLTAVA_BROKERS", format!("localhost:{port}")).env("VLTAVA_TIMEOUT_MS", "120000");
    let output = shell.output().expect("a shell runs");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Starts a node for each host of the sample, checks that a group reads a record, and calls `then` with a broker's port.
fn with_nodes(sample: &str, hosts: &[&str], then: impl FnOnce(&Path, u16)) {
    let ports: Vec<[u16; 2]> = hosts.iter().map(|_| [free_port(), free_port()]).collect();
    let start = |index: usize| {
        let mut file = sample.replace("node.id=1", &format!("node.id={}", index + 1));
        file = file.replace(&format!("//{}", hosts[0]), &format!("//{}", hosts[index]));
        for (host, [broker, controller]) in hosts.iter().zip(&ports) {
            file = file.replace(&format!("{host}:9092"), &format!("localhost:{broker}"));
            file = file.replace(&format!("{host}:9093"), &format!("localhost:{controller}"));
        }
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        std::fs::write(path.join("server.properties"), file.replace("/var/lib/vltava", "data")).expect("written");
        shell(path, ports[index][0], "vltava format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties");
        let node = Node::start(path, &["server.properties"]);
        assert!(!log_of(path).contains("warning:"), "{}", log_of(path));
        (node, directory)
    };
    let nodes: Vec<_> = std::thread::scope(|scope| {
        let starting: Vec<_> = (0..hosts.len()).map(|index| scope.spawn(move || start(index))).collect();
        starting.into_iter().map(|thread| thread.join().expect("the node starts")).collect()
    });
    let (directory, port) = (nodes[0].1.path(), ports[0][0]);
    let script = "echo hello | vltava produce t >&2; vltava consume t --group g --from earliest --follow -n 1";
    assert_eq!(shell(directory, port, script), "hello\n");
    then(directory, port);
}

#[test]
fn single_node_sample_runs_the_pipeline_of_the_readme() {
    with_nodes(SINGLE_NODE, &["localhost"], |directory, port| {
        let section = README.split_once("## A pipeline\n").expect("the section").1;
        let block = section.split_once("```sh\n").and_then(|(_, rest)| rest.split_once("```")).expect("commands").0;
        let serve =
            format!("connect serve --set bootstrap.servers=localhost:{port} --set listeners=http://localhost:0");
        let script = block.replace("connect serve", &serve).replace("vltava consume", "timeout 120 vltava consume");
        let output = shell(directory, port, &format!("trap 'kill $!; wait' EXIT\n{script}"));
        assert!(["\"1\"", "\"2\"", "\"3\""].iter().all(|line| output.contains(line)), "{output}");
    });
}

#[test]
fn three_node_sample_replicates_new_topics() {
    with_nodes(THREE_NODES, &["one.example", "two.example", "three.example"], |directory, port| {
        let script = "vltava kafka-topics --bootstrap-server $VLTAVA_BROKERS --describe --topic t";
        let topic = shell(directory, port, script);
        assert!(topic.contains("ReplicationFactor: 3") && topic.contains("min.insync.replicas=2"), "{topic}");
    });
}
