//! The names of the loggers, which stay the same when code moves to another crate.
//!
//! `tracing` names an event after its module, such as `replica_manager::partition`. Operators set levels and search
//! logs by logger names, so those must not depend on the crate that holds a module: this one is `broker::partition`.

use std::fmt;

use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{Format, FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;

/// Each module that logs under another name, and that name. A module comes before the crate that holds it.
const LOGGERS: &[(&str, &str)] = &[
    ("broker_state", "broker"),
    ("bucket_client", "store"),
    ("controller", "broker"),
    ("controller_client", "broker"),
    ("coordinators", "broker"),
    ("http_server::access", "access"),
    ("http_server", "vltava_http"),
    ("iceberg_tables", "tables"),
    ("log_upkeep", "broker"),
    ("metadata_files", "broker"),
    ("mirrors", "broker::mirrors"),
    ("remote_storage", "broker"),
    ("replica_manager", "broker"),
    ("request_path", "broker"),
    ("rest_proxy", "proxy"),
    ("schema_registry", "registry"),
    ("server_commands", "node"),
    ("tasks", "broker::tasks"),
    ("vltava_change_capture", "vltava_connectors"),
    ("vltava_connector_support", "vltava_connectors"),
];

/// Further names that set the level of a module. No line shows them, but a `--log` option may use them.
const ALIASES: &[(&str, &str)] = &[
    ("controller_client", "metadata_link"),
    ("metadata_files", "metadata_link"),
    ("remote_storage", "object_storage"),
    ("replica_manager", "replicas"),
];

/// The logger of an event's target, if it has another name.
fn logger_of(target: &str) -> Option<String> {
    LOGGERS.iter().find_map(|(module, logger)| {
        let path = target.strip_prefix(module).filter(|path| path.is_empty() || path.starts_with("::"))?;
        Some(format!("{logger}{path}"))
    })
}

/// The modules that log under another name.
pub(crate) fn renamed_modules() -> impl Iterator<Item = &'static str> {
    LOGGERS.iter().map(|(module, _)| *module)
}

/// The prefixes of the targets that a logger's level applies to. A logger's name is a prefix too.
pub(crate) fn targets_of(logger: &str) -> impl Iterator<Item = String> {
    // A logger at or below a name in the tables selects the same path below each module that has that name.
    let below_names = LOGGERS.iter().chain(ALIASES).filter_map(move |(module, name)| {
        let path = logger.strip_prefix(name)?;
        Some(format!("{module}{path}"))
    });

    // A logger whose name is a shorter prefix selects such modules as a whole. Aliases are excluded here. Otherwise
    // the level of `metadata`, a prefix of the alias `metadata_link`, would replace that of `broker` for two modules.
    let included = LOGGERS.iter().filter(move |(_, name)| *name != logger && name.starts_with(logger));
    let whole_modules = included.map(|(module, _)| (*module).to_owned());

    // A module that is not in the tables logs under its own path, so the logger's name is also a target.
    below_names.chain(whole_modules).chain([logger.to_owned()])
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
        // The default format has no way to replace the target, so the line is formatted first and edited afterwards.
        let mut line = String::new();
        self.0.format_event(context, Writer::new(&mut line), event)?;
        // Only the time and the level precede the target, so its first occurrence is the one to replace.
        writer.write_str(&line.replacen(target, &logger, 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_applies_to_a_target_exactly_if_it_applies_to_its_logger() {
        let targets =
            ["replica_manager::partition::read", "controller::kraft", "mirrors", "mirrors::copy", "broker::api", "net"];
        let loggers =
            ["broker", "broker::partition", "broker::kraft", "broker::mirrors", "broker::mirrors::copy", "net"];
        for target in targets {
            let name = logger_of(target).unwrap_or_else(|| target.to_owned());
            for logger in loggers {
                let applies = targets_of(logger).any(|prefix| target.starts_with(&prefix));
                assert_eq!(applies, name.starts_with(logger), "{logger} and {target}");
            }
        }
        assert_eq!(logger_of("remote_storage::wal::uploader").as_deref(), Some("broker::wal::uploader"));
        assert_eq!(logger_of("controller_client::isr").as_deref(), Some("broker::isr"));
        assert_eq!(logger_of("schema_registry::store").as_deref(), Some("registry::store"));
        assert_eq!(logger_of("http_server::access::login").as_deref(), Some("access::login"));
        assert_eq!(logger_of("replication"), None);
    }
}
