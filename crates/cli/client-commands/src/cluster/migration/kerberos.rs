//! What `vltava cluster check-migration` reports for a GSSAPI listener of an Apache Kafka cluster.

use crate::cluster::findings::Finding;

pub(super) const RULES_KEY: &str = "sasl.kerberos.principal.to.local.rules";

/// The report's entry for a listener. `rules` are the items of `RULES_KEY`, which map Kerberos principals to user
/// names. It is an error if Vltava cannot apply them. Otherwise it is a warning, because the rest of the Kerberos
/// setup, such as the library, can be checked only on the node's machine.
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
