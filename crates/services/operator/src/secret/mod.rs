//! A user's Secret in Strimzi's format, and the rule for keeping or replacing its credentials. It does no I/O.
//!
//! A Secret without the label `strimzi.io/kind: KafkaUser` belongs to something else. The operator uses its credentials,
//! but never writes it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use manifests::User;
use serde_json::{Map, Value, json};

use crate::certificates::{self, ClientsCa, SECONDS_PER_DAY};
use crate::kubernetes::text;
use crate::status::Failure;

const KIND_LABEL: &str = "strimzi.io/kind";
/// Strimzi's access operator watches only the Secrets with this label and value.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "strimzi-user-operator");
const FORCE_RENEW: &str = "strimzi.io/force-renew";
/// Lists the labels and annotations that came from the resource, so that they can be removed with it.
const COPIED_KEYS: &str = "vltava.io/copied-keys";
const SCRAM_KEYS: [&str; 2] = ["password", "sasl.jaas.config"];
const TLS_KEYS: [&str; 5] = ["ca.crt", "user.crt", "user.key", "user.p12", "user.password"];
/// Strimzi's defaults.
const VALIDITY_DAYS: u32 = 365;
const RENEWAL_DAYS: u32 = 30;
const PASSWORD_LENGTH: usize = 32;

/// The decoded value of a Secret's key, unless it is missing or empty.
pub(crate) fn value_of(secret: &Value, key: &str) -> Option<Vec<u8>> {
    STANDARD.decode(secret["data"][key].as_str()?).ok().filter(|bytes| !bytes.is_empty())
}

/// The text under a Secret's key, or `None` if it is missing or empty.
pub(crate) fn password_in(secret: &Value, key: &str) -> Result<Option<String>, Failure> {
    let not_text =
        |_| invalid(format!("the key {key} of the Secret {} is not UTF-8", text(&secret["metadata"]["name"])));
    value_of(secret, key).map(String::from_utf8).transpose().map_err(not_text)
}

fn invalid(message: impl ToString) -> Failure {
    Failure::new("InvalidSecret", message)
}

/// The Secret of one user, while it is being brought up to date.
pub(crate) struct UserSecret<'a> {
    /// The user's name.
    name: &'a str,
    pub(crate) secret: Value,
    /// Whether the Secret belongs to something else, and so is never written.
    pub(crate) is_foreign: bool,
}

