//! The parameters that select records. The list, the search, the tail and the export share them.

use std::sync::Arc;

use record_filter::{Filter, time};
use types::Offset;
use vltava_client::IsolationLevel;

use super::cursor::{self, Cursor};
use super::reader::Reader;
use super::scan::Direction;
use super::source::{self, Extent, Scope, Source};
use super::view::View;
use crate::frame::{Context, Error, Form, Link};

/// The parameters that a link to another page or to an export keeps.
const FIELDS: [&str; 14] = [
    "key",
    "value",
    "header",
    "filter",
    "partition",
    "offset",
    "since",
    "until",
    "order",
    "committed",
    "key_as",
    "value_as",
    "columns",
    "expand",
];

#[derive(Clone)]
pub(super) struct Query {
    /// How the records are decoded and shown.
    pub(super) view: Arc<View>,
    /// The selected partition and range of times. What is not set does not limit the records.
    pub(super) scope: Scope,
    pub(super) filter: Filter,
    /// The direction in which the list runs.
    pub(super) order: Direction,
    /// Where the first page starts in each partition.
    pub(super) offset: Option<Offset>,
    /// Where a later page starts, and in which direction.
    pub(super) paging: Option<(Direction, Cursor)>,
    pub(super) isolation: IsolationLevel,
    /// Sentences about times that are probably not what the user meant.
    pub(super) doubts: Vec<String>,
    /// The link to the first page.
    pub(super) link: Link,
}

impl Query {
    /// Reads the form, and records its errors in it. It returns a query even then, so the caller must check the form.
    /// `form.number` returns `None` for an empty field, and also rejects one that is no number.
    pub(super) fn read(context: &Context, form: &mut Form) -> Query {
        let scope = Scope {
            partition: form.number("partition"),
            since_ms: read_time(form, "since"),
            until_ms: read_time(form, "until"),
        };
        if scope.since_ms.zip(scope.until_ms).is_some_and(|(since_ms, until_ms)| until_ms < since_ms) {
            form.reject("until", "This time is before the start of the range.");
        }
        let offset = form.number::<Offset>("offset");
        if offset.is_some_and(|offset| offset < 0) {
            form.reject("offset", "An offset cannot be negative.");
        }
        Query {
            view: View::read(context, form),
            scope,
            filter: read_filter(form),
            order: if form.get("order") == "oldest" { Direction::Newer } else { Direction::Older },
            offset,
            paging: read_paging(form),
            isolation: match form.is_checked("committed") {
                true => IsolationLevel::ReadCommitted,
                false => IsolationLevel::ReadUncommitted,
            },
            doubts: [("since", scope.since_ms), ("until", scope.until_ms)]
                .into_iter()
                .filter_map(|(field, time_ms)| doubt(field, form.get(field), time_ms?))
                .collect(),
            link: FIELDS
                .iter()
                .fold(Link::to(super::path(context.name("topic"))), |link, field| link.with(field, form.raw(field))),
        }
    }

    /// The query of a request that has no form to show errors in, with the offsets that it covers.
    pub(super) async fn resolve(context: &Context) -> Result<(Query, Source, Extent), Error> {
        // Masking rules hide parts of records, and a dead letter has those of its source topic. This reads the
        // connectors' configurations, which show those topics.
        super::mask_scope::learn(context).await;
        let mut form = context.form();
        let query = Query::read(context, &mut form);
        // The empty name stands for an error of the form as a whole.
        if let Some((field, error)) = FIELDS.iter().chain(&[""]).find_map(|field| Some((field, form.error(field)?))) {
            return Err(Error::invalid(format!("{field} {error}").trim_start()));
        }
        let source = Source::of(context, query.isolation, query.view.clone())?;
        let extent = source.extent(query.scope).await?;
        source::check_partition(query.scope.partition, extent.partition_count).map_err(Error::invalid)?;
        Ok((query, source, extent))
    }

    /// Whether a page may have to read far more records than it shows.
    pub(super) fn is_search(&self) -> bool {
        !self.filter.is_empty() || self.scope.until_ms.is_some()
    }

    /// The link to an end point below the list, with the same selection.
    pub(super) fn link_to(&self, end_point: &str) -> Link {
        let link = Link::to(format!("{}/{end_point}", self.link.path()));
        self.link.parameters().iter().fold(link, |link, (name, value)| link.with(name, value))
    }

    /// A reader of all selected offsets. The records of each partition come in the order of their offsets.
    pub(super) fn reader_of_all(&self, source: &Source, extent: &Extent) -> Reader {
        let mut reader = source.reader();
        for (partition, offsets) in &extent.ranges {
            let origin = self.origin(offsets);
            let range = if self.order == Direction::Older { offsets.start..origin } else { origin..offsets.end };
            reader.add(*partition, &[range]);
        }
        reader
    }

    /// Where the first page starts in a partition with these offsets.
    pub(super) fn origin(&self, offsets: &std::ops::Range<Offset>) -> Offset {
        // The origin is a boundary between two offsets. Going back, it lies after the chosen offset, so that the page
        // includes that record.
        let origin = match self.order {
            Direction::Older => self.offset.map_or(offsets.end, |offset| offset.saturating_add(1)),
            Direction::Newer => self.offset.unwrap_or(offsets.start),
        };
        origin.clamp(offsets.start, offsets.end)
    }
}

/// A warning about a valid time that is probably a mistake, such as one in the future.
/// A range may well end in the future.
/// So `until` gets none for that.
fn doubt(field: &str, typed: &str, time_ms: i64) -> Option<String> {
    let now_ms = runtime::Clock::system().now_ms();
    let doubt = health::doubts::time(typed, time_ms, now_ms)?;
    (field == "since" || time_ms < now_ms).then(|| format!("{doubt}."))
}

/// The time in a field, in milliseconds since 1970. `None` if the field is empty, or is rejected.
fn read_time(form: &mut Form, field: &str) -> Option<i64> {
    let time = time::parse(form.get(field));
    if time.is_none() && !form.get(field).is_empty() {
        form.reject(field, "Enter a time such as 2026-01-31 12:00, an age such as 15m, or milliseconds since 1970.");
    }
    time
}

fn read_filter(form: &mut Form) -> Filter {
    let mut filter = Filter::default();
    // The filter numbers the key 0 and the value 1.
    for (part, field) in ["key", "value"].into_iter().enumerate().filter(|(_, field)| !form.get(field).is_empty()) {
        filter.require_text(part, form.get(field));
    }
    if !form.get("header").is_empty() {
        filter.require_header(form.get("header"));
    }
    // `get` trims the text. The expression is parsed as it was typed.
    if !form.get("filter").is_empty()
        && let Err(error) = filter.require_expression(form.raw("filter"))
    {
        form.reject("filter", error);
    }
    filter
}

/// The cursor in the parameter `before` or `after`, which has an offset for each partition. `None` for the first page.
fn read_paging(form: &mut Form) -> Option<(Direction, Cursor)> {
    let parameters = [(Direction::Older, "before"), (Direction::Newer, "after")];
    let (direction, field) = parameters.into_iter().find(|(_, field)| !form.get(field).is_empty())?;
    let cursor = cursor::parse(form.get(field));
    if cursor.is_none() {
        form.fail(format!("The parameter `{field}` of the address is invalid. Submit the form to start again."));
    }
    Some((direction, cursor?))
}
