//! The list of subjects. It costs two requests to the registry, however many subjects there are.

use askama::Template;
use serde::Serialize;

use crate::frame::{Context, Listing, Outcome, fmt, url};

#[derive(Template, Serialize)]
#[template(path = "schemas/subjects.html")]
struct Page {
    has_registry: bool,
    default_level: Option<String>,
    subjects: Vec<String>,
    listing: Listing,
}

pub(super) async fn show(context: Context) -> Outcome {
    let listing = Listing::new(&context, "name");
    let mut page = Page { has_registry: false, default_level: None, subjects: Vec::new(), listing };
    if let Some(registry) = context.registry()? {
        let (subjects, level) = tokio::join!(registry.subjects(None, false), super::level(&context, &registry, None));
        let mut subjects = subjects?;
        subjects.retain(|subject| page.listing.matches(subject));
        subjects.sort();
        (page.has_registry, page.default_level, page.subjects) = (true, level, page.listing.page_of(subjects));
    }
    context.page("Schemas", &page)
}
