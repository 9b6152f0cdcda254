//! The one address at which containers reach this machine, so that `--container-host` need not open all interfaces.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// The default bridges of Docker and Podman, in the order of preference.
const BRIDGES: [&str; 2] = ["docker0", "podman0"];

/// `host` if it is an address of this machine, or else that of a container bridge. Without one it is the loopback
/// address, to which Docker Desktop forwards its containers' connections.
pub(super) fn address(host: &str) -> IpAddr {
    let named = host.parse::<IpAddr>().ok().filter(|address| UdpSocket::bind((*address, 0)).is_ok());
    named.or_else(of_bridge).unwrap_or(Ipv4Addr::LOCALHOST.into())
}

fn of_bridge() -> Option<IpAddr> {
    #[expect(clippy::disallowed_methods, reason = "it is no file on a disk")]
    let routes = std::fs::read_to_string("/proc/net/route").ok()?;
    let network = BRIDGES.iter().find_map(|bridge| network_of(&routes, bridge))?;
    // Connecting a UDP socket sends nothing. It only selects this machine's address in that network.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::from_bits(network.to_bits() | 1), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The network that an interface reaches without a gateway, from Linux's routing table.
fn network_of(routes: &str, interface: &str) -> Option<Ipv4Addr> {
    routes.lines().find_map(|route| match route.split_whitespace().collect::<Vec<_>>()[..] {
        [name, destination, "00000000", ..] if name == interface => {
            Some(u32::from_str_radix(destination, 16).ok()?.to_ne_bytes().into())
        }
        _ => None,
    })
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::*;

    #[test]
    fn a_bridges_network_is_its_route_without_a_gateway() {
        let routes = "Iface\tDestination\tGateway \tFlags\neth0\t0001A8C0\t00000000\t0001\n\
                      docker0\t0000000A\t020011AC\t0003\ndocker0\t000011AC\t00000000\t0001\n";
        assert_eq!(network_of(routes, "docker0"), Some(Ipv4Addr::new(172, 17, 0, 0)));
        assert_eq!(network_of(routes, "podman0"), None);
    }
}
