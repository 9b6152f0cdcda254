//! A real process of the program under test: started, killed, started again on the same files.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use runtime::Random;
use tempfile::TempDir;
use tokio::net::TcpStream;

use crate::{Host, send_signal};

/// How much of a kept log a failed test prints.
const PRINTED_LOG_LINES: usize = 50;

/// A broker process with a directory of its own.
#[derive(Debug)]
pub struct BrokerProcess {
    program: PathBuf,
    directory: TempDir,
    /// The name and port of each listener. The first is for clients without authentication.
    listeners: Vec<(String, u16)>,
    address: Ipv4Addr,
    /// The argument for `nsenter`, if the process runs on a [`Host`].
    namespace: Option<String>,
    keeps_log: bool,
    threads: Option<usize>,
    open_files: Option<usize>,
    variables: Vec<(String, String)>,
    child: Option<Child>,
}

impl BrokerProcess {
    /// Prepares a directory and a configuration for `program` (the binary `vltava`), with keys set on top of the defaults.
    pub fn prepare(program: &Path, set: &[(&str, &str)]) -> BrokerProcess {
        BrokerProcess::prepare_with(program, &["PLAINTEXT", "CONTROLLER"], set)
    }

    /// The same with these listeners; `CONTROLLER` must be one of them, unless `set` names the voters.
    pub fn prepare_with(program: &Path, listeners: &[&str], set: &[(&str, &str)]) -> BrokerProcess {
        let listeners = listeners.iter().map(|name| ((*name).to_owned(), free_port())).collect();
        BrokerProcess::configure(program, Ipv4Addr::LOCALHOST, listeners, set)
    }

    /// Prepares combined nodes with a static quorum. Their ids are their indexes.
    pub fn prepare_cluster(program: &Path, nodes: usize, set: &[(&str, &str)]) -> Vec<BrokerProcess> {
        let controllers: Vec<u16> = (0..nodes).map(|_| free_port()).collect();
        let voters: Vec<String> = (0..nodes).map(|id| format!("{id}@127.0.0.1:{}", controllers[id])).collect();
        let voters = voters.join(",");

        let prepare = |id: usize| {
            let listeners = vec![("PLAINTEXT".to_owned(), free_port()), ("CONTROLLER".to_owned(), controllers[id])];
            let own = [("node.id", &*id.to_string()), ("controller.quorum.voters", &voters)];
            BrokerProcess::configure(program, Ipv4Addr::LOCALHOST, listeners, &[&own, set].concat())
        };
        (0..nodes).map(prepare).collect()
    }

    /// Prepares a node that runs on a host of a private network. Clients use port 9092, and controllers port 9093.
    pub fn prepare_on(program: &Path, host: &Host, set: &[(&str, &str)]) -> BrokerProcess {
        let listeners = vec![("PLAINTEXT".to_owned(), 9092), ("CONTROLLER".to_owned(), 9093)];
        let mut process = BrokerProcess::configure(program, host.address(), listeners, set);
        process.namespace = Some(host.nsenter_argument());
        process
    }

    fn configure(
        program: &Path,
        address: Ipv4Addr,
        listeners: Vec<(String, u16)>,
        set: &[(&str, &str)],
    ) -> BrokerProcess {
        let directory = tempfile::tempdir().expect("a temporary directory can be made");
        let controller = listeners.iter().find(|(name, _)| name == "CONTROLLER").map_or(0, |(_, port)| *port);
        let places: Vec<String> = listeners.iter().map(|(name, port)| format!("{name}://{address}:{port}")).collect();
        let mut lines = vec![
            "process.roles=broker,controller".to_owned(),
            "node.id=1".to_owned(),
            format!("listeners={}", places.join(",")),
            "controller.listener.names=CONTROLLER".to_owned(),
            format!("controller.quorum.voters=1@{address}:{controller}"),
            format!("log.dirs={}", directory.path().join("data").display()),
            "offsets.topic.num.partitions=3".to_owned(),
            "offsets.topic.replication.factor=1".to_owned(),
            "transaction.state.log.num.partitions=3".to_owned(),
            "transaction.state.log.replication.factor=1".to_owned(),
            "transaction.state.log.min.isr=1".to_owned(),
            "share.coordinator.state.topic.num.partitions=3".to_owned(),
            "share.coordinator.state.topic.replication.factor=1".to_owned(),
            "share.coordinator.state.topic.min.isr=1".to_owned(),
            "vltava.metrics.listener=".to_owned(),
        ];
        lines.extend(crate::stalls::extended_defaults().iter().map(|(key, value)| format!("{key}={value}")));
        lines.retain(|line| set.iter().all(|(key, _)| line.split_once('=').is_some_and(|(known, _)| known != *key)));
        lines.extend(set.iter().map(|(key, value)| format!("{key}={value}")));
        std::fs::write(directory.path().join("server.properties"), lines.join("\n")).expect("a file can be written");
        BrokerProcess {
            program: program.to_owned(),
            directory,
            listeners,
            address,
            namespace: None,
            keeps_log: false,
            threads: None,
            open_files: None,
            variables: Vec::new(),
            child: None,
        }
    }

