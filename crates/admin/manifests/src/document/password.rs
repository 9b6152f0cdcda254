//! A SCRAM user's password, and where it comes from.

use std::fmt;

/// `Debug` output hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Password {
    /// `None` if a dry run cannot read it.
    pub(crate) text: Option<String>,
    /// The Secret for which the operator has just generated it. No application knows such a password.
    pub(crate) generated_for: Option<String>,
    /// Whether it is known not to be the one that was set last.
    pub(crate) is_new: bool,
    /// Whether it is from a Secret with the user's name that something other than the operator writes.
    pub(crate) is_provided: bool,
    /// Whether the operator has applied the user's resource before, perhaps to another cluster.
    pub(crate) is_of_applied_user: bool,
}

impl Password {
    pub(crate) const UNKNOWN: Password =
        Password { text: None, generated_for: None, is_new: false, is_provided: false, is_of_applied_user: false };

    /// A new password, which is to be stored in this Secret.
    pub fn generated(text: String, secret: &str) -> Password {
        Password { text: Some(text), generated_for: Some(secret.to_owned()), is_new: true, ..Password::UNKNOWN }
    }

    /// A password that replaces another one in the user's Secret.
    pub fn replacing(text: String) -> Password {
        Password { text: Some(text), is_new: true, ..Password::UNKNOWN }
    }

    /// A password from a Secret that belongs to something else. No generated one replaces it while that is absent.
    pub fn provided(text: String) -> Password {
        Password { text: Some(text), is_provided: true, ..Password::UNKNOWN }
    }

    /// The same password, for a user that has had one before. That matters if the cluster has lost its owners.
    #[must_use]
    pub fn of_applied_user(self) -> Password {
        Password { is_of_applied_user: true, ..self }
    }
}

impl From<&str> for Password {
    fn from(text: &str) -> Password {
        Password { text: Some(text.to_owned()), ..Password::UNKNOWN }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(config::secrets::MASK)
    }
}
