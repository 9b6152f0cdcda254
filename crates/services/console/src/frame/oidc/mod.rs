//! Single sign-on with OpenID Connect: the authorization code flow with PKCE, and the renewal of tokens.
//!
//! The secrets of a sign-on in progress are in a cookie. That binds it to one browser, and the node stores nothing for
//! unauthenticated visitors.

mod grants;
mod provider;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runtime::{Clock, Random};
use serde::{Deserialize, Serialize};
use types::Backoff;
use vltava_client::ClientConfig;

use self::grants::new_secret;
use self::provider::Provider;
pub(super) use self::settings::Settings;
use super::layout::Head;
use super::request::{SESSION_COOKIE, SIGN_ON_COOKIE, Visit};
use super::session::User;
use super::{Error, Outcome};

pub(super) const CALLBACK: &str = "/login/callback";
const DISCOVERY_LIFETIME: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Browsers drop cookies of more than 4 KiB.
const MAX_NEXT_BYTES: usize = 2500;

#[derive(Deserialize, Serialize)]
struct Pending {
    state: String,
    nonce: String,
    verifier: String,
    next: String,
}

/// A browser sends no `SameSite=Strict` cookie in a chain of redirects from another site, so a page continues it.
#[derive(Template)]
#[template(path = "frame/continue.html")]
struct Continue {
    head: Head,
    location: String,
}

type Discovered = Result<Arc<Provider>, Error>;

/// The last discovery, and when it expires.
#[derive(Default)]
struct Discovery(tokio::sync::Mutex<Option<(Discovered, Duration)>>);

/// The identity provider, from a cached OIDC discovery. A failure is cached too, for a shorter time.
async fn provider(visit: &Visit) -> Discovered {
    let shared = &visit.shared;
    let settings = shared.config.oidc.as_ref().ok_or_else(|| Error::not_found("Single sign-on is not configured."))?;
    // `state` has one value of each type for the whole console. The lock is held during the discovery, so concurrent
    // requests wait for its result.
    let discovery = shared.state.get::<Discovery>();
    let mut last = discovery.0.lock().await;
    if let Some((found, _)) = last.as_ref().filter(|(_, expiry)| shared.clock.monotonic() < *expiry) {
        return found.clone();
    }
    let found = Provider::discover(settings).await.map(Arc::new);
    // Only a change between failure and success is logged.
    match (&found, last.as_ref().is_some_and(|(last, _)| last.is_err())) {
        (Err(error), false) => {
            tracing::warn!(reason = ?error.message, "OIDC discovery fails, so nobody can log in with it")
        }
        (Ok(_), true) => tracing::info!("OIDC discovery works again"),
        _ => {}
    }
    let lifetime = if found.is_ok() { DISCOVERY_LIFETIME } else { RETRY_INTERVAL };
    *last = Some((found.clone(), shared.clock.monotonic() + lifetime));
    found
}

/// Sends the browser to the provider.
pub(super) async fn start(visit: &Visit) -> Outcome {
    let provider = provider(visit).await?;
    // `location` replaces a target outside the console with its first page. Removing the prefix and its slash makes the
    // path relative again.
    let next =
        visit.location(Some(visit.query("next")).filter(|next| next.len() <= MAX_NEXT_BYTES).unwrap_or_default());
    let next = next[visit.shared.config.prefix.len() + 1..].to_owned();
    let pending = Pending { state: new_secret(), nonce: new_secret(), verifier: new_secret(), next };
    let mut response = Redirect::to(provider.authorization_url(&pending).as_str()).into_response();
    visit.set_cookie(&mut response, SIGN_ON_COOKIE, &URL_SAFE_NO_PAD.encode(serde_json::json!(pending).to_string()));
    Ok(response)
}

