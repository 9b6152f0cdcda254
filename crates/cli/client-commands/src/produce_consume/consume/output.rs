//! How `vltava consume` prints a record: by a template, as JSON, as chosen fields, or in the long form.

use record_filter::{Fields, content};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use vltava_client::ConsumerRecord;

use super::chosen::{self, Chosen};
use super::{Need, Purpose};
use crate::produce_consume::json;
use crate::produce_consume::registry::Decoding;
use crate::produce_consume::template::Template;

/// The fields of `--csv` without `--fields`.
pub(super) const USUAL_FIELDS: &str = "partition,offset,timestamp,key,value";

/// The output format. `Chosen` has the columns that `--fields` selects.
pub(super) enum Form {
    Template(Template),
    /// The whole record, as `produce --json-lines` reads it.
    Json,
    JsonFields(Chosen),
    Csv(Chosen),
    Long,
}

pub(super) struct Printer {
    form: Form,
    /// Turns keys and values that have a schema into JSON.
    decoding: Decoding,
}

impl Printer {
    /// With `is_raw`, which is `--raw`, nothing is decoded.
    pub(super) fn new(
        form: Form,
        settings: &Settings,
        is_raw: bool,
        keeps_undecoded: bool,
    ) -> Result<Printer, Failure> {
        // `printed` says whether the form shows the key (0) and the value (1), since only those need decoding. Whole
        // records in a pipe may be on their way to another topic, so with `Purpose::Records` they are decoded there
        // only if the user has named a Schema Registry.
        let (printed, purpose) = match &form {
            Form::Template(template) => (template.prints(), Purpose::Records),
            Form::Json => ([true; 2], Purpose::Records),
            Form::JsonFields(chosen) | Form::Csv(chosen) => ([0, 1].map(|part| chosen.reads(part)), Purpose::Fields),
            Form::Long => ([true; 2], Purpose::Fields),
        };
        // `--json` marks an undecoded part and keeps its bytes, and `--long` is for people who inspect records.
        let keeps_undecoded = keeps_undecoded || matches!(form, Form::Json | Form::Long);
        let need = |part: usize| {
            let has_path = matches!(&form, Form::JsonFields(chosen) | Form::Csv(chosen) if chosen.has_path(part));
            Need::of(printed[part] && !is_raw, has_path, keeps_undecoded)
        };
        let decoding = Decoding::new(settings, [0, 1].map(need), purpose)?;
        Ok(Printer { form, decoding })
    }

    /// Whether the header of a CSV file depends on the records.
    /// It does with a spread, a field such as `value.*`. A *survey* is a first pass that collects its members.
    pub(super) fn needs_survey(&self) -> bool {
        matches!(&self.form, Form::Csv(chosen) if chosen.has_spread())
    }

    /// Gives the members of a record their columns.
    pub(super) async fn survey(&mut self, record: &ConsumerRecord) -> Result<(), Failure> {
        let Form::Csv(chosen) = &mut self.form else { return Ok(()) };
        let [key, value] = self.decoding.decode(record).await?;
        // `new_table` has the schema's fields if the previous value had another schema. `declare` adds their columns.
        if let Some(table) = value.new_table() {
            chosen.declare(&table);
        }
        // `learn` adds a column for each new member of this record. `or` gives the decoded JSON, or else the record's
        // own bytes.
        chosen.learn(record, &Fields::new(record, [key.or(record.key.as_deref()), value.or(record.value.as_deref())]))
    }

    /// Prints the first line of a CSV file, unless that has to wait for the members of the first record.
    /// `is_surveyed` says that the members of all records are known.
    pub(super) fn print_header(&mut self, is_surveyed: bool) -> Result<(), Failure> {
        match &mut self.form {
            Form::Csv(chosen) if is_surveyed || !chosen.has_spread() => {
                Ok(terminal::print(&terminal::data(&chosen.header()))?)
            }
            _ => Ok(()),
        }
    }

