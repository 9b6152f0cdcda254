//! Reads the cluster's metadata: lists and describes topics, and lists the nodes.

use std::collections::BTreeMap;

use types::{ErrorCode, NodeId, SharedSort, Uuid};
use wire::describe_topic_partitions_request::{Cursor, Topic as DescribedTopic};
use wire::describe_topic_partitions_response::Topic as TopicPage;
use wire::metadata_request::Topic as MetadataTopic;
use wire::metadata_response::Topic as MetadataResponseTopic;
use wire::{DescribeTopicPartitionsRequest, MetadataRequest};

use crate::admin::rounds::{Call, KeyResult, Route, key_result};
use crate::admin::unknowns::Part;
use crate::admin::{Admin, AdminError, Each, only};
use crate::cluster::Node;
use crate::join_all::Boxed;

/// The maximum number of partitions in one DescribeTopicPartitions response.
const PAGE_PARTITIONS: i32 = 2_000;
/// The first version of Metadata that takes ids.
const METADATA_BY_ID_SINCE: i16 = 12;
/// The first version of Metadata that can forbid the creation of its topics.
const METADATA_WITHOUT_CREATION_SINCE: i16 = 4;

/// A topic as [`Admin::list_topics`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicListing {
    /// The name.
    pub name: String,
    /// The topic id; zero if the broker does not support topic ids.
    pub id: Uuid,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
}

/// A topic as [`Admin::describe_topics`] returns it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    /// The name.
    pub name: String,
    /// The topic id; zero if the broker does not support topic ids.
    pub id: Uuid,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// The partitions, sorted by index.
    pub partitions: Vec<PartitionDescription>,
}

/// The leader and replicas of a partition, like Java's `TopicPartitionInfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition index.
    pub partition: i32,
    /// The leader; `None` if there is none, or if its address is unknown.
    pub leader: Option<NodeId>,
    /// The replicas, with the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The offline replicas.
    pub offline: Vec<NodeId>,
    /// The replicas outside the ISR that can be elected without data loss (KIP-966); `None` if the broker does not
    /// report them.
    pub eligible_leader_replicas: Option<Vec<NodeId>>,
    /// The last known eligible leader replicas (KIP-966).
    pub last_known_elr: Option<Vec<NodeId>>,
}

