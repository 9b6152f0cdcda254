//! Queues the library's log events for Python's `logging`, so that no I/O thread waits for the GIL.

use std::fmt::{Debug, Write};

use parking_lot::Mutex;
use pyo3::prelude::*;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt};

/// Further events are only counted.
const MAX_QUEUED_EVENTS: usize = 10_000;

/// Python's level and the message of each event, and the number of lost events.
type Events = (Vec<(u8, String)>, usize);

static EVENTS: Mutex<Events> = Mutex::new((Vec::new(), 0));

struct Queue;

impl<S: Subscriber> Layer<S> for Queue {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        let level = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            _ => 20,
        };
        message.push_str(&fields);
        let mut events = EVENTS.lock();
        if events.0.len() < MAX_QUEUED_EVENTS { events.0.push((level, message)) } else { events.1 += 1 }
    }
}

#[pyfunction]
fn take_logs() -> Events {
    std::mem::take(&mut *EVENTS.lock())
}

pub fn register(module: &Bound<'_, PyModule>) -> PyResult<()> {
    let crates = ["vltava_streams", "vltava_client", "vltava_formats", "vltava_python"];
    let targets = Targets::new().with_targets(crates.map(|name| (name, Level::INFO)));
    // It is already set if the module is imported again.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Queue).with(targets));
    module.add_function(wrap_pyfunction!(take_logs, module)?)
}
