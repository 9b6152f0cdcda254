//! The broker's crates share the logger `broker`, and the built-in connectors' crates `vltava_connectors`.
//!
//! `tracing` names an event after its module, such as `replicas::partition`. Operators set levels and search logs by
//! logger names, so those must not depend on the crate that holds a module: this one is `broker::partition`.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{Format, FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

/// Each crate that logs under another name, and that name.
const CRATES: [(&str, &str); 12] = [
    ("broker_state", "broker"),
    ("controller", "broker"),
    ("coordinators", "broker"),
    ("log_upkeep", "broker"),
    ("metadata_link", "broker"),
    ("mirrors", "broker::mirrors"),
    ("object_storage", "broker"),
    ("replicas", "broker"),
    ("request_path", "broker"),
    ("tasks", "broker::tasks"),
    ("vltava_change_capture", "vltava_connectors"),
    ("vltava_connector_support", "vltava_connectors"),
];

/// The logger of an event's target, if it has another name.
fn logger_of(target: &str) -> Option<String> {
    let (root, path) = target.split_at(target.find("::").unwrap_or(target.len()));
    CRATES.iter().find(|(name, _)| *name == root).map(|(_, logger)| format!("{logger}{path}"))
}

/// The prefixes of the targets that a logger's level applies to. A logger's name is a prefix too.
pub(crate) fn targets_of(logger: &str) -> impl Iterator<Item = String> {
    let in_crates = CRATES.iter().filter_map(move |(name, own)| match logger.strip_prefix(own) {
        Some(path) => Some(format!("{name}{path}")),
        None => own.starts_with(logger).then(|| (*name).to_owned()),
    });
    in_crates.chain([logger.to_owned()])
}

/// The default line format, with the logger's name in place of the target.
pub(crate) struct LoggerNames(Format);

impl LoggerNames {
    pub(crate) fn new(has_colors: bool) -> LoggerNames {
        LoggerNames(Format::default().with_ansi(has_colors))
    }
}

impl<S, N> FormatEvent<S, N> for LoggerNames
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, context: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let target = event.metadata().target();
        let Some(logger) = logger_of(target) else { return self.0.format_event(context, writer, event) };
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // Only the time and the level precede the target.
        writer.write_str(&line.replacen(target, &logger, 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_applies_to_a_target_exactly_if_it_applies_to_its_logger() {
        let targets =
            ["replicas::partition::read", "controller::kraft", "mirrors", "mirrors::copy", "broker::api", "net"];
        let loggers =
            ["broker", "broker::partition", "broker::kraft", "broker::mirrors", "broker::mirrors::copy", "net"];
        for target in targets {
            let name = logger_of(target).unwrap_or_else(|| target.to_owned());
            for logger in loggers {
                let applies = targets_of(logger).any(|prefix| target.starts_with(&prefix));
                assert_eq!(applies, name.starts_with(logger), "{logger} and {target}");
            }
        }
        assert_eq!(logger_of("object_storage::wal::uploader").as_deref(), Some("broker::wal::uploader"));
        assert_eq!(logger_of("replication"), None);
    }
}
