//! The options of Java's `Krb5LoginModule`. Those for prompts, debugging and renewal have no effect.

use security::jaas::{KERBEROS_LOGIN_MODULE, LoginModule};

/// Where a principal's keys or tickets are.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Login {
    /// Tickets are obtained with a key.
    Keytab {
        /// The default realm applies if it has none.
        principal: String,
        /// `None` is the system's keytab.
        path: Option<String>,
    },
    /// Another program, such as `kinit`, obtains and renews the tickets.
    TicketCache {
        /// `None` is the cache's own principal.
        principal: Option<String>,
        /// `None` is the user's default cache.
        path: Option<String>,
    },
}

impl Login {
    /// Reads the options of a `Krb5LoginModule`. An error names the option to correct.
    pub fn of(module: &LoginModule) -> Result<Login, String> {
        if module.class != KERBEROS_LOGIN_MODULE {
            return Err(format!("the login module for GSSAPI must be {KERBEROS_LOGIN_MODULE}, not {}", module.class));
        }
        let option = |name: &str| module.options.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let is_on = |name: &str| option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let file = |name: &str| option_file(name, option(name)?).map(str::to_owned);
        match (option("principal").map(str::to_owned), is_on("useKeyTab"), is_on("useTicketCache")) {
            // With both, Java tries the cache first. Here the keytab wins: the principal is the same, and with its key
            // the client can obtain new tickets itself.
            (Some(principal), true, _) => Ok(Login::Keytab { principal, path: file("keyTab") }),
            (principal, _, true) => Ok(Login::TicketCache { principal, path: file("ticketCache") }),
            (None, true, false) => Err("useKeyTab=true needs the option principal".to_owned()),
            (_, false, false) => {
                Err("Krb5LoginModule needs useKeyTab=true with keyTab and principal, or useTicketCache=true".to_owned())
            }
        }
    }

    /// The keytab or the ticket cache, unless it is the default one.
    pub fn path(&self) -> Option<&str> {
        match self {
            Login::Keytab { path, .. } | Login::TicketCache { path, .. } => path.as_deref(),
        }
    }
}

/// The file that an option of the login module names, if it names one.
/// Only `keyTab` and `ticketCache` name files. A `file:` prefix is removed.
pub fn option_file<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    const SCHEME_LENGTH: usize = "file:".len();
    let value = value.trim();
    let path = match value.split_at_checked(SCHEME_LENGTH) {
        Some((scheme, path)) if scheme.eq_ignore_ascii_case("file:") => path,
        _ => value,
    };
    (["keyTab", "ticketCache"].contains(&name) && !path.is_empty()).then_some(path)
}

/// The GSSAPI library's name for a file. Without the prefix, a colon in the path would select another kind of store.
pub(crate) fn store_name(path: &str) -> String {
    format!("FILE:{path}")
}

/// The GSSAPI library's name for the keytab at `path`, or for the system's keytab.
pub(crate) fn keytab_name(path: Option<&str>) -> Result<String, runtime::gss::GssError> {
    path.map_or_else(runtime::gss::default_keytab, |path| Ok(store_name(path)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn login(options: &str) -> Result<Login, String> {
        Login::of(&LoginModule::parse(&format!("{KERBEROS_LOGIN_MODULE} required {options};")).unwrap()[0])
    }

    #[test]
    fn options_select_a_keytab_or_a_cache() {
        let keytab = Login::Keytab { principal: "a@R".to_owned(), path: Some("/k".to_owned()) };
        assert_eq!(login(r#"useKeyTab=TRUE useTicketCache=true keyTab="file:/k" principal="a@R""#), Ok(keytab));
        assert_eq!(login(r#"useTicketCache=true keyTab="/k""#), Ok(Login::TicketCache { principal: None, path: None }));
        assert!(login(r#"useKeyTab=true keyTab="/k""#).unwrap_err().contains("principal"));
        assert!(login(r#"keyTab="/k" principal="a@R""#).unwrap_err().contains("useKeyTab=true"));
    }
}
