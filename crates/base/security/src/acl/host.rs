//! `AclHost`: the client addresses that an ACL applies to.
//!
//! Addresses are compared by value, not as text. An IPv4-mapped IPv6 address (`::ffff:10.0.0.7`, as a listener on
//! `[::]` sees it) equals the IPv4 address, and the same holds for ranges. No other IPv6 range contains an IPv4
//! address, not even `::/0`.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

use super::WILDCARD;

/// The length of the prefix of an IPv4-mapped IPv6 address, in bits.
const IPV4_MAPPED_PREFIX_BITS: u8 = 96;

/// The client addresses that an ACL applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclHost {
    /// Every address.
    Any,
    /// One address.
    Address(IpAddr),
    /// A range of addresses (CIDR, KIP-1276).
    Range(IpNet),
    /// Text that is not an IP address, such as a host name. It matches no connection.
    Nowhere,
}

/// A host that contains a slash but is not a valid CIDR range.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid CIDR notation '{0}': expected an address and a prefix length, such as 10.0.0.0/8 or 2001:db8::/32")]
pub struct MalformedRange(String);

impl AclHost {
    /// Parses the host of an ACL. As in Kafka, any text without a slash is valid.
    pub fn parse(text: &str) -> Result<AclHost, MalformedRange> {
        if text == WILDCARD {
            return Ok(AclHost::Any);
        }
        if text.contains('/') {
            return range(text).map(AclHost::Range).ok_or_else(|| MalformedRange(text.to_owned()));
        }
        Ok(text.parse::<IpAddr>().map_or(AclHost::Nowhere, |address| AclHost::Address(address.to_canonical())))
    }

    /// Whether the host matches a connection from this address.
    pub fn admits(&self, address: IpAddr) -> bool {
        match self {
            AclHost::Any => true,
            AclHost::Address(own) => *own == address.to_canonical(),
            AclHost::Range(range) => range.contains(&address.to_canonical()),
            AclHost::Nowhere => false,
        }
    }
}

/// Parses `address/bits`. `None` if it is malformed.
fn range(text: &str) -> Option<IpNet> {
    // Parse the address like a single one. That rejects `010.0.0.0`, which programs interpret differently.
    let (address, bits) = text.split_once('/')?;
    let range = IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok()?;
    // A range within the IPv4-mapped addresses becomes an IPv4 range, because `admits` compares canonical addresses.
    // `to_canonical` turns only an IPv4-mapped address into IPv4. A range with a prefix of fewer than 96 bits includes
    // other addresses too, so it stays an IPv6 range.
    match (range.addr(), range.addr().to_canonical(), range.prefix_len().checked_sub(IPV4_MAPPED_PREFIX_BITS)) {
        (IpAddr::V6(_), IpAddr::V4(plain), Some(bits)) => Ipv4Net::new(plain, bits).ok().map(IpNet::V4),
        _ => Some(range),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(host: &str, address: &str) -> bool {
        AclHost::parse(host).unwrap().admits(address.parse().unwrap())
    }

    #[test]
    fn addresses_are_compared_by_value() {
        assert!(admits("0:0:0:0:0:0:0:1", "::1") && admits("127.0.0.1", "::ffff:127.0.0.1") && admits("*", "::1"));
        assert!(!admits("localhost", "::1") && !admits("127.0.0.1", "::1"));
    }

    #[test]
    fn range_includes_its_bounds_and_excludes_adjacent_addresses() {
        for range in ["10.1.2.128/25", "10.1.2.200/25", "::ffff:10.1.2.128/121"] {
            assert!(admits(range, "10.1.2.128") && admits(range, "10.1.2.255") && admits(range, "::ffff:10.1.2.130"));
            assert!(!admits(range, "10.1.2.127") && !admits(range, "10.1.3.0"));
        }
        assert!(admits("2001:db8::/32", "2001:db8:ffff::1") && !admits("2001:db8::/32", "2001:db9::"));
        assert!(admits("10.0.0.7/32", "10.0.0.7") && !admits("10.0.0.7/32", "10.0.0.6"));
    }

    #[test]
    fn widest_range_matches_only_its_address_family() {
        assert!(admits("0.0.0.0/0", "203.0.113.9") && !admits("0.0.0.0/0", "::1"));
        assert!(admits("::/0", "::1") && !admits("::/0", "203.0.113.9") && !admits("::/0", "::ffff:203.0.113.9"));
    }

    #[test]
    fn host_with_a_slash_must_be_a_cidr_range() {
        for text in
            ["10.0.0.0/33", "10.0.0.0/-1", "10.0.0.0/", "/8", "10.0.0.256/8", "010.0.0.0/8", "::/129", "a/8", "*/8"]
        {
            assert_eq!(AclHost::parse(text), Err(MalformedRange(text.to_owned())));
        }
    }
}