impl<'a> UserSecret<'a> {
    pub(crate) fn new(name: &'a str, secret_name: &str, existing: Option<Value>) -> UserSecret<'a> {
        let is_foreign =
            existing.as_ref().is_some_and(|existing| existing["metadata"]["labels"][KIND_LABEL] != "KafkaUser");
        let new =
            || json!({ "apiVersion": "v1", "kind": "Secret", "type": "Opaque", "metadata": { "name": secret_name } });
        UserSecret { name, secret: existing.unwrap_or_else(new), is_foreign }
    }

    /// Returns the password: the one that the resource refers to, or else the Secret's, or else a new one.
    pub(crate) fn ensure_password(&mut self, requested: Option<String>) -> Result<String, Failure> {
        let existing = password_in(&self.secret, "password")?;
        let password = requested.or_else(|| existing.clone()).unwrap_or_else(random_password);
        let is_kept = existing.as_ref() == Some(&password);
        if self.is_foreign {
            return if is_kept { Ok(password) } else { Err(self.foreign("the user's password")) };
        }

        // `sasl.jaas.config` repeats the password, and may be missing or out of date.
        if !is_kept || self.jaas_config_has(&password) != Some(true) {
            let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
            let login = format!("{module} required username=\"{}\" {};", self.name, password_option(&password));
            self.replace_credentials(&SCRAM_KEYS, &[password.as_bytes(), login.as_bytes()]);
        }
        Ok(password)
    }

    /// Whether the operator has last written another password. A person may have edited the key `password` since.
    pub(crate) fn had_other_password(&self, password: &str) -> bool {
        let in_own_key = || value_of(&self.secret, "password").map(|stored| stored == password.as_bytes());
        // The key `password` decides only if the Secret has no `sasl.jaas.config`.
        !self.is_foreign && self.jaas_config_has(password).or_else(in_own_key) == Some(false)
    }

    /// Whether the Secret's `sasl.jaas.config` has this password. `None` without that key.
    fn jaas_config_has(&self, password: &str) -> Option<bool> {
        let stored = value_of(&self.secret, "sasl.jaas.config")?;
        Some(String::from_utf8_lossy(&stored).contains(&password_option(password)))
    }

    /// Issues a certificate if the Secret has none, or its CA has changed, or it expires soon. Returns a warning if a
    /// valid certificate will stop working. `now` is in seconds since 1970.
    /// `ca` is the CA that signs client certificates, or the reason why it is unavailable.
    pub(crate) fn ensure_certificate(
        &mut self,
        user: &User,
        ca: Result<&ClientsCa, &String>,
        now: i64,
    ) -> Result<Option<String>, Failure> {
        let days = |days: Option<u32>, default| i64::from(days.unwrap_or(default));
        let validity_days = days(user.validity_days, VALIDITY_DAYS);
        let renewal_days = days(user.renewal_days, RENEWAL_DAYS);
        if renewal_days >= validity_days {
            let message = format!("renewalDays ({renewal_days}) must be less than validityDays ({validity_days})");
            return Err(Failure::new("InvalidResource", message));
        }

        // `expires` is `None` unless the Secret has a key, and a certificate of this user that is still valid.
        let certificate = value_of(&self.secret, "user.key").and(value_of(&self.secret, "user.crt"));
        let expires = certificate.and_then(|pem| certificates::expiry(&pem, self.name)).filter(|end| *end > now);
        let ends_soon = |end: i64| end - now <= renewal_days * SECONDS_PER_DAY;
        let is_forced = text(&self.secret["metadata"]["annotations"][FORCE_RENEW]).eq_ignore_ascii_case("true");
        let has_other_ca = ca.is_ok_and(|ca| value_of(&self.secret, "ca.crt").as_ref() != Some(&ca.pem));
        let is_due = expires.is_none_or(ends_soon) || (!self.is_foreign && (is_forced || has_other_ca));

        if is_due && let Err(failure) = self.issue(ca, now, validity_days) {
            // The failure is only a warning while the old certificate is valid.
            let end = expires.ok_or_else(|| failure.clone())?;
            return Ok(Some(format!(
                "cannot renew the certificate, which expires on {}: {}",
                tls::day(end),
                failure.message
            )));
        }
        let ending_ca = ca.ok().map(|ca| ca.expires).filter(|end| ends_soon(*end));
        Ok(ending_ca.map(|end| format!("the clients CA expires on {}; renew its certificate", tls::day(end))))
    }

    /// Removes the certificate, so that `ensure_certificate` issues another.
    pub(crate) fn discard_certificate(&mut self) {
        remove(&mut self.secret, "data", "user.crt");
    }

    /// Replaces the credentials with a new key and a certificate that is valid for `days`.
    fn issue(&mut self, ca: Result<&ClientsCa, &String>, now: i64, days: i64) -> Result<(), Failure> {
        if self.is_foreign {
            return Err(self.foreign("a current certificate of the user"));
        }
        let failed = |message: &String| Failure::new("CertificateError", message);
        let ca = ca.map_err(failed)?;
        // This password protects the PKCS #12 key store.
        let password = random_password();
        let issued = ca.issue(self.name, now, days, &password).map_err(|message| failed(&message))?;

        let certificate = issued.certificate_pem.as_bytes();
        // The order is that of `TLS_KEYS`.
        let values = [&ca.pem, certificate, issued.key_pem.as_bytes(), &issued.key_store, password.as_bytes()];
        self.replace_credentials(&TLS_KEYS, &values);
        // The request for a renewal is fulfilled. If it stayed, each task would issue another certificate.
        remove(&mut self.secret["metadata"], "annotations", FORCE_RENEW);
        Ok(())
    }

    /// Removes the credentials that were written for a resource which has none now. If its authentication came back,
    /// the old password would otherwise work again.
    pub(crate) fn remove_credentials(&mut self, resource: &Value) {
        let metadata = &self.secret["metadata"];
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        let is_owned = owners.any(|owner| owner["uid"] == resource["metadata"]["uid"]);
        // A Secret that neither its owner reference nor the status ties to this resource only has the same name.
        if !self.is_foreign && (is_owned || metadata["name"] == resource["status"]["secret"]) {
            self.replace_credentials(&[], &[]);
        }
    }

    /// The failure for a foreign Secret that lacks `wanted`.
    fn foreign(&self, wanted: &str) -> Failure {
        invalid(format!(
            "the Secret {} belongs to something else and lacks {wanted}; rename the user, or let the operator write \
             the Secret by labelling it {KIND_LABEL}=KafkaUser",
            text(&self.secret["metadata"]["name"])
        ))
    }

    /// Removes the credentials of both kinds, and stores these. Other keys of the Secret stay.
    fn replace_credentials(&mut self, keys: &[&str], values: &[&[u8]]) {
        assert!(!self.is_foreign && keys.len() == values.len());
        for key in SCRAM_KEYS.iter().chain(&TLS_KEYS) {
            remove(&mut self.secret, "data", key);
        }
        for (key, value) in keys.iter().zip(values) {
            self.secret["data"][key] = STANDARD.encode(value).into();
        }
    }

    /// Gives the Secret its labels, annotations and owner reference. `resource` is the user's `KafkaUser` object, and
    /// `user` its parsed form, which has the labels and annotations that the resource's template sets for the Secret.
    pub(crate) fn ensure_metadata(&mut self, user: &User, resource: &Value) {
        if self.is_foreign {
            return;
        }
        let before = self.secret.clone();
        let metadata = &mut self.secret["metadata"];
        let copied_earlier: Value =
            serde_json::from_str(text(&metadata["annotations"][COPIED_KEYS])).unwrap_or_default();

        // The keys that were copied last time are removed first, so that one which the resource has lost disappears.
        let mut copied = Map::new();
        let annotations = user.secret_annotations.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
        for (section, wanted) in [("labels", labels_of(user, resource)), ("annotations", annotations)] {
            for key in copied_earlier[section].as_array().into_iter().flatten().map(text) {
                remove(metadata, section, key);
            }
            copied.insert(section.to_owned(), wanted.keys().cloned().collect());
            for (key, value) in wanted {
                metadata[section][key] = value;
            }
        }
        metadata["labels"][KIND_LABEL] = "KafkaUser".into();

        // Kubernetes deletes the Secret with its owner, so the operator needs no permission to delete.
        let uid = &resource["metadata"]["uid"];
        let mut owners = metadata["ownerReferences"].as_array().cloned().unwrap_or_default();
        if !owners.iter().any(|owner| owner["uid"] == *uid) {
            // Another `KafkaUser` among the owners is an earlier resource of this user.
            owners.retain(|owner| owner["kind"] != "KafkaUser");
            owners.push(
                json!({ "apiVersion": resource["apiVersion"], "kind": "KafkaUser", "name": self.name, "uid": uid }),
            );
            metadata["ownerReferences"] = owners.into();
        }

        // `COPIED_KEYS` is not added if that would be the only change. Strimzi's user operator may still run, and would
        // remove the annotation again.
        if self.secret != before || !copied_earlier.is_null() {
            self.secret["metadata"]["annotations"][COPIED_KEYS] = Value::from(copied).to_string().into();
        }
    }
}

/// Like Strimzi, this leaves out the labels by which Helm, Argo CD and Flux find their own objects.
fn labels_of(user: &User, resource: &Value) -> Map<String, Value> {
    let mut labels = resource["metadata"]["labels"].as_object().cloned().unwrap_or_default();
    labels.retain(|key, _| !key.starts_with("app.kubernetes.io/") && !key.starts_with("kustomize.toolkit.fluxcd.io"));
    labels.insert(MANAGED_BY.0.to_owned(), MANAGED_BY.1.into());
    labels.extend(user.secret_labels.iter().map(|(key, value)| (key.clone(), json!(value))));
    labels
}

fn remove(parent: &mut Value, section: &str, key: &str) {
    if let Some(map) = parent.get_mut(section).and_then(Value::as_object_mut) {
        map.remove(key);
    }
}

/// A password as an option of `sasl.jaas.config`.
fn password_option(password: &str) -> String {
    let quoted = password.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('\r', "\\r");
    format!("password=\"{quoted}\"")
}

/// Letters and digits, which need no escape in any configuration format.
fn random_password() -> String {
    let bytes = std::iter::repeat_with(runtime::random_bytes::<64>).flatten();
    bytes.filter(u8::is_ascii_alphanumeric).take(PASSWORD_LENGTH).map(char::from).collect()
}

#[cfg(test)]
mod tests;
