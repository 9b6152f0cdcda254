//! Records the certificates of the TLS users, and signs the revocation list (CRL) that the brokers enforce. It does no
//! I/O.
//!
//! Kubernetes deletes a user's Secret with its resource, so the serial numbers need a Secret of their own. Its key
//! `issued` has a line for each certificate that has not expired, and `crl.pem` has the list.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use issuer::{RevocationList, Serial};
use serde_json::Value;

use crate::certificates::{ClientsCa, signer};
use crate::secret::value_of;

const ISSUED: &str = "issued";
const LIST: &str = "crl.pem";
/// A list ends with its CA's certificate, so it is signed again when that is renewed.
const LIST_END: &str = "next-update";
/// Stands for the id of a signing key if the user's Secret lacked the certificate of that CA.
const UNKNOWN_KEY: &str = "-";

/// A user's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    serial: Serial,
    /// In seconds since 1970.
    expires: i64,
    /// The id of the CA's key that has signed it.
    key: String,
}

impl Certificate {
    /// The certificate in a user's Secret.
    pub(crate) fn in_secret(secret: &Value) -> Option<Certificate> {
        let chain = tls::store::roots_of_pem(&value_of(secret, "user.crt")?).ok()?;
        let own = chain.first()?;
        let expires = tls::valid_until(own)?;
        let key = value_of(secret, "ca.crt").and_then(|ca| signer(own, expires, &ca));
        Some(Certificate { serial: Serial::of(own)?, expires, key: key.unwrap_or_else(|| UNKNOWN_KEY.to_owned()) })
    }
}

struct Entry {
    user: String,
    expires: i64,
    is_revoked: bool,
    key: String,
}

impl Entry {
    /// Brokers accept a revocation only from the key that has signed the certificate.
    fn is_revocable_by(&self, ca: &ClientsCa) -> bool {
        self.key == UNKNOWN_KEY || ca.has_key(&self.key)
    }
}

/// The content of the Secret.
pub(crate) struct Revocations {
    /// As it was last read or written.
    pub(crate) stored: Value,
    entries: BTreeMap<Serial, Entry>,
    /// Whether `entries` differs from `stored`.
    pub(crate) has_changed: bool,
    /// In seconds since 1970.
    now: i64,
}

impl Revocations {
    /// Parses the Secret, and forgets the certificates that have expired.
    pub(crate) fn new(stored: Value, now: i64) -> Result<Revocations, String> {
        let text = String::from_utf8_lossy(&value_of(&stored, ISSUED).unwrap_or_default()).into_owned();
        let mut entries = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()) {
            let (serial, entry) = parse(line).ok_or_else(|| format!("line {number} of `{ISSUED}` is malformed"))?;
            if entry.expires >= now {
                entries.insert(serial, entry);
            }
        }
        Ok(Revocations { stored, entries, has_changed: false, now })
    }

    pub(crate) fn record(&mut self, user: &str, certificate: &Certificate) {
        let Certificate { serial, expires, key } = certificate;
        if *expires >= self.now && !self.entries.contains_key(serial) {
            let entry = Entry { user: user.to_owned(), expires: *expires, is_revoked: false, key: key.clone() };
            self.entries.insert(serial.clone(), entry);
            self.has_changed = true;
        }
    }

    pub(crate) fn is_revoked(&self, certificate: &Certificate) -> bool {
        self.entries.get(&certificate.serial).is_some_and(|entry| entry.is_revoked)
    }

    /// Revokes all recorded certificates of the selected users.
    pub(crate) fn revoke(&mut self, is_selected: impl Fn(&str) -> bool) {
        for entry in self.entries.values_mut().filter(|entry| !entry.is_revoked && is_selected(&entry.user)) {
            entry.is_revoked = true;
            self.has_changed = true;
        }
    }

    /// A warning if brokers still accept a revoked certificate of a selected user, because an earlier key has signed it.
    pub(crate) fn warning(&self, ca: &ClientsCa, is_selected: impl Fn(&str) -> bool) -> Option<String> {
        let (_, entry) = self.entries.iter().find(|(serial, entry)| {
            entry.is_revoked
                && is_selected(&entry.user)
                && !entry.is_revocable_by(ca)
                && ca.trusts_key(&entry.key)
                && !self.lists().unwrap_or_default().iter().any(|list| list.contains(serial))
        })?;
        Some(format!(
            "cannot revoke a certificate of {}, which works until {}, because an earlier key of the clients CA has \
             signed it; remove the certificate of that key from ca.crt",
            entry.user,
            tls::day(entry.expires)
        ))
    }

    fn lists(&self) -> Result<Vec<RevocationList>, String> {
        let text = String::from_utf8_lossy(&value_of(&self.stored, LIST).unwrap_or_default()).into_owned();
        RevocationList::parse_all(&text).map_err(|error| format!("{LIST}: {error}"))
    }

    /// The Secret with the current entries and their list. Without a CA, the list stays as it is, unless it lacks a
    /// revoked certificate.
    pub(crate) fn to_secret(&self, ca: Result<&ClientsCa, &String>) -> Result<Value, String> {
        let mut secret = self.stored.clone();
        let line = |(serial, entry): (&Serial, &Entry)| {
            let state = if entry.is_revoked { "revoked" } else { "valid" };
            format!("{serial} {} {state} {} {}\n", entry.expires, entry.user, entry.key)
        };
        secret["data"][ISSUED] = STANDARD.encode(self.entries.iter().map(line).collect::<String>()).into();

        let revoked = || self.entries.iter().filter(|(_, entry)| entry.is_revoked);
        let revocable = revoked().filter(|(_, entry)| ca.ok().is_none_or(|ca| entry.is_revocable_by(ca)));
        let revocable: Vec<Serial> = revocable.map(|(serial, _)| serial.clone()).collect();
        let mut lists = self.lists()?;
        let is_complete = revocable.iter().all(|serial| lists.iter().any(|list| list.contains(serial)));
        let ca = match ca {
            Ok(ca) => ca,
            Err(_) if is_complete => return Ok(secret),
            Err(reason) => return Err(format!("cannot revoke a certificate: {reason}")),
        };
        let end = Value::from(STANDARD.encode(ca.expires.to_string()));
        if is_complete && secret["data"][LIST_END] == end {
            return Ok(secret);
        }

        // Only an earlier key of the CA can revoke what it has signed, so its list stays while that matters.
        let new = ca.revocation_list(&revocable, self.now)?;
        lists.retain(|list| !list.has_issuer_of(&new) && revoked().any(|(serial, _)| list.contains(serial)));
        lists.push(new);
        let text: String = lists.iter().map(|list| format!("{}\n", list.pem())).collect();
        secret["data"][LIST] = STANDARD.encode(text).into();
        secret["data"][LIST_END] = end;
        Ok(secret)
    }
}

