//! Turns the changes of a table into a stream.

use crate::codec::{Opt, SharedCodec};
use crate::{Data, Stream, Table};

impl<K: Data, V: Data> Table<K, V> {
    /// Returns the changes as a stream. A deleted row has the value `None`.
    pub fn to_stream(&self) -> Stream<K, Option<V>> {
        let mut stream = Stream::of(&self.topology, self.topology.add_node("to-stream", &[self.node]));
        // Later operators use this codec to recognize null values. They need none for the keys, so a stream has no key
        // codec. `Opt` wraps the table's codec for an `Option`. The table has none if an operator has computed its
        // values since they were last stored.
        stream.value_codec = self.value.as_ref().map(|value| SharedCodec::new(Opt(value.codec.clone())));
        // The port passes a record to the operators that follow the stream. `connect` registers the handler for the
        // table's changes.
        let next = stream.port.clone();
        // The stream passes a reference to an `Option`, so the value must be copied. Each task keeps the last copy in
        // this slot, and reuses its memory.
        let scratch = self.topology.slot::<Option<V>>();
        self.connect(move |cx, key, change| {
            let Some(new) = change.new else { return next.send(cx, key, &None) };
            cx.with_state(scratch, |cx, value| {
                match value {
                    Some(previous) => previous.clone_from(new),
                    None => *value = Some(new.clone()),
                }
                next.send(cx, key, value)
            })
        });
        stream
    }

    /// Returns the new and updated rows as a stream, without the deletions.
    pub fn updates(&self) -> Stream<K, V> {
        let stream = Stream::of(&self.topology, self.topology.add_node("updates", &[self.node]));
        let next = stream.port.clone();
        self.connect(move |cx, key, change| change.new.map_or(Ok(()), |value| next.send(cx, key, value)));
        stream
    }
}