impl Admin {
    /// Lists the topics that the caller may describe, sorted by name. Unlike Java's `Admin.listTopics`, it always
    /// includes internal topics.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>, AdminError> {
        self.list_topics_boxed().await
    }

    fn list_topics_boxed(&self) -> Boxed<'_, Result<Vec<TopicListing>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "list_topics";
            let call = Call::new(CALL, |code| code.is_retriable());
            // A null topic list requests all topics.
            let build = |_: &[()], _| Ok(MetadataRequest { topics: None, ..MetadataRequest::default() });
            // The call has no topics to route by, so it has the single key `()`, whose result `only` extracts.
            let outcome = self.rounds(call, Route::Any, [()], build, |_, response| {
                let listed = response.topics.into_iter().filter(|topic| topic.error_code == 0).filter_map(|topic| {
                    Some(TopicListing { name: topic.name?.into(), id: topic.topic_id, is_internal: topic.is_internal })
                });
                let mut listed: Vec<TopicListing> = listed.collect();
                listed.shared_sort_by(|a, b| a.name.cmp(&b.name));
                // `key_result` returns the list unless the code is an error. Metadata has no error message.
                vec![((), key_result(response.error_code, None, listed))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Describes all topics that the caller may describe, sorted by name, with one Metadata request. The descriptions
    /// do not include eligible leader replicas.
    pub async fn describe_all_topics(&self) -> Result<Vec<TopicDescription>, AdminError> {
        self.describe_all_topics_boxed().await
    }

    fn describe_all_topics_boxed(&self) -> Boxed<'_, Result<Vec<TopicDescription>, AdminError>> {
        Box::pin(async move {
            const CALL: &str = "describe_all_topics";
            // A null topic list requests all topics.
            let build = |_: &[()], _| Ok(MetadataRequest { topics: None, ..MetadataRequest::default() });
            let outcome =
                self.rounds(Call::new(CALL, |code| code.is_retriable()), Route::Any, [()], build, |_, response| {
                    // `flat_map` leaves out the topics that have an error.
                    let mut topics: Vec<TopicDescription> =
                        response.topics.into_iter().flat_map(metadata_description).collect();
                    topics.shared_sort_by(|a, b| a.name.cmp(&b.name));
                    vec![((), key_result(response.error_code, None, topics))]
                });
            only(CALL, outcome.await)
        })
    }

    /// Describes topics by name. A topic that does not exist fails with UNKNOWN_TOPIC_OR_PARTITION.
    ///
    /// Java's equivalent is `Admin.describeTopics`.
    pub async fn describe_topics<N: Into<String>>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Each<String, TopicDescription> {
        self.describe_topics_boxed(names.into_iter().map(Into::into).collect()).await
    }

    fn describe_topics_boxed(&self, names: Vec<String>) -> Boxed<'_, Each<String, TopicDescription>> {
        Box::pin(async move {
            // A recording client lists its failed reads, so that a command or a page can report what is missing.
            // A page succeeds although some of its topics fail, so the pages are requested without recording, and each
            // topic's failure is recorded here.
            let described = self.unrecorded().describe_named_topics(names).await;
            for (name, topic) in &described {
                if let Err(error) = topic {
                    self.record(Part::described("the partitions"), Some(&format!("topic {name}")), error);
                }
            }
            described
        })
    }

    /// Describes the topics in chunks of consecutive names.
    async fn describe_named_topics(&self, mut names: Vec<String>) -> Each<String, TopicDescription> {
        names.sort();
        names.dedup();
        let mut found = BTreeMap::new();
        // A page holds at most `PAGE_PARTITIONS` topics. Any more names would be resent with every page request.
        for names in names.chunks(PAGE_PARTITIONS as usize) {
            found.extend(self.describe_in_pages(names.to_vec()).await);
        }
        found
    }

    /// Requests pages of DescribeTopicPartitions until all of these topics are described. Every name gets a result.
    async fn describe_in_pages(&self, mut names: Vec<String>) -> Each<String, TopicDescription> {
        let mut found = BTreeMap::new();
        // The topic and partition at which the next page starts, or `None` for the first page.
        let mut cursor: Option<(String, i32)> = None;
        while !names.is_empty() {
            let page = self.describe_page(&names, cursor.clone()).await;
            let (topics, next_cursor) = match page {
                Ok(page) => page,
                // Brokers before 3.8 do not support DescribeTopicPartitions.
                Err(error) if error.code() == Some(ErrorCode::UnsupportedVersion) && found.is_empty() => {
                    return self.describe_by_metadata(names).await;
                }
                Err(error) => {
                    // This includes the topic at the cursor, whose partitions from earlier pages are incomplete.
                    found.extend(names.into_iter().map(|name| (name, Err(error.clone()))));
                    return found;
                }
            };

            for topic in topics {
                add_page(&mut found, topic);
            }
            match next_cursor {
                // The topics before the cursor are complete.
                Some((topic, partition)) if Some((&topic, partition)) > cursor.as_ref().map(|(t, p)| (t, *p)) => {
                    names.retain(|name| *name >= topic);
                    cursor = Some((topic, partition));
                }
                // This was the last page, or the cursor did not advance and the loop would never end.
                _ => break,
            }
        }

        // A topic that no page has mentioned fails with `Unanswered`.
        let omitted = names.into_iter().filter(|name| !found.contains_key(name)).collect::<Vec<_>>();
        found.extend(omitted.into_iter().map(|name| (name, Err(AdminError::Unanswered("describe_topics")))));
        found
    }

    /// Requests the page that starts at `cursor`. Returns its topics, and the cursor of the next page if there is one.
    async fn describe_page(
        &self,
        names: &[String],
        cursor: Option<(String, i32)>,
    ) -> Result<(Vec<TopicPage>, Option<(String, i32)>), AdminError> {
        const CALL: &str = "describe_topics";
        let build = |_: &[()], _| {
            let topics = names.iter().map(|name| DescribedTopic { name: name.into(), ..DescribedTopic::default() });
            let cursor = cursor.as_ref().map(|(topic, partition)| Cursor {
                topic_name: topic.into(),
                partition_index: *partition,
                ..Cursor::default()
            });
            Ok(DescribeTopicPartitionsRequest {
                topics: topics.collect(),
                response_partition_limit: PAGE_PARTITIONS,
                cursor,
                ..DescribeTopicPartitionsRequest::default()
            })
        };

        // No error code is retried: the response has codes only for single topics, which the caller reads.
        let call = Call::new(CALL, |_| false);
        let outcome = self.rounds(call, Route::Any, [()], build, |_, response| {
            let next = response.next_cursor.map(|next| (next.topic_name.into(), next.partition_index));
            vec![((), Ok((response.topics, next)))]
        });
        only(CALL, outcome.await)
    }

    /// Describes topics with a Metadata request, for brokers without DescribeTopicPartitions.
    async fn describe_by_metadata(&self, names: Vec<String>) -> Each<String, TopicDescription> {
        // No error code is retried, so an unknown topic fails at once.
        let call = Call::new("describe_topics", |_| false);
        let build = |names: &[String], version: i16| {
            let topics = names.iter().map(|name| MetadataTopic { name: Some(name.into()), ..MetadataTopic::default() });
            // Older versions lack the field, and can be encoded only with its default, which is true.
            let allow_auto_topic_creation = version < METADATA_WITHOUT_CREATION_SINCE;
            Ok(MetadataRequest {
                topics: Some(topics.collect()),
                allow_auto_topic_creation,
                ..MetadataRequest::default()
            })
        };

        self.rounds(call, Route::Any, names, build, |_, response| {
            let topics = response.topics.into_iter();
            topics.filter_map(|topic| Some((topic.name.clone()?.into(), metadata_description(topic)))).collect()
        })
        .await
    }

    /// Describes topics by their ids (KIP-516).
    pub async fn describe_topics_by_id(&self, ids: impl IntoIterator<Item = Uuid>) -> Each<Uuid, TopicDescription> {
        self.describe_topics_by_id_boxed(ids.into_iter().collect()).await
    }

    fn describe_topics_by_id_boxed(&self, ids: Vec<Uuid>) -> Boxed<'_, Each<Uuid, TopicDescription>> {
        Box::pin(async move {
            // No error code is retried, so an unknown id fails at once.
            let call = Call::new("describe_topics_by_id", |_| false);
            let build = |ids: &[Uuid], version| {
                if version < METADATA_BY_ID_SINCE {
                    return Err(AdminError::refused(ErrorCode::UnsupportedVersion));
                }
                let topics =
                    ids.iter().map(|&topic_id| MetadataTopic { topic_id, name: None, ..MetadataTopic::default() });
                Ok(MetadataRequest { topics: Some(topics.collect()), ..MetadataRequest::default() })
            };

            self.rounds(call, Route::Any, ids, build, |_, response| {
                response.topics.into_iter().map(|topic| (topic.topic_id, metadata_description(topic))).collect()
            })
            .await
        })
    }

    /// Returns the nodes of the cluster, from fresh metadata.
    pub async fn nodes(&self) -> Result<Vec<Node>, AdminError> {
        let deadline = tokio::time::Instant::now() + self.timeout();
        let metadata = self.cluster().fresh_metadata(deadline).await.map_err(AdminError::from);
        // This call bypasses `rounds`, so it must record its own failure. `None` means that the failure concerns the
        // whole cluster.
        let metadata =
            metadata.inspect_err(|error| self.record(Part::described("the list of brokers"), None, error))?;
        Ok(metadata.nodes.values().cloned().collect())
    }
}

