//! Finds the principal of the admin client. Vltava reports it. For Apache Kafka it follows from the client's settings.

use std::path::Path;

use runtime::Disk;
use security::Principal;
use security::jaas::LoginModule;
use tls::StoreKind;
use tls::store::{MAX_STORE_BYTES, identity, roots_of_pem};
use vltava_client::{DescribeActivityRequest, ScramMechanism, Secret, SecurityProtocol};

use super::Cluster;
use crate::snapshot::Caller;

impl Cluster {
    /// The client's principal. If the client authenticates with that principal's SCRAM password, the result also has
    /// the mechanism and the password, so that a change which would lock the client out can be rejected.
    /// `None` if no broker reports the principal and the settings do not show it, as with OAuth or Kerberos.
    pub(super) async fn caller(&self) -> Option<Caller> {
        let login = self.login();
        let principal = match (self.reported_principal().await, self.client.security_protocol) {
            (Some(principal), _) => principal,
            (None, SecurityProtocol::Plaintext) => Principal::anonymous(),
            (None, SecurityProtocol::Ssl) => {
                self.subject().map_or_else(Principal::anonymous, |subject| Principal::user(&subject))
            }
            (None, _) => Principal::user(&login.as_ref()?.0),
        };

        // With a delegation token, the name is the token's id, and the secret is not the principal's password.
        let password = login.filter(|(name, _)| name == principal.name()).map(|(_, password)| password);
        Some(Caller { principal, scram: ScramMechanism::named(&self.client.sasl_mechanism).zip(password) })
    }

    /// The principal and its groups, as the first broker derives them. `None` with Apache Kafka, and after any failure.
    async fn reported_principal(&self) -> Option<Principal> {
        let mut request = DescribeActivityRequest::default();
        request.set_wants_principal(true);
        let include_fenced = false;
        let node = self.admin.describe_cluster(include_fenced).await.ok()?.nodes.first()?.node.id;
        let response = self.admin.describe_activity(&[node], &request).await.remove(&node)?.ok()?;

        let name = response.principal()?;
        let groups = response.principal_groups().unwrap_or("[]");
        Principal::parse(name).ok()?.with_encoded_groups(groups.as_bytes())
    }

    /// The last value of a key in the raw settings, which are needed because `ClientConfig` does not reveal its
    /// secrets.
    fn setting(&self, key: &str) -> Option<&str> {
        self.client_settings.iter().rfind(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The name and the password for PLAIN or SCRAM.
    fn login(&self) -> Option<(String, Secret)> {
        if !matches!(self.client.security_protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) {
            return None;
        }
        let Some(jaas) = self.setting("sasl.jaas.config") else {
            return self.client.sasl_username.clone().zip(self.setting("sasl.password").map(Secret::from));
        };
        let mut options = LoginModule::parse(jaas).ok()?.into_iter().next()?.options;
        Some((options.remove("username")?, options.remove("password")?.into()))
    }

    /// The subject of the client's certificate, which is the principal unless the brokers have mapping rules.
    fn subject(&self) -> Option<String> {
        let read = |location: &String| Disk::os().read_bounded(Path::new(location), MAX_STORE_BYTES).ok();
        // The chain is PEM text in the settings, a key store, or a PEM file. `roots_of_pem` parses any list of
        // certificates, and the first one is the client's own.
        let chain = if let Some(pem) = self.setting("ssl.keystore.certificate.chain") {
            roots_of_pem(pem.as_bytes())
        } else if let Some(location) = &self.client.ssl_keystore_location {
            let kind = StoreKind::parse(&self.client.ssl_keystore_type)?;
            let password = self.setting("ssl.keystore.password");
            identity(&read(location)?, kind, password, self.setting("ssl.key.password")).map(|identity| identity.chain)
        } else {
            roots_of_pem(&read(self.client.ssl_certificate_location.as_ref()?)?)
        };
        tls::subject(chain.ok()?.first()?)
    }
}
