//! With `VLTAVA_SIMULATION_TRACE`, a run prints the clients' notes and the nodes' log lines in virtual time.

use std::fmt::{Debug, Write};

use runtime::Clock;
use tasks::executor;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Metadata, Subscriber};

use super::given;
use super::machine::node_of_owner;

pub(super) fn is_on() -> bool {
    given("VLTAVA_SIMULATION_TRACE").is_some()
}

/// Prints this thread's log lines until the result is dropped.
pub(super) fn print_log(clock: Clock) -> DefaultGuard {
    tracing::subscriber::set_default(Printer(clock))
}

struct Printer(Clock);

impl Subscriber for Printer {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => write!(line, " {value:?}").unwrap(),
            name => write!(line, " {name}={value:?}").unwrap(),
        });
        let node = executor::here().map_or(0, |here| node_of_owner(here.owner()));
        let ms = self.0.monotonic().as_micros() as f64 / 1000.0;
        eprintln!("{ms:>12.3} node {node}: {}{line}", event.metadata().level());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
