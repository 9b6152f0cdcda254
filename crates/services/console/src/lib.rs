//! The web console. It is a client of the cluster and has no permissions of its own: every request runs with the Kafka
//! client of the user's session.
//!
//! # How to add a page
//!
//! 1. Write a struct that derives `Serialize` and `askama::Template`. Its template in `templates/` renders the content
//!    of `<main>` only. The same struct is served as JSON for `Accept: application/json` or `?as=json`, so it must
//!    hold no secret.
//! 2. Write `async fn(Context) -> Outcome`, which ends with `context.page(title, &value)` or `context.redirect(..)`.
//! 3. Add a `Route` to the `routes()` of its module. A new module is one row in `sections.rs`.
//!
//! `topics/` is a complete example.
//!
//! - Links have no leading slash (`href="topics"`): the layout's `<base>` adds the path prefix. A bare `?query` or
//!   `#fragment` would lose the path, so use `context.link()`.
//! - A name in a path goes through `url::segment`, and comes back from `context.name(..)`. A fixed word must not share
//!   a position with a name: use `/create-topic`, not `/topics/new`.
//! - `Route::get` changes nothing. `Route::change` is a POST that read-only mode rejects. `Route::check` is a POST that
//!   changes nothing. Give controls that lead to a change the class `writes`, which read-only mode hides.
//! - `context.admin()` has a short timeout, and the page names each of its reads that fails. Pass any other result
//!   that the page can do without through `context.partial(..)`.
//! - An element with an `id` and `data-live` is refreshed every five seconds. Keep forms outside of it.
//! - The content security policy forbids inline scripts and `style` attributes. `assets/console.css` has the classes,
//!   `templates/ui.html` the macros, and `frame/assets.rs` the list of style sheets and scripts.
//!
//! | question | file in `frame/` |
//! |---|---|
//! | Which keys are there? | `config.rs` |
//! | What is checked before a handler runs? | `router.rs` |
//! | What can a handler use? | `context.rs`; Connect and the registry in `services.rs` |
//! | How does a user log in, and when does a session end? | `login.rs`, `attempts.rs`, `credentials.rs`, `session.rs`, `oidc/` |
//! | What is logged about a change? | `audit.rs` |
//! | How is a page or an error rendered? | `layout.rs`, `error.rs` |
//! | Forms, lists, links, numbers and graphs | `form.rs`, `listing.rs`, `url.rs`, `fmt.rs`, `chart.rs` |

mod frame;
mod sections;

mod brokers;
mod changes;
mod clients;
mod connect;
mod findings;
mod flow;
mod groups;
mod history;
mod manual;
mod mirrors;
mod operations;
mod overview;
mod pages;
mod records;
mod schemas;
mod security;
#[cfg(feature = "sql")]
mod sql;
mod survey;
mod tables;
mod topics;

use std::sync::Arc;

use http_server::{BindError, OpenAccess, Server};

pub use frame::config::ConsoleConfig;
use frame::router::Shared;
#[doc(hidden)]
pub use frame::router::{RouteKind, routes};

/// A running console. Dropping it closes its listeners.
pub struct Console {
    server: Server,
    shared: Arc<Shared>,
}

impl Console {
    /// Opens the listeners. The console connects to the cluster when it gets its first request.
    pub async fn start(config: ConsoleConfig) -> Result<Console, BindError> {
        let bound = Server::bind(config.http.server.clone()).await?;
        let shared = Arc::new(Shared::new(config, bound.listeners()));
        // Sessions authenticate the requests, so the server itself checks no credentials.
        let server = bound.serve(frame::router::build(&shared), Arc::new(OpenAccess::default()));
        Ok(Console { server, shared })
    }

    /// The URL of the first page on each listener, without a slash at the end.
    pub fn urls(&self) -> Vec<String> {
        self.server.listeners().iter().map(|listener| listener.url() + &self.shared.config.prefix).collect()
    }

    /// Ends all sessions and event streams, and closes the listeners.
    pub async fn stop(self) {
        self.shared.sessions.close();
        self.server.stop().await;
    }
}
