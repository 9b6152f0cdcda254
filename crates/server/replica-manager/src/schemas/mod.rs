//! Schema validation: a leader accepts only records whose schema id is registered under the topic's subject.
//!
//! ```text
//! Partition::queue ─▶ SchemaRules::validate ─▶ every id is cached ─────────────────▶ the log
//!        ▲                     ├─────────────▶ a record has no id ─────────────────▶ INVALID_RECORD
//!        │                     ▼                                                        ▲
//!        └── registered ── RequestLookups::look_up ── not registered ───────────────────┘
//!                              └── the registry is down ───────────────────────────▶ NOT_ENOUGH_REPLICAS
//! ```
//!
//! Followers, mirrors and coordinators do not append through `Partition::queue`, so their records are not checked.
//!
//! | question | file |
//! |---|---|
//! | Which ids has the registry confirmed? | `cache.rs` |
//! | How are lookups shared, limited and retried? | `validator.rs` |
//! | What has failed or been rejected lately? | `problems.rs` |

mod cache;
mod problems;
mod validator;

use std::fmt;
use std::sync::Arc;

use batch::{RecordError, RecordPart, SchemaRef, SchemaScan, SchemaUse, ValidatedBatch};
use config::{SchemaOptions, SubjectNameStrategy};
use foldhash::HashSet;
use tasks::BoxFuture;
use tokio::time::Instant;
use types::{ErrorCode, TimestampMs};

pub use self::problems::RejectedRecords;
pub use self::validator::{MAX_WAIT, SchemaValidator};

/// The private feature of a broker that has a registry, and of a controller that knows the topic keys.
pub const FEATURE: &str = "vltava.schema.validation";

/// The most records of one batch that are reported or looked up at once.
const MAX_NOTED_RECORDS: usize = 1000;

/// A client of the Schema Registry.
pub trait SchemaRegistry: fmt::Debug + Send + Sync {
    /// `Ok(false)` must be the registry's own response. An error describes why there is none.
    fn is_registered<'a>(&'a self, subject: &'a Subject, schema: SchemaRef) -> BoxFuture<'a, Result<bool, String>>;
}

/// The subject under which a schema must be registered. Two of the strategies take a part of its name from the schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Subject {
    pub topic: Arc<str>,
    pub part: RecordPart,
    pub strategy: SubjectNameStrategy,
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.strategy {
            SubjectNameStrategy::TopicName => write!(f, "{}-{}", self.topic, self.part.name()),
            SubjectNameStrategy::RecordName => f.write_str("<record name>"),
            SubjectNameStrategy::TopicRecordName => write!(f, "{}-<record name>", self.topic),
        }
    }
}

/// Why a well-formed batch has not passed the validation.
#[derive(Debug, thiserror::Error)]
pub enum SchemaError {
    /// There is at least one error, and `part` is that of the first.
    #[error("{}", .errors[0].message)]
    Invalid { part: RecordPart, errors: Vec<RecordError> },
    /// The caller must look the ids up, and queue the batch again.
    #[error("the batch has schema ids that must be looked up")]
    Unknown(UnknownSchemas),
    /// The cause is left to the condition, because it can name the registry's address.
    #[error("the broker cannot look up {0} in the Schema Registry; retry, and see `vltava cluster conditions`")]
    Unavailable(SchemaRef),
}

impl SchemaError {
    pub fn code(&self) -> ErrorCode {
        match self {
            SchemaError::Invalid { .. } => ErrorCode::InvalidRecord,
            // Producers retry this code without a Metadata request, and know that the batch is not in the log.
            SchemaError::Unknown(_) | SchemaError::Unavailable(_) => ErrorCode::NotEnoughReplicas,
        }
    }
}

/// What one topic validates.
#[derive(Debug)]
pub struct SchemaRules {
    key: Option<Subject>,
    value: Option<Subject>,
    validator: Arc<SchemaValidator>,
}

impl SchemaRules {
    /// `None` if the topic validates nothing.
    pub fn of(topic: &str, options: SchemaOptions, validator: &Arc<SchemaValidator>) -> Option<Arc<SchemaRules>> {
        options.key.or(options.value)?;

        let subject = |part, strategy| Subject { topic: topic.into(), part, strategy };
        Some(Arc::new(SchemaRules {
            key: options.key.map(|strategy| subject(RecordPart::Key, strategy)),
            value: options.value.map(|strategy| subject(RecordPart::Value, strategy)),
            validator: validator.clone(),
        }))
    }

