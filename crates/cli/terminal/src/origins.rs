//! Which URLs may get a command's Kafka login: the `https` origins in the profile or the file that has the login.
//!
//! A URL from a flag or a variable is often pasted, or left over from another cluster, so it adds no origin.
//!
//! An origin is a URL's scheme, host and port. A profile is a saved file of client settings.

use reqwest::Url;

use crate::pairs::{Pairs, value};
use crate::service_keys::{CONNECT_URL_KEY, CREDENTIALS_SOURCE_KEY, SASL_INHERIT, TABLES_URL_KEY, URL_KEY, split};

/// The origins that may get the login, each with the key that lists it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Origins(Vec<(&'static str, Url)>);

/// The keys with which a client proves who it is, in groups whose members replace each other.
const PROOFS: [&[&str]; 3] = [
    &["sasl.password", "sasl.jaas.config"],
    &["sasl.oauthbearer.token", "sasl.oauthbearer.client.credentials.client.secret"],
    &["ssl.keystore.location", "ssl.keystore.key", "ssl.key.location"],
];

impl Origins {
    /// Collects the origins that may get the login. The arguments are the sources of settings in rising precedence: the
    /// profile, environment variables, a properties file, and the command line.
    pub(crate) fn of(profile: &Pairs, variables: &Pairs, file: &Pairs, flags: &Pairs) -> Origins {
        // `true` marks a source that is saved in a file.
        let sources = [(profile, true), (variables, false), (file, true), (flags, false)];

        // For each group of `PROOFS`, the secret in effect is that of the last source with one of its keys. If that
        // source is saved, it is an *owner*: its secret may go only to origins that it lists itself. A secret from a
        // variable or a flag is meant for this command, so it may go to those of the profile and of the file.
        let mut owners = Vec::new();
        for keys in PROOFS {
            let last = sources.iter().rfind(|(pairs, _)| keys.iter().any(|key| value(pairs, key).is_some()));
            owners.extend(last.filter(|(_, is_saved)| *is_saved).map(|(pairs, _)| *pairs));
        }
        // The Schema Registry (`URL_KEY`) gets the Kafka login only with `basic.auth.credentials.source=SASL_INHERIT`.
        // Connect workers (`connect.url`) and the service that writes tables (`tables.url`) need no such setting.
        let credentials_source = sources.iter().rev().find_map(|(pairs, _)| value(pairs, CREDENTIALS_SOURCE_KEY));
        let registry_key = credentials_source.filter(|source| *source == SASL_INHERIT).map(|_| URL_KEY);

        let mut origins = Vec::new();
        for key in [CONNECT_URL_KEY, TABLES_URL_KEY].into_iter().chain(registry_key) {
            for url in listed(profile, key).chain(listed(file, key)) {
                if owners.iter().all(|owner| listed(owner, key).any(|own| own.origin() == url.origin())) {
                    origins.push((key, url));
                }
            }
        }
        Origins(origins)
    }

    /// Whether a client of these URLs may have the login. They must all be listed under `key`.
    pub(crate) fn allow(&self, key: &str, urls: &[&str]) -> bool {
        let is_listed = |url: Url| self.0.iter().any(|(own_key, own)| *own_key == key && own.origin() == url.origin());
        !urls.is_empty() && urls.iter().all(|url| Url::parse(url).is_ok_and(is_listed))
    }
}

/// The `https` URLs that these settings list under `key`.
fn listed<'a>(pairs: &'a Pairs, key: &str) -> impl Iterator<Item = Url> + use<'a> {
    let urls = split(value(pairs, key).unwrap_or_default()).filter_map(|url| Url::parse(url).ok());
    urls.filter(|url| url.scheme() == "https")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Pairs {
        let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    fn of_profile(text: &str) -> Origins {
        Origins::of(&pairs(text), &Pairs::new(), &Pairs::new(), &Pairs::new())
    }

    #[test]
    fn only_a_listed_https_origin_gets_the_login() {
        let origins = of_profile("sasl.password=x connect.url=https://a:8083,https://b/api,http://c:8083");
        for url in ["https://a:8083", "https://A:8083/other", "https://b:443"] {
            assert!(origins.allow(CONNECT_URL_KEY, &[url]), "{url}");
        }
        let others = ["http://a:8083", "https://a:8084", "https://a.example:8083", "https://a:8083@d", "http://c:8083"];
        for url in others.into_iter().chain(["https://c:8083", "a:8083", ""]) {
            assert!(!origins.allow(CONNECT_URL_KEY, &[url]), "{url}");
            assert!(!origins.allow(CONNECT_URL_KEY, &["https://a:8083", url]), "{url}");
        }
        assert!(!origins.allow(TABLES_URL_KEY, &["https://a:8083"]));
    }

    #[test]
    fn the_registry_gets_the_login_only_with_sasl_inherit() {
        let allows = |more: &str| {
            of_profile(&format!("sasl.password=x schema.registry.url=https://a {more}")).allow(URL_KEY, &["https://a"])
        };
        assert!(allows("basic.auth.credentials.source=SASL_INHERIT"));
        assert!(!allows("basic.auth.credentials.source=USER_INFO") && !allows(""));
    }

    /// Each of the four sources has a URL of its own, and may have a password and a key store.
    #[test]
    fn a_saved_secret_never_reaches_the_url_of_another_source() {
        for choice in 0..256 {
            let has = |source: usize, secret: usize| (choice >> (2 * source + secret)) & 1 == 1;
            let [profile, variables, file, flags] = [0, 1, 2, 3].map(|source| {
                let password = if has(source, 0) { "sasl.password=x" } else { "" };
                let store = if has(source, 1) { "ssl.keystore.location=x" } else { "" };
                pairs(&format!("connect.url=https://source-{source} {password} {store}"))
            });
            let origins = Origins::of(&profile, &variables, &file, &flags);

            let is_saved = |source: usize| source == 0 || source == 2;
            let effective = [0, 1].map(|secret| (0..4).rfind(|source| has(*source, secret)));
            for source in 0..4 {
                let is_own = effective.iter().flatten().all(|owner| !is_saved(*owner) || *owner == source);
                let allows = origins.allow(CONNECT_URL_KEY, &[&format!("https://source-{source}")]);
                assert_eq!(allows, is_saved(source) && is_own, "choice {choice:08b}, source {source}");
            }
        }
    }
}
