//! Drops or delays a node's packets with nftables. Rules are added only in a network namespace that the run has created.
//!
//! All nodes use the loopback address. Each runs with its client port as its group id, which identifies its packets.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

use crate::failure::{Failure, Within};
use crate::scratch::Place;
use crate::tool::{self, Tool, run};

/// Holds the identity of the namespace in which the run was started.
const PARENT_NAMESPACE: &str = "BENCH_PARENT_NAMESPACE";
const OWN_NAMESPACE: &str = "/proc/self/ns/net";

/// True after [`enter_namespace`].
pub fn is_private() -> bool {
    env::var_os(PARENT_NAMESPACE).is_some_and(|parent| fs::read_link(OWN_NAMESPACE).is_ok_and(|own| own != parent))
}

/// Fails if this user or machine cannot drop packets.
pub fn check_support() -> Result<(), Failure> {
    run("unshare", &["--net", "--mount", "sh", "-c", "ip link set lo up && nft add table inet bench"])
}

/// Starts this program again in new network and mount namespaces, unless it is there already.
pub fn enter_namespace() -> Result<(), Failure> {
    if is_private() {
        return ip("link set lo up");
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]).arg(env::current_exe()?).args(env::args_os().skip(1));
    Err(command.env(PARENT_NAMESPACE, fs::read_link(OWN_NAMESPACE)?).exec()).within("unshare")
}

/// The group id for a node's process.
pub fn group_of(place: &Place) -> Option<u32> {
    is_private().then_some(place.port.into())
}

/// Drops the packets from the node and those to its ports. They are dropped on input, so the sender gets no error.
pub fn drop_packets(Place { port, controller_port, .. }: &Place) -> Result<(), Failure> {
    nft(&format!(
        "table inet bench {{ \
           chain sent {{ type filter hook output priority 0; meta skgid {port} meta mark set 1; }}; \
           chain received {{ type filter hook input priority 0; meta mark 1 drop; \
             tcp dport {{ {port}, {controller_port} }} drop; }}; }}"
    ))
}

/// Undoes [`drop_packets`].
pub fn heal() -> Result<(), Failure> {
    nft("delete table inet bench")
}

/// Adds 2 ms to the round trip between nodes until it is dropped.
///
/// Packets from a node to another's listener pass through `bench/devices/slow_link.c`. These are requests and TCP
/// acknowledgements. The records travel in the other direction, so the delay takes little CPU time.
pub struct SlowLink {
    _device: Tool,
}

impl SlowLink {
    const DELAY_US: &str = "2000";

    /// Delays the existing and the new connections between these nodes.
    pub fn between(nodes: &[&Place], directory: &Path) -> Result<SlowLink, Failure> {
        require_namespace()?;
        let mut command = tool::compile("devices/slow_link.c", None, directory)?;
        let device = Tool::spawn("slow_link", command.args(["slow", Self::DELAY_US]), directory)?;
        device.next_line()?;
        let link = SlowLink { _device: device };
        for setting in ["route_localnet", "accept_local"] {
            fs::write(format!("/proc/sys/net/ipv4/conf/slow/{setting}"), "1").within(setting)?;
        }
        ip("link set slow mtu 65535 up")?;
        ip("route add default dev slow table 2")?;
        // The rule for marked packets must come before the one for local addresses.
        ["rule add pref 2 lookup local", "rule add pref 1 fwmark 2 lookup 2", "rule del pref 0"]
            .into_iter()
            .try_for_each(ip)?;
        let ports =
            nodes.iter().map(|it| format!("{}, {}", it.port, it.controller_port)).collect::<Vec<_>>().join(", ");
        nft(&format!(
            "table ip slow {{ chain sent {{ type route hook output priority 0; \
               meta skgid {{ {ports} }} tcp dport {{ {ports} }} meta mark set 2; }}; }}"
        ))?;
        Ok(link)
    }

    /// Fails if the nodes' packets have bypassed the delay.
    pub fn check_used(self) -> Result<(), Failure> {
        // The kernel sends a few packets on any new interface.
        const MIN_PACKETS: u64 = 20;
        let counters = fs::read_to_string("/proc/self/net/dev")?;
        let line = counters.lines().find_map(|line| line.trim().strip_prefix("slow:"));
        let packets = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
        if packets >= Some(MIN_PACKETS) { Ok(()) } else { Err(Failure::new("the nodes' packets were not delayed")) }
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        // These fail only for steps that `between` did not reach.
        let _ = nft("delete table ip slow");
        let _ = ["rule add pref 0 lookup local", "rule del pref 1", "rule del pref 2"].map(ip);
    }
}

/// Fails outside the run's own namespaces, where a change would affect other processes.
pub fn require_namespace() -> Result<(), Failure> {
    if is_private() { Ok(()) } else { Err(Failure::new("the run has no namespace of its own")) }
}

fn nft(rules: &str) -> Result<(), Failure> {
    require_namespace().and_then(|()| run("nft", &[rules]))
}

fn ip(arguments: &str) -> Result<(), Failure> {
    require_namespace().and_then(|()| run("ip", &arguments.split(' ').collect::<Vec<_>>()))
}
