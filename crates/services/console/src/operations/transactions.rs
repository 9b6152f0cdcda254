//! Open transactions, and hanging ones: those that are open in a partition and that no coordinator will end.

use askama::Template;
use health::finding::some_of;
use serde::Serialize;
use types::SharedSort;
use vltava_client::describe_activity_response::OpenTransaction as Blocked;
use vltava_client::{DescribeActivityRequest, ErrorCode, TopicPartition, TransactionFilter};

use crate::frame::{Context, Error, Form, Listing, Outcome, fmt, url};
use crate::survey::Survey;

const OPEN_STATES: [&str; 4] = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
/// The default of `vltava transactions find-hanging`: `transaction.max.timeout.ms` and five minutes.
const DEFAULT_MINUTES: u32 = 20;
/// The partitions that are searched for hanging transactions. Those with the most blocked records come first.
const MAX_SEARCHED_PARTITIONS: usize = 1_000;
const MAX_HANGING_ROWS: usize = 100;

#[derive(Serialize, Template)]
#[template(path = "operations/transactions.html")]
struct Transactions {
    form: Form,
    minutes: u32,
    /// Partitions whose last stable offset is below the high watermark.
    blocked_partitions: usize,
    /// `None` if the search has failed.
    hanging: Option<Vec<Hanging>>,
    listing: Listing,
    open: Vec<Open>,
}

impl Transactions {
    /// Whether the user has entered another number of minutes than the default, valid or not.
    fn has_own_threshold(&self) -> bool {
        self.minutes != DEFAULT_MINUTES || !self.form.is_valid()
    }
}

#[derive(Serialize)]
struct Hanging {
    topic: String,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
    last_write_ms: i64,
    /// The records that `read_committed` consumers cannot read.
    blocked_records: i64,
}

#[derive(Serialize)]
struct Open {
    transactional_id: String,
    state: String,
    producer_id: i64,
    open_ms: Option<i64>,
    timeout_ms: Option<i32>,
    /// The first few.
    partitions: String,
}

pub(super) async fn list(context: Context) -> Outcome {
    // `or` gives the field a value unless the request has one.
    let mut form = context.form().or("minutes", DEFAULT_MINUTES);
    let minutes = form.number("minutes").unwrap_or(DEFAULT_MINUTES);
    // The listing has the request's search text and page. `id` is the column by which it is sorted by default.
    let mut listing = Listing::new(&context, "id");
    let (hanging, open) = tokio::join!(find_hanging(&context, minutes), list_open(&context, &mut listing));
    let (blocked_partitions, hanging) = hanging?;
    context.page("Transactions", &Transactions { form, minutes, blocked_partitions, hanging, open: open?, listing })
}

/// Returns the number of blocked partitions, and the hanging transactions whose producers have not written for
/// `minutes`. Those are `None` if the search has failed. A partition is blocked if its last stable offset is below its
/// high watermark. Only those that their leaders report as blocked are searched, so the others cost nothing.
async fn find_hanging(context: &Context, minutes: u32) -> Result<(usize, Option<Vec<Hanging>>), Error> {
    let request = DescribeActivityRequest { include_open_transactions: true, ..Default::default() };
    // This queries every broker, and fails only if none responds.
    let survey = Survey::require(context, &request, "transactions").await?;
    let mut blocked: Vec<&Blocked> = survey.responses().flat_map(|(_, response)| &response.open_transactions).collect();
    // The key is the negated number of blocked records, so the worst partitions come first. `shared_sort_by_key` is a
    // stable sort like `sort_by_key`, which generates less code.
    blocked.shared_sort_by_key(|partition| partition.last_stable_offset - partition.high_watermark);
    if blocked.len() > MAX_SEARCHED_PARTITIONS {
        let searched = fmt::plural(MAX_SEARCHED_PARTITIONS, "partition");
        // `missing` adds a sentence to the page's notice about incomplete information.
        context.missing(format!("Only the {searched} with the most blocked records were searched."));
    }

    let key = |partition: &Blocked| TopicPartition::new(partition.topic.as_str(), partition.partition);
    let keys: Vec<TopicPartition> =
        blocked.iter().take(MAX_SEARCHED_PARTITIONS).map(|partition| key(partition)).collect();
    let found = context.admin().find_hanging_transactions(keys, context.now_ms(), i64::from(minutes) * 60_000).await;
    // `partial` turns an error into a notice on the page. `failed` has the partitions that could not be queried.
    let Some((found, failed)) = context.partial("Hanging transactions", found) else {
        return Ok((blocked.len(), None));
    };

    if let Some((key, error)) = failed.first_key_value() {
        context.missing(format!("The producers of {}, such as {key}: {error}", fmt::plural(failed.len(), "partition")));
    }
    if found.len() > MAX_HANGING_ROWS {
        context.missing(format!("The page shows {MAX_HANGING_ROWS} of {} hanging transactions.", found.len()));
    }

    let rows = found.into_iter().take(MAX_HANGING_ROWS).filter_map(|transaction| {
        let start_offset = transaction.producer.transaction_start_offset?;
        let high_watermark = blocked.iter().find(|blocked| key(blocked) == transaction.partition)?.high_watermark;
        Some(Hanging {
            topic: transaction.partition.topic.to_string(),
            partition: transaction.partition.partition,
            start_offset,
            producer_id: transaction.producer.producer_id,
            last_write_ms: transaction.producer.last_timestamp_ms,
            blocked_records: (high_watermark - start_offset).max(0),
        })
    });
    let rows: Vec<Hanging> = rows.collect();
    // If nothing was found while a partition has failed, an empty list would wrongly say that nothing hangs.
    Ok((blocked.len(), (!rows.is_empty() || failed.is_empty()).then_some(rows)))
}

/// One page of the transactions that their coordinators have open. Only those on the page are described.
async fn list_open(context: &Context, listing: &mut Listing) -> Result<Vec<Open>, Error> {
    let admin = context.admin();
    let states = OPEN_STATES.map(str::to_owned).into();
    let mut listed = admin.list_transactions(&TransactionFilter { states, ..Default::default() }).await?;
    for (broker, error) in &listed.failed {
        context.missing(format!("The transactions that broker {broker} coordinates: {error}"));
    }

    listed.found.retain(|transaction| listing.matches(&transaction.transactional_id));
    listed.found.shared_sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    let shown = listing.page_of(listed.found);
    let ids: Vec<String> = shown.iter().map(|transaction| transaction.transactional_id.clone()).collect();
    let mut described = admin.describe_transactions(ids).await;

    let rows = shown.into_iter().filter_map(|transaction| {
        let details = match described.remove(&transaction.transactional_id)? {
            // The coordinator has removed the transactional id since it was listed.
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => return None,
            details => context.partial("The details of a transaction", details),
        };
        Some(Open {
            transactional_id: transaction.transactional_id,
            state: details.as_ref().map_or(transaction.state, |details| details.state.clone()),
            producer_id: transaction.producer_id,
            open_ms: details.as_ref().and_then(|details| Some((context.now_ms() - details.start_time_ms?).max(0))),
            timeout_ms: details.as_ref().map(|detail| detail.timeout_ms),
            partitions: details.map(|detail| some_of(&detail.partitions)).unwrap_or_default(),
        })
    });
    Ok(rows.collect())
}
