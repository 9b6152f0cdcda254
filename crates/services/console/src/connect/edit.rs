//! Creates and edits connectors with a form that is generated from their plug-in's keys.
//!
//! A form shows each secret as a *mask*. When it is shown again, the session keeps the secrets that the user has typed
//! in a *draft*, so that a mask that comes back can be replaced with its secret.

use askama::Template;
use axum::http::StatusCode;
use reqwest::Method;
use serde::Serialize;
use serde_json::{Value, json};
use types::SharedSort;

use super::fields::{self, EXTRA_FIELD, Report, Section, field_of};
use super::secrets::{Drafts, MASK};
use super::{CLASS_KEY, Config, NAME_KEY, items, link, short_class, stored_config, text, worker};
use crate::frame::{Connect, Context, Error, Form, Link, Outcome};

/// The form has a field for each key.
const MAX_KEYS: usize = 2000;

#[derive(Serialize, Template)]
#[template(path = "connect/plugins.html")]
struct Plugins {
    plugins: Vec<Plugin>,
}

#[derive(Serialize)]
struct Plugin {
    class: String,
    /// `source` or `sink`.
    kind: String,
}

impl Plugin {
    fn name(&self) -> &str {
        short_class(&self.class)
    }

    fn link(&self) -> Link {
        Link::to("create-connector").with("class", &self.class)
    }
}

async fn plugins(worker: &Connect) -> Result<Vec<Plugin>, Error> {
    // The last two arguments are the query string and the body.
    let listed = worker.call(Method::GET, &["connector-plugins"], "", None).await?;
    let plugin = |listed: &Value| Plugin { class: text(&listed["class"]), kind: text(&listed["type"]) };
    let mut plugins: Vec<Plugin> = items(&listed).iter().map(plugin).collect();
    plugins.shared_sort_by(|a, b| a.name().cmp(b.name()));
    Ok(plugins)
}

#[derive(Serialize, Template)]
#[template(path = "connect/edit.html")]
struct Page {
    /// The name of the existing connector.
    existing: Option<String>,
    class: String,
    sections: Vec<Section>,
    form: Form,
    /// Whether the user has validated the configuration, and it has no errors.
    is_validated: bool,
    warnings: Config,
    /// The id under which the session keeps the typed secrets.
    draft: String,
    /// The lines of the field for further keys that are not `KEY=VALUE`, to be shown again.
    #[serde(skip)]
    extra: String,
}

impl Page {
    /// `existing` is the connector's name, or `None` for a new one.
    fn new(existing: Option<&str>, config: &Config, report: &Report, form: Form) -> Page {
        Page {
            existing: existing.map(str::to_owned),
            class: config.get(CLASS_KEY).cloned().unwrap_or_default(),
            sections: report.sections(config, &form),
            form,
            is_validated: false,
            warnings: Config::new(),
            draft: String::new(),
            extra: String::new(),
        }
    }

    fn title(&self) -> String {
        match &self.existing {
            Some(name) => format!("Edit {name}"),
            None => format!("Create a {}", short_class(&self.class)),
        }
    }

    fn action(&self) -> String {
        self.existing.as_deref().map_or("create-connector".to_owned(), |name| link(name) + "/edit")
    }

    fn back(&self) -> String {
        self.existing.as_deref().map_or("connect".to_owned(), link)
    }
}

/// The configuration of a new connector. The class must be one that the worker lists.
async fn new_config(worker: &Connect, class: &str) -> Result<Config, Error> {
    match plugins(worker).await?.iter().any(|plugin| plugin.class == class) {
        true => Ok(Config::from([(CLASS_KEY.to_owned(), class.to_owned())])),
        false => Err(Error::not_found(format!("The worker has no connector plug-in with the class '{class}'."))),
    }
}

/// Shows the list of plug-ins, or the form for the plug-in in the parameter `class`.
pub(super) async fn show_new(context: Context) -> Outcome {
    let worker = worker(&context)?;
    if context.query("class").is_empty() {
        return context.page("Create a connector", &Plugins { plugins: plugins(&worker).await? });
    }
    let config = new_config(&worker, context.query("class")).await?;
    let page = Page::new(None, &config, &Report::definitions(&worker, &config).await?, Form::default());
    context.page(&page.title(), &page)
}

pub(super) async fn show_existing(context: Context) -> Outcome {
    let worker = worker(&context)?;
    let name = context.name("connector");
    let config = stored_config(&worker, name).await?;
    let page = Page::new(Some(name), &config, &Report::definitions(&worker, &config).await?, Form::default());
    context.page(&page.title(), &page)
}

pub(super) async fn create(context: Context) -> Outcome {
    let worker = worker(&context)?;
    let initial = new_config(&worker, context.form().get("class")).await?;
    submit(&context, &worker, None, initial).await
}

