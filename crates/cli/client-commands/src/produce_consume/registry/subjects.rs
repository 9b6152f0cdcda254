//! Compares the keys and values that `vltava produce` does not encode with the subjects of their topic.
//!
//! A *part* is the key or the value, and `index` is 0 for the key and 1 for the value. A *subject* is the name under
//! which the schema registry stores a part's schemas, such as `orders-key`. A part in the registry's *wire format*
//! starts with a schema id, and a *plain* part has none.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use formats::Decoder;
use formats::client::Client;
use formats::wire::{SchemaId, seems_framed};
use terminal::connect::settings::Settings;
use tokio::runtime::Handle;

use super::decoding::{ID_HEADERS, PARTS};
use crate::produce_consume::line_format::Outgoing;
use crate::schemas::connection;

/// The timeout of a lookup. No flag has requested the registry, so it must not delay the records for long.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit on lookups. Bytes that only look like the wire format can have any number of schema ids.
const MAX_LOOKUPS: usize = 100;
const FLAGS: [&str; 2] = ["--key-subject", "--subject"];

/// The index of a part, and its schema id if it has one.
type Kind = (usize, Option<i32>);

pub(super) struct Subjects {
    client: Client,
    topic: String,
    /// The topic that `--subject` is named after, if it is another one.
    source: Option<String>,
    /// The error, if any, of each kind that was looked up.
    verdicts: RefCell<BTreeMap<Kind, Option<String>>>,
    has_timed_out: Cell<bool>,
}

impl Subjects {
    /// `None` if no registry is known.
    /// `subject` is the value of `--subject`.
    pub(super) fn new(settings: &Settings, topic: &str, subject: Option<&str>) -> Option<Subjects> {
        // `named` is the registry in the settings. If there is none, or its settings are invalid, `unnamed` guesses the
        // registry of a local cluster.
        let client = connection::named(settings).ok().flatten().or_else(|| connection::unnamed(settings))?;
        let source = subject
            .and_then(|subject| subject.strip_suffix("-value"))
            .filter(|source| *source != topic)
            .map(str::to_owned);
        Some(Subjects {
            client,
            topic: topic.to_owned(),
            source,
            verdicts: RefCell::default(),
            has_timed_out: Cell::new(false),
        })
    }

    /// Checks a plain part. If the topic's keys have a schema, a plain key equals none of them, so compaction would
    /// replace no earlier record. That is an error if the record is otherwise valid. Any other record may be a
    /// deliberate test of a consumer, so a part that has a subject only causes one warning. `has_valid_value` says that
    /// the record is a tombstone, or that this command encodes its value with a schema.
    pub(super) fn check_plain(&self, record: &Outgoing, index: usize, has_valid_value: bool) -> Result<(), String> {
        let Some(bytes) = [&record.key, &record.value][index] else { return Ok(()) };
        // A part in the wire format, or with a header that names its schema, is already encoded. `seems_framed` gets no
        // header (`None`), so it tests only the bytes.
        if seems_framed(bytes, None) || record.headers.iter().any(|(name, _)| name == ID_HEADERS[index]) {
            return Ok(());
        }
        let part = PARTS[index];
        let flag = FLAGS[index];
        // The lookup returns the error, or `None` if the record may be sent.
        self.verdict(index, None, async || {
            let subject = self.subject_of(&self.topic, index).await;
            if let Some(subject) = subject.as_ref().filter(|_| index == 0 && has_valid_value) {
                return Some(format!(
                    "the keys of {} have a schema, so this key equals none of them; add {flag} {subject}, or --raw to \
                     send it as it is",
                    self.topic
                ));
            }
            // If the topic has no subject for this part, the warning suggests that of the topic from which `--subject`
            // takes the values' schema. If neither has one, the part passes without a warning.
            let subject = match (subject, &self.source) {
                (None, Some(source)) => self.subject_of(source, index).await,
                (subject, _) => subject,
            }?;
            terminal::warn(&format!(
                "the {part}s are sent without a schema, although {subject} has one; {flag} {subject} encodes them"
            ));
            None
        })
    }

