//! Limits where a mirror may authenticate with the broker's AWS role or with a keytab on the broker.
//!
//! The source (the cluster that a mirror copies) receives a token that it can present elsewhere, so the operator must
//! have listed it. The brokers that a listed source advertises are trusted with it.

use metadata::image::Configs;
use vltava_client::config::ProcessLogin;

use super::settings::{ALLOWED_LOCATIONS, is_client_key};
use super::{Result, invalid};

/// Checks the mirror's configuration `stored`. `allowed` has the files and addresses that the operator has listed in
/// the broker key `ALLOWED_LOCATIONS`. This reads no file.
pub(super) fn check(stored: &Configs, allowed: &[String]) -> Result<()> {
    // The client keys are those for the connection to the source, as opposed to the mirror's own settings.
    let pairs = stored.iter().filter(|(key, _)| is_client_key(key)).map(|(key, value)| (key.as_str(), value.as_str()));
    // `None` means that the settings use no credentials of the broker's process.
    let Some(login) = ProcessLogin::of(pairs) else { return Ok(()) };
    if login.uses_default_file {
        return Err(invalid(format!(
            "a mirror cannot use the broker's default keytab or ticket cache: set keyTab in sasl.jaas.config, and add \
             the file to {ALLOWED_LOCATIONS} on every broker"
        )));
    }
    if login.file.as_ref().is_some_and(|file| !allowed.contains(file)) {
        return Err(invalid(format!(
            "the keytab or ticket cache is not allowed: add its path to {ALLOWED_LOCATIONS} on every broker"
        )));
    }
    // Each bootstrap server must be listed, as `host:port` or as `host`.
    match login.unlisted_server(allowed) {
        Some(server) => Err(invalid(format!(
            "the mirror would send credentials of this broker to {server}: add that address to {ALLOWED_LOCATIONS} on \
             every broker"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IAM: &str = "sasl.mechanism=AWS_MSK_IAM";
    const IAM_BEARER: &str = "sasl.mechanisms=OAUTHBEARER\n\
        sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler";
    const KERBEROS: &str = "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required serviceName=kafka";

    fn is_allowed(lines: &str, allowed: &[&str]) -> bool {
        let lines = format!("security.protocol=SASL_SSL\nbootstrap.servers=a:1,SASL_SSL://b:1\n{lines}");
        let stored =
            lines.lines().filter_map(|line| line.split_once('=')).map(|(key, value)| (key.into(), value.into()));
        check(&stored.collect(), &allowed.iter().map(ToString::to_string).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn role_of_the_broker_needs_every_server_listed() {
        let partial_keys = format!("{IAM}\nsasl.jaas.config=M required awsRoleAccessKeyId=a awsRoleSecretAccessKey=b;");
        for login in [IAM, IAM_BEARER, &partial_keys] {
            assert!(!is_allowed(login, &["a:1", "b:2"]), "{login}");
            assert!(is_allowed(login, &["a:1", "B"]), "{login}");
        }
        assert!(is_allowed(&partial_keys.replace(';', " awsRoleArn=c;"), &[]));
    }

    #[test]
    fn kerberos_needs_the_file_and_the_servers_listed() {
        for login in [
            &format!(r#"{KERBEROS} useKeyTab=true keyTab="file:/k" principal=p;"#),
            &format!(r#"{KERBEROS} useTicketCache=true ticketCache="/k";"#),
            "sasl.kerberos.keytab=/k\nsasl.kerberos.principal=p",
        ] {
            assert!(!is_allowed(login, &["a", "b"]) && !is_allowed(login, &["/k", "a"]), "{login}");
            assert!(is_allowed(login, &["/k", "a", "b"]), "{login}");
        }
        for login in [&format!("{KERBEROS} useTicketCache=true;"), "sasl.kerberos.service.name=kafka"] {
            assert!(!is_allowed(login, &["/k", "a", "b"]), "{login}");
        }
    }
}
