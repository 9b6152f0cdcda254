//! Reads and writes the Secrets of a batch of users.
//!
//! A Secret is read before the plan, which needs the password. It is written only when the plan has accepted the
//! resource, and before Kafka changes, so that each password in Kafka is also in a Secret.
//!
//! The plan is the list of changes that `manifests` computes for the batch. It accepts a resource if no other owner has
//! the user and the operator may change it.

use manifests::{Authentication, Password, User};
use reqwest::Method;
use serde_json::{Value, json};
use tracing::{info, warn};

use crate::Settings;
use crate::certificates::ClientsCa;
use crate::kubernetes::{Api, is_object_name, text};
use crate::revocations::{Certificate, Revocations};
use crate::secret::{UserSecret, password_in, value_of};
use crate::status::{Failure, Outcome};

pub(crate) struct Secrets<'a> {
    api: &'a Api,
    settings: &'a Settings,
    /// Read for the first TLS user of the batch.
    ca: Option<Result<ClientsCa, String>>,
    /// Read for the first certificate of the batch, and again after a failed write.
    revocations: Option<Revocations>,
}

/// A user's Secret between reading and writing it.
pub(crate) struct Draft {
    name: String,
    existing: Option<Value>,
    /// Only for SCRAM.
    password: Option<String>,
}

