//! Recent elections, ISR changes and changes of brokers, with their causes.

use askama::Template;
use serde::Serialize;
use vltava_client::DescribeActivityRequest;
use vltava_client::describe_activity_response::Event;

use crate::findings::capitalized;
use crate::frame::{Context, Error, Listing, Outcome, fmt};
use crate::survey::Survey;

/// The partitions that a row names.
const MAX_NAMED_PARTITIONS: usize = 3;

#[derive(Serialize, Template)]
#[template(path = "operations/events.html")]
struct Events {
    /// The broker whose events these are, and its start.
    broker: i32,
    since_ms: i64,
    listing: Listing,
    events: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    at_ms: i64,
    kind: String,
    summary: String,
    cause: String,
    partition_count: i32,
    /// The first few.
    partitions: Vec<String>,
}

/// The page of the cluster's recent events, as one broker remembers them.
pub(super) async fn list(context: Context) -> Outcome {
    // `Listing` has the search text and the page number from the URL. No column is sorted here: the rows keep the order
    // of the response, which has the newest first.
    let mut listing = Listing::new(&context, "time");
    let request = DescribeActivityRequest { include_events: true, ..Default::default() };
    // A survey sends the request to every unfenced broker. `or_fail` fails only if none has responded.
    let survey = Survey::take(&context, &request).await?.or_fail()?;
    // Every broker sees all events of the cluster. The one that started first has seen the most.
    let oldest = survey.responses().min_by_key(|(_, response)| response.started_at_ms);
    let (broker, response) = oldest.ok_or_else(|| Error::unavailable("No broker is active."))?;

    let mut rows: Vec<Row> = response.events.iter().map(Row::of).collect();
    rows.retain(|row| {
        listing.matches(&format!("{} {} {} {}", row.label(), row.summary, row.cause, row.partitions.join(" ")))
    });
    let page = Events { broker, since_ms: response.started_at_ms, events: listing.page_of(rows), listing };
    context.page("Elections and ISR changes", &page)
}

impl Row {
    fn of(event: &Event) -> Row {
        Row {
            at_ms: event.at_ms,
            kind: event.kind.to_string(),
            summary: event.summary.to_string(),
            cause: capitalized(&event.cause),
            partition_count: event.partition_count,
            partitions: event
                .event_partitions
                .iter()
                .map(|partition| format!("{}-{}", partition.topic, partition.partition))
                .collect(),
        }
    }

    /// The label of the event's kind, and its CSS class.
    fn label_and_tone(&self) -> (&str, &'static str) {
        match self.kind.as_str() {
            "offline" => ("Offline", "bad"),
            "unclean-election" => ("Unclean election", "bad"),
            "election" => ("Election", "info"),
            "controller" => ("Controller", "info"),
            "isr-shrink" => ("ISR shrink", "warn"),
            "isr-expansion" => ("ISR expansion", "ok"),
            "broker" => ("Broker", ""),
            other => (other, ""),
        }
    }

    fn label(&self) -> &str {
        self.label_and_tone().0
    }

    /// `a-0, a-1, b-0 and 12 more`.
    fn some_partitions(&self) -> String {
        let named = &self.partitions[..self.partitions.len().min(MAX_NAMED_PARTITIONS)];
        match self.partition_count - named.len() as i32 {
            ..=0 => named.join(", "),
            more => format!("{} and {} more", named.join(", "), fmt::count(more)),
        }
    }
}
