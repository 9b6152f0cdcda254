//! Numbers the fields of derived Protobuf messages, so that within a subject no number passes to another field.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use data::Schema;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::{Options, protobuf_schema};
use crate::client::{Client, ResolvedSchema};
use crate::schema::{Schema as Registered, SchemaType};
use crate::{Encoder, Error, Selection, Writer};

/// How often a schema is numbered again because another writer has registered a version at the same time.
const MAX_ATTEMPTS: usize = 8;
/// The numbers that Protobuf keeps for itself.
const RESERVED: Range<u32> = 19_000..20_000;

/// The numbers of one message.
pub(super) struct Numbers<'a> {
    /// The message in the subject's versions, from the newest.
    earlier: &'a [MessageDescriptor],
    /// The numbers that fields have from the message that they were read from.
    tags: BTreeSet<u32>,
    /// The numbers that `assign` has given out.
    assigned: BTreeSet<u32>,
    /// Where the search for an unused number continues.
    next: u32,
}

impl<'a> Numbers<'a> {
    pub fn new(earlier: &'a [MessageDescriptor], tags: BTreeSet<u32>) -> Self {
        Numbers { earlier, tags, assigned: BTreeSet::new(), next: 1 }
    }

    /// The field that last had this number.
    pub fn owner(&self, number: u32) -> Option<FieldDescriptor> {
        self.earlier.iter().find_map(|message| message.get_field(number))
    }

    /// The earlier versions of the message that these fields have as their type.
    pub fn nested(&self, fields: &[String]) -> Vec<MessageDescriptor> {
        let earlier =
            self.earlier.iter().flat_map(|message| fields.iter().filter_map(|name| message.get_field_by_name(name)));
        let mut messages: Vec<_> = earlier.filter_map(|field| field.kind().as_message().cloned()).collect();
        messages.dedup();
        messages
    }

    /// The field's last number, or else its tag, or else the lowest number that no version has used. A field that was
    /// removed and returns with another type is a new field. `kind` is its type in the schema's text.
    /// A tag is the number that the field had in the source, if the data was read from a Protobuf message.
    pub fn assign(&mut self, name: &str, kind: &str, is_repeated: bool, tag: Option<u32>) -> u32 {
        let is_same = |field: &FieldDescriptor| {
            let has_kind = match field.kind() {
                // An imported type has its package in `kind`. Types without a name are numbered, as `ConnectDefault1`
                // is, and that number can differ between versions, so it is ignored.
                Kind::Message(named) if named.parent_file() != field.parent_file() => kind.ends_with(named.name()),
                Kind::Message(named) => {
                    kind.trim_matches(char::is_numeric) == named.name().trim_matches(char::is_numeric)
                }
                Kind::Enum(named) => kind == named.name(),
                // The `Debug` form of a scalar kind is its name in a schema's text, such as `int32`.
                scalar => kind == format!("{scalar:?}"),
            };
            // A field of the newest version keeps its number whatever its type.
            self.earlier.first() == Some(field.parent_message())
                || (has_kind && is_repeated == (field.is_list() || field.is_map()))
        };

        let last = self.earlier.iter().filter_map(|message| message.get_field_by_name(name)).find(is_same);
        // The number is lost if a later version has given it to another field.
        let last = last
            .map(|field| field.number())
            .filter(|number| self.owner(*number).is_some_and(|owner| owner.name() == name));

        // `None` if this number is free. Otherwise the following number, or the end of its reserved range.
        let taken = |number: u32| {
            let mut reserved = self.earlier.iter().flat_map(|message| message.reserved_ranges()).chain([RESERVED]);
            let is_used = self.owner(number).is_some() || self.assigned.contains(&number);
            reserved
                .find(|range| range.contains(&number))
                .map(|range| range.end)
                .or(is_used.then(|| number.saturating_add(1)))
        };

        let mut next = self.next;
        let number = last.or(tag.filter(|tag| taken(*tag).is_none())).unwrap_or_else(|| {
            // The search also skips the tags of other fields, so that those can keep them.
            while let Some(end) = taken(next).or(self.tags.get(&next).map(|tag| tag + 1)) {
                next = end;
            }
            next
        });
        self.next = next;
        self.assigned.insert(number);
        number
    }
}