/// Exchanges the code for tokens, and starts a session if the cluster accepts them.
pub(super) async fn finish(visit: &Visit) -> Outcome {
    let shared = &visit.shared;
    let provider = provider(visit).await?;
    let pending = pending(visit, &provider.settings)?;
    // A visitor chooses the cookie, so its text must not name a user whose failed logins a success would clear.
    // The login limit counts the attempt under this name. No user name has a NUL.
    let attempt = format!("\0{:.32}", pending.state);
    if !shared.attempts.begin(visit.address, &attempt, shared.clock.monotonic()) {
        return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, "Too many logins have failed. Retry in a minute."));
    }
    let id = open_session(visit, provider, &pending).await.inspect_err(|error| {
        tracing::info!(client = %visit.address, reason = ?error.message, "a login to the console failed");
    })?;
    shared.attempts.succeed(visit.address, &attempt);
    let page = Continue { head: Head::new(visit, "Logged in"), location: visit.location(&pending.next) };
    let mut response = Html(page.render()?).into_response();
    // An empty value removes the cookie.
    visit.set_cookie(&mut response, SIGN_ON_COOKIE, "");
    visit.set_cookie(&mut response, SESSION_COOKIE, &id);
    Ok(response)
}

/// The page that the user wanted to see before the sign-on.
pub(super) fn destination(visit: &Visit) -> String {
    cookie(visit)
        .filter(|_| visit.query("next").is_empty())
        .map_or_else(|| visit.query("next").to_owned(), |pending| pending.next)
}

fn cookie(visit: &Visit) -> Option<Pending> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(visit.cookie(SIGN_ON_COOKIE)?).ok()?).ok()
}

/// The sign-on that this browser has started, if the request is the provider's successful response to it.
fn pending(visit: &Visit, settings: &Settings) -> Result<Pending, Error> {
    let pending = cookie(visit).filter(|pending| pending.state == visit.query("state"));
    // The state ties the response to this browser. If the response names an issuer (RFC 9207), that must be the
    // configured one.
    match (pending.filter(|_| ["", &settings.issuer].contains(&visit.query("iss"))), visit.query("error")) {
        (None, _) => Err(Error::forbidden("This browser did not start this sign-on at this address. Try again.")),
        (Some(pending), "") => Ok(pending),
        (_, error) => Err(Error::forbidden(format!("The identity provider rejected the sign-on: {error:.100}."))),
    }
}

/// Gets and validates the tokens, lets the cluster verify the user, and returns the id of the new session.
async fn open_session(visit: &Visit, provider: Arc<Provider>, pending: &Pending) -> Result<String, Error> {
    let shared = &visit.shared;
    let tokens = provider.exchange_code(visit.query("code"), &pending.verifier).await?;
    // `check` validates the ID token and its nonce.
    provider.check(&tokens, &pending.nonce, shared.clock.now_ms()).await?;
    let user = provider.user(&tokens, &shared.config.client, shared.clock.now_ms()).await?;
    tracing::info!(user = ?user.name, client = %visit.address, "a user logged in to the console");
    shared.sessions.open(user, visit.address, tokens.refresh_token.map(|token| Renewal { provider, token }))
}

/// A session's refresh token.
pub(super) struct Renewal {
    provider: Arc<Provider>,
    token: String,
}

impl Renewal {
    /// Gets a new token after two thirds of the old one's lifetime. It retries during an outage, until it is dropped.
    /// `None` if the provider or the cluster rejects the renewal.
    pub(super) async fn renew(&mut self, client: &ClientConfig, lifetime: Duration, clock: &Clock) -> Option<User> {
        tokio::time::sleep(lifetime * 2 / 3).await;
        let mut backoff = Backoff::constant(RETRY_INTERVAL);
        loop {
            match self.attempt(client, clock).await {
                Err(error) if error.status.is_server_error() => {
                    if backoff.failures() == 0 {
                        tracing::warn!(reason = ?error.message, "cannot renew a console session; retrying until it expires");
                    }
                    tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await
                }
                result => {
                    return result
                        .inspect_err(|error| tracing::info!(reason = ?error.message, "cannot renew a console session"))
                        .ok();
                }
            }
        }
    }

    /// Refreshes the tokens once, and lets the cluster verify the new one.
    async fn attempt(&mut self, client: &ClientConfig, clock: &Clock) -> Result<User, Error> {
        let tokens = self.provider.refresh(&self.token).await?;
        // A provider may replace the refresh token, so the new one is kept even if the cluster then fails.
        if let Some(rotated) = &tokens.refresh_token {
            self.token = rotated.clone();
        }
        self.provider.user(&tokens, client, clock.now_ms()).await
    }
}
