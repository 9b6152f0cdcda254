//! What a handler gets: the request, the user's clients, and the ways to respond.

use std::convert::Infallible;
use std::fmt::Display;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use activity::history::Caller;
use askama::Template;
use axum::http::StatusCode;
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use http_server::{Body, json_response};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use tokio_util::sync::CancellationToken;
use vltava_client::{Admin, AdminConfig, AdminError, ClientConfig, Unknowns};

use super::config::ConsoleConfig;
use super::request::{CONNECT_SCOPE, Visit};
use super::session::Session;
use super::{Connect, Error, Form, Link, Outcome, RestClient, access, layout, services};
use crate::findings::capitalized;

/// The time limit of a call that changes the cluster.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// Keeps a quiet event stream open, and detects a browser that has left.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// One request of an authenticated user.
pub(crate) struct Context {
    /// The head of the request, and the state that all requests share.
    visit: Visit,
    session: Arc<Session>,
    /// The client that names the browser's address. Only a request that changes something has one.
    changing_admin: Option<Admin>,
    /// The parameters of the route's path, with their values.
    names: Vec<(String, String)>,
    body: Body,
    /// What the page lacks. The clients of this request add their failed reads.
    unknowns: Unknowns,
    appended: Mutex<Appended>,
}

/// What follows the content of the page.
#[derive(Default)]
struct Appended {
    html: String,
    fields: serde_json::Map<String, Value>,
}

/// The request.
impl Context {
    pub(super) fn new(visit: Visit, session: Arc<Session>, names: Vec<(String, String)>, body: Body) -> Context {
        let unknowns = Unknowns::default();
        Context { visit, session, changing_admin: None, names, body, unknowns, appended: Mutex::default() }
    }

    /// Gives a request that changes something an admin client that names the browser's address to the brokers. Their
    /// history of changes would otherwise have only the console's address.
    pub(super) fn for_change(self) -> Context {
        /// The client of the session's last change. Its connections are already authenticated.
        #[derive(Default)]
        struct Changing(Mutex<Option<(IpAddr, Admin)>>);

        let address = self.visit.address;
        let connect = || {
            // The brokers know the user from the session's credentials, so only the address is passed.
            let caller = Caller { user: String::new(), address: address.to_string() };
            (address, self.session.admin.for_caller(&caller.to_json()))
        };
        let changing = self.of_session::<Changing>();
        let mut kept = changing.0.lock();
        // The kept client names one address, so it is replaced if the browser has another one.
        kept.take_if(|(earlier, _)| *earlier != address);

        let (_, admin) = kept.get_or_insert_with(connect).clone();
        Context { changing_admin: Some(admin), ..self }
    }

    /// The decoded value of a `{parameter}` of the route's path.
    pub(crate) fn name(&self, parameter: &str) -> &str {
        self.names.iter().find(|(key, _)| key == parameter).map_or("", |(_, value)| value)
    }

    /// A query parameter without surrounding white space. Empty if it is absent.
    pub(crate) fn query(&self, name: &str) -> &str {
        self.visit.query(name)
    }

    /// The submitted form: the body of a POST request, or the query of a GET request.
    pub(crate) fn form(&self) -> Form {
        match self.visit.is_get {
            true => Form::parse(self.visit.link.to_string().split_once('?').unwrap_or_default().1.as_bytes()),
            false => Form::parse(self.body.bytes()),
        }
    }

    /// The link to this view.
    /// It lacks `as=json`, because an empty value removes a parameter.
    pub(crate) fn link(&self) -> Link {
        self.visit.link.with("as", "")
    }

    pub(crate) fn wants_json(&self) -> bool {
        self.visit.wants_json()
    }

    pub(crate) fn config(&self) -> &ConsoleConfig {
        &self.visit.shared.config
    }

    pub(crate) fn now_ms(&self) -> i64 {
        self.visit.shared.clock.now_ms()
    }
}

/// The user's clients.
impl Context {
    /// The user's name. `None` on a cluster without authentication.
    pub(crate) fn user(&self) -> Option<&str> {
        self.session.user.as_deref()
    }

    /// The browser's address.
    pub(crate) fn address(&self) -> IpAddr {
        self.visit.address
    }

