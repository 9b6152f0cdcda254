//! How a request shows records: decoders, columns and folding from its URL, and the mask of its principal.

use std::sync::Arc;

use record_filter::Column;

use super::decoders::{Choice, DECODERS};
use super::mask_scope::Scope;
use super::masking::Mask;
use super::protobuf::Uploads;
use super::row::Row;
use crate::frame::{Context, Form, Link};

pub(super) const DECODER_FIELDS: [&str; 2] = ["key_as", "value_as"];
const MAX_COLUMNS: usize = 12;

pub(super) struct View {
    pub(super) topic: String,
    /// The values of `DECODER_FIELDS` as the URL has them. An empty one selects the automatic decoder.
    decoders: [String; 2],
    pub(super) choices: [Choice; 2],
    pub(super) columns: Vec<Column>,
    pub(super) is_expanded: bool,
    /// What the topic's own rules hide.
    pub(super) mask: Option<Mask>,
    /// Selects the masking rules for each record, including those of the topic that a dead letter was copied from.
    /// `None` if no rule applies to the user.
    pub(super) scope: Option<Scope>,
}

impl View {
    /// Reads the form, and records its errors in it.
    pub(super) fn read(context: &Context, form: &mut Form) -> Arc<View> {
        View::of(context, context.name("topic"), form)
    }

    /// The view of `topic`, from the URL's parameters in `form`. An invalid parameter gets an error in the form, and
    /// its default in the view.
    pub(super) fn of(context: &Context, topic: &str, form: &mut Form) -> Arc<View> {
        // The mask has the console's rules that hide parts of this topic's records from this principal. It is `None` if
        // no rule applies.
        let mask = context.config().masking.mask(topic, context.principal());
        // `parts` says whether the mask applies to the key (0) and to the value (1). Such a part is already decoded
        // when it is masked, so the user's choice of decoder does not apply to it.
        let choices = [0, 1].map(|part| match mask.as_ref().is_some_and(|mask| mask.parts()[part]) {
            true => Choice::Masked,
            false => read_choice(context, form, DECODER_FIELDS[part]),
        });
        Arc::new(View {
            topic: topic.to_owned(),
            decoders: DECODER_FIELDS.map(|field| form.get(field).to_owned()),
            choices,
            columns: read_columns(form),
            is_expanded: form.is_checked("expand"),
            mask,
            scope: Scope::of(context, topic),
        })
    }

    /// A link below the topic's list, with the same decoders.
    pub(super) fn link(&self, rest: &str) -> Link {
        let link = Link::to(format!("{}{rest}", super::path(&self.topic)));
        DECODER_FIELDS.iter().zip(&self.decoders).fold(link, |link, (field, name)| link.with(field, name))
    }

    pub(super) fn link_of(&self, row: &Row) -> Link {
        self.link(&format!("/{}/{}", row.partition, row.offset))
    }

    /// The decoders to choose from, with the messages of the uploaded files that are in use.
    pub(super) fn options(&self, context: &Context) -> Vec<(String, String)> {
        let mut messages = self.decoders.each_ref().map(|name| context.shared::<Uploads>().options(name)).to_vec();
        // The key and the value may use the same file.
        messages.dedup();
        DECODERS.iter().map(|(name, label, _)| (name.to_string(), label.to_string())).chain(messages.concat()).collect()
    }
}

/// The built-in decoder or the uploaded Protobuf message that a field names. An unknown name is an error of the form.
fn read_choice(context: &Context, form: &mut Form, field: &str) -> Choice {
    let built_in = DECODERS.iter().find(|(name, ..)| *name == form.get(field)).map(|(.., choice)| choice.clone());
    let choice = built_in.or_else(|| context.shared::<Uploads>().codec(form.get(field)).map(Choice::Protobuf));
    choice.unwrap_or_else(|| {
        form.reject(field, "This node has no such decoder. If it is a Protobuf file, upload it again.");
        Choice::Automatic
    })
}

fn read_columns(form: &mut Form) -> Vec<Column> {
    let columns = Column::list(form.get("columns")).ok();
    columns.filter(|columns| columns.len() <= MAX_COLUMNS).unwrap_or_else(|| {
        form.reject("columns", format!("Enter up to {MAX_COLUMNS} fields, such as value.total, header.source."));
        Vec::new()
    })
}
