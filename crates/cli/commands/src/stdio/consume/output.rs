//! How `vltava consume` prints a record: by a template, as JSON, as chosen fields, or in the long form.

use selection::{Column, Fields, csv};
use terminal::connect::settings::Settings;
use terminal::exit::Failure;
use vltava_client::ConsumerRecord;

use super::Purpose;
use crate::stdio::json;
use crate::stdio::registry::Decoding;
use crate::stdio::template::Template;

/// The fields of `--csv` without `--fields`.
pub(super) const USUAL_FIELDS: &str = "partition,offset,timestamp,key,value";

pub(super) enum Form {
    Template(Template),
    /// The whole record, as `produce --json-lines` reads it.
    Json,
    JsonFields(Vec<Column>),
    Csv(Vec<Column>),
    Long,
}

pub(super) fn columns(text: &str) -> Result<Vec<Column>, Failure> {
    let columns = Column::list(text).map_err(|error| Failure::usage(error).about("--fields"))?;
    if columns.is_empty() {
        return Err(Failure::usage("--fields: expected fields such as key,value.total,header.source"));
    }
    Ok(columns)
}

pub(super) struct Printer {
    form: Form,
    decoding: Decoding,
    has_added_apostrophe: bool,
}

impl Printer {
    pub(super) fn new(form: Form, settings: &Settings, is_raw: bool) -> Result<Printer, Failure> {
        let (printed, purpose) = match &form {
            Form::Template(template) => (template.prints(), Purpose::Records),
            Form::Json => ([true; 2], Purpose::Records),
            Form::JsonFields(columns) | Form::Csv(columns) => {
                ([0, 1].map(|part| columns.iter().any(|column| column.reads(part))), Purpose::Fields)
            }
            Form::Long => ([true; 2], Purpose::Fields),
        };
        let decoding = Decoding::new(settings, printed.map(|is_printed| is_printed && !is_raw), purpose)?;
        Ok(Printer { form, decoding, has_added_apostrophe: false })
    }

    /// Prints the first line of a CSV file.
    pub(super) fn print_header(&self) -> Result<(), Failure> {
        let Form::Csv(columns) = &self.form else { return Ok(()) };
        // A spreadsheet needs the mark, and a program behind a pipe would take it as part of the first name.
        let mark = if terminal::output_is_file() { csv::BYTE_ORDER_MARK } else { "" };
        let names: Vec<String> = columns.iter().map(|column| csv::cell(column.name()).0).collect();
        Ok(terminal::print(&format!("{mark}{}\n", names.join(",")))?)
    }

    pub(super) async fn print(
        &mut self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        output: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let decoded @ [key, value] = self.decoding.decode(record).await?;
        let parts = [key.or(record.key.as_deref()), value.or(record.value.as_deref())];
        match &self.form {
            Form::Template(template) => {
                let append = if terminal::is_displayed() { terminal::append_escaped } else { Vec::extend_from_slice };
                template.render(record, parts, output, append);
            }
            Form::Json => {
                output.extend_from_slice(terminal::json(json::line(record, delivery_count, decoded)).as_bytes())
            }
            Form::JsonFields(columns) => {
                let line = Fields::new(record, parts).json(columns) + "\n";
                output.extend_from_slice(terminal::json(line).as_bytes());
            }
            Form::Csv(columns) => {
                let fields = Fields::new(record, parts);
                let (cells, apostrophes): (Vec<String>, Vec<bool>) = columns.iter().map(|it| fields.cell(it)).unzip();
                if apostrophes.contains(&true) && !std::mem::replace(&mut self.has_added_apostrophe, true) {
                    terminal::warn(&format!(
                        "text that a spreadsheet would run as a formula gets an apostrophe in front, first at offset {} \
                         of {}; --fields without --csv prints exact values",
                        record.offset, record.partition
                    ));
                }
                output.extend_from_slice(terminal::data(&cells.join(",")).as_bytes());
                output.push(b'\n');
            }
            Form::Long => long(record, parts, output),
        }
        Ok(())
    }
}

/// The time, the position, the key, the value and the headers on one line.
fn long(record: &ConsumerRecord, [key, value]: [Option<&[u8]>; 2], output: &mut Vec<u8>) {
    let time = Some(selection::time::format(record.timestamp_ms)).filter(|time| !time.is_empty());
    let start = format!("{}  {}@{}", time.as_deref().unwrap_or("(no time)"), record.partition, record.offset);
    output.extend_from_slice(start.as_bytes());
    for (part, null) in [(key, "(no key)"), (value, "(tombstone)")] {
        output.extend_from_slice(b"  ");
        terminal::append_escaped(
            output,
            part.map_or(null.as_bytes(), |it| if it.is_empty() { b"(empty)" } else { it }),
        );
    }

    for (index, header) in record.headers.iter().enumerate() {
        output.extend_from_slice(if index == 0 { b"  [" } else { b", " });
        terminal::append_escaped(output, &header.key);
        output.push(b'=');
        terminal::append_escaped(output, header.value.as_deref().unwrap_or(b"(null)"));
    }
    output.extend_from_slice(if record.headers.is_empty() { b"\n" } else { b"]\n" });
}
