//! Listeners under system settings that only a private network namespace can have.

#![allow(clippy::disallowed_methods, reason = "the test changes a setting of its own network namespace")]

use std::net::{Ipv4Addr, TcpStream};

use testkit::{Network, skipped};

#[test]
fn wildcard_listener_accepts_ipv4_with_bindv6only() {
    Network::run("cluster::listeners::wildcard_listener_accepts_ipv4_with_bindv6only", 0, |_| {
        if let Err(error) = std::fs::write("/proc/sys/net/ipv6/bindv6only", "1") {
            return skipped(&format!("it needs IPv6 and a writable /proc/sys: {error}"));
        }
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let port = tokio.block_on(runtime::Port::open("", 0, 1)).expect("a free port");
        let address = port.address().expect("an address");
        assert!(address.is_ipv6());
        TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).expect("IPv4 reaches the listener");
    });
}