pub(super) async fn save(context: Context) -> Outcome {
    let worker = worker(&context)?;
    let name = context.name("connector");
    let stored = stored_config(&worker, name).await?;
    submit(&context, &worker, Some(name), stored).await
}

/// Validates the form, and stores the connector unless the user has only asked for the validation. `existing` is the
/// connector's name, or `None` for a new one. `stored` is the present configuration. For a new connector, it has only
/// the class.
async fn submit(context: &Context, worker: &Connect, existing: Option<&str>, stored: Config) -> Outcome {
    let mut form = context.form();
    let drafts = context.of_session::<Drafts>();
    // `required` rejects the field in the form if it is empty.
    let name = existing.map_or_else(|| form.required(NAME_KEY), str::to_owned);
    // `invalid_lines` are the lines of the text area for further keys that are not `KEY=VALUE`.
    let (mut config, invalid_lines) = fields::read(&form);
    if config.len() > MAX_KEYS {
        return Err(Error::invalid(format!("A configuration may have at most {MAX_KEYS} keys.")));
    }
    config.insert(NAME_KEY.to_owned(), name.clone());
    config.insert(CLASS_KEY.to_owned(), stored.get(CLASS_KEY).cloned().unwrap_or_default());
    if !invalid_lines.is_empty() {
        form.reject(EXTRA_FIELD, "Write each line as KEY=VALUE.");
    }
    // The worker describes the keys of this configuration's plug-ins, from which the masker knows the secret ones.
    let definitions = Report::definitions(worker, &config).await?;
    let masker = definitions.masker();
    // `unmask` replaces each mask for which its second argument has the secret: first from the draft, and then from the
    // stored configuration. The typed secrets are collected in between, so that the next draft has no stored secret.
    // `find` is `None` only if the form names a draft that the session has dropped.
    match drafts.find(form.get("draft")) {
        Some(typed) => _ = masker.unmask(&mut config, &typed),
        None => reject_masks(&mut form, &config),
    }
    let typed_secrets = masker.secrets_of(&config);
    masker.unmask(&mut config, &stored);

    // If the validation has failed as a whole, the definitions still give the form its fields.
    let report = validate(worker, &config, &mut form).await?.unwrap_or(definitions);
    if form.is_valid() && !form.is_checked("validate") {
        match store(worker, &name, existing.is_some(), &config).await {
            Ok(message) => {
                drafts.remove(form.get("draft"));
                return context.redirect(link(&name), message);
            }
            // `reject` puts an error beside one field, and `fail` on the whole form. Connect also responds with 409
            // during a rebalance, which is not the name's fault.
            Err(error) if error.status == StatusCode::CONFLICT && error.message.contains("exists") => {
                form.reject(NAME_KEY, error)
            }
            Err(error) => form.fail(error),
        }
    }
    // The form is shown again. `keep` replaces its draft, and returns the new id.
    let draft = drafts.keep(form.get("draft"), typed_secrets);
    let is_validated = form.is_valid();
    let warnings = report.warnings();
    let page =
        Page { is_validated, warnings, draft, extra: invalid_lines, ..Page::new(existing, &config, &report, form) };
    // `rejected` renders the same page with the status 422.
    if page.is_validated { context.page(&page.title(), &page) } else { context.rejected(&page.title(), &page) }
}

/// Makes the user type each masked value again.
/// Without its draft, a mask could stand for a typed secret or for the stored one.
fn reject_masks(form: &mut Form, config: &Config) {
    for key in config.iter().filter(|(_, value)| value.contains(MASK)).map(|(key, _)| key) {
        form.reject(
            &field_of(key),
            "The console no longer has the secrets that you typed. If this is one, type it again.",
        );
    }
}

/// Adds the worker's errors to the form. Returns `None` if the worker could not validate the configuration.
async fn validate(worker: &Connect, config: &Config, form: &mut Form) -> Result<Option<Report>, Error> {
    match Report::validate(worker, config).await {
        Ok(report) => {
            for (key, message) in report.errors() {
                form.reject(&field_of(&key), message);
            }
            Ok(Some(report))
        }
        // A missing permission fails the request. Any other error appears in the form.
        Err(error) if error.status == StatusCode::FORBIDDEN => Err(error),
        Err(error) => {
            form.fail(error);
            Ok(None)
        }
    }
}

/// Replaces the configuration of an existing connector, or creates a new one.
/// Returns the message for the next page.
async fn store(worker: &Connect, name: &str, exists: bool, config: &Config) -> Result<&'static str, Error> {
    if exists {
        worker.call(Method::PUT, &["connectors", name, "config"], "", Some(&json!(config))).await?;
        return Ok("Saved the configuration.");
    }
    worker.call(Method::POST, &["connectors"], "", Some(&json!({"name": name, "config": config}))).await?;
    Ok("Created the connector.")
}
