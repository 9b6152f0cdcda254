//! Lists, creates and deletes SCRAM users, and changes their passwords. No page or JSON value has a password.

use std::collections::BTreeMap;

use activity::leftovers::Leftover;
use askama::Template;
use security::sasl::{DEFAULT_ITERATIONS, MAX_ITERATIONS, MIN_ITERATIONS};
use serde::Serialize;
use vltava_client::{ErrorCode, ScramChange, ScramMechanism};

use super::succeeded;
use crate::findings::capitalized;
use crate::frame::{Context, Error, Form, Link, Listing, Outcome, fmt, url};

#[derive(Serialize)]
struct User {
    name: String,
    /// The iterations of each mechanism that the user has a password for.
    credentials: BTreeMap<&'static str, u32>,
}

impl User {
    fn new(name: String, credentials: BTreeMap<ScramMechanism, u32>) -> User {
        User {
            name,
            credentials: credentials
                .into_iter()
                .map(|(mechanism, iterations)| (mechanism.name(), iterations))
                .collect(),
        }
    }

    async fn find(context: &Context, name: &str) -> Result<Option<User>, Error> {
        match context.admin().describe_scram_credentials([name]).await?.remove(name).transpose() {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(None),
            found => Ok(found?.map(|credentials| User::new(name.to_owned(), credentials))),
        }
    }

    /// The user in the request's path.
    async fn named(context: &Context) -> Result<User, Error> {
        let name = context.name("user");
        User::find(context, name).await?.ok_or_else(|| Error::not_found(format!("{name} has no SCRAM credentials.")))
    }

    fn mechanisms(&self) -> Vec<ScramMechanism> {
        self.credentials.keys().filter_map(|name| ScramMechanism::named(name)).collect()
    }

    fn link(&self) -> String {
        format!("security/users/{}", url::segment(&self.name))
    }

    fn acls_link(&self) -> Link {
        Link::to("security/acls").with("q", format!("User:{}", self.name))
    }

    fn clients_link(&self) -> Link {
        Link::to("clients").with("q", format!("User:{}", self.name))
    }

    fn history_link(&self) -> Link {
        Link::to("history").with("user", format!("User:{}", self.name))
    }

    fn delete_acls_link(&self) -> Link {
        super::acls::delete_all_link(&format!("User:{}", self.name))
    }
}

#[derive(Serialize, Template)]
#[template(path = "security/users.html")]
struct List {
    users: Vec<User>,
    listing: Listing,
}

pub(super) async fn list(context: Context) -> Outcome {
    let mut listing = Listing::new(&context, "name");
    // An empty list selects all users.
    let described = context.admin().describe_scram_credentials(Vec::<String>::new()).await?;
    let matching = described.into_iter().filter(|(name, _)| listing.matches(name));
    // `partial` leaves out a user with an error, and adds the error to the page's notice about missing information.
    let users =
        matching.filter_map(|(name, result)| Some(User::new(name, context.partial("A user", result)?))).collect();
    context.page("Users", &List { users: listing.page_of(users), listing })
}

#[derive(Default, Serialize, Template)]
#[template(path = "security/user.html")]
struct Page {
    /// `None` for a new user.
    user: Option<User>,
    form: Form,
    /// What stays when the user is deleted.
    belongings: Vec<Belonging>,
    /// What is unknown about that.
    notes: Vec<String>,
}

#[derive(Serialize)]
struct Belonging {
    kind: &'static str,
    names: Vec<String>,
    #[serde(skip)]
    title: String,
    #[serde(skip)]
    shown: String,
}

impl Page {
    /// The password form starts with the user's mechanisms, or with both.
    fn with_defaults(user: Option<User>, form: Form) -> Page {
        let mechanisms = user.as_ref().map_or(ScramMechanism::ALL.to_vec(), User::mechanisms);
        let iterations = user.as_ref().and_then(|user| user.credentials.values().max().copied());
        // `or` sets a field's initial value, unless the form already has the field.
        let form = mechanisms.into_iter().fold(form, |form, mechanism| form.or(mechanism.name(), true));
        Page { user, form: form.or("iterations", iterations.unwrap_or(DEFAULT_ITERATIONS)), ..Page::default() }
    }

    fn action(&self) -> String {
        self.user.as_ref().map_or("security/create-user".to_owned(), User::link)
    }

    /// Renders the page, with the status 422 if the form has errors.
    fn respond(&self, context: &Context) -> Outcome {
        let title = self.user.as_ref().map_or("Create a user", |user| &user.name);
        if self.form.is_valid() { context.page(title, self) } else { context.rejected(title, self) }
    }

