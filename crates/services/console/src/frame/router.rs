//! Routes, and the checks that every request passes before its handler runs.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{FromRequest, FromRequestParts, Path, RawPathParams, Request};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::{MethodFilter, get, on};
use futures_util::future::BoxFuture;
use http_server::{Body, Listener};
use runtime::Clock;

use super::attempts::Attempts;
use super::config::{ConsoleConfig, Login};
use super::request::{CONNECT_SCOPE, SESSION_COOKIE, Visit};
use super::session::{Session, Sessions, State};
use super::{Context, Error, Form, Outcome, assets, audit, fmt, layout, login, oidc, services, url};
use crate::sections::SECTIONS;

/// The Content-Security-Policy: a page loads and submits only to the console, and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'self'; frame-ancestors 'none'";

/// What all requests share.
pub(crate) struct Shared {
    pub(crate) config: ConsoleConfig,
    pub(crate) sessions: Sessions,
    /// The recent login attempts of each client address.
    pub(super) attempts: Attempts,
    /// What the pages keep between requests: one value of each type.
    pub(super) state: State,
    /// The client for Connect and the table service.
    pub(super) http: OnceLock<Result<reqwest::Client, String>>,
    pub(super) clock: Clock,
    /// Whether all listeners use HTTPS.
    pub(super) is_https: bool,
}

impl Shared {
    pub(crate) fn new(config: ConsoleConfig, listeners: &[Listener]) -> Shared {
        let clock = Clock::system();
        Shared {
            sessions: Sessions::new(config.idle_timeout, clock.clone()),
            config,
            attempts: Attempts::default(),
            state: State::default(),
            http: OnceLock::new(),
            clock,
            is_https: listeners.iter().all(|listener| listener.is_https),
        }
    }
}

/// The method of a route, and whether it changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteKind {
    /// A GET request. It changes nothing.
    Get,
    /// A POST request that changes nothing, such as a preview.
    Check,
    /// A POST request that read-only mode rejects.
    Change,
}

type Handler = Arc<dyn Fn(Context) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// A path in axum's syntax, such as `/topics/{topic}`, and its handler.
#[derive(Clone)]
pub(crate) struct Route {
    kind: RouteKind,
    path: &'static str,
    handler: Handler,
    max_upload_bytes: Option<usize>,
}

impl Route {
    /// Rejects a request for a larger upload before its body is read. The handler checks the exact size.
    pub(crate) fn with_upload_limit(self, bytes: usize) -> Route {
        Route { max_upload_bytes: Some(bytes), ..self }
    }

    pub(crate) fn get<F: Future<Output = Outcome> + Send + 'static>(
        path: &'static str,
        run: fn(Context) -> F,
    ) -> Route {
        Route {
            kind: RouteKind::Get,
            path,
            max_upload_bytes: None,
            handler: Arc::new(move |context| Box::pin(run(context))),
        }
    }

    pub(crate) fn check<F: Future<Output = Outcome> + Send + 'static>(
        path: &'static str,
        run: fn(Context) -> F,
    ) -> Route {
        Route { kind: RouteKind::Check, ..Route::get(path, run) }
    }

    pub(crate) fn change<F: Future<Output = Outcome> + Send + 'static>(
        path: &'static str,
        run: fn(Context) -> F,
    ) -> Route {
        Route { kind: RouteKind::Change, ..Route::get(path, run) }
    }
}

/// Every route that needs a session, for tests that walk them all.
pub fn routes() -> Vec<(RouteKind, &'static str)> {
    SECTIONS.iter().flat_map(|section| (section.routes)()).map(|route| (route.kind, route.path)).collect()
}

/// What serves a request after the checks of its origin.
#[derive(Clone)]
enum Target {
    Page(Route),
    SignOn,
    SignOnCallback,
    Login,
    Logout,
    Root,
    NotFound,
}

/// Registers all pages below the prefix, and again below the path of each further Connect cluster.
pub(crate) fn build(shared: &Arc<Shared>) -> Router {
    let prefix = &shared.config.prefix;
    // `section` is the navigation's current entry. It is empty for a target outside the navigation.
    let handler = |section: &'static str, target: Target| {
        let shared = shared.clone();
        move |request: Request| serve(shared.clone(), section, target.clone(), request)
    };
    let asset = async |Path((version, file)): Path<(String, String)>| assets::serve(&version, &file);
    let mut router =
        Router::new().route(&format!("{prefix}{}", oidc::CALLBACK), get(handler("", Target::SignOnCallback)));
    // With a prefix, `/` and the bare prefix redirect to the first page.
    if !prefix.is_empty() {
        router = router.route("/", get(handler("", Target::Root))).route(prefix, get(handler("", Target::Root)));
    }
    let scopes = shared.config.connect_clusters.iter().map(|(name, _)| format!("{prefix}{CONNECT_SCOPE}{name}"));
    for root in scopes.chain([prefix.clone()]) {
        router = router
            .route(&format!("{root}/assets/{{version}}/{{file}}"), get(asset))
            .route(&format!("{root}/login"), on(MethodFilter::GET.or(MethodFilter::POST), handler("", Target::Login)))
            .route(&format!("{root}/login/oidc"), get(handler("", Target::SignOn)))
            .route(&format!("{root}/logout"), on(MethodFilter::POST, handler("", Target::Logout)));
        for section in SECTIONS {
            for route in (section.routes)() {
                let method = if route.kind == RouteKind::Get { MethodFilter::GET } else { MethodFilter::POST };
                let path = format!("{root}{}", route.path);
                router = router.route(&path, on(method, handler(section.name, Target::Page(route))));
            }
        }
    }
    router.fallback(handler("", Target::NotFound)).method_not_allowed_fallback(handler("", Target::NotFound))
}

