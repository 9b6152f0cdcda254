//! A private network for real processes: one network namespace per host, and nftables rules that partition them.
//!
//! ```text
//!  the test and its clients (192.0.2.254, a bridge) ─┬─ host 1 (192.0.2.1)
//!                                                    ├─ host 2 (192.0.2.2)
//!                                                    └─ …
//! ```
//!
//! The test runs again as a child process in a new namespace, so no interface or rule is ever added to the machine's
//! own network. The namespaces have no names, and the kernel removes them when their processes end.

use std::io::Read;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::own_process::run_test;
use crate::skipped;

/// In the child process, this variable holds the identity of the parent's network namespace.
const PARENT_NAMESPACE: &str = "VLTAVA_PARENT_NAMESPACE";
/// A user namespace gives the right to create the others, so root is not required.
const UNSHARE: [&str; 3] = ["--map-root-user", "--net", "--mount"];
/// Succeeds if the kernel and the tools support everything that a [`Network`] uses.
const PROBE: &str = "ip link add name hub type bridge && ip link add name one type veth peer name two && \
    nft 'table ip t { chain c { type filter hook input priority 0; meta l4proto tcp reject with tcp reset; }; }'";

/// What happens to the packets that a host blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Block {
    /// They are dropped, so the sender waits for a timeout.
    Drop,
    /// The sender gets a TCP reset, as if the process had ended.
    Reset,
}

/// Hosts that the test can reach, and that reach each other.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
}

/// A network namespace with one address.
#[derive(Debug)]
pub struct Host {
    address: Ipv4Addr,
    /// Keeps the namespace alive until its standard input closes.
    holder: Child,
}

impl Network {
    /// The address of the test process.
    pub const CLIENTS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);

    /// Runs `body` on a network with this many hosts. `test` is the full name of the calling test, which runs again in
    /// a child process. The test is skipped on a machine that cannot create such a network.
    pub fn run(test: &str, hosts: u8, body: impl FnOnce(&Network)) {
        match std::env::var_os(PARENT_NAMESPACE) {
            Some(parent) => {
                assert_ne!(own_namespace(), parent, "{PARENT_NAMESPACE} is set, but this is the machine's network");
                body(&Network::create(hosts));
            }
            None => match run(tool("unshare").args(UNSHARE).args(["sh", "-c", PROBE])) {
                Ok(()) => run_in_namespace(test),
                Err(reason) => skipped(&format!("it needs network namespaces, iproute2 and nftables: {reason}")),
            },
        }
    }

    fn create(hosts: u8) -> Network {
        let clients = Network::CLIENTS;
        let hub = format!(
            "ip link set lo up && ip link add name hub type bridge && ip address add {clients}/24 dev hub && \
             ip link set hub up"
        );
        run(tool("sh").args(["-c", &hub])).expect("a bridge can be created");
        Network { hosts: (1..=hosts).map(Host::create).collect() }
    }

    /// The hosts, in the order of their addresses.
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Removes all blocks.
    pub fn heal(&self) {
        self.hosts.iter().for_each(|host| host.shell("nft flush chain ip faults input"));
    }
}

impl Host {
    fn create(number: u8) -> Host {
        let mut command = tool("unshare");
        command.args(["--net", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = command.spawn().expect("unshare runs");
        // Until the holder has written its line, it may still be in this process's namespace.
        holder.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("a namespace can be created");
        let (pid, address) = (holder.id(), Ipv4Addr::new(192, 0, 2, number));
        let link = format!(
            "ip link add name host{number} type veth peer name eth0 netns {pid} && \
             ip link set host{number} master hub up"
        );
        let host = Host { address, holder };
        run(tool("sh").args(["-c", &link])).expect("a link can be created");
        host.shell(&format!(
            "ip link set lo up && ip address add {address}/24 dev eth0 && ip link set eth0 up && \
             nft 'table ip faults {{ chain input {{ type filter hook input priority 0; }}; }}'"
        ));
        host
    }

    /// Its address.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Blocks the TCP packets that arrive from an address, until [`Network::heal`].
    pub fn block(&self, from: Ipv4Addr, block: Block) {
        let verdict = match block {
            Block::Drop => "drop",
            // The other side's resets must pass, or a block on both sides would act as a drop.
            Block::Reset => "'tcp flags & rst == 0' reject with tcp reset",
        };
        self.shell(&format!("nft add rule ip faults input ip saddr {from} meta l4proto tcp {verdict}"));
    }

    /// Drops the packets from an address to these ports, until [`Network::heal`].
    pub fn block_ports(&self, from: Ipv4Addr, ports: &[u16]) {
        for port in ports {
            self.shell(&format!("nft add rule ip faults input ip saddr {from} tcp dport {port} drop"));
        }
    }

    /// Drops the incoming packets of the open connections with an address, until [`Network::heal`]. New ones work.
    pub fn silence_connections(&self, peer: Ipv4Addr) {
        self.shell(&format!(
            "ss -Htn state established dst {peer} | while read -r _ _ here there; do \
             echo add rule ip faults input ip saddr {peer} tcp sport ${{there##*:}} tcp dport ${{here##*:}} drop; \
             done | nft -f -"
        ));
    }

    /// The argument with which `nsenter` runs a program on this host.
    pub(crate) fn nsenter_argument(&self) -> String {
        format!("--net=/proc/{}/ns/net", self.holder.id())
    }

    fn shell(&self, script: &str) {
        let done = run(tool("nsenter").arg(self.nsenter_argument()).args(["sh", "-c", script]));
        done.unwrap_or_else(|reason| panic!("{script}: {reason}"));
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // This closes the holder's standard input first.
        let _ = self.holder.wait();
    }
}

fn own_namespace() -> PathBuf {
    std::fs::read_link("/proc/self/ns/net").expect("a process has a network namespace")
}

fn run_in_namespace(test: &str) {
    let mut command = tool("unshare");
    command.args(UNSHARE).arg(std::env::current_exe().expect("the test has a program"));
    run_test(command.env(PARENT_NAMESPACE, own_namespace()), test);
}

/// A command whose search path includes the directories of `ip` and `nft`, which only root has by default.
fn tool(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    command
}

/// The error is the first line of the command's standard error.
fn run(command: &mut Command) -> Result<(), String> {
    let output = command.output().map_err(|error| error.to_string())?;
    let reason = String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned();
    if output.status.success() { Ok(()) } else { Err(reason) }
}
