//! Reads and writes the Secrets of a batch of users.

use manifests::{Authentication, User};
use reqwest::Method;
use serde_json::Value;
use tracing::info;

use crate::certificates::ClientsCa;
use crate::kubernetes::{Api, is_object_name, text};
use crate::secret::{UserSecret, password_in, value_of};
use crate::status::{Failure, Outcome};

pub(crate) struct Secrets<'a> {
    api: &'a Api,
    ca_name: &'a str,
    /// Read for the first TLS user of the batch.
    ca: Option<Result<ClientsCa, String>>,
}

impl<'a> Secrets<'a> {
    pub(crate) fn new(api: &'a Api, ca_name: &'a str) -> Secrets<'a> {
        Secrets { api, ca_name, ca: None }
    }

    /// Brings a user's Secret up to date, and gives `user` its password. The Secret is written before Kafka, so that no
    /// password is set that nobody knows.
    pub(crate) async fn ensure(
        &mut self,
        user: &mut User,
        resource: &Value,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        if !matches!(user.authentication, Some(Authentication::Scram | Authentication::Tls)) {
            outcome.set("secret", Value::Null);
            return Ok(());
        }

        let name = text(&resource["metadata"]["name"]);
        let existing = self.find(name).await?;
        let mut secret = UserSecret::new(name, existing.clone());
        if matches!(user.authentication, Some(Authentication::Scram)) {
            let requested = self.requested_password(user).await?;
            user.password = Some(secret.ensure_password(requested)?.into());
        } else {
            let ca = self.clients_ca().await?;
            outcome.warnings.extend(secret.ensure_certificate(user, ca.as_ref(), crate::now().as_second())?);
        }
        secret.ensure_metadata(user, resource);

        // Both requests fail if the Secret has changed since it was read.
        if existing.is_none() {
            self.api.write(Method::POST, &self.api.url("api/v1", "secrets"), &secret.secret).await?;
            info!("created the Secret {name}");
        } else if existing.as_ref() != Some(&secret.secret) {
            self.api.write(Method::PUT, &self.url(name), &secret.secret).await?;
            info!("updated the Secret {name}");
        }
        outcome.set("secret", name);
        Ok(())
    }

    async fn requested_password(&self, user: &User) -> Result<Option<String>, Failure> {
        let Some(source) = &user.password_from else { return Ok(None) };
        let secret = self.find(&source.name).await?.unwrap_or_default();
        let missing = || {
            let message =
                format!("password.valueFrom needs a Secret {} with a value for the key {}", source.name, source.key);
            Failure::new("InvalidSecret", message)
        };
        password_in(&secret, &source.key)?.ok_or_else(missing).map(Some)
    }

    async fn clients_ca(&mut self) -> Result<&Result<ClientsCa, String>, Failure> {
        let ca = match self.ca.take() {
            Some(ca) => ca,
            None => self.read_clients_ca().await?,
        };
        Ok(self.ca.insert(ca))
    }

    async fn read_clients_ca(&self) -> Result<Result<ClientsCa, String>, Failure> {
        let name = self.ca_name;
        let key = self.find(name).await?.and_then(|secret| value_of(&secret, "ca.key"));
        let certificate = self.find(&format!("{name}-cert")).await?.and_then(|secret| value_of(&secret, "ca.crt"));
        Ok(match certificate.zip(key) {
            Some((certificate, key)) => {
                ClientsCa::new(certificate, &key).map_err(|error| format!("the clients CA {name} is invalid: {error}"))
            }
            None => Err(format!(
                "there is no clients CA; create the Secrets {name} with ca.key and {name}-cert with ca.crt"
            )),
        })
    }

    async fn find(&self, name: &str) -> Result<Option<Value>, Failure> {
        if !is_object_name(name) {
            return Err(Failure::new("InvalidResource", format!("{name:?} is not a valid name of a Secret")));
        }
        Ok(self.api.find(&self.url(name)).await?)
    }

    fn url(&self, name: &str) -> String {
        self.api.url("api/v1", &format!("secrets/{name}"))
    }
}