/// Parses `SERIAL EXPIRES STATE USER KEY`.
fn parse(line: &str) -> Option<(Serial, Entry)> {
    let [serial, expires, state @ ("valid" | "revoked"), user, key] = line.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let entry = Entry {
        user: user.to_owned(),
        expires: expires.parse().ok()?,
        is_revoked: state == "revoked",
        key: key.to_owned(),
    };
    Some((Serial::from_hex(serial)?, entry))
}

#[cfg(test)]
mod tests {
    use issuer::{Authority, SECONDS_PER_DAY};
    use serde_json::json;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn ca(days: i64) -> ClientsCa {
        let (_, own) = Authority::generate("ca", NOW..NOW + days * SECONDS_PER_DAY).unwrap();
        ClientsCa::new(own.certificate_pem.into_bytes(), own.key_pem.as_bytes()).unwrap()
    }

    fn issue(ca: &ClientsCa, user: &str) -> Certificate {
        let pem = ca.issue(user, NOW, 10, "password").unwrap().certificate_pem;
        let data = json!({ "user.crt": STANDARD.encode(pem), "ca.crt": STANDARD.encode(&ca.pem) });
        Certificate::in_secret(&json!({ "data": data })).unwrap()
    }

    /// How many lists of the Secret have the certificate.
    fn listed(secret: &Value, certificate: &Certificate) -> usize {
        let lists = RevocationList::parse_all(&String::from_utf8(value_of(secret, LIST).unwrap()).unwrap()).unwrap();
        lists.iter().filter(|list| list.contains(&certificate.serial)).count()
    }

    #[test]
    fn all_certificates_of_a_user_are_listed_until_they_expire() {
        let (first, second, missing) = (ca(100), ca(200), "there is no CA".to_owned());
        let [old, renewed, other] = ["ann", "ann", "bob"].map(|user| issue(&first, user));
        let mut revocations = Revocations::new(json!({}), NOW).unwrap();
        for (user, certificate) in [("ann", &old), ("ann", &renewed), ("bob", &other)] {
            revocations.record(user, certificate);
        }

        let mut revocations = Revocations::new(revocations.to_secret(Err(&missing)).unwrap(), NOW).unwrap();
        revocations.revoke(|user| user == "ann");
        assert!(revocations.to_secret(Err(&missing)).unwrap_err().contains(&missing));
        let secret = revocations.to_secret(Ok(&first)).unwrap();
        assert_eq!([&old, &renewed, &other].map(|certificate| listed(&secret, certificate)), [1, 1, 0]);

        let revocations = Revocations::new(secret.clone(), NOW + 1).unwrap();
        assert!(revocations.is_revoked(&old) && !revocations.is_revoked(&other));
        assert_eq!(revocations.to_secret(Ok(&first)).unwrap(), secret, "an unchanged list is not signed again");
        assert_eq!(listed(&revocations.to_secret(Ok(&second)).unwrap(), &old), 1, "the old key's list stays");

        let later = Revocations::new(secret, NOW + 11 * SECONDS_PER_DAY).unwrap().to_secret(Ok(&second)).unwrap();
        assert_eq!((listed(&later, &old), value_of(&later, ISSUED)), (0, None));
    }

    #[test]
    fn certificate_of_an_earlier_key_is_reported_while_that_key_is_trusted() {
        let (first, mut second) = (ca(100), ca(200));
        let only_second = second.pem.clone();
        second.pem = [&first.pem[..], &only_second].concat();
        let certificates =
            [("ann", &first), ("bob", &first), ("eve", &second)].map(|(user, ca)| (user, issue(ca, user)));
        let mut revocations = Revocations::new(json!({}), NOW).unwrap();
        for (user, certificate) in &certificates {
            revocations.record(user, certificate);
        }
        revocations.revoke(|user| user == "bob");
        let mut revocations = Revocations::new(revocations.to_secret(Ok(&first)).unwrap(), NOW).unwrap();

        revocations.revoke(|_| true);
        let secret = revocations.to_secret(Ok(&second)).unwrap();
        assert_eq!(certificates.each_ref().map(|(_, certificate)| listed(&secret, certificate)), [0, 1, 1]);
        let revocations = Revocations::new(secret, NOW).unwrap();
        assert!(revocations.warning(&second, |_| true).unwrap().contains("of ann"));
        assert_eq!(revocations.warning(&second, |user| user != "ann"), None);

        second.pem = only_second;
        assert_eq!(revocations.warning(&second, |_| true), None);
    }
}
