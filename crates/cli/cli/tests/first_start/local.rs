//! `serve --port`, `--temporary` and `--container-host`, and a second node in one folder.

#[cfg(target_os = "linux")]
use std::io::Read;
use std::net::{TcpListener, TcpStream};

use serde_json::Value;
use testkit::eventually;

use super::*;

/// A process that has printed the addresses of a node.
pub(super) struct Started {
    pub(super) child: Child,
    pub(super) addresses: Value,
}

impl Started {
    /// Temporary directories and the file `log` go into `directory`.
    pub(super) fn run(command: &mut Command, directory: &Path) -> Started {
        let log = File::create(directory.join("log")).expect("a file can be made");
        command.current_dir(directory).env("TMPDIR", directory).stdout(Stdio::piped()).stderr(log);
        let mut child = command.spawn().expect("the program runs");

        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("it is a pipe")).read_line(&mut line).expect("text");
        let addresses = serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line}{}", log_of(directory)));
        Started { child, addresses }
    }

    pub(super) fn serve(directory: &Path, arguments: &[&str]) -> Started {
        Started::run(Command::new(VLTAVA).arg("serve").args(arguments).stdin(Stdio::null()), directory)
    }

    pub(super) fn text(&self, member: &str) -> &str {
        self.addresses[member].as_str().unwrap_or_else(|| panic!("no {member} in {}", self.addresses))
    }

    pub(super) fn port(&self) -> u16 {
        port_of(self.text("bootstrap_servers"))
    }

    pub(super) fn stop(mut self) {
        assert!(testkit::send_signal("-TERM", self.child.id()));
        assert!(self.child.wait().expect("it ends").success());
    }
}

impl Drop for Started {
    fn drop(&mut self) {
        // Both fail only if it has exited already.
        let _ = (self.child.kill(), self.child.wait());
    }
}

fn port_of(address: &str) -> u16 {
    let (_, rest) = address.rsplit_once(':').expect("a port");
    rest.trim_end_matches("/metrics").parse().expect("a number")
}