impl Encoder {
    /// Like [`Self::fetch`], for the result of [`derive`](super::derive) with `schema` and `options`. The fields of a
    /// Protobuf message get their numbers from the subject's versions, including soft-deleted ones.
    pub async fn fetch_derived(
        &self,
        topic: &str,
        derived: &ResolvedSchema,
        schema: Option<&Schema>,
        options: Options,
    ) -> Result<Writer, Error> {
        // Only a Protobuf schema that was derived from the values has numbers to choose.
        let (Some(schema), Registered::Protobuf(file), true) = (schema, derived.schema(), options.is_derived) else {
            return self.fetch(topic, Some(derived)).await;
        };

        let subject = self.subject(topic, Some(derived))?;
        let mut versions = Versions::default();
        // The message indexes `[0]` select the first message, which is the one for the records.
        let name = file.message(&[0]).map(|message| message.name().to_owned()).unwrap_or_default();
        // This schema has no id yet, so all versions count.
        let own_id = None;
        versions.update(&self.client, &subject, &name, own_id).await?;

        for _ in 0..MAX_ATTEMPTS {
            let numbered = versions.number(schema, options)?;
            // `select` registers the schema or looks it up, and returns its id first.
            let selected = match self.select(&subject, Some(&numbered)).await {
                // The subject lacks the renumbered schema, but may have the schema as it was derived.
                Err(Error::Registry { status: 404, .. }) if self.options.selection == Selection::Lookup => {
                    return self.fetch(topic, Some(derived)).await;
                }
                selected => selected?,
            };
            // Another writer may have registered a version before this one. The numbers hold if they come out the same
            // with that version.
            versions.update(&self.client, &subject, &name, Some(selected.0)).await?;
            if versions.number(schema, options)? == numbered {
                return self.cache(topic, Some(derived), selected);
            }
        }
        Err(Error::Unavailable(format!("other writers keep adding versions to {subject}")))
    }
}

/// The message in each version of a subject.
/// The key is the version's number. `None` is a version that does not count.
#[derive(Default)]
struct Versions(BTreeMap<i32, Option<MessageDescriptor>>);

impl Versions {
    /// Fetches new versions, up to the one with the id `own`. That one has no records yet, so it does not count.
    /// `name` selects the message in each version, with the file's first one as the fallback.
    async fn update(&mut self, client: &Client, subject: &str, name: &str, own: Option<i32>) -> Result<(), Error> {
        let include_deleted = true;
        let mut numbers = match client.versions(subject, include_deleted).await {
            // The subject does not exist yet.
            Err(Error::Registry { status: 404, .. }) => Vec::new(),
            numbers => numbers?,
        };
        numbers.retain(|number| !self.0.contains_key(number));
        numbers.sort_unstable();
        for number in numbers {
            let version = client.version(subject, Some(number), include_deleted).await?;
            if Some(version.id) == own {
                self.0.insert(number, None);
                break;
            }
            let message = match client.resolve(version.definition, Some(subject)).await?.schema() {
                Registered::Protobuf(file) => {
                    file.file().messages().find(|message| message.name() == name).or_else(|| file.message(&[0]))
                }
                _ => None,
            };
            self.0.insert(number, message);
        }
        Ok(())
    }

    /// Derives the Protobuf schema for `schema`, with field numbers that agree with these versions.
    fn number(&self, schema: &Schema, options: Options) -> Result<ResolvedSchema, Error> {
        let earlier: Vec<_> = self.0.values().rev().flatten().cloned().collect();
        let text = protobuf_schema::text(schema, options, &earlier).map_err(|error| Error::Config(error.message))?;
        Ok(ResolvedSchema::parse(SchemaType::Protobuf, &text)?)
    }
}