    /// Uses as many threads as on a machine with this number of cores.
    #[must_use]
    pub fn with_threads(mut self, threads: usize) -> BrokerProcess {
        self.threads = Some(threads);
        self
    }

    /// Sets a limit on open files and sockets that the process cannot raise.
    #[must_use]
    pub fn with_open_files(mut self, limit: usize) -> BrokerProcess {
        self.open_files = Some(limit);
        self
    }

    /// Sets an environment variable for its starts.
    #[must_use]
    pub fn with_variable(mut self, name: &str, value: &str) -> BrokerProcess {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Writes the process's log to a file, for [`BrokerProcess::log`].
    #[must_use]
    pub fn keeping_log(mut self) -> BrokerProcess {
        self.keeps_log = true;
        self
    }

    /// The same, with a data directory that the test has prepared.
    pub fn prepare_at(program: &Path, data: &Path, set: &[(&str, &str)]) -> BrokerProcess {
        let data = data.display().to_string();
        let mut all = vec![("log.dirs", data.as_str())];
        all.extend(set);
        BrokerProcess::prepare(program, &all)
    }

    /// The configuration file.
    pub fn configuration(&self) -> PathBuf {
        self.directory.path().join("server.properties")
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn clock(&self) -> PathBuf {
        self.directory.path().join("clock")
    }

    /// Shifts the process's clock by this many milliseconds, ahead or back. The program needs the feature `canaries`
    /// for that.
    pub fn set_clock(&self, ahead_ms: i64) {
        // Replace the file atomically, because the process may read it at any time.
        let new = self.directory.path().join("clock.new");
        std::fs::write(&new, ahead_ms.to_string()).expect("a file can be written");
        std::fs::rename(&new, self.clock()).expect("a file can be renamed");
    }

    /// The address of the client listener.
    pub fn address(&self) -> SocketAddr {
        SocketAddr::from((self.address, self.listeners[0].1))
    }

    /// The address of the listener with this name.
    pub fn address_of(&self, listener: &str) -> SocketAddr {
        SocketAddr::from((self.address, port_of(&self.listeners, listener)))
    }

    /// The process's log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }

    /// The resident memory in bytes; `None` if the system does not report it.
    pub fn resident_bytes(&self) -> Option<u64> {
        bytes_in(&self.status()?, "VmRSS:")
    }

    /// The peak resident memory since the start, without the code pages.
    pub fn most_resident_data_bytes(&self) -> Option<u64> {
        // Both come from one reading, because the code pages of a starting process can overtake an earlier peak.
        let status = self.status()?;
        bytes_in(&status, "VmHWM:")?.checked_sub(bytes_in(&status, "RssFile:")?)
    }

    fn status(&self) -> Option<String> {
        std::fs::read_to_string(format!("/proc/{}/status", self.child.as_ref()?.id())).ok()
    }

    /// Formats the data directory.
    pub fn format(&self) {
        let status = Command::new(&self.program)
            .args(["format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c"])
            .arg(self.configuration())
            .stdout(Stdio::null())
            .status();
        assert!(status.expect("the program runs").success(), "formatting failed");
    }

    /// Starts the process and returns when it accepts connections.
    pub async fn start(&mut self) {
        if self.keeps_log {
            let log = self.directory.path().join("log");
            return self.start_into(&log).await;
        }
        self.start_with("warn", Stdio::null(), Stdio::inherit()).await;
    }

    /// The same, but standard output and standard error are pipes without a reader.
    pub async fn start_unheard(&mut self) {
        self.start_with("info", Stdio::piped(), Stdio::piped()).await;
    }

    /// The same with the process's log in a file, from the level `info` on.
    pub async fn start_into(&mut self, log: &Path) {
        let log = std::fs::File::create(log).expect("a file can be made");
        self.start_with("info", Stdio::null(), log.into()).await;
    }

    async fn start_with(&mut self, level: &str, stdout: Stdio, stderr: Stdio) {
        let mut command = Command::new(&self.program);
        if let Some(limit) = self.open_files {
            command = Command::new("sh");
            command.args(["-c", &format!("ulimit -n {limit} && exec \"$0\" \"$@\"")]).arg(&self.program);
        }
        if let Some(namespace) = &self.namespace {
            let inner = std::mem::replace(&mut command, Command::new("nsenter"));
            command.arg(namespace).arg(inner.get_program()).args(inner.get_args());
        }
        command.args(["serve", "--log", level]).arg(self.configuration()).env("VLTAVA_CLOCK", self.clock());
        command.envs(self.threads.map(|threads| ("TOKIO_WORKER_THREADS", threads.to_string())));
        command.envs(self.variables.clone());
        command.stdout(stdout).stderr(stderr);
        let mut child = command.spawn().expect("the program runs");
        drop((child.stdout.take(), child.stderr.take()));
        self.child = Some(child);
        self.answers().await;
    }

    async fn answers(&self) {
        let address = self.address();
        let answers = async {
            while TcpStream::connect(address).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let is_listening = tokio::time::timeout(crate::DEADLINE, answers).await.is_ok();
        assert!(is_listening, "nothing listens at {address}; the node has logged:\n{}", self.log());
    }

    /// Stops the process with SIGTERM, and returns when it has exited successfully.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            assert!(send_signal("-TERM", child.id()));
            assert!(child.wait().expect("the process ends").success(), "the stop failed");
        }
    }

    /// Starts a process that is expected to fail, and returns its message.
    pub fn fail_to_start(&self) -> String {
        let output = Command::new(&self.program).args(["serve", "--log", "off"]).arg(self.configuration()).output();
        let output = output.expect("the program runs");
        assert!(!output.status.success(), "the start should fail");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Suspends the process until [`BrokerProcess::go_on`], like a virtual machine during a migration.
    pub fn pause(&self) {
        self.signal("-STOP");
    }

    /// Resumes a paused process.
    pub fn go_on(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let child = self.child.as_ref().expect("the process runs");
        assert!(send_signal(signal, child.id()));
    }

    /// Kills the process as `kill -9` does.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("the process can be killed");
            child.wait().expect("the process ends");
        }
    }
}