    /// The principal that the brokers see, such as `User:alice`. `None` if they have not reported that of a token.
    pub(crate) fn principal(&self) -> Option<&str> {
        self.session.principal.as_deref()
    }

    /// For each Connect cluster, its name, the path of its list, and whether this request uses it.
    pub(crate) fn connect_clusters(&self) -> Vec<(String, String, bool)> {
        let config = self.config();
        // `CONNECT_SCOPE` and a cluster's name form the root of the pages that use that cluster. `visit.root` is the
        // root of this request.
        let default = config.connect_url.iter().map(|_| ("Default".to_owned(), config.prefix.clone()));
        let named = config
            .connect_clusters
            .iter()
            .map(|(name, _)| (name.clone(), format!("{}{CONNECT_SCOPE}{name}", config.prefix)));
        // The list is empty without further clusters, because there is nothing to choose then.
        let all = default.chain(named).filter(|_| !config.connect_clusters.is_empty());
        all.map(|(name, root)| (name, format!("{root}/connect"), root == self.visit.root)).collect()
    }

    /// Is cancelled when the console stops.
    pub(crate) fn stopped(&self) -> CancellationToken {
        self.visit.shared.sessions.closed.child_token()
    }

    /// The session's admin client. Calls of a GET request time out early, so that a page appears while nodes are down.
    /// A request that changes something has other connections, which name the browser's address for the history.
    /// Each read that fails appears in the page's notice about missing information.
    pub(crate) fn admin(&self) -> Admin {
        let admin = self.changing_admin.as_ref().unwrap_or(&self.session.admin);
        admin.within(self.admin_timeout()).recording(&self.unknowns)
    }

    /// Adds to the history that the user looks at a topic's records.
    pub(crate) fn report_read(&self, topic: &str) {
        access::report_read(&self.session, self.visit.address, topic, self.now_ms());
    }

    /// Like `admin`, but with its own connections, for a slow request that must not delay the others.
    pub(crate) fn second_admin(&self) -> Result<Admin, Error> {
        #[derive(Default)]
        struct Second(OnceLock<Admin>);

        let kept = self.of_session::<Second>();
        let admin = match kept.0.get() {
            Some(admin) => admin,
            None => {
                let admin = Admin::new(AdminConfig::new(self.client_config()))?;
                kept.0.get_or_init(|| admin)
            }
        };
        Ok(admin.within(self.admin_timeout()).recording(&self.unknowns))
    }

    fn admin_timeout(&self) -> Duration {
        let timeout = self.config().timeout;
        if self.visit.is_get { timeout } else { timeout.max(CHANGE_TIMEOUT) }
    }

    /// The settings for a consumer or a producer with the user's credentials.
    pub(crate) fn client_config(&self) -> ClientConfig {
        self.session.client.clone()
    }

    /// Connect's REST API with the user's credentials. `None` if no worker is configured.
    pub(crate) fn connect(&self) -> Result<Option<Connect>, Error> {
        self.visit.connect_url.as_ref().map(|url| Connect::at(url, &self.visit.shared, &self.session)).transpose()
    }

    /// The same for every Connect cluster, with the absolute path of its list of connectors.
    pub(crate) fn all_connect_clusters(&self) -> Result<Vec<(String, Connect)>, Error> {
        let config = self.config();
        // Outside the paths of the further clusters, the request's worker is the default one, which may have been
        // discovered.
        let discovered = self.visit.connect_url.as_ref().filter(|_| self.visit.root == config.prefix);
        let default = config.connect_url.as_ref().or(discovered).map(|url| (String::new(), url));
        let named = config.connect_clusters.iter().map(|(name, url)| (format!("{CONNECT_SCOPE}{name}"), url));
        let clusters = default.into_iter().chain(named).map(|(scope, url)| {
            Ok((format!("{}{scope}/connect", config.prefix), Connect::at(url, &self.visit.shared, &self.session)?))
        });
        clusters.collect()
    }

    /// The session's client of the Schema Registry. `None` if no registry is configured.
    pub(crate) fn registry(&self) -> Result<Option<formats::client::Client>, Error> {
        services::registry(self.config(), &self.session)
    }

