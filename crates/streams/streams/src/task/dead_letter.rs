//! Writes failed records to dead letter topics, with the headers that Kafka Streams uses.

use super::context::{Context, DeadLetter};
use super::records::{Destination, Headers, RecordRef, Route};

impl Context {
    /// Writes the pending dead letters. `input` is the current input record, if there is one.
    #[inline]
    pub(super) fn write_dead_letters(&mut self, input: Option<&RecordRef<'_>>) {
        if !self.dead_letters.is_empty() {
            for letter in std::mem::take(&mut self.dead_letters) {
                self.write_dead_letter(letter, input);
            }
        }
    }

    /// Appends one dead letter to the output. `origin` is the record context in which the failure occurred.
    fn write_dead_letter(&mut self, DeadLetter { topic, failure, origin }: DeadLetter, input: Option<&RecordRef<'_>>) {
        // `self.record` is the context of the current input. The failure may belong to an earlier record, as when a
        // cache is flushed. The bytes of that record are gone, so its dead letter has only headers.
        let input = input.filter(|_| (origin.topic, origin.offset) == (self.record.topic, self.record.offset));
        let mut headers = origin.headers;
        for (name, value) in [
            ("exception", Some(format!("{:?}", failure.kind))),
            ("message", Some(failure.error.to_string())),
            ("topic", failure.topic),
            ("partition", Some(failure.partition.to_string())),
            ("offset", Some(failure.offset.to_string())),
        ] {
            Headers::append(
                &mut headers,
                format!("__streams.errors.{name}").as_bytes(),
                value.as_ref().map(String::as_bytes),
            );
        }

        let (key, value) = input.map_or((None, None), |input| (input.key, input.value));
        let mut record = RecordRef { key, value, timestamp: origin.timestamp.max(0), headers: Headers(&headers) };
        // If the record is too large, the dead letter is written without its value, and its headers still give the
        // position of the input. The check also fails without a key for a compacted topic, which this does not remedy.
        if self.check_output(topic, record).is_err() {
            record.value = None;
        }
        self.output.push(Destination { topic, route: Route::of_key(key) }, record);
        self.needs_commit = true;
    }
}
