//! What a listener with GSSAPI needs before it moves.

use crate::cluster::findings::Finding;

pub(super) const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// An error if Vltava cannot apply the name rules. Otherwise a warning, because only the node can check the rest.
pub(super) fn finding(listener: &str, rules: &[&str]) -> Finding {
    match kerberos::NameRules::parse(rules) {
        Ok(_) => Finding::warning("kerberos", format!("listener {listener} uses Kerberos (GSSAPI)"))
            .cause("Vltava needs the MIT Kerberos library, libgssapi-krb5-2 or krb5-libs; its image has it")
            .remedy("run `vltava serve server.properties --check` on each node, with the node's KAFKA_OPTS"),
        Err(error) => Finding::error("kerberos", format!("Vltava cannot apply {RULES_KEY} of listener {listener}"))
            .cause(error)
            .remedy("rewrite the rule"),
    }
}
