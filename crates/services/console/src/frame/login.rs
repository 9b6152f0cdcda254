//! The login page. The cluster verifies the credentials: the console authenticates with them on a SASL listener.

use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use formats::client::Credentials;
use security::sasl::Mechanism;
use vltava_client::ClientConfig;

use super::config::Login;
use super::credentials::{is_accepted, principal};
use super::layout::{self, Head};
use super::request::{SESSION_COOKIE, Visit};
use super::session::{MAX_LIFETIME, Session, User};
use super::{Error, Form, Link, Outcome};

const MAX_USER_BYTES: usize = 256;
const MAX_SECRET_BYTES: usize = 32 << 10;

#[derive(Template)]
#[template(path = "frame/login.html")]
struct LoginPage {
    head: Head,
    takes_password: bool,
    takes_token: bool,
    sign_on: Option<Link>,
    form: Form,
}

/// The response to a request without a session.
/// `is_refresh` is true if a page's script has sent the request on its timer.
pub(super) fn required(visit: &Visit) -> Response {
    // A script cannot follow a redirect to the login page, and a console without a login has no such page.
    if visit.wants_json() || visit.is_refresh() || visit.shared.config.login == Login::None {
        return layout::error(visit, None, &Error::new(StatusCode::UNAUTHORIZED, "Log in to use the console."));
    }
    // After the login, the browser returns to the page that it has requested. A POST request cannot be repeated.
    let next = if visit.is_get && visit.link != Link::default() { visit.link.to_string() } else { String::new() };
    visit.redirect(&Link::to("login").with("next", next).to_string())
}

/// Shows the login page. A console without a login redirects to its first page instead.
pub(super) fn show(visit: &Visit) -> Outcome {
    match visit.shared.config.login {
        Login::None => Ok(visit.redirect("")),
        // `or` sets the initial value of a field.
        _ => render(visit, StatusCode::OK, Form::default().or("next", visit.query("next"))),
    }
}

/// Logs in and redirects to `next`, or shows the form again with the error.
pub(super) async fn submit(visit: &Visit, mut form: Form) -> Outcome {
    let Login::Sasl(mechanisms) = &visit.shared.config.login else { return show(visit) };
    match log_in(visit, mechanisms, &form).await {
        Ok(id) => {
            let mut response = visit.redirect(form.get("next"));
            visit.set_cookie(&mut response, SESSION_COOKIE, &id);
            Ok(response)
        }
        Err(error) => {
            form.fail(error.message);
            render(visit, error.status, form)
        }
    }
}

/// Shows why a single sign-on has failed.
pub(super) fn failed(visit: &Visit, error: Error) -> Outcome {
    if visit.shared.config.oidc.is_none() {
        return Err(error);
    }
    let mut form = Form::default().or("next", super::oidc::destination(visit));
    form.fail(error.message);
    render(visit, error.status, form)
}

/// Ends the session, and removes its cookie.
pub(super) fn log_out(visit: &Visit, session: Option<&Session>) -> Response {
    session.inspect(|session| session.ended.cancel());
    let mut response = visit.redirect("login");
    visit.set_cookie(&mut response, SESSION_COOKIE, "");
    response
}

/// Renders the login page with the inputs that the listener's SASL mechanisms allow.
fn render(visit: &Visit, status: StatusCode, form: Form) -> Outcome {
    let mechanisms = match &visit.shared.config.login {
        Login::Sasl(mechanisms) => mechanisms.as_slice(),
        _ => &[],
    };
    let page = LoginPage {
        head: Head::new(visit, "Log in"),
        takes_password: mechanisms.iter().any(|mechanism| *mechanism != Mechanism::OAuthBearer),
        takes_token: mechanisms.contains(&Mechanism::OAuthBearer),
        sign_on: visit.shared.config.oidc.as_ref().map(|_| Link::to("login/oidc").with("next", form.get("next"))),
        form,
    };
    Ok((status, Html(page.render()?)).into_response())
}

