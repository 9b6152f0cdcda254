//! Parsers for property values, by type.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::LoginConfig;

/// A type that a setting can have.
pub(super) trait Setting: Sized {
    /// Describes the valid values, for error messages.
    const EXPECTED: &str;
    /// Parses a property value.
    fn parse(text: &str) -> Option<Self>;
    /// Replaces the value of a field.
    fn assign(&mut self, value: Self) {
        *self = value;
    }
}

impl Setting for String {
    const EXPECTED: &str = "a string";
    fn parse(text: &str) -> Option<String> {
        Some(text.to_owned())
    }
}

/// A string that `Debug` output hides, such as a password or a private key.
#[derive(Clone)]
pub struct Secret {
    /// `None` if the secret exists only to store `login`.
    text: Option<String>,
    renewed: Arc<Mutex<RenewalState>>,
    /// The Kerberos and OAuth assertion keys. `ClientConfig` stores them in its client secret, because a new field
    /// would break its API.
    login: Option<Box<LoginConfig>>,
}

/// The renewal state, shared by all clones of a secret.
#[derive(Default)]
struct RenewalState {
    /// The latest value from `renew_token`, which supersedes the secret's own text.
    text: Option<String>,
    /// The number of renewals.
    generation: u64,
    awaits_renewal: bool,
    /// The broker's reason for rejecting the current value. Set only if the secret awaits renewal.
    rejection: Option<String>,
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.text == other.text && self.login == other.login
    }
}

impl Eq for Secret {}

impl Secret {
    /// Replaces a `sasl.oauthbearer.token` or a `sasl.password`, in this secret and all its clones. Running clients use
    /// the new value the next time they authenticate. It has no effect on other keys.
    pub fn renew_token(&self, token: &Secret) {
        let token = token.token();
        let mut renewed = self.renewed.lock();
        renewed.text = Some(token);
        renewed.generation += 1;
        renewed.rejection = None;
    }

    /// Marks a token or password that the application replaces with [`renew_token`](Secret::renew_token), possibly only
    /// after it has expired. A client then treats an authentication failure like an unreachable broker, and keeps its
    /// state. It tries again after the next renewal. An idle connection re-authenticates only before its next request.
    #[must_use]
    pub fn awaiting_renewal(self) -> Secret {
        self.renewed.lock().awaits_renewal = true;
        self
    }

    /// The current value: the latest renewal, or else the configured text.
    pub(crate) fn token(&self) -> String {
        self.renewed.lock().text.clone().unwrap_or_else(|| self.reveal().to_owned())
    }

    /// The number of renewals, or `None` if the secret is not marked as awaiting renewal.
    pub(crate) fn generation(&self) -> Option<u64> {
        let renewed = self.renewed.lock();
        renewed.awaits_renewal.then_some(renewed.generation)
    }

    /// Returns the broker's reason for rejecting a secret that awaits renewal. The next renewal clears it.
    pub fn rejection(&self) -> Option<String> {
        self.renewed.lock().rejection.clone()
    }

    /// Records the broker's rejection, unless the secret has been renewed since the authentication began.
    pub(crate) fn record_rejection(&self, generation: u64, cause: &str) {
        let mut renewed = self.renewed.lock();
        if renewed.generation == generation {
            renewed.rejection = Some(cause.to_owned());
        }
    }

    /// The configured text, without regard to renewals. It is empty if the secret only stores `login`.
    pub(crate) fn reveal(&self) -> &str {
        self.own_text().unwrap_or_default()
    }

    /// Like `reveal`, but `None` if the secret only stores `login`.
    pub(super) fn own_text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    pub(super) fn login(&self) -> Option<&LoginConfig> {
        self.login.as_deref()
    }

    /// Returns `secret` with `login` stored in it, or `None` if both the secret's text and `login` are absent.
    pub(super) fn with_login(secret: Option<Secret>, login: Option<LoginConfig>) -> Option<Secret> {
        let (text, renewed) = secret.map(|secret| (secret.text, secret.renewed)).unwrap_or_default();
        (text.is_some() || login.is_some()).then(|| Secret { text, renewed, login: login.map(Box::new) })
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret { text: Some(text), renewed: Arc::default(), login: None }
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        text.to_owned().into()
    }
}

/// An empty value means unset.
impl Setting for Option<Secret> {
    const EXPECTED: &str = "a string";
    /// The outer `Option` is the success of the parsing, and the inner one is the setting's value.
    fn parse(text: &str) -> Option<Option<Secret>> {
        Some(Some(text).filter(|text| !text.is_empty()).map(Secret::from))
    }

    /// Replaces the secret, but keeps the `LoginConfig` that is stored in it unless `value` has its own.
    fn assign(&mut self, value: Option<Secret>) {
        let login = [&value, &*self].into_iter().flatten().find_map(Secret::login).cloned();
        *self = Secret::with_login(value, login);
    }
}

/// An empty value means unset.
impl Setting for Option<String> {
    const EXPECTED: &str = "a string";
    fn parse(text: &str) -> Option<Option<String>> {
        Some(Some(text.to_owned()).filter(|text| !text.is_empty()))
    }
}

impl Setting for Vec<String> {
    const EXPECTED: &str = "a comma-separated list";
    fn parse(text: &str) -> Option<Vec<String>> {
        Some(text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect())
    }
}

impl Setting for bool {
    const EXPECTED: &str = "true or false";
    fn parse(text: &str) -> Option<bool> {
        match text {
            _ if text.eq_ignore_ascii_case("true") => Some(true),
            _ if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        }
    }
}

impl Setting for usize {
    const EXPECTED: &str = "a non-negative number";
    fn parse(text: &str) -> Option<usize> {
        text.parse().ok()
    }
}

impl Setting for i32 {
    const EXPECTED: &str = "a number";
    fn parse(text: &str) -> Option<i32> {
        text.parse().ok()
    }
}

impl Setting for f64 {
    const EXPECTED: &str = "a non-negative number";
    fn parse(text: &str) -> Option<f64> {
        text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0)
    }
}

/// −1 leaves the choice to the system.
impl Setting for Option<usize> {
    const EXPECTED: &str = "a number of bytes, or -1";
    fn parse(text: &str) -> Option<Option<usize>> {
        if text == "-1" { Some(None) } else { text.parse().ok().map(Some) }
    }
}

impl Setting for Duration {
    const EXPECTED: &str = "a number of milliseconds";
    fn parse(text: &str) -> Option<Duration> {
        text.parse().ok().map(Duration::from_millis)
    }
}
