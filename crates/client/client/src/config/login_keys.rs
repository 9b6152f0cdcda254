//! `LoginConfig`: the keys of Kerberos and of OAuth assertions.
//!
//! Programs may write a `ClientConfig` as a literal with all its fields, so adding a field would break them. These keys
//! are therefore stored in the opaque field `sasl_client_secret`. Setting that field through its setter or its property
//! preserves them.

use super::{ClientConfig, ConfigError, Secret, Table, settings};

settings! {
    /// The keys of Kerberos and of OAuth assertions. Set them with [`ClientConfig::login`], or with `from_properties`.
    #[derive(PartialEq)]
    #[non_exhaustive]
    pub struct LoginConfig {
        /// The first part of the brokers' Kerberos principals, such as `kafka`.
        "sasl.kerberos.service.name" kerberos_service_name: Option<String> = None;
        /// The keytab for GSSAPI, unless `sasl.jaas.config` is set. This is a librdkafka key.
        "sasl.kerberos.keytab" kerberos_keytab: Option<String> = None;
        /// The client's principal in that keytab. This is a librdkafka key.
        "sasl.kerberos.principal" kerberos_principal: Option<String> = None;
        /// Kafka's `JwtBearerJwtRetriever` posts the assertion as the grant. The default posts it in place of a secret.
        "sasl.oauthbearer.jwt.retriever.class" jwt_retriever_class: String = super::assertion::DEFAULT_RETRIEVER.to_owned();
        /// A file with a signed assertion. It is read for each request.
        "sasl.oauthbearer.assertion.file" assertion_file: Option<String> = None;
        /// A PEM file with the private key that signs assertions.
        "sasl.oauthbearer.assertion.private.key.file" assertion_key_file: Option<String> = None;
        /// The passphrase of that key.
        "sasl.oauthbearer.assertion.private.key.passphrase" assertion_key_passphrase: Option<Secret> = None;
        /// The algorithm that signs assertions: RS256 or ES256.
        "sasl.oauthbearer.assertion.algorithm" assertion_algorithm: String = "RS256".to_owned();
        /// A JSON file with further members for an assertion's `header` and `payload`.
        "sasl.oauthbearer.assertion.template.file" assertion_template_file: Option<String> = None;
        /// An assertion's issuer. If it is set, the default retriever uses assertions.
        "sasl.oauthbearer.assertion.claim.iss" assertion_issuer: Option<String> = None;
        /// An assertion's subject.
        "sasl.oauthbearer.assertion.claim.sub" assertion_subject: Option<String> = None;
        /// An assertion's audience.
        "sasl.oauthbearer.assertion.claim.aud" assertion_audience: Option<String> = None;
        /// The lifetime of an assertion, in seconds.
        "sasl.oauthbearer.assertion.claim.exp.seconds" assertion_lifetime_seconds: usize = 300;
        /// How many seconds before its creation an assertion becomes valid.
        "sasl.oauthbearer.assertion.claim.nbf.seconds" assertion_not_before_seconds: usize = 60;
        /// Whether each assertion has a unique `jti`.
        "sasl.oauthbearer.assertion.claim.jti.include" assertion_has_id: bool = false;
    }
}

impl LoginConfig {
    /// Sets one key of a client. Returns false if the key does not belong to `LoginConfig`.
    pub(super) fn set_in(client: &mut ClientConfig, key: &str, value: &str) -> Result<bool, ConfigError> {
        let mut login = client.login_config();
        let is_known = login.set(key, value)?;
        login.store_in(client);
        Ok(is_known)
    }

    /// Stores these keys in the client's `sasl_client_secret`, and keeps the secret's text.
    fn store_in(self, client: &mut ClientConfig) {
        // The defaults are not stored, so that the field stays `None` in a client that has neither a secret nor such
        // keys.
        let login = Some(self).filter(|login| *login != LoginConfig::default());
        client.sasl_client_secret = Secret::with_login(client.sasl_client_secret.take(), login);
    }
}

impl ClientConfig {
    /// Sets the keys of Kerberos and of OAuth assertions. They are stored in the field `sasl_client_secret`: its setter
    /// keeps them, but an assignment to the field removes them.
    ///
    /// ```
    /// use vltava_client::config::{ClientConfig, LoginConfig};
    ///
    /// let login = LoginConfig::default().kerberos_service_name("kafka".to_owned());
    /// assert_eq!(ClientConfig::new("a:9092").login(login.clone()).login_config(), login);
    /// ```
    #[must_use]
    pub fn login(mut self, login: LoginConfig) -> ClientConfig {
        login.store_in(&mut self);
        self
    }

    /// The keys of Kerberos and of OAuth assertions.
    pub fn login_config(&self) -> LoginConfig {
        self.sasl_client_secret.as_ref().and_then(Secret::login).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AdminConfig;

    const SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
    const ISSUER: &str = "sasl.oauthbearer.assertion.claim.iss";

    fn client(pairs: &[(&str, &str)]) -> ClientConfig {
        let (admin, warnings) =
            AdminConfig::from_properties([&[("bootstrap.servers", "a:1")], pairs].concat()).unwrap();
        assert_eq!(warnings, []);
        admin.client
    }

    fn issuer_and_secret(client: &ClientConfig) -> (Option<String>, Option<&str>) {
        (client.login_config().assertion_issuer, client.sasl_client_secret.as_ref().and_then(Secret::own_text))
    }

    #[test]
    fn login_keys_and_the_client_secret_do_not_replace_each_other() {
        let issuer = || Some("me".to_owned());
        for pairs in [[(SECRET, "s"), (ISSUER, "me")], [(ISSUER, "me"), (SECRET, "s")]] {
            let both = client(&pairs);
            assert_eq!(issuer_and_secret(&both), (issuer(), Some("s")));
            assert_eq!(issuer_and_secret(&both.clone().sasl_client_secret(Secret::from("t"))), (issuer(), Some("t")));
            assert_eq!(issuer_and_secret(&both.clone().sasl_client_secret(None)), (issuer(), None));
            assert_eq!(issuer_and_secret(&both.login(LoginConfig::default())), (None, Some("s")));
        }
        assert_eq!(issuer_and_secret(&client(&[(ISSUER, "me"), (SECRET, "")])), (issuer(), None));
        assert_eq!(client(&[(ISSUER, "me"), (ISSUER, "")]).sasl_client_secret, None);
    }
}