impl<'a> Secrets<'a> {
    pub(crate) fn new(api: &'a Api, settings: &'a Settings) -> Secrets<'a> {
        Secrets { api, settings, ca: None, revocations: None }
    }

    /// Reads a user's Secret, and gives `user` its password. It changes nothing.
    pub(crate) async fn read(&self, user: &mut User, resource: &Value) -> Result<Draft, Failure> {
        let username = text(&resource["metadata"]["name"]);
        let name = format!("{}{username}", self.settings.secret_prefix);
        let has_secret = matches!(user.authentication, Some(Authentication::Scram | Authentication::Tls));
        // A user without credentials may have a Secret left to empty, but an invalid name is no error for it.
        let existing = if has_secret || is_object_name(&name) { self.find(&name).await? } else { None };
        if has_secret && existing.is_none() {
            self.check_no_former_secret(resource, &name).await?;
        }
        if user.authentication != Some(Authentication::Scram) {
            return Ok(Draft { name, existing, password: None });
        }

        let requested = self.requested_password(user).await?;
        // `stored` stays as it was read, because `ensure_password` changes only a second copy.
        let stored = UserSecret::new(username, &name, existing.clone());
        let is_generated = requested.is_none() && value_of(&stored.secret, "password").is_none();
        let password = UserSecret::new(username, &name, existing.clone()).ensure_password(requested)?;
        // The plan needs the password's origin to decide whether it may replace the one in Kafka: just generated and so
        // known to no application, different from the last one written, or from a Secret that belongs to something
        // else.
        let desired = if is_generated {
            Password::generated(password.clone(), &name)
        } else if stored.had_other_password(&password) {
            Password::replacing(password.clone())
        } else if stored.is_foreign {
            Password::provided(password.clone())
        } else {
            password.as_str().into()
        };

        // A resource that was restored from a backup has lost its status, but not its Secret.
        let has_own_secret = existing.is_some() && !stored.is_foreign;
        let was_applied = has_own_secret || !text(&resource["status"]["secret"]).is_empty();
        // The plan needs to know that the user has had a password if the cluster has lost its ownership records.
        user.password = Some(if was_applied { desired.of_applied_user() } else { desired });
        Ok(Draft { name, existing, password: Some(password) })
    }

    /// Brings the Kubernetes Secret of a user that the plan has accepted up to date. `resource` is its `KafkaUser`
    /// object, and `user` the parsed form of that. `outcome` collects the fields and the warnings for the resource's
    /// status.
    pub(crate) async fn write(
        &mut self,
        draft: Draft,
        user: &User,
        resource: &Value,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let Draft { name, existing, password } = draft;
        let username = text(&resource["metadata"]["name"]);
        let mut secret = UserSecret::new(username, &name, existing.clone());
        let before = own_certificate(&secret);
        match user.authentication {
            // `read` has chosen the password, so this only stores it.
            Some(Authentication::Scram) => _ = secret.ensure_password(password)?,
            Some(Authentication::Tls) => {
                // A Secret that was restored from a backup can have a revoked certificate.
                if let Some(before) = &before
                    && self.revocations().await?.is_revoked(before)
                {
                    secret.discard_certificate();
                }
                let ca = self.clients_ca().await?;
                // This issues a certificate if the Secret has none, its CA has changed, or it expires soon. It returns
                // a warning if a valid certificate will stop working.
                outcome.warnings.extend(secret.ensure_certificate(user, ca.as_ref(), crate::now().as_second())?);
            }
            // A `TlsExternal` user gets its certificate from elsewhere, and `None` has no authentication. The operator
            // writes no credentials for them, and removes those that it wrote earlier.
            Some(Authentication::TlsExternal) | None => {
                if let Some(existing) = &existing {
                    // This leaves a Secret alone unless its owner reference or the resource's status ties it to the
                    // resource.
                    secret.remove_credentials(resource);
                    self.retire(username, before.as_ref(), own_certificate(&secret).as_ref()).await?;
                    self.update(&name, existing, secret.secret).await?;
                }
                // A null removes the field from the status.
                outcome.set("secret", Value::Null);
                return Ok(());
            }
        }
        // This sets the labels, the annotations and the owner reference, unless the Secret belongs to something else.
        secret.ensure_metadata(user, resource);
        let after = own_certificate(&secret);
        self.retire(username, before.as_ref(), after.as_ref()).await?;

        // Both requests fail if the Secret has changed since it was read: an update carries the `resourceVersion` that
        // was read, and a creation conflicts with a Secret that has appeared.
        if let Some(existing) = &existing {
            self.update(&name, existing, secret.secret).await?;
        } else {
            self.api.write(Method::POST, &self.api.url("api/v1", "secrets"), &secret.secret).await?;
            info!("created the Secret {name}");
        }
        outcome.set("secret", name);

        // This follows the write, because a Secret that cannot be written gets another certificate at each attempt.
        if let Some(after) = &after {
            self.revocations().await?.record(username, after);
            self.save_changed_revocations().await?;
            outcome.warnings.extend(self.revocation_warning(|owner| owner == username));
        }
        Ok(())
    }

    /// Prepares the change of a Secret's certificate from `before` to `after`. A renewal leaves the earlier certificates
    /// valid, because applications still use them. They are revoked if the Secret was lost, or loses its certificate.
    async fn retire(
        &mut self,
        user: &str,
        before: Option<&Certificate>,
        after: Option<&Certificate>,
    ) -> Result<(), Failure> {
        if before == after {
            return Ok(());
        }
        let revocations = self.revocations().await?;
        if let Some(before) = before {
            revocations.record(user, before);
        }
        if before.is_none() || after.is_none() {
            revocations.revoke(|owner| owner == user);
        }
        self.save_changed_revocations().await
    }

    /// Revokes the certificates of the removed users, and signs the list again if the CA has been renewed.
    pub(crate) async fn revoke_removed(&mut self, is_removed: impl Fn(&str) -> bool) -> Result<(), Failure> {
        let revocations = self.revocations().await?;
        // No certificate has been recorded yet.
        if revocations.stored["data"].is_null() {
            return Ok(());
        }
        revocations.revoke(is_removed);
        self.save_revocations().await?;
        // A removed user has no status that could show this.
        if let Some(warning) = self.revocation_warning(|_| true) {
            warn!("{warning}");
        }
        Ok(())
    }

    /// `None` also if the revocations or the CA have not been read.
    fn revocation_warning(&self, is_selected: impl Fn(&str) -> bool) -> Option<String> {
        self.revocations.as_ref()?.warning(self.ca.as_ref()?.as_ref().ok()?, is_selected)
    }

    async fn revocations(&mut self) -> Result<&mut Revocations, Failure> {
        let revocations = match self.revocations.take() {
            Some(revocations) => revocations,
            None => {
                let (namespace, name) = &self.settings.revocations;
                let found = self.api.find(&self.api.url_in(namespace, "api/v1", &format!("secrets/{name}"))).await?;
                let new = || json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name } });
                let parsed = Revocations::new(found.unwrap_or_else(new), crate::now().as_second());
                parsed.map_err(|error| Failure::new("CertificateError", format!("the Secret {name}: {error}")))?
            }
        };
        Ok(self.revocations.insert(revocations))
    }

    async fn save_changed_revocations(&mut self) -> Result<(), Failure> {
        if self.revocations().await?.has_changed { self.save_revocations().await } else { Ok(()) }
    }

    async fn save_revocations(&mut self) -> Result<(), Failure> {
        let Some(mut revocations) = self.revocations.take() else { return Ok(()) };
        let (namespace, name) = &self.settings.revocations;
        let secret = revocations.to_secret(self.clients_ca().await?.as_ref());
        let secret = secret.map_err(|error| Failure::new("CertificateError", format!("the Secret {name}: {error}")))?;
        if secret != revocations.stored {
            // Both requests fail if another writer has been faster.
            let (method, path) = match secret["metadata"]["resourceVersion"].is_null() {
                true => (Method::POST, "secrets".to_owned()),
                false => (Method::PUT, format!("secrets/{name}")),
            };
            revocations.stored = self.api.write(method, &self.api.url_in(namespace, "api/v1", &path), &secret).await?;
        }
        revocations.has_changed = false;
        self.revocations = Some(revocations);
        Ok(())
    }

    /// Writes `secret` if it differs from `existing`.
    async fn update(&self, name: &str, existing: &Value, mut secret: Value) -> Result<(), Failure> {
        if secret == *existing {
            return Ok(());
        }
        let mut result = self.api.write(Method::PUT, &self.url(name), &secret).await;

        // Some clusters allow a change of the owners only with the permission to delete. The Secret then keeps its own.
        let owners = &existing["metadata"]["ownerReferences"];
        let is_forbidden = result.as_ref().is_err_and(|error| error.status == Some(403));
        if is_forbidden && secret["metadata"]["ownerReferences"] != *owners {
            secret["metadata"]["ownerReferences"] = owners.clone();
            result = self.api.write(Method::PUT, &self.url(name), &secret).await;
        }
        // The version stays the same if the write has changed nothing, as can happen after the second attempt.
        if result?["metadata"]["resourceVersion"] != existing["metadata"]["resourceVersion"] {
            info!("updated the Secret {name}");
        }
        Ok(())
    }

    /// Fails if the status names another Secret than `name`, and that Secret exists. The prefix is then probably wrong,
    /// and applications still use that Secret.
    async fn check_no_former_secret(&self, resource: &Value, name: &str) -> Result<(), Failure> {
        let former = text(&resource["status"]["secret"]);
        if former == name || !is_object_name(former) || self.find(former).await?.is_none() {
            return Ok(());
        }
        let message = format!(
            "the user's Secret is {former}, but the operator expects {name}; set --secret-prefix (the chart's \
             operator.secretPrefix) to match, or copy the Secret to {name}"
        );
        Err(Failure::new("InvalidSecret", message))
    }

    /// The password that `password.valueFrom` refers to, or `None` if the resource has no such reference.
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

    /// The CA that signs client certificates, read once for each batch. The outer error is a failed request. The inner
    /// one means that the CA is missing or invalid, which does not fail a user whose certificate is still valid.
    async fn clients_ca(&mut self) -> Result<&Result<ClientsCa, String>, Failure> {
        let ca = match self.ca.take() {
            Some(ca) => ca,
            None => self.read_clients_ca().await?,
        };
        Ok(self.ca.insert(ca))
    }

    async fn read_clients_ca(&self) -> Result<Result<ClientsCa, String>, Failure> {
        let name = &self.settings.clients_ca;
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

/// The certificate in a Secret, unless that belongs to something else.
fn own_certificate(secret: &UserSecret<'_>) -> Option<Certificate> {
    Certificate::in_secret(&secret.secret).filter(|_| !secret.is_foreign)
}
