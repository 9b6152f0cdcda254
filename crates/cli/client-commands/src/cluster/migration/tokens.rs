//! What a migration between Apache Kafka and Vltava must know about OAuth: the options of Strimzi's token validator,
//! and ACLs for the groups in a token. During a migration, a cluster has brokers of both kinds.

use security::strimzi;
use terminal::exit::Failure;
use types::{ErrorCode, NodeId};
use vltava_client::{Acl, AclFilter, Admin, ConfigEntry};

use crate::cluster::findings::{Finding, Severity, named};

/// Vltava's broker config that names the token's claim with a principal's groups.
const GROUPS_CLAIM: &str = "vltava.acl.groups.claim";

/// Checks the brokers' OAuth settings. A broker whose settings could not be read has no entries.
pub(super) async fn findings(admin: &Admin, brokers: &[(NodeId, &[ConfigEntry])]) -> Result<Vec<Finding>, Failure> {
    let brokers_with = |test: &dyn Fn(&str, &str) -> bool| -> Vec<NodeId> {
        let matches = |entry: &ConfigEntry| test(&entry.name, entry.value.as_deref().unwrap_or_default().trim());
        brokers.iter().filter(|(_, entries)| entries.iter().any(matches)).map(|(id, _)| *id).collect()
    };
    // Apache Kafka shows no value for a key that it does not know, so these are the brokers that run Vltava.
    let vltava = brokers_with(&|key, value| key == "vltava.durability" && !value.is_empty());
    // These brokers name Strimzi's validator class as a SASL callback handler.
    let mut strimzi = brokers_with(&|_, value| value == strimzi::VALIDATOR);
    // A broker that runs Vltava has already accepted the validator's options.
    strimzi.retain(|id| !vltava.contains(id));
    let mut findings = Vec::from_iter(strimzi_options(strimzi));

    // These brokers apply ACLs for `Group:` principals, which only Vltava does. If there is none, such ACLs have no
    // effect today, so a broker that runs Apache Kafka changes nothing.
    let applying = brokers_with(&|key, value| key == GROUPS_CLAIM && !value.is_empty());
    if !applying.is_empty() {
        let acls = match admin.describe_acls(&AclFilter::default()).await {
            // A cluster without an authorizer has no ACLs.
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Vec::new(),
            acls => acls?,
        };
        let ignoring = brokers.iter().filter(|(id, entries)| !entries.is_empty() && !applying.contains(id));
        findings.extend(group_acls(&acls, ignoring.map(|(id, _)| *id).collect()));
    }
    Ok(findings)
}

fn strimzi_options(nodes: Vec<NodeId>) -> Option<Finding> {
    let finding = Finding::warning("strimzi-options", "the options of Strimzi's OAuth validator cannot be checked")
        .cause("Apache Kafka hides them, and Vltava does not start with introspection or an unknown option")
        .remedy("run `vltava serve server.properties --check` on each broker, with its OAUTH_* variables");
    (!nodes.is_empty()).then(|| finding.nodes(nodes))
}

/// The finding about ACLs for `Group:` principals, if there are any. `ignoring` are the brokers that already ignore
/// them.
fn group_acls(acls: &[Acl], ignoring: Vec<NodeId>) -> Option<Finding> {
    let count = acls.iter().filter(|acl| acl.principal().is_some_and(|principal| principal.is_group())).count();
    let denials = acls.iter().filter(|acl| acl.denied_group().is_some()).count();
    // A denial that some broker already ignores lets through what it should block, so it is an error.
    let severity = if denials > 0 && !ignoring.is_empty() { Severity::Error } else { Severity::Warning };
    let who = if ignoring.is_empty() { "Apache Kafka".to_owned() } else { named("broker", &ignoring) };
    let finding = Finding::new(severity, "group-acls", format!("ACLs name groups: {count}, of which {denials} deny"))
        .cause(format!("{who} would ignore them, so members would lose what they allow and keep what they deny"))
        .remedy("before a broker runs Apache Kafka, replace them with ACLs for the groups' users");
    (count > 0).then(|| finding.nodes(ignoring))
}
