//! The HTML around a page's content, and error pages.
//!
//! A *flash* is a message that one page shows once. A cookie carries it across the redirect after a change. A `Visit`
//! is the head of the request that is being served.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http_server::json_response;

use super::config::Login;
use super::request::{FLASH_COOKIE, Visit};
use super::session::Session;
use super::{Error, Link, Outcome, assets};
use crate::sections::{SECTIONS, Section};

/// Browsers drop cookies of more than 4 KiB.
const MAX_FLASH_CHARS: usize = 600;
/// A message with this text is shown as a warning.
pub(super) const WARNING: &str = " Warning: ";

/// The content of `<head>`.
#[derive(Template)]
#[template(path = "frame/head.html")]
pub(super) struct Head {
    title: String,
    prefix: String,
    assets: String,
}

impl Head {
    pub(super) fn new(visit: &Visit, title: &str) -> Head {
        Head { title: title.to_owned(), prefix: visit.root.clone(), assets: assets::directory() }
    }
}

#[derive(Template)]
#[template(path = "frame/layout.html")]
struct Layout<'a> {
    head: Head,
    sections: &'static [Section],
    /// The names and URLs of the consoles of other Kafka clusters.
    clusters: &'a [(String, String)],
    /// The name of the entry of `sections`, the navigation, that is marked as current.
    current: &'a str,
    /// The requested URL.
    link: &'a Link,
    /// Whether the page's script may refresh it. The script cannot repeat a POST request.
    refreshes: bool,
    /// `None` without a session, or on a cluster without authentication.
    user: Option<&'a str>,
    is_read_only: bool,
    flash: Option<String>,
    missing: &'a [String],
    content: &'a str,
}

#[derive(Template)]
#[template(path = "frame/error.html")]
struct ErrorPage<'a> {
    title: &'a str,
    error: &'a Error,
    hint: &'a str,
    /// The page then retries until the cluster is back.
    is_temporary: bool,
    /// The browser still has the submitted form, and sends it again on a reload.
    can_resend: bool,
}

/// Wraps rendered content in the layout.
/// `missing` has the sentences of the notice about information that could not be read.
pub(super) fn page(
    visit: &Visit,
    session: Option<&Session>,
    title: &str,
    content: &str,
    missing: &[String],
) -> Outcome {
    // A refresh by the page's script must not use up the message.
    let flash = visit.cookie(FLASH_COOKIE).filter(|_| !visit.is_refresh());
    let layout = Layout {
        head: Head::new(visit, title),
        sections: SECTIONS,
        clusters: &visit.shared.config.clusters,
        current: visit.section,
        link: &visit.link,
        refreshes: visit.is_get,
        user: session.and_then(|session| session.user.as_deref()),
        is_read_only: visit.shared.config.is_read_only,
        flash: flash.and_then(|text| String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()),
        missing,
        content,
    };
    let mut response = Html(layout.render()?).into_response();
    if flash.is_some() {
        // An empty value removes the cookie.
        visit.set_cookie(&mut response, FLASH_COOKIE, "");
    }
    Ok(response)
}

/// Makes the next page show a message once.
pub(super) fn set_flash(visit: &Visit, response: &mut Response, message: &str) {
    let message: String = message.chars().take(MAX_FLASH_CHARS).collect();
    visit.set_cookie(response, FLASH_COOKIE, &URL_SAFE_NO_PAD.encode(message));
}

/// Renders an error as JSON or as a page, with the error's status.
pub(super) fn error(visit: &Visit, session: Option<&Session>, error: &Error) -> Response {
    if visit.wants_json() {
        let body = serde_json::json!({"error_code": error.status.as_u16(), "message": error.message});
        return json_response(error.status, &body);
    }
    let (title, hint) = match error.status {
        // Only Kafka's authorization errors come from ACLs. Others, such as that of read-only mode, need no hint.
        StatusCode::FORBIDDEN if !error.is_acl_denial() => ("Not allowed", ""),
        StatusCode::FORBIDDEN if visit.shared.config.login == Login::None => {
            ("Not allowed", "The console connects as User:ANONYMOUS, and the cluster's ACLs do not allow this.")
        }
        StatusCode::FORBIDDEN => ("Not allowed", "The cluster's ACLs do not allow this for your principal."),
        StatusCode::NOT_FOUND => ("Not found", ""),
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::BAD_GATEWAY => ("Not available", ""),
        status if status.is_client_error() => ("The request was rejected", ""),
        _ => ("Something went wrong", ""),
    };
    let is_temporary = visit.is_get && error.status.is_server_error();
    let can_resend = !visit.is_get && error.status.is_server_error();
    let content = ErrorPage { title, error, hint, is_temporary, can_resend }.to_string();
    // If even the layout cannot be rendered, the message is sent as plain text.
    let body = page(visit, session, title, &content, &[]).unwrap_or_else(|_| error.message.clone().into_response());
    (error.status, body).into_response()
}