    /// Checks the schema id of a part that was copied from the topic `source`. Another registry may have assigned it.
    /// Fails if the topic or its source has a subject, and neither has the id. Without a subject, it only warns.
    pub(super) fn check_copied(&self, bytes: &[u8], index: usize, source: Option<&str>) -> Result<(), String> {
        // A big-endian `long` starts like the wire format too.
        let may_be_long = bytes.len() == size_of::<i64>();
        let Ok((schema @ SchemaId::Id(id @ 1..), _)) = SchemaId::read(bytes) else { return Ok(()) };
        let part = PARTS[index];
        let flag = FLAGS[index];
        self.verdict(index, Some(id), async || {
            let decoder = Decoder::new(self.client.clone());
            let mut subject = None;
            for topic in [self.topic.as_str()].into_iter().chain(source.filter(|source| *source != self.topic)) {
                if decoder.is_of_topic(schema, topic, index == 0).await {
                    return None;
                }
                subject = subject.or(self.subject_of(topic, index).await);
            }
            let remedy = format!("if it is from another cluster, export it with --registry instead of --raw, and add {flag}");
            if let Some(subject) = subject {
                return Some(format!(
                    "the {part} has the schema id {id}, which is not in {subject}; {remedy} {subject}. Otherwise add --raw"
                ));
            }
            // Only the first id that is looked up for each part gets the warning.
            if !may_be_long && self.verdicts.borrow().keys().all(|(other, id)| *other != index || id.is_none()) {
                let topic = &self.topic;
                terminal::warn(&format!("a {part} has the schema id {id}, and no subject of {topic} was found with it; {remedy}"));
            }
            None
        })
    }

    /// The cached result of `look_up` for a part and a schema id, which is an error message or `None`. Records are made
    /// synchronously, so the first one of its kind blocks for the lookup. After too many lookups or a timeout, new
    /// kinds pass.
    fn verdict(
        &self,
        index: usize,
        id: Option<i32>,
        look_up: impl AsyncFnOnce() -> Option<String>,
    ) -> Result<(), String> {
        if let Some(known) = self.verdicts.borrow().get(&(index, id)) {
            return known.clone().map_or(Ok(()), Err);
        }
        if self.verdicts.borrow().len() >= MAX_LOOKUPS || self.has_timed_out.get() {
            return Ok(());
        }
        let lookup = async { tokio::time::timeout(LOOKUP_TIMEOUT, look_up()).await };
        let Ok(error) = tokio::task::block_in_place(|| Handle::current().block_on(lookup)) else {
            self.has_timed_out.set(true);
            terminal::warn("the registry does not respond, so the records are not compared with the topic's subjects");
            return Ok(());
        };
        self.verdicts.borrow_mut().insert((index, id), error.clone());
        error.map_or(Ok(()), Err)
    }

    /// The name of the topic's subject for this part, if the registry has it.
    async fn subject_of(&self, topic: &str, index: usize) -> Option<String> {
        let subject = format!("{topic}-{}", PARTS[index]);
        let includes_deleted = false;
        self.client.versions(&subject, includes_deleted).await.ok().map(|_| subject)
    }
}

/// Gives a topic without a subject the schema that its records get from the subject of another topic, as `topics copy`
/// does. Without it, consumers could not tell short records from other bytes.
pub(super) async fn share(client: &Client, from: &str, id: SchemaId, to: &str) {
    let includes_deleted = false;
    if !matches!(client.versions(to, includes_deleted).await, Err(formats::Error::Registry { status: 404, .. })) {
        return;
    }
    let normalize = false;
    let registered = async { client.register(to, &client.schema(id, Some(from)).await?, normalize).await };
    match registered.await {
        Ok(_) => terminal::note(&format!("the schema of {from} is now also in the subject {to}")),
        Err(error) => {
            terminal::warn(&terminal::visible(&format!("the schema of {from} was not added to {to}: {error}")))
        }
    }
}