impl Drop for BrokerProcess {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
        // The directory is deleted next. Other nodes have logged to the test's standard error.
        if self.keeps_log && std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = lines[lines.len().saturating_sub(PRINTED_LOG_LINES)..].join("\n");
            eprintln!("the end of the log of the node at {}:\n{last}", self.address());
        }
    }
}

fn port_of(listeners: &[(String, u16)], name: &str) -> u16 {
    listeners.iter().find(|(known, _)| known == name).map(|(_, port)| *port).expect("such a listener")
}

/// A port below the ephemeral range, so that it is still free when a process restarts.
pub fn free_port() -> u16 {
    if let Some(simulation) = simulation::Simulation::current() {
        return simulation.network.free_port();
    }
    static RESERVED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut reserved = RESERVED.lock().expect("no thread panics with the lock");
    loop {
        match reserved.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            Some(port) => return port,
            None => *reserved = reserve_ports(),
        }
    }
}

/// Reserves a block of TCP ports among test processes, until this one exits. The lock is a UDP socket on the first port.
fn reserve_ports() -> Range<u16> {
    const BLOCK: u16 = 20;
    loop {
        let first = 10_000 + (Random::system().next_u64() % 1_000) as u16 * BLOCK;
        if let Ok(lock) = UdpSocket::bind(("127.0.0.1", first)) {
            std::mem::forget(lock);
            return first..first + BLOCK;
        }
    }
}

/// A size in the text of `/proc/PID/status`.
fn bytes_in(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok().map(|kilobytes| kilobytes * 1024)
}
