//! `--add-scram`: an initial SCRAM credential of a new cluster, in the syntax of Kafka's storage tool (KIP-900).
//!
//! The form is `SCRAM-SHA-512=[name=admin,password=secret]`, optionally with `iterations=` and `salt=`, or with
//! `saltedpassword=` and `salt=` in place of the password. Values may be in double quotes. No error shows a password.
//!
//! Other users of a machine can see a program's arguments. So `password-file=` names a file whose first line is the
//! password, and any value may be a reference such as `password=${env:NAME}`.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use config::{Elsewhere, Lookup, resolve_argument};
use internal_records::MetadataRecord;
use metadata::controller::scram_record;
use metadata::image::ScramKey;
use security::sasl::{DEFAULT_ITERATIONS, MAX_ITERATIONS, MIN_ITERATIONS, Mechanism, ScramCredential};
use types::Str;

/// Parses an argument of `--add-scram` into the metadata record of the credential, and resolves its references.
/// `lookup` reads the environment variables and the files. The error is a clause that the caller puts into its own
/// message.
pub fn scram_user(argument: &str, lookup: &Lookup<'_>) -> Result<MetadataRecord, String> {
    let (name, rest) = argument.trim().split_once('=').ok_or("expected MECHANISM=[name=…,password=…]")?;
    let Some(Mechanism::Scram(hash)) = Mechanism::parse(name) else {
        return Err(format!("{name} is neither SCRAM-SHA-256 nor SCRAM-SHA-512"));
    };

    let inner = rest
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .ok_or("the part after = must be enclosed in [ ]")?;
    let mut parts: BTreeMap<&str, String> = BTreeMap::new();
    // Quotes do not protect a comma, so a value with one must come from a reference or from `password-file`.
    for part in inner.split(',') {
        let (key, value) = part.split_once('=').ok_or("expected KEY=VALUE pairs, separated by commas")?;
        let unquoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
        let key = key.trim();
        let value = resolve_argument(unquoted, lookup).map_err(|reason| format!("cannot resolve {key}: {reason}"))?;
        parts.insert(key, value);
    }

    // Each known key is removed as it is read, so any key that remains at the end is unknown.
    let user = parts.remove("name").filter(|name| !name.is_empty()).ok_or("name is required")?;
    let decode = |key: &str, text: &str| STANDARD.decode(text).map_err(|_| format!("{key} is not valid base64"));
    let salt = parts.remove("salt").map(|salt| decode("salt", &salt)).transpose()?;
    let iterations = match parts.remove("iterations") {
        Some(text) => text.parse().map_err(|_| "iterations is not a number")?,
        None => DEFAULT_ITERATIONS,
    };
    if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
        return Err(format!("iterations must be {MIN_ITERATIONS} to {MAX_ITERATIONS}"));
    }

    let password = match (parts.remove("password"), parts.remove("password-file")) {
        (Some(_), Some(_)) => return Err("exactly one of password and password-file is required".to_owned()),
        (None, Some(path)) => Some(first_line(Path::new(&path), lookup)?),
        (password, None) => password,
    };
    let credential = match (password, parts.remove("saltedpassword"), salt) {
        (Some(password), None, salt) => {
            let salt = salt.unwrap_or_else(|| runtime::random_bytes::<16>().to_vec());
            ScramCredential::of_password(hash, &password, &salt, iterations)
        }
        // A salted password is SCRAM's hash of the password, which is valid only with the salt that it was computed
        // from.
        (None, Some(salted), Some(salt)) => {
            ScramCredential::of_salted_password(hash, &decode("saltedpassword", &salted)?, &salt, iterations)
        }
        (None, Some(_), None) => return Err("saltedpassword requires salt".to_owned()),
        (Some(_), Some(_), _) | (None, None, _) => {
            return Err("exactly one of password, password-file and saltedpassword is required".to_owned());
        }
    };
    if let Some(unknown) = parts.keys().next() {
        return Err(format!("unknown key {unknown}"));
    }

    let key = ScramKey { user: Str::from(user), mechanism: hash.code() };
    Ok(scram_record(&key, &credential))
}

