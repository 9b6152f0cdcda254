//! Checks that a node's properties keep authorization working. The node itself would start without these settings.

use security::Principal;
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs};

const AUTHORIZER: &str = "authorizer.class.name";
const SUPER_USERS: &str = "super.users";
/// The subject of the certificate with which `vltava setup deploy` authenticates.
const ADMIN_SUBJECT: &str = "CN=admin,O=vltava-system";

/// Fails if every user could do everything, or if the nodes or `deploy` would lose their permissions. Both authenticate
/// with certificates, whose subjects must be super users. `certificate` is the content of `node.pem`. Without it, the
/// nodes' principal is not checked.
pub(in crate::setup) fn require_authorization(properties: &Pairs, certificate: Option<&[u8]>) -> Result<(), Failure> {
    let value = |key: &str| pairs::value(properties, key).unwrap_or_default().trim();
    if value(AUTHORIZER).is_empty() {
        return Err(Failure::new(format!(
            "server.properties has no authorizer, so this node would ignore all ACLs; set \
             {AUTHORIZER}=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        )));
    }

    // With mapping rules or a `${provider:key}` variable, the file does not show the principals, so they are not
    // checked. If a mistake there locks `deploy` out, `deploy --restart-now` can apply a corrected file, because it
    // restarts the node without querying the cluster.
    let has_mapping =
        properties.iter().any(|(key, rules)| key.ends_with("ssl.principal.mapping.rules") && rules != "DEFAULT");
    if has_mapping || config::has_variable(value(SUPER_USERS)) {
        return Ok(());
    }
    let listed: Vec<Principal> =
        value(SUPER_USERS).split(';').filter_map(|name| Principal::parse(name.trim()).ok()).collect();
    // The node reports an unusable certificate itself.
    // One file has both the key and the chain, and there is no password.
    let identity = certificate.and_then(|pem| tls::store::identity_of_pem(pem, pem, None).ok());
    let node_subject = identity.and_then(|identity| tls::subject(identity.chain.first()?));
    for (subject, owner) in [(Some(ADMIN_SUBJECT), "`vltava setup deploy`"), (node_subject.as_deref(), "the nodes")] {
        if let Some(subject) = subject.filter(|subject| !listed.contains(&Principal::user(subject))) {
            return Err(Failure::new(format!(
                "{SUPER_USERS} in server.properties lacks User:{subject}, so {owner} would be denied; add it, after a \
                 semicolon"
            )));
        }
    }
    Ok(())
}
