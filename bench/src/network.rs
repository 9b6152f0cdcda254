//! Drops a node's packets with nftables. Rules are added only in a network namespace that the run has created.
//!
//! All nodes use the loopback address. Each runs with its client port as its group id, which identifies its packets.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, fs};

use crate::failure::{Failure, Within};
use crate::scratch::Place;
use crate::servers::run_to_end;

/// Holds the identity of the namespace in which the run was started.
const PARENT_NAMESPACE: &str = "BENCH_PARENT_NAMESPACE";
const OWN_NAMESPACE: &str = "/proc/self/ns/net";

/// True after [`enter_namespace`].
pub fn is_private() -> bool {
    env::var_os(PARENT_NAMESPACE).is_some_and(|parent| fs::read_link(OWN_NAMESPACE).is_ok_and(|own| own != parent))
}

/// Fails if this user or machine cannot drop packets.
pub fn check_support() -> Result<(), Failure> {
    run("unshare", &["--net", "sh", "-c", "ip link set lo up && nft add table inet bench"])
}

/// Starts this program again in a new network namespace, unless it is there already.
pub fn enter_namespace() -> Result<(), Failure> {
    if is_private() {
        return run("ip", &["link", "set", "lo", "up"]);
    }
    let mut command = Command::new("unshare");
    command.arg("--net").arg(env::current_exe()?).args(env::args_os().skip(1));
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

fn nft(rules: &str) -> Result<(), Failure> {
    if is_private() { run("nft", &[rules]) } else { Err(Failure::new("the run has no network namespace of its own")) }
}

fn run(program: &str, arguments: &[&str]) -> Result<(), Failure> {
    let mut command = Command::new(program);
    command.args(arguments);
    run_to_end(command, program)
}