    /// Sets the password for the checked mechanisms. It removes the other credentials, so the old password stops working.
    /// Returns whether it has succeeded. If not, the form has the errors, which `reject` adds to a field.
    async fn set_password(&mut self, context: &Context, name: &str) -> Result<bool, Error> {
        let form = &mut self.form;
        if security::is_reserved_name(name) {
            form.reject("password", "Names with O=vltava-system are reserved for certificates, and get no password.");
        }

        let checked: Vec<_> =
            ScramMechanism::ALL.into_iter().filter(|mechanism| form.is_checked(mechanism.name())).collect();
        if checked.is_empty() {
            form.reject("mechanisms", "Choose at least one mechanism.");
        }

        // An empty field gives `None`, which leaves the iterations at their default. Other text that is no number
        // rejects the form.
        let iterations = form.number::<u32>("iterations");
        if iterations.is_some_and(|count| !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&count)) {
            form.reject("iterations", format!("Enter a number from {MIN_ITERATIONS} to {MAX_ITERATIONS}."));
        }

        // `raw` does not trim the text.
        let password = form.raw("password").to_owned();
        if password.is_empty() {
            form.reject("password", "This field is required.");
        } else if password != form.raw("repeat") {
            form.reject("repeat", "The passwords differ. Enter both again.");
        }
        if !form.is_valid() {
            return Ok(false);
        }

        let unchecked = self.user.iter().flat_map(User::mechanisms).filter(|mechanism| !checked.contains(mechanism));
        let set = |&mechanism| ScramChange::Set { mechanism, password: password.clone().into(), iterations };
        // The deletions come last, because a user without a credential would lose its delegation tokens.
        let changes: Vec<ScramChange> = checked.iter().map(set).chain(unchecked.map(ScramChange::Delete)).collect();
        alter(context, name, changes, form).await
    }
}

/// Applies the changes. Returns false after it has put the cluster's error into the form.
async fn alter(context: &Context, name: &str, changes: Vec<ScramChange>, form: &mut Form) -> Result<bool, Error> {
    let changes: Vec<(String, ScramChange)> = changes.into_iter().map(|change| (name.to_owned(), change)).collect();
    succeeded(context.admin().alter_scram_credentials(changes).await, form)
}

pub(super) async fn show_new(context: Context) -> Outcome {
    Page::with_defaults(None, Form::default()).respond(&context)
}

pub(super) async fn create(context: Context) -> Outcome {
    let mut page = Page { form: context.form(), ..Page::default() };
    let name = page.form.required("name");
    if name.starts_with("User:") {
        page.form.reject("name", "Enter the name without User:, which only ACLs use.");
    }
    if !name.is_empty() && User::find(&context, &name).await?.is_some() {
        page.form.reject("name", "This user exists. Change the password on the user's page.");
    }
    match page.set_password(&context, &name).await? {
        true => context.redirect("security", &format!("Created the user {name}.")),
        false => page.respond(&context),
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let user = User::named(&context).await?;
    // Leftovers are what stays when the user's credentials are deleted.
    let leftovers = activity::leftovers::of_user(&context.admin(), &user.name).await;
    let list = |leftover: Leftover| Belonging {
        kind: leftover.kind,
        title: capitalized(leftover.title),
        shown: leftover.some_names(),
        names: leftover.names,
    };

    let mut page = Page::with_defaults(Some(user), Form::default());
    page.belongings = leftovers.found.into_iter().map(list).collect();
    page.notes = leftovers.notes;
    page.respond(&context)
}

pub(super) async fn change_password(context: Context) -> Outcome {
    let mut page = Page { user: Some(User::named(&context).await?), form: context.form(), ..Page::default() };
    let name = context.name("user");
    match page.set_password(&context, name).await? {
        true => context.redirect("security", &format!("Changed the password of {name}.")),
        false => page.respond(&context),
    }
}

/// Deletes all credentials of the user and closes its connections, once that is confirmed by typing the name.
pub(super) async fn delete(context: Context) -> Outcome {
    let user = User::named(&context).await?;
    let mut form = context.form();
    let changes = user.mechanisms().into_iter().map(ScramChange::Delete).collect();
    if form.confirm(&user.name) && alter(&context, &user.name, changes, &mut form).await? {
        // The brokers close only the connections that have authenticated with the deleted credentials. A failure to
        // close the others is only a warning, because the deletion stands.
        let disconnected = activity::disconnect::user(&context.admin(), &user.name).await;
        let remaining = disconnected.map_or_else(|error| vec![error.to_string()], |result| result.remaining);
        let warnings = Vec::from_iter(remaining.iter().map(|reason| format!("Connections may be open: {reason}")));
        return context.redirect_with("security", &format!("Deleted the user {}.", user.name), &warnings);
    }
    Page::with_defaults(Some(user), form).respond(&context)
}
