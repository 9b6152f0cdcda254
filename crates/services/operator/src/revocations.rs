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

use crate::certificates::ClientsCa;
use crate::secret::value_of;

const ISSUED: &str = "issued";
const LIST: &str = "crl.pem";
/// A list ends with its CA's certificate, so it is signed again when that is renewed.
const LIST_END: &str = "next-update";

/// A user's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Certificate {
    serial: Serial,
    /// In seconds since 1970.
    expires: i64,
}

impl Certificate {
    /// The certificate in a user's Secret.
    pub(crate) fn in_secret(secret: &Value) -> Option<Certificate> {
        let chain = tls::store::roots_of_pem(&value_of(secret, "user.crt")?).ok()?;
        let own = chain.first()?;
        Some(Certificate { serial: Serial::of(own)?, expires: tls::valid_until(own)? })
    }
}

struct Entry {
    user: String,
    expires: i64,
    is_revoked: bool,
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
        let Certificate { serial, expires } = certificate;
        if *expires >= self.now && !self.entries.contains_key(serial) {
            self.entries.insert(serial.clone(), Entry { user: user.to_owned(), expires: *expires, is_revoked: false });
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

    /// The Secret with the current entries and their list. Without a CA, the list stays as it is, unless it lacks a
    /// revoked certificate.
    pub(crate) fn to_secret(&self, ca: Result<&ClientsCa, &String>) -> Result<Value, String> {
        let mut secret = self.stored.clone();
        let line = |(serial, entry): (&Serial, &Entry)| {
            let state = if entry.is_revoked { "revoked" } else { "valid" };
            format!("{serial} {} {state} {}\n", entry.expires, entry.user)
        };
        secret["data"][ISSUED] = STANDARD.encode(self.entries.iter().map(line).collect::<String>()).into();

        let revoked = self.entries.iter().filter(|(_, entry)| entry.is_revoked);
        let revoked: Vec<Serial> = revoked.map(|(serial, _)| serial.clone()).collect();
        let text = String::from_utf8_lossy(&value_of(&self.stored, LIST).unwrap_or_default()).into_owned();
        let mut lists = RevocationList::parse_all(&text).map_err(|error| format!("{LIST}: {error}"))?;
        let is_complete = revoked.iter().all(|serial| lists.iter().any(|list| list.contains(serial)));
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
        let new = ca.revocation_list(&revoked, self.now)?;
        lists.retain(|list| !list.has_issuer_of(&new) && revoked.iter().any(|serial| list.contains(serial)));
        lists.push(new);
        let text: String = lists.iter().map(|list| format!("{}\n", list.pem())).collect();
        secret["data"][LIST] = STANDARD.encode(text).into();
        secret["data"][LIST_END] = end;
        Ok(secret)
    }
}

/// Parses `SERIAL EXPIRES STATE USER`.
fn parse(line: &str) -> Option<(Serial, Entry)> {
    let [serial, expires, state @ ("valid" | "revoked"), user] = line.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let entry = Entry { user: user.to_owned(), expires: expires.parse().ok()?, is_revoked: state == "revoked" };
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
        Certificate::in_secret(&json!({ "data": { "user.crt": STANDARD.encode(pem) } })).unwrap()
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
        assert_eq!(listed(&revocations.to_secret(Ok(&second)).unwrap(), &old), 2, "the old key's list stays");

        let later = Revocations::new(secret, NOW + 11 * SECONDS_PER_DAY).unwrap().to_secret(Ok(&second)).unwrap();
        assert_eq!((listed(&later, &old), value_of(&later, ISSUED)), (0, None));
    }
}
