//! The forms that name a new subject, set a compatibility level, and delete versions.

use askama::Template;
use serde::Serialize;

use crate::frame::{Context, Error, Form, Outcome, fmt, url};

pub(super) const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const LEVEL_KEY: &str = "compatibilityLevel";

#[derive(Template, Serialize)]
#[template(path = "schemas/new.html")]
struct New {
    form: Form,
}

/// Asks for the name of a subject, and then leads to its compatibility check.
pub(super) async fn choose_subject(context: Context) -> Outcome {
    // This only fails the request if the console has no registry.
    super::registry(&context)?;
    match context.query("subject") {
        "" => context.page("Register a schema", &New { form: Form::default() }),
        // The empty text means that the next page shows no message.
        subject => context.redirect(format!("{}/check", super::path(subject)), ""),
    }
}

#[derive(Template, Serialize)]
#[template(path = "schemas/manage.html")]
struct Page {
    subject: String,
    versions: Vec<i32>,
    form: Form,
}

impl Page {
    async fn load(context: &Context, form: Form) -> Result<Page, Error> {
        let registry = super::registry(context)?;
        let subject = context.name("subject");
        let include_deleted = false;
        let versions = registry.versions(subject, include_deleted).await?;
        // The form shows only the subject's own level. Without one, it selects the registry's default.
        let inherited = false;
        let own = context.partial("The compatibility level", registry.config(Some(subject), inherited).await).flatten();
        let level = own.as_ref().and_then(|config| config.get(LEVEL_KEY)?.as_str()).unwrap_or_default();
        Ok(Page { subject: subject.to_owned(), versions, form: form.or("level", level) })
    }

    fn levels(&self) -> Vec<(&str, &str)> {
        [("", "The registry's default")].into_iter().chain(LEVELS.map(|level| (level, level))).collect()
    }

    /// The choices of what to delete: one version, or the whole subject.
    fn targets(&self) -> Vec<(String, String)> {
        let all = ("all".to_owned(), format!("The subject with its {}", fmt::plural(self.versions.len(), "version")));
        self.versions
            .iter()
            .rev()
            .map(|version| (version.to_string(), format!("Version {version}")))
            .chain([all])
            .collect()
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = Page::load(&context, Form::default()).await?;
    context.page(&page.subject, &page)
}

pub(super) async fn set_default_level(context: Context) -> Outcome {
    set_level(&context, None).await
}

/// Sets the subject's own level. An empty level removes it, so that the registry's default applies.
pub(super) async fn set_subject_level(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let subject = context.name("subject");
    if !context.form().get("level").is_empty() {
        return set_level(&context, Some(subject)).await;
    }

    let inherited = false;
    if let Some(config) =
        registry.config(Some(subject), inherited).await?.filter(|config| config.contains_key(LEVEL_KEY))
    {
        // The REST API can only delete a whole configuration.
        if let Some(key) = config.keys().find(|key| *key != LEVEL_KEY) {
            return Err(Error::invalid(format!(
                "This would also remove the subject's setting {key}. Choose a level instead."
            )));
        }
        registry.delete_config(Some(subject)).await?;
    }
    context.redirect(super::path(subject), "The subject now has the registry's default level.")
}

/// Sets the form's level for a subject, or with `None` as the registry's default.
async fn set_level(context: &Context, subject: Option<&str>) -> Outcome {
    let level = context.form().get("level").to_owned();
    let config = serde_json::Map::from_iter([(LEVEL_KEY.to_owned(), level.as_str().into())]);
    super::registry(context)?.set_config(subject, config).await?;
    context.redirect(
        subject.map_or("schemas".to_owned(), super::path),
        &format!("The compatibility level is now {level}."),
    )
}

/// A soft delete, so records with these schemas stay readable.
/// It deletes one version or the whole subject, if the user has confirmed it by typing the subject's name.
pub(super) async fn delete(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    // The subject comes from the request's path.
    let subject = context.name("subject");
    let mut page = Page::load(&context, context.form()).await?;
    // A version that is missing or no number is `None` too, but it makes the form invalid, so nothing is deleted.
    let version = if page.form.required("version") == "all" { None } else { page.form.number::<i32>("version") };
    // `confirm` checks that the user has typed the subject's name. Like `required` and `number`, it records a problem
    // as an error of the form.
    if page.form.confirm(subject) && page.form.is_valid() {
        let permanent = false;
        let deleted = match version {
            None => {
                registry.delete_subject(subject, permanent).await.map(|_| format!("Deleted the subject {subject}."))
            }
            _ => registry
                .delete_version(subject, version, permanent)
                .await
                .map(|deleted| format!("Deleted version {deleted} of {subject}.")),
        };
        match deleted {
            // The subject still has a page only if a version remains.
            Ok(message) if version.is_some() && page.versions.len() > 1 => {
                return context.redirect(super::path(subject), &message);
            }
            Ok(message) => return context.redirect("schemas", &message),
            Err(error) => page.form.fail(error),
        }
    }
    // This shows the form again with its errors, under the status 422.
    context.rejected(subject, &page)
}