    /// Runs a batch's validation with a scan of its schema ids. The outer error is that of the batch itself.
    pub(crate) fn validate<E>(
        self: &Arc<Self>,
        now_ms: TimestampMs,
        validate: impl FnOnce(&mut SchemaScan<'_>) -> Result<ValidatedBatch, E>,
    ) -> Result<Result<ValidatedBatch, SchemaError>, E> {
        // The keys and values that have no schema id, or one that the cache does not confirm.
        let mut doubtful = Vec::new();
        let mut judge = |found: SchemaUse| {
            let subject = self.subject(found.part);
            let is_accepted = found.schema.is_some_and(|schema| self.validator.accepts(subject, schema, now_ms));
            if !is_accepted && doubtful.len() < MAX_NOTED_RECORDS {
                doubtful.push(found);
            }
            is_accepted
        };
        let batch = validate(&mut SchemaScan::new(self.key.is_some(), self.value.is_some(), &mut judge))?;

        Ok(if doubtful.is_empty() { Ok(batch) } else { Err(self.error_for(doubtful)) })
    }

    /// A record without a schema id rejects the batch at once. Otherwise the ids must be looked up.
    #[cold]
    fn error_for(self: &Arc<Self>, doubtful: Vec<SchemaUse>) -> SchemaError {
        match doubtful.iter().find(|found| found.schema.is_none()) {
            Some(first) => self.rejection(&doubtful, first),
            None => SchemaError::Unknown(UnknownSchemas { rules: self.clone(), uses: doubtful }),
        }
    }

    /// The INVALID_RECORD error for a batch. `uses` are the keys and values that the cache has not confirmed, and
    /// `first` is one of them that has no schema id, or an unregistered one. The error lists each record in which the
    /// same part, key or value, has the same fault.
    fn rejection(&self, uses: &[SchemaUse], first: &SchemaUse) -> SchemaError {
        let part = first.part.name();
        let subject = self.subject(first.part);
        let reason = match first.schema {
            Some(schema) => format!("its {part} has {schema}, which is not registered under the subject {subject}"),
            None => format!("its {part} has no schema id, but the topic requires one of the subject {subject}"),
        };

        let same = uses.iter().filter(|found| found.part == first.part && found.schema == first.schema);
        let mut indexes: Vec<i32> = same.map(|found| found.index).collect();
        // The scan can see a record twice, because validation starts again if its fast path cannot accept the batch.
        indexes.sort_unstable();
        indexes.dedup();

        let error = |index| RecordError {
            batch_index: index,
            message: format!("record {index} of the batch fails the schema validation: {reason}"),
        };
        SchemaError::Invalid { part: first.part, errors: indexes.into_iter().map(error).collect() }
    }

    fn subject(&self, part: RecordPart) -> &Subject {
        let subject = if part == RecordPart::Key { &self.key } else { &self.value };
        subject.as_ref().expect("the scan reports only the parts that are validated")
    }
}

/// The schemas of a batch that the registry has not confirmed yet.
#[derive(Debug)]
pub struct UnknownSchemas {
    rules: Arc<SchemaRules>,
    uses: Vec<SchemaUse>,
}

/// The lookups for the batches of one request.
#[derive(Debug)]
pub struct RequestLookups {
    deadline: Instant,
    /// A request can have the same schema in hundreds of partitions.
    unregistered: HashSet<(Subject, SchemaRef)>,
}

impl RequestLookups {
    pub fn until(deadline: Instant) -> RequestLookups {
        RequestLookups { deadline, unregistered: HashSet::default() }
    }

    /// After `Ok`, the cache has these schemas. The error is never [`SchemaError::Unknown`].
    ///
    /// The lookups run one at a time and end at the first failure, so a batch of random ids costs one lookup, and a
    /// connection takes no more than its share of the rate.
    pub async fn look_up(&mut self, unknown: &UnknownSchemas) -> Result<(), SchemaError> {
        let UnknownSchemas { rules, uses } = unknown;
        for found in uses {
            let schema = found.schema.expect("a record without a schema is rejected without a lookup");
            let key = (rules.subject(found.part).clone(), schema);
            if self.unregistered.contains(&key) {
                return Err(rules.rejection(uses, found));
            }

            let result = rules.validator.look_up(&key.0, schema, self.deadline).await;
            // `None` means that the lookup has failed or timed out, and false that the schema is not registered.
            if !result.ok_or(SchemaError::Unavailable(schema))? {
                self.unregistered.insert(key);
                return Err(rules.rejection(uses, found));
            }
        }
        Ok(())
    }
}
