//! Deletes a group with its committed offsets.

use askama::Template;
use serde::Serialize;
use vltava_client::ErrorCode;

use super::{Head, describe};
use crate::frame::{Context, Error, Form, Outcome, fmt};

#[derive(Serialize, Template)]
#[template(path = "groups/delete.html")]
struct Page {
    group: Head,
    form: Form,
}

impl Page {
    async fn load(context: &Context, form: Form) -> Result<Page, Error> {
        Ok(Page { group: Head::new(&describe(context).await?, "delete"), form })
    }

    fn title(&self) -> String {
        format!("Delete {}", self.group.id)
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let page = Page::load(&context, Form::default()).await?;
    context.page(&page.title(), &page)
}

pub(super) async fn submit(context: Context) -> Outcome {
    let mut page = Page::load(&context, context.form()).await?;
    let id = context.name("group");
    if page.form.confirm(id) {
        match context.admin().delete_groups([id]).await.remove(id).transpose() {
            Ok(_) => return context.redirect("groups", &format!("Deleted the group {id}.")),
            Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
                page.form.fail("The group has active members. Stop them first.");
            }
            Err(error) => return Err(error.into()),
        }
    }
    context.rejected(&page.title(), &page)
}