/// A value for `--port` whose other ports are free too. It lies above the ports of `free_port` and of `dev cluster`'s tests.
pub(super) fn free_ports() -> u16 {
    let free = (32_000..32_200).step_by(20).find(|&first: &u16| {
        // The UDP socket reserves the range among test processes, until this one exits.
        let Ok(lock) = std::net::UdpSocket::bind(("127.0.0.1", first)) else { return false };
        std::mem::forget(lock);
        let ports = [0, 1, 552, -12, -1010, -1011].map(|offset| first.saturating_add_signed(offset));
        ports.iter().all(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
    });
    free.expect("a free range of ports")
}

/// Runs a command that must fail, and returns its standard error.
pub(super) fn rejected(directory: &Path, arguments: &[&str]) -> String {
    let output = Command::new(VLTAVA).args(arguments).current_dir(directory).output().expect("it runs");
    assert!(!output.status.success(), "{arguments:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The status line of a browser's request with this `Host`.
#[cfg(target_os = "linux")]
fn status(address: (&str, u16), host: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let headers = format!("Host: {host}:{}\r\nAccept-Language: en\r\nConnection: close", address.1);
    write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").expect("sent");
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("a response");
    String::from_utf8_lossy(&status).into_owned()
}

#[test]
fn eight_temporary_nodes_start_at_once_and_leave_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let start = |number: usize| {
        let node = Started::serve(directory.path(), &["--temporary"]);
        ask(node.port(), &["produce", "t"], &format!("{number}\n"));
        node
    };
    let nodes: Vec<Started> = std::thread::scope(|scope| {
        let starting: Vec<_> = (0..8).map(|number| scope.spawn(move || start(number))).collect();
        starting.into_iter().map(|thread| thread.join().expect("the node starts")).collect()
    });

    for (number, node) in nodes.into_iter().enumerate() {
        let read = ask(node.port(), &["consume", "t", "--group", "g", "--from", "earliest"], "");
        assert_eq!(read, format!("{number}\n"));
        for member in ["schema_registry_url", "rest_proxy_url", "console_url", "metrics_url"] {
            TcpStream::connect(("127.0.0.1", port_of(node.text(member)))).expect(member);
        }
        node.stop();
    }
    let left = std::fs::read_dir(directory.path()).expect("a directory").map(|it| it.expect("an entry").file_name());
    assert_eq!(left.collect::<Vec<_>>(), ["log"]);
}

#[tokio::test]
async fn temporary_node_ends_with_its_parent() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut shell = Command::new("sh");
    shell.args(["-c", "\"$0\" serve --temporary </dev/null & wait", VLTAVA]);
    let mut parent = Started::run(&mut shell, directory.path());
    let data = Path::new(parent.text("directory")).to_owned();
    ask(parent.port(), &["produce", "t"], "x\n");
    assert!(data.join("t-0").exists());

    parent.child.kill().expect("the shell is killed");
    eventually("the node deletes its directory", async || !data.exists()).await;
    assert!(TcpStream::connect(("127.0.0.1", parent.port())).is_err());
}

#[test]
fn port_moves_all_ports_and_a_second_node_reports_the_first() {
    let (directory, port) = (tempfile::tempdir().expect("a directory"), free_ports());
    let flag = ["--port", &port.to_string(), "--json"];
    let node = Started::serve(directory.path(), &flag);
    let members = ["bootstrap_servers", "schema_registry_url", "rest_proxy_url", "console_url", "metrics_url"];
    let expected = [port, port - 1011, port - 1010, port - 12, port + 552];
    assert_eq!(members.map(|member| port_of(node.text(member))), expected);
    ask(port, &["produce", "t"], "kept\n");

    let again = [&["serve"], &flag[..2]].concat();
    let same_folder = rejected(directory.path(), &again);
    assert!(same_folder.contains("a node is already running with the data in ./vltava-data"), "{same_folder}");
    let other_folder = rejected(tempfile::tempdir().expect("a directory").path(), &again);
    assert!(other_folder.contains("move all ports with --port"), "{other_folder}");
    node.stop();

    // Without a controller listener, the node adds one.
    let listeners = format!("listeners=PLAINTEXT://localhost:{}", port + 1);
    let node = Node::start(directory.path(), &["--set", &listeners]);
    assert_eq!(ask(port + 1, &["consume", "t"], ""), "kept\n");
    node.stop("-TERM");
}

#[cfg(target_os = "linux")]
#[test]
fn containers_get_their_own_name_from_the_broker_and_reach_the_services() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = Started::serve(directory.path(), &["--temporary", "--container-host", "host.test"]);
    let inner = |member: &str| node.addresses["containers"][member].as_str().expect("an address");
    assert!(node.text("bootstrap_servers").starts_with("localhost:"));
    assert!(node.text("schema_registry_url").starts_with("http://localhost:"));
    // This is the address of the container bridge, or the loopback address on a machine without one.
    let bound = node.text("metrics_url").trim_start_matches("http://").split(':').next().expect("a host").to_owned();
    assert_eq!(log_of(directory.path()).contains("any client that can connect"), bound != "127.0.0.1");
    // Only a listener on all interfaces has 127.0.0.2.
    for member in ["bootstrap_servers", "schema_registry_url", "rest_proxy_url", "console_url"] {
        assert!(TcpStream::connect(("127.0.0.2", port_of(inner(member)))).is_err(), "{member} is on all interfaces");
    }

    // The name does not resolve here, so the client stays with the address that it was given.
    let mut stream = TcpStream::connect((&*bound, port_of(inner("bootstrap_servers")))).expect("it listens");
    let metadata_v0 = [0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    stream.write_all(&metadata_v0).expect("sent");
    let mut response = [0; 31];
    stream.read_exact(&mut response).expect("a response");
    assert_eq!(&response[18..27], b"host.test");
    assert_eq!(u16::from_be_bytes([response[29], response[30]]), port_of(inner("bootstrap_servers")));

    for (member, path) in [("schema_registry_url", "/subjects"), ("rest_proxy_url", "/topics"), ("console_url", "/")] {
        assert!(inner(member).starts_with("http://host.test:"), "{}", node.addresses);
        assert_eq!(status((&bound, port_of(inner(member))), "host.test", path), "HTTP/1.1 200", "{member}");
    }
    assert_eq!(status((&bound, port_of(inner("console_url"))), "other.test", "/"), "HTTP/1.1 403");
    ask(node.port(), &["produce", "t"], "x\n");
    node.stop();
}

#[test]
fn absurd_flags_are_rejected_or_get_a_warning() {
    let directory = tempfile::tempdir().expect("a directory");
    for (arguments, part) in [
        ("--port 80", "from 2035 to 64983"),
        ("--port 19092 --set listeners=PLAINTEXT://:1", "--port chooses `listeners` itself"),
        ("--temporary --set log.dirs=mine", "--temporary chooses `log.dirs` itself"),
        ("--temporary server.properties", "cannot be used with"),
        ("--container-host localhost", "the container itself"),
        ("--container-host 0.0.0.0", "the container itself"),
        ("--container-host host.docker.internal:9092", "without a port"),
    ] {
        let words: Vec<&str> = ["serve"].into_iter().chain(arguments.split(' ')).collect();
        let message = rejected(directory.path(), &words);
        assert!(message.contains(part), "{arguments}: {message}");
    }
    assert_eq!(std::fs::read_dir(directory.path()).expect("a directory").count(), 0);

    Started::serve(directory.path(), &["--temporary", "--log", "inof", "--set", "default.replication.factor=3"]).stop();
    let log = log_of(directory.path());
    assert!(log.contains("--log inof names a logger") && log.contains("no topic can be created with 3"), "{log}");
}

#[test]
fn page_shows_the_rust_fixture_that_runs_here() {
    let (_, code) = include_str!("fixture.rs").split_once("\n\n").expect("a header");
    let code = code.replace("use super::VLTAVA;", "const VLTAVA: &str = \"vltava\";");
    assert!(include_str!("../../../../../docs/how-to/test-with-a-node.md").contains(&format!("```rust\n{code}```")));
}
