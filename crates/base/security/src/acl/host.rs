//! `AclHost`: from where an entry's principal comes.
//!
//! Addresses count by what they mean, not by how they are written: an IPv4 address in IPv6 clothes (`::ffff:10.0.0.7`, as a listener on
//! `[::]` sees it) is the IPv4 address, and so it is with ranges. No other range of IPv6 holds an IPv4 address, not even `::/0`.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

use super::WILDCARD;

/// The bits of an IPv6 address before the IPv4 address that it is a disguise of.
const DISGUISE_BITS: u8 = 96;

/// From where an entry's principal comes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclHost {
    /// From anywhere.
    Any,
    /// From this address.
    Address(IpAddr),
    /// From an address of this range (CIDR, KIP-1276).
    Range(IpNet),
    /// From something that is no address: nobody, since connections come from addresses.
    Nowhere,
}

/// A host with a slash that is no range of addresses.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid CIDR notation '{0}': expected an address and a prefix length, such as 10.0.0.0/8 or 2001:db8::/32")]
pub struct MalformedRange(String);

impl AclHost {
    /// Reads the host of an entry. As in Kafka, any text without a slash is one.
    pub fn parse(text: &str) -> Result<AclHost, MalformedRange> {
        if text == WILDCARD {
            return Ok(AclHost::Any);
        }
        if text.contains('/') {
            return range(text).map(AclHost::Range).ok_or_else(|| MalformedRange(text.to_owned()));
        }
        Ok(text.parse::<IpAddr>().map_or(AclHost::Nowhere, |address| AclHost::Address(address.to_canonical())))
    }

    /// Does a connection from this address count?
    pub fn admits(&self, address: IpAddr) -> bool {
        match self {
            AclHost::Any => true,
            AclHost::Address(own) => *own == address.to_canonical(),
            AclHost::Range(range) => range.contains(&address.to_canonical()),
            AclHost::Nowhere => false,
        }
    }
}

fn range(text: &str) -> Option<IpNet> {
    // The address is read as single ones are: `010.0.0.0` is none, since programs disagree on what it means.
    let (address, bits) = text.split_once('/')?;
    let range = IpNet::new(address.parse().ok()?, bits.parse().ok()?).ok()?;
    match (range.addr(), range.addr().to_canonical(), range.prefix_len().checked_sub(DISGUISE_BITS)) {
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
    fn hosts_are_addresses_by_meaning() {
        assert!(admits("0:0:0:0:0:0:0:1", "::1") && admits("127.0.0.1", "::ffff:127.0.0.1") && admits("*", "::1"));
        assert!(!admits("localhost", "::1") && !admits("127.0.0.1", "::1"));
    }

    #[test]
    fn a_range_holds_its_first_and_its_last_address_and_no_neighbour() {
        for range in ["10.1.2.128/25", "10.1.2.200/25", "::ffff:10.1.2.128/121"] {
            assert!(admits(range, "10.1.2.128") && admits(range, "10.1.2.255") && admits(range, "::ffff:10.1.2.130"));
            assert!(!admits(range, "10.1.2.127") && !admits(range, "10.1.3.0"));
        }
        assert!(admits("2001:db8::/32", "2001:db8:ffff::1") && !admits("2001:db8::/32", "2001:db9::"));
        assert!(admits("10.0.0.7/32", "10.0.0.7") && !admits("10.0.0.7/32", "10.0.0.6"));
    }

    #[test]
    fn the_widest_range_holds_one_family() {
        assert!(admits("0.0.0.0/0", "203.0.113.9") && !admits("0.0.0.0/0", "::1"));
        assert!(admits("::/0", "::1") && !admits("::/0", "203.0.113.9") && !admits("::/0", "::ffff:203.0.113.9"));
    }

    #[test]
    fn what_has_a_slash_must_be_a_range() {
        for text in
            ["10.0.0.0/33", "10.0.0.0/-1", "10.0.0.0/", "/8", "10.0.0.256/8", "010.0.0.0/8", "::/129", "a/8", "*/8"]
        {
            assert_eq!(AclHost::parse(text), Err(MalformedRange(text.to_owned())));
        }
    }
}
