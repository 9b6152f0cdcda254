//! A topic as the source of a scan: where its partitions start and end, and which of them cannot be read.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use types::{ErrorCode, Offset, TopicPartition};
use vltava_client::{Admin, AdminError, IsolationLevel, OffsetSpec, PartitionDescription};

use super::decode::{Decoding, Registry};
use super::mask_scope::Masker;
use super::reader::{Masks, Reader};
use super::view::View;
use crate::connect::RecordMasker;
use crate::frame::{Context, Error};

/// The maximum number of partitions that a message lists by number, and of the causes that get a message.
const MAX_LISTED_PARTITIONS: usize = 8;

/// A topic with the clients of the user who reads it.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) admin: Admin,
    pub(super) registry: Option<Registry>,
    pub(super) masker: RecordMasker,
    pub(super) view: Arc<View>,
    pub(super) topic: Arc<str>,
    pub(super) isolation: IsolationLevel,
}

/// Which offsets of a topic a scan may read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Scope {
    pub(super) partition: Option<i32>,
    /// A partition starts at its first record with this timestamp or a later one.
    pub(super) since_ms: Option<i64>,
    /// Records with this timestamp or a later one are left out. It limits no offsets, as timestamps need not ascend.
    pub(super) until_ms: Option<i64>,
}

/// The offsets within a [`Scope`].
#[derive(Clone, Debug, Default)]
pub(super) struct Extent {
    /// The number of the topic's partitions, in or out of the scope.
    pub(super) partition_count: usize,
    pub(super) ranges: BTreeMap<i32, Range<Offset>>,
    pub(super) failures: Failures,
}

/// The partitions that cannot be read.
#[derive(Clone, Debug, Default)]
pub(super) struct Failures(pub(super) BTreeMap<i32, AdminError>);

impl Failures {
    /// Fails if the user may not read the topic, which is not a matter of single partitions.
    pub(super) fn check_access(&self) -> Result<(), AdminError> {
        let denial = self.0.values().find(|error| error.code() == Some(ErrorCode::TopicAuthorizationFailed));
        denial.cloned().map_or(Ok(()), Err)
    }

    /// One sentence for each cause.
    pub(super) fn sentences(&self) -> Vec<String> {
        let mut by_cause: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (partition, error) in &self.0 {
            by_cause.entry(error.to_string()).or_default().push(partition.to_string());
        }
        let sentence = |(cause, partitions): (String, Vec<String>)| match partitions.len() {
            1 => format!("Partition {} cannot be read: {cause}.", partitions[0]),
            ..=MAX_LISTED_PARTITIONS => format!("Partitions {} cannot be read: {cause}.", partitions.join(", ")),
            count => format!("{count} partitions cannot be read: {cause}."),
        };
        by_cause.into_iter().take(MAX_LISTED_PARTITIONS).map(sentence).collect()
    }
}

impl Source {
    /// The topic of a view.
    /// This also adds the user's read of the topic to the cluster's history.
    pub(super) fn of(context: &Context, isolation: IsolationLevel, view: Arc<View>) -> Result<Source, Error> {
        context.report_read(&view.topic);
        let registry = context.registry()?.map(|client| Registry { client, runtime: Handle::current() });
        Ok(Source {
            admin: context.admin(),
            registry,
            masker: RecordMasker::new(context),
            topic: view.topic.as_str().into(),
            view,
            isolation,
        })
    }

    /// A reader without ranges, which hides Connect's secrets and the masked fields in each record.
    pub(super) fn reader(&self) -> Reader {
        // Masking always decodes automatically, because a user who chooses the decoder would also choose the names of
        // the fields.
        let decoding = || Decoding::new(self.registry.clone(), Default::default());
        // The view's `scope` is not this module's `Scope`. It selects the masking rules, and is `None` if none applies
        // to the user.
        let fields = self.view.scope.clone().map(|scope| Masker::new(scope, self.admin.clone(), decoding()));
        let ranges = record_filter::reader::Reader::new(self.admin.clone(), self.topic.clone(), self.isolation);
        Reader::new(ranges, Masks { secrets: self.masker.clone(), fields })
    }

    /// The decoders that the view has chosen for showing and filtering records.
    pub(super) fn decoding(&self) -> Decoding {
        Decoding::new(self.registry.clone(), self.view.choices.clone())
    }

    /// Looks up the offsets of a scope, with at most two requests to each leader. An error is about the whole topic.
    pub(super) async fn extent(&self, scope: Scope) -> Result<Extent, AdminError> {
        let partitions = partitions(&self.admin, &self.topic).await?;
        let mut extent = Extent { partition_count: partitions.len(), ..Extent::default() };
        for partition in
            partitions.iter().filter(|partition| scope.partition.is_none_or(|chosen| chosen == partition.partition))
        {
            // A request for a partition without a leader would wait for its timeout.
            if partition.leader.is_some() {
                extent.ranges.insert(partition.partition, 0..Offset::MAX);
            } else {
                extent.failures.0.insert(partition.partition, AdminError::Invalid("there is no leader".to_owned()));
            }
        }

        // The ranges start without limits, and each ListOffsets request narrows them. A search by time has no offset if
        // no record is that recent, and the start then moves to the end.
        self.narrow(&mut extent, OffsetSpec::Latest, |range, end| range.end = end.unwrap_or(0)).await;
        let spec = scope.since_ms.map_or(OffsetSpec::Earliest, OffsetSpec::Timestamp);
        self.narrow(&mut extent, spec, |range, start| range.start = range.end.min(start.unwrap_or(Offset::MAX))).await;
        Ok(extent)
    }

    /// Lists the offset `spec` of each partition whose range is not empty, and passes it to `apply`. A partition with
    /// an error moves to the failures.
    async fn narrow(&self, extent: &mut Extent, spec: OffsetSpec, apply: fn(&mut Range<Offset>, Option<Offset>)) {
        let partitions = extent.ranges.iter().filter(|(_, range)| !range.is_empty());
        let specs: Vec<_> =
            partitions.map(|(number, _)| (TopicPartition::new(self.topic.clone(), *number), spec)).collect();
        for (TopicPartition { partition, .. }, listed) in self.admin.list_offsets(specs, self.isolation).await {
            match listed {
                Ok(listed) => _ = extent.ranges.entry(partition).and_modify(|range| apply(range, listed.offset)),
                Err(error) => {
                    extent.ranges.remove(&partition);
                    extent.failures.0.insert(partition, error);
                }
            }
        }
    }
}

pub(super) async fn partitions(admin: &Admin, topic: &str) -> Result<Vec<PartitionDescription>, AdminError> {
    let described = admin.describe_topics([topic.to_owned()]).await.into_values().next();
    Ok(described.unwrap_or(Err(AdminError::Unanswered("describe_topics")))?.partitions)
}

/// The error for a partition number that a topic with `count` partitions does not have.
pub(super) fn check_partition(partition: Option<i32>, count: usize) -> Result<(), String> {
    match partition.map(usize::try_from) {
        None => Ok(()),
        Some(Ok(partition)) if partition < count => Ok(()),
        _ if count == 1 => Err("The topic has only partition 0.".to_owned()),
        _ => Err(format!("The topic has the partitions 0 to {}.", count.saturating_sub(1))),
    }
}