    /// The table service's API with the user's credentials. `None` if no service is configured.
    pub(crate) fn tables(&self) -> Result<Option<RestClient>, Error> {
        let client = |url| RestClient::named("the table service", url, &self.visit.shared, &self.session);
        self.config().tables_url.as_deref().map(client).transpose()
    }

    /// The console's only value of a type, such as a semaphore. It must hold nothing that depends on permissions.
    pub(crate) fn shared<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.visit.shared.state.get()
    }

    /// The session's only value of a type, such as a cache.
    pub(crate) fn of_session<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.session.state.get()
    }

    /// Is cancelled when the session ends or the console stops.
    pub(crate) fn ended(&self) -> CancellationToken {
        self.session.ended.child_token()
    }
}

/// The response.
impl Context {
    /// Adds a sentence to the page's notice about missing information.
    pub(crate) fn missing(&self, sentence: impl Into<String>) {
        self.unknowns.note(sentence);
    }

    /// The sentences of that notice, with one for each failed read that the handler has not named itself.
    fn all_missing(&self) -> Vec<String> {
        // The empty list excludes no failed read.
        let sentences = self.unknowns.sentences(&[], AdminError::to_string);
        sentences.iter().map(|sentence| capitalized(sentence)).collect()
    }

    /// The value of a result that the page can do without. An error becomes the notice "`what`: cause".
    pub(crate) fn partial<T, E: Display>(&self, what: &str, result: Result<T, E>) -> Option<T> {
        result.inspect_err(|error| self.missing(format!("{what}: {error}"))).ok()
    }

    /// Adds a section to the end of a page that another handler renders. In JSON, it is the field `name`.
    pub(crate) fn append<S: Template + Serialize>(&self, name: &str, section: &S) -> Result<(), Error> {
        let mut appended = self.appended.lock();
        if self.wants_json() {
            appended.fields.insert(name.to_owned(), serde_json::to_value(section).unwrap_or_default());
        } else {
            appended.html += &section.render()?;
        }
        Ok(())
    }

    /// Renders a page as HTML or as JSON.
    pub(crate) fn page<P: Template + Serialize>(&self, title: &str, page: &P) -> Outcome {
        match self.wants_json() {
            true => self.json(serde_json::to_value(page)),
            false => self.html(title, &(page.render()? + &self.appended.lock().html)),
        }
    }

    /// Renders a page whose form has errors, with the status 422.
    pub(crate) fn rejected<P: Template + Serialize>(&self, title: &str, page: &P) -> Outcome {
        Ok((StatusCode::UNPROCESSABLE_ENTITY, self.page(title, page)?).into_response())
    }

    /// Ends a successful POST request. The page at `link` shows `message` once, unless it is empty.
    pub(crate) fn redirect(&self, link: impl Display, message: &str) -> Outcome {
        let mut response = self.visit.redirect(&link.to_string());
        layout::set_flash(&self.visit, &mut response, message);
        Ok(response)
    }

    /// Like [`Self::redirect`], with warnings about what the user has typed.
    pub(crate) fn redirect_with(&self, link: impl Display, message: &str, doubts: &[String]) -> Outcome {
        // A message that contains `layout::WARNING` is shown as a warning.
        let warnings: String = doubts.iter().map(|doubt| format!("{}{doubt}.", layout::WARNING)).collect();
        self.redirect(link, &format!("{message}{warnings}"))
    }

    /// Server-sent events. The stream is dropped when the browser leaves or the session ends.
    pub(crate) fn events(&self, events: BoxStream<'static, Event>) -> Response {
        let events = events.map(Ok::<_, Infallible>).take_until(self.ended().cancelled_owned());
        let response = Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
        // nginx would otherwise buffer the events.
        ([("x-accel-buffering", "no")], response).into_response()
    }

    fn html(&self, title: &str, content: &str) -> Outcome {
        layout::page(&self.visit, Some(&self.session), title, content, &self.all_missing())
    }

    /// Responds with a page's data, the appended sections, and the notice about missing information as `missing`.
    fn json(&self, value: serde_json::Result<Value>) -> Outcome {
        let mut value = value.map_err(|error| Error::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
        if let Some(fields) = value.as_object_mut() {
            fields.append(&mut self.appended.lock().fields);
            fields.entry("missing").or_insert_with(|| self.all_missing().into());
        }
        Ok(json_response(StatusCode::OK, &value))
    }
}