/// Verifies the form's token, or else its user name and password, and returns the id of the new session. `mechanisms`
/// are the SASL mechanisms with which the console may authenticate.
async fn log_in(visit: &Visit, mechanisms: &[Mechanism], form: &Form) -> Result<String, Error> {
    let shared = &visit.shared;
    let name = form.get("user");
    // `get` trims a field, and `raw` returns it as it was typed.
    let password = form.raw("password");
    let token = form.get("token");
    // SASL/PLAIN separates its fields with NUL.
    let is_malformed = |text: &str, limit| text.is_empty() || text.len() > limit || text.contains('\0');
    // A candidate is a client configuration with these credentials and one mechanism. Malformed input has none, and is
    // rejected like wrong credentials.
    let candidates = match token {
        "" if is_malformed(name, MAX_USER_BYTES) || is_malformed(password, MAX_SECRET_BYTES) => Vec::new(),
        "" => with_password(&shared.config.client, mechanisms, name, password),
        _ if is_malformed(token, MAX_SECRET_BYTES) || !mechanisms.contains(&Mechanism::OAuthBearer) => Vec::new(),
        _ => with_token(&shared.config.client, token, shared.clock.now_ms()).into_iter().collect(),
    };
    let rejected = || Error::new(StatusCode::UNAUTHORIZED, "The cluster did not accept these credentials.");
    let name = candidates.first().ok_or_else(rejected)?.name.clone();
    // `begin` records the attempt under the browser's address and the name, and returns false at a limit on failures.
    // The attempt counts as failed until `succeed` clears it, so that parallel ones count too.
    if !shared.attempts.begin(visit.address, &name, shared.clock.monotonic()) {
        return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, "Too many logins have failed. Retry in a minute."));
    }
    for user in candidates {
        if let Some(user) = verify(user).await? {
            shared.attempts.succeed(visit.address, &name);
            tracing::info!(user = ?user.name, client = %visit.address, "a user logged in to the console");
            // Only a single sign-on has a refresh token to renew the session with.
            let renewal = None;
            return shared.sessions.open(user, visit.address, renewal);
        }
    }
    tracing::info!(user = ?name, client = %visit.address, "a login to the console failed");
    Err(rejected())
}

/// Logs in to the cluster as `user`, and fills in its principal if that is unknown. `None` if the credentials are
/// rejected.
pub(super) async fn verify(mut user: User) -> Result<Option<User>, Error> {
    if !is_accepted(&user.client).await? {
        return Ok(None);
    }
    // A password's principal is known from its user name. That of a token must be requested from a broker.
    if user.principal.is_none()
        && let Some(principal) = principal(&user.client).await?
    {
        user.name = principal.strip_prefix("User:").unwrap_or(&principal).to_owned();
        user.principal = Some(principal);
    }
    Ok(Some(user))
}

/// The claims of a JWT, without any check.
pub(super) fn claims(token: &str) -> Option<serde_json::Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()
}

/// One candidate for each mechanism, because a user need not know which one holds the password.
fn with_password(client: &ClientConfig, mechanisms: &[Mechanism], name: &str, password: &str) -> Vec<User> {
    let candidate = |mechanism: &Mechanism| {
        let mut client = client.clone();
        client.sasl_mechanism = mechanism.name().to_owned();
        client.sasl_username = Some(name.to_owned());
        client.sasl_password = Some(password.into());
        let credentials = Credentials::Basic { user: name.to_owned(), password: password.to_owned() };
        User {
            name: name.to_owned(),
            principal: Some(format!("User:{name}")),
            client,
            credentials,
            lifetime: MAX_LIFETIME,
        }
    };
    mechanisms.iter().filter(|mechanism| **mechanism != Mechanism::OAuthBearer).map(candidate).collect()
}

/// The session ends when the token expires. Its subject is only a label: the broker derives the principal.
/// `None` if the token is no JWT with an expiry, or has expired.
pub(super) fn with_token(client: &ClientConfig, token: &str, now_ms: i64) -> Option<User> {
    let left_ms = u64::try_from(security::jwt::expires_at_ms(token).ok()?.saturating_sub(now_ms)).ok()?;
    let claims = claims(token)?;
    let mut client = client.clone();
    client.sasl_mechanism = Mechanism::OAuthBearer.name().to_owned();
    client.sasl_token = Some(token.into());
    Some(User {
        name: claims["sub"].as_str().unwrap_or("token").chars().take(MAX_USER_BYTES).collect(),
        principal: None,
        client,
        credentials: Credentials::Bearer(token.to_owned()),
        lifetime: MAX_LIFETIME.min(Duration::from_millis(left_ms)),
    })
}