/// Adds a topic from one page. If the topic began on an earlier page, appends its partitions.
fn add_page(found: &mut Each<String, TopicDescription>, topic: TopicPage) {
    let Some(name) = topic.name else { return };
    let name: String = name.into();
    let partitions = topic.partitions.into_iter().map(|partition| PartitionDescription {
        partition: partition.partition_index,
        leader: Some(partition.leader_id).filter(|leader| *leader >= 0),
        replicas: partition.replica_nodes,
        isr: partition.isr_nodes,
        offline: partition.offline_replicas,
        eligible_leader_replicas: partition.eligible_leader_replicas,
        last_known_elr: partition.last_known_elr,
    });
    if let Some(Ok(earlier)) = found.get_mut(&name) {
        earlier.partitions.extend(partitions);
        return;
    }
    let description = TopicDescription {
        name: name.clone(),
        id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions: partitions.collect(),
    };
    let rejection = |(code, message)| AdminError::Refused { code, message };
    found.insert(name, key_result(topic.error_code, None, description).map_err(rejection));
}

/// Converts a topic of a Metadata response. That API does not report eligible leader replicas.
fn metadata_description(topic: MetadataResponseTopic) -> KeyResult<TopicDescription> {
    let mut partitions: Vec<PartitionDescription> = topic
        .partitions
        .into_iter()
        .map(|partition| PartitionDescription {
            partition: partition.partition_index,
            leader: Some(partition.leader_id).filter(|leader| *leader >= 0),
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
            offline: partition.offline_replicas,
            eligible_leader_replicas: None,
            last_known_elr: None,
        })
        .collect();
    partitions.shared_sort_by_key(|partition| partition.partition);
    let description = TopicDescription {
        name: topic.name.map(Into::into).unwrap_or_default(),
        id: topic.topic_id,
        is_internal: topic.is_internal,
        partitions,
    };
    key_result(topic.error_code, None, description)
}