/// The password in a file, as `--password-file` of other commands reads it.
fn first_line(path: &Path, lookup: &Lookup<'_>) -> Result<String, String> {
    // `Elsewhere::File` makes `lookup` return the content of the file.
    let line = config::text::first_line(&lookup(Elsewhere::File(path))?);
    let line = line.map_err(|error| format!("{}: {error}", path.display()))?;
    Some(line)
        .filter(|line| !line.is_empty())
        .ok_or_else(|| format!("there is no password in the first line of {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(argument: &str) -> Result<MetadataRecord, String> {
        scram_user(argument, &|what| match what {
            Elsewhere::Variable("PASSWORD") => Ok(b"a,b=]".to_vec()),
            Elsewhere::File(path) if path == Path::new("/run/password") => Ok(b"a,b=]\nhidden\n".to_vec()),
            Elsewhere::File(path) if path == Path::new("/run/empty") => Ok(b"\nhidden".to_vec()),
            Elsewhere::File(path) if path == Path::new("/run/all") => Ok(b"admin=a,b=]\n".to_vec()),
            _ => Err("there is no such thing".to_owned()),
        })
    }

    fn record(argument: &str) -> internal_records::UserScramCredentialRecord {
        match parse(argument).unwrap() {
            MetadataRecord::UserScramCredential(record) => record,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_password_and_its_salted_form_give_the_same_credential() {
        let salt = "MWx2NHBkbnc0ZndxN25vdGN4bTB5eTFrN3E=";
        let plain = record(&format!("SCRAM-SHA-256=[name=alice,password=\"alice-secret\",salt={salt}]"));
        let salted =
            STANDARD.encode(security::sasl::ScramHash::Sha256.salted_password("alice-secret", &plain.salt, 4096));
        assert_eq!(plain, record(&format!("SCRAM-SHA-256=[name=alice,saltedpassword={salted},salt={salt}]")));
        assert_eq!((plain.name.as_str(), plain.mechanism, plain.iterations), ("alice", 1, 4096));
        assert_ne!(record("SCRAM-SHA-512=[name=a,password=b]").salt, record("SCRAM-SHA-512=[name=a,password=b]").salt);
    }

    #[test]
    fn password_may_come_from_a_file_or_a_reference() {
        let salt = STANDARD.encode([7; 16]);
        let of = |password: &str| record(&format!("SCRAM-SHA-512=[name=admin,{password},salt={salt}]"));
        let expected = ScramCredential::of_password(security::sasl::ScramHash::Sha512, "a,b=]", &[7; 16], 4096);
        let key = ScramKey { user: Str::from("admin"), mechanism: security::sasl::ScramHash::Sha512.code() };
        for password in [
            "password-file=/run/password",
            "password-file=\"/run/password\"",
            "password=${env:PASSWORD}",
            "password=${file:/run/all:admin}",
        ] {
            assert_eq!(MetadataRecord::UserScramCredential(of(password)), scram_record(&key, &expected), "{password}");
        }
    }

    #[test]
    fn errors_do_not_show_the_password() {
        for wrong in [
            "x",
            "PLAIN=[name=a,password=hidden]",
            "SCRAM-SHA-256=name=a,password=hidden",
            "SCRAM-SHA-256=[password=hidden]",
            "SCRAM-SHA-256=[name=a]",
            "SCRAM-SHA-256=[name=a,password=hidden,iterations=1]",
            "SCRAM-SHA-256=[name=a,password=hidden,salt=!]",
            "SCRAM-SHA-256=[name=a,saltedpassword=aGlkZGVu]",
            "SCRAM-SHA-256=[name=a,password=hidden,other=1]",
            "SCRAM-SHA-256=[name=a,password=hidden,password-file=/run/password]",
            "SCRAM-SHA-256=[name=a,password-file=/run/empty]",
            "SCRAM-SHA-256=[name=a,password-file=/run/absent]",
            "SCRAM-SHA-256=[name=a,password=${env:ABSENT}]",
            "SCRAM-SHA-256=[name=a,password=a${hidden:b}]",
        ] {
            let refused = parse(wrong).unwrap_err();
            assert!(!refused.contains("hidden") && !refused.contains("aGlkZGVu"), "{refused}");
        }
    }
}
