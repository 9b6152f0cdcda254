//! The names that belong to a cluster's own nodes and services.
//!
//! A principal does not show how it has authenticated. Without this rule, a SCRAM user who is named like the subject
//! of a node's certificate would have that node's permissions.

/// The organization (`O=`) in the certificates of a cluster's own nodes and services.
pub const SYSTEM_ORGANIZATION: &str = "vltava-system";

/// Whether a user name or a certificate's subject has the part `O=vltava-system`. Case and blanks do not matter.
pub fn is_reserved_name(name: &str) -> bool {
    let mut attributes = name.split([',', '+']).filter_map(|part| part.split_once('='));
    attributes.any(|(kind, value)| {
        kind.trim().eq_ignore_ascii_case("O") && value.trim().eq_ignore_ascii_case(SYSTEM_ORGANIZATION)
    })
}

/// The reason why no password or token may have a reserved name, with the remedy.
pub const RESERVED_NAME_REASON: &str =
    "names with O=vltava-system are reserved for the certificates of the cluster's own services; choose another name";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_organization_is_reserved() {
        for name in ["CN=node,O=vltava-system", "O=vltava-system", "O=vltava-system,CN=a", "CN=a+o = Vltava-System"] {
            assert!(is_reserved_name(name), "{name}");
        }
        for name in ["", "vltava-system", "CN=vltava-system", "CN=a,OU=vltava-system", "CN=a,O=vltava-systems"] {
            assert!(!is_reserved_name(name), "{name}");
        }
    }
}