    /// Prints the warnings that need all records, such as that of a field which none of them had.
    pub(super) fn finish(&self) {
        if let Form::JsonFields(chosen) | Form::Csv(chosen) = &self.form {
            chosen.finish();
        }
    }

    /// Appends the record to `output` in the chosen form. `delivery_count` is present only in a share group.
    pub(super) async fn print(
        &mut self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        output: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        self.decoding.decode(record).await?;
        let decoded @ [key, value] = self.decoding.last();
        let topic = &record.partition.topic;
        // Only Avro's readers give a missing field a default.
        if let Form::Csv(chosen) = &mut self.form
            && value.is_avro()
            && chosen.lacks_defaults(topic)
        {
            chosen.set_defaults(topic, self.decoding.latest_table(topic).await?);
        }
        // Each part is its decoded JSON, or else the record's own bytes.
        let parts = [key.or(record.key.as_deref()), value.or(record.value.as_deref())];
        match &mut self.form {
            Form::Template(template) => {
                // A terminal gets control characters escaped, and a pipe or a file gets the exact bytes.
                // `terminal::json` and `terminal::data` make the same distinction.
                let append = if terminal::is_displayed() { terminal::append_escaped } else { Vec::extend_from_slice };
                template.render(record, parts, output, append);
            }
            Form::Json => {
                output.extend_from_slice(terminal::json(json::line(record, delivery_count, decoded)).as_bytes())
            }
            Form::JsonFields(chosen) => {
                output.extend_from_slice(terminal::json(chosen.json(record, &Fields::new(record, parts))).as_bytes());
            }
            Form::Csv(chosen) => {
                // `new_table` has the schema's fields if the previous value had another schema. `declare` records their
                // types. Until the header is printed, it also adds them as columns of `value.*`, so that a field which
                // this record omits gets one too.
                if let Some(table) = value.new_table() {
                    chosen.declare(&table);
                }
                output.extend_from_slice(terminal::data(&chosen.row(record, &Fields::new(record, parts))?).as_bytes());
            }
            Form::Long => long(record, parts, output),
        }
        Ok(())
    }
}

/// The time, the position, the key, the value and the headers on one line.
fn long(record: &ConsumerRecord, [key, value]: [Option<&[u8]>; 2], output: &mut Vec<u8>) {
    // The text is empty for a record without a timestamp.
    let time = Some(record_filter::time::format(record.timestamp_ms)).filter(|time| !time.is_empty());
    let start = format!("{}  {}@{}", time.as_deref().unwrap_or("(no time)"), record.partition, record.offset);
    output.extend_from_slice(start.as_bytes());
    for (part, null) in [(key, "(no key)"), (value, "(tombstone)")] {
        output.extend_from_slice(b"  ");
        append(output, part.map_or(null.as_bytes(), |bytes| if bytes.is_empty() { b"(empty)" } else { bytes }));
    }

    for (index, header) in record.headers.iter().enumerate() {
        output.extend_from_slice(if index == 0 { b"  [" } else { b", " });
        terminal::append_escaped(output, &header.key);
        output.push(b'=');
        append(output, header.value.as_deref().unwrap_or(b"(null)"));
    }
    output.extend_from_slice(if record.headers.is_empty() { b"\n" } else { b"]\n" });
}

/// Appends bytes that look like a binary integer as a number with its width, such as `7 (int32)`, and others as escaped
/// text.
fn append(output: &mut Vec<u8>, bytes: &[u8]) {
    // `integer` reads any 2, 4 or 8 bytes as a number. `is_integer` rules out those that look like text.
    match content::integer(bytes).filter(|_| chosen::is_integer(bytes)) {
        Some(integer) => output.extend_from_slice(format!("{integer} (int{})", 8 * bytes.len()).as_bytes()),
        None => terminal::append_escaped(output, bytes),
    }
}