/// Serves any request but one for an asset. It turns errors into responses, and adds the security headers.
async fn serve(shared: Arc<Shared>, section: &'static str, target: Target, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let visit = Visit::new(shared, section, &parts);
    // A refresh by the page's script is no activity, so an open page does not keep its session alive.
    let session = visit.cookie(SESSION_COOKIE).and_then(|id| visit.shared.sessions.find(id, !visit.is_refresh()));
    let mut response = match dispatch(&visit, session.clone(), target, parts, body).await {
        Ok(response) => response,
        Err(error) if error.status == StatusCode::UNAUTHORIZED => {
            // The session is missing, or the cluster has rejected its credentials, so the user must log in again.
            session.inspect(|session| session.ended.cancel());
            login::required(&visit)
        }
        Err(error) => layout::error(&visit, session.as_deref(), &error),
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        // With `no-referrer`, browsers would send `Origin: null` with forms.
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Checks the request's origin, session and size, and runs its handler. `visit` is the parsed head of the request. A
/// route that changes something is rejected in read-only mode, and is logged in either case.
async fn dispatch(
    visit: &Visit,
    session: Option<Arc<Session>>,
    target: Target,
    mut parts: Parts,
    body: axum::body::Body,
) -> Outcome {
    check_source(visit)?;
    let Route { kind, handler, max_upload_bytes, .. } = match target {
        Target::Page(route) => route,
        // These two are the start of a single sign-on with OpenID Connect, and the provider's redirect back.
        Target::SignOn => return oidc::start(visit).await.or_else(|error| login::failed(visit, error)),
        Target::SignOnCallback => return oidc::finish(visit).await.or_else(|error| login::failed(visit, error)),
        Target::Login if visit.is_get => return login::show(visit),
        Target::Login => return login::submit(visit, Form::parse(read(parts, body).await?.bytes())).await,
        Target::Logout => return Ok(login::log_out(visit, session.as_deref())),
        Target::Root => return Ok(visit.redirect("")),
        Target::NotFound => return Err(Error::not_found("The console has no page at this address.")),
    };

    let config = &visit.shared.config;
    let session = match config.login {
        // Without a login, all users share one session.
        Login::None => visit.shared.sessions.anonymous(&config.client)?,
        // `serve` turns this status into the redirect to the login page, so it needs no message.
        _ => session.ok_or_else(|| Error::new(StatusCode::UNAUTHORIZED, ""))?,
    };

    let names = RawPathParams::from_request_parts(&mut parts, &()).await;
    let names = names.map_err(|_| Error::invalid("A name in the address is not valid UTF-8."))?;
    // `name_of` removes the `~` that marks names such as `..` in a path.
    let names = names.iter().map(|(key, value)| (key.to_owned(), url::name_of(value).to_owned())).collect();

    // Percent-encoding takes up to three bytes for each byte, and a form has other fields too, so four times the limit
    // is allowed.
    let length = visit.header("content-length").parse().unwrap_or(usize::MAX);
    if let Some(limit) = max_upload_bytes.filter(|limit| length > 4 * limit) {
        let message = format!("An upload may have at most {}, and must state its length.", fmt::bytes(limit));
        return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, message));
    }
    let body = if visit.is_get { Body::default() } else { read(parts, body).await? };

    // Without a configured Connect worker, the console uses the one at the default URL if that belongs to this cluster.
    let mut with_connect = visit.clone();
    if visit.connect_url.is_none() {
        with_connect.connect_url = services::discover_connect(&visit.shared, &session).await;
    }
    let context = Context::new(with_connect, session, names, body);
    if kind != RouteKind::Change {
        return handler(context).await;
    }

    // `entry` becomes the audit log line at `finish`. It names the principal. For a token whose principal the brokers
    // have not reported, it names the session's user, and without authentication nobody.
    let entry = audit::Entry::new(visit, context.principal().or(context.user()).unwrap_or_default(), &context.form());
    let outcome = match config.is_read_only {
        true => Err(Error::forbidden("This console is read-only (vltava.console.read.only). Nothing was changed.")),
        // `for_change` selects a client that reports the browser's address to the cluster's history of changes.
        false => handler(context.for_change()).await,
    };
    entry.finish(&outcome);
    outcome
}

async fn read(parts: Parts, body: axum::body::Body) -> Result<Body, Error> {
    Ok(Body::from_request(Request::from_parts(parts, body), &()).await?)
}

/// Rejects requests that another site has caused. The HTTP server has already rejected a foreign `Origin`.
fn check_source(visit: &Visit) -> Result<(), Error> {
    // Without a login, no cookie stops a site that points its own host name at this address (DNS rebinding).
    if visit.shared.config.login == Login::None {
        http_server::check_host(&visit.headers, &visit.shared.config.http.server)?;
    }
    // `same-site` includes other ports and subdomains. Only a link from there may open a page.
    let is_foreign = matches!(visit.header("sec-fetch-site"), "cross-site" | "same-site");
    let follows_link = visit.is_get && visit.header("sec-fetch-dest") == "document";
    match is_foreign && !follows_link {
        true => Err(Error::forbidden("The console accepts no requests from the pages of other sites.")),
        false => Ok(()),
    }
}
