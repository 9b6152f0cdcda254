//! Structured logging: one line per event, on standard error. Levels can be changed at run time.
//!
//! A logger is named after a crate or a module path in one (`broker::cluster`). The level of `root` applies to all
//! loggers without a level of their own. The broker's crates share the logger `broker` (`logger_names.rs`).

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::util::TryInitError;
use tracing_subscriber::{fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};

use crate::escape::visible;
use crate::logger_names::{LoggerNames, renamed_modules, targets_of};

/// The logger of everything that has no level of its own.
pub const ROOT: &str = "root";

/// The parts of a node that log, and Kafka's name for the audit log of its authorizer.
const PARTS: [&str; 9] = [
    "broker",
    "groups",
    "kafka.authorizer.logger",
    "metadata",
    "net",
    "quorum",
    "replication",
    "storage",
    "transactions",
];

/// A log level, with Kafka's names. FATAL disables a logger, because nothing is logged at that level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level(LevelFilter);

impl Level {
    /// All levels, the most verbose first.
    pub const NAMES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];

    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self.0 {
            LevelFilter::TRACE => "TRACE",
            LevelFilter::DEBUG => "DEBUG",
            LevelFilter::INFO => "INFO",
            LevelFilter::WARN => "WARN",
            LevelFilter::ERROR => "ERROR",
            _ => "FATAL",
        }
    }
}

impl FromStr for Level {
    type Err = UnknownLevel;

    fn from_str(name: &str) -> Result<Level, UnknownLevel> {
        let index = Level::NAMES.iter().position(|known| *known == name).ok_or_else(|| UnknownLevel(name.into()))?;
        Ok(Level(match index {
            0 => LevelFilter::TRACE,
            1 => LevelFilter::DEBUG,
            2 => LevelFilter::INFO,
            3 => LevelFilter::WARN,
            4 => LevelFilter::ERROR,
            _ => LevelFilter::OFF,
        }))
    }
}

/// No level has this name.
#[derive(Debug, thiserror::Error)]
#[error("{0} is not a log level; the levels are TRACE, DEBUG, INFO, WARN, ERROR and FATAL")]
pub struct UnknownLevel(String);

/// The reason why logging cannot start.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The filter is invalid.
    #[error(
        "the log filter {filter:?} is invalid: {reason}; use a level such as info, or a list such as info,broker=debug"
    )]
    Filter {
        /// The filter's text.
        filter: String,
        /// What is wrong with it.
        reason: String,
    },
    /// This process already has a global subscriber.
    #[error(transparent)]
    Taken(#[from] TryInitError),
}

/// The loggers of the process and their levels. Clones share them. The default has levels and logs nothing.
#[derive(Clone, Debug, Default)]
pub struct Loggers(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    levels: Mutex<Levels>,
    /// Replaces the subscriber's filter. `None` in the default, which has no subscriber.
    filter: Option<reload::Handle<Targets, tracing_subscriber::Registry>>,
}

#[derive(Clone, Debug)]
struct Levels {
    root: LevelFilter,
    /// The loggers that have a level of their own, by name.
    own: BTreeMap<String, LevelFilter>,
}

impl Default for Levels {
    fn default() -> Levels {
        Levels { root: LevelFilter::INFO, own: BTreeMap::new() }
    }
}

impl Levels {
    /// Builds the filter for `tracing`, which selects events by their target, that is, their module path. `targets_of`
    /// translates a logger's name to such paths.
    fn targets(&self) -> Targets {
        // A name comes before its extensions, so the longest one sets the level of a target last.
        let own = self.own.iter().flat_map(|(name, level)| targets_of(name).map(|target| (target, *level)));
        // A filter matches by prefix, so the level of `iceberg` would otherwise apply to `iceberg_tables` too. So each
        // module that logs under another name gets the root level, unless a logger in `own` then replaces it.
        let renamed = renamed_modules().map(|module| (module, self.root));
        Targets::new().with_default(self.root).with_targets(renamed).with_targets(own)
    }

    /// The effective level of a logger: its own, that of the nearest enclosing module, or the root level.
    fn level(&self, name: &str) -> LevelFilter {
        // The longest matching module path determines the level.
        let mut path = name;
        loop {
            if let Some(level) = self.own.get(path) {
                return *level;
            }
            match path.rsplit_once("::") {
                Some((outer, _)) => path = outer,
                None => return self.root,
            }
        }
    }
}

/// Formats the message and the fields of an event as one line. They often contain names that a client has chosen.
struct VisibleFields;

impl<'writer> FormatFields<'writer> for VisibleFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        // `visible` escapes control and invisible characters, so that a client cannot forge a line.
        writer.write_str(&visible(&text))
    }
}

/// The maximum length of a logger's name. No module has a longer path.
const MAX_NAME_LENGTH: usize = 128;
/// The maximum number of loggers with a level of their own.
const MAX_OVERRIDES: usize = 100;

impl Loggers {
    /// Starts logging, with a filter such as `info` or `warn,broker=debug`.
    pub fn start(filter: &str) -> Result<Loggers, LogError> {
        let wrong = |reason: String| LogError::Filter { filter: filter.to_owned(), reason };
        let parsed = Targets::from_str(filter).map_err(|error| wrong(error.to_string()))?;
        let own: BTreeMap<_, _> = parsed.iter().map(|(name, level)| (name.to_owned(), level)).collect();
        // A filter that only lists loggers turns all others off.
        let levels = Levels { root: parsed.default_level().unwrap_or(LevelFilter::OFF), own };

        let (layer, handle) = reload::Layer::new(levels.targets());
        let has_colors = std::io::stderr().is_terminal();
        let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(has_colors);
        // Internal errors are not logged: the subscriber would report a failed write on the same standard error, and
        // would panic if that failed too.
        let lines =
            lines.log_internal_errors(false).fmt_fields(VisibleFields).event_format(LoggerNames::new(has_colors));

        tracing_subscriber::registry().with(layer).with(lines).try_init()?;
        Ok(Loggers(Arc::new(Inner { levels: Mutex::new(levels), filter: Some(handle) })))
    }

    /// The effective level of every logger, by name.
    pub fn levels(&self) -> BTreeMap<String, Level> {
        let levels = self.0.levels.lock();
        let mut all: BTreeMap<String, Level> =
            PARTS.iter().map(|&part| (part.to_owned(), Level(levels.level(part)))).collect();
        all.extend(levels.own.iter().map(|(name, level)| (name.clone(), Level(*level))));
        all.insert(ROOT.to_owned(), Level(levels.root));
        all
    }

    /// Whether a logger with this name exists. Any module path inside a known component counts.
    pub fn exists(&self, name: &str) -> bool {
        let part = name.split_once("::").map_or(name, |(part, _)| part);
        name == ROOT
            || (PARTS.contains(&part) && name.len() <= MAX_NAME_LENGTH)
            || self.0.levels.lock().own.contains_key(name)
    }

    /// Whether these loggers can get levels of their own within the limit. Each change rebuilds the filter from all
    /// such loggers.
    pub fn has_room_for<'n>(&self, names: impl Iterator<Item = &'n str>) -> bool {
        let levels = self.0.levels.lock();
        let new = names.filter(|name| *name != ROOT && !levels.own.contains_key(*name)).count();
        // Changing existing loggers is always allowed, even if the initial filter has exceeded the limit.
        new == 0 || levels.own.len() + new <= MAX_OVERRIDES
    }

    /// Sets a logger's own level. With `None`, it follows the enclosing module or `root` again, and `root` returns to
    /// INFO. The caller enforces `MAX_OVERRIDES` with `has_room_for`.
    pub fn set(&self, name: &str, level: Option<Level>) {
        let mut levels = self.0.levels.lock();
        // An unchanged level needs no rebuild of the filter. This test cannot cover `root`, whose level is not in
        // `own`.
        if name != ROOT && levels.own.get(name) == level.map(|level| level.0).as_ref() {
            return;
        }
        match (name, level) {
            (ROOT, level) => levels.root = level.map_or(LevelFilter::INFO, |level| level.0),
            (name, Some(level)) => {
                levels.own.insert(name.to_owned(), level.0);
            }
            (name, None) => {
                levels.own.remove(name);
            }
        }
        if let Some(filter) = &self.0.filter {
            // This fails only if the subscriber has been dropped, and then nothing is logged anyway.
            let _ = filter.reload(levels.targets());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logger_follows_root_until_it_has_a_level_of_its_own() {
        let loggers = Loggers::default();
        let level = |name: &str| loggers.levels().get(name).map(|level| level.name());
        assert_eq!((level(ROOT), level("storage")), (Some("INFO"), Some("INFO")));
        loggers.set("storage", Some("DEBUG".parse().unwrap()));
        loggers.set(ROOT, Some("FATAL".parse().unwrap()));
        assert_eq!((level(ROOT), level("storage"), level("net")), (Some("FATAL"), Some("DEBUG"), Some("FATAL")));
        loggers.set("storage", None);
        assert_eq!(level("storage"), Some("FATAL"));
    }

    #[test]
    fn paths_inside_a_part_are_loggers_too() {
        let loggers = Loggers::default();
        loggers.set("broker", Some("WARN".parse().unwrap()));
        loggers.set("broker::cluster", Some("TRACE".parse().unwrap()));
        assert_eq!(loggers.levels()["broker::cluster"].name(), "TRACE");
        assert_eq!(loggers.0.levels.lock().level("broker::cluster::log"), LevelFilter::TRACE);
        assert_eq!(loggers.0.levels.lock().level("broker::api"), LevelFilter::WARN);
        assert!(loggers.exists("broker::api") && loggers.exists(ROOT) && !loggers.exists("kafka.server.KafkaApis"));
    }

    #[test]
    fn a_level_reaches_the_modules_of_its_logger_or_alias_and_no_others() {
        let applies = |logger: &str, target: &str| {
            let levels = Levels { root: LevelFilter::WARN, own: [(logger.to_owned(), LevelFilter::DEBUG)].into() };
            levels.targets().would_enable(target, &tracing::Level::DEBUG)
        };
        for (logger, target) in [
            ("access", "http_server::access::login"),
            ("broker", "controller_client::isr"),
            ("metadata_link::isr", "controller_client::isr"),
            ("node", "server_commands::serve"),
            ("object_storage", "remote_storage::wal"),
            ("proxy", "rest_proxy::consume"),
            ("registry::store", "schema_registry::store::writer"),
            ("replicas", "replica_manager::partition"),
            ("store", "bucket_client"),
            ("tables", "iceberg_tables::writer"),
            ("vltava_http", "http_server::server"),
        ] {
            assert!(applies(logger, target), "{logger} and {target}");
        }
        assert!(!applies("vltava_http", "http_server::access::login"));
        assert!(!applies("iceberg", "iceberg_tables::writer"));
        assert!(!applies("controller", "controller_client::isr"));
        assert!(!applies("metadata", "controller_client::isr"));
    }

    #[test]
    fn logger_count_and_name_length_are_limited() {
        let loggers = Loggers::default();
        let names: Vec<String> = (0..MAX_OVERRIDES).map(|number| format!("net::{number}")).collect();
        assert!(loggers.has_room_for(names.iter().map(String::as_str)));
        names.iter().for_each(|name| loggers.set(name, Some("WARN".parse().unwrap())));
        assert!(loggers.has_room_for(["net::0", ROOT].into_iter()) && !loggers.has_room_for(["net"].into_iter()));
        assert!(!loggers.exists(&format!("net::{}", "x".repeat(MAX_NAME_LENGTH))));
    }

    #[test]
    fn levels_have_kafkas_names() {
        for name in Level::NAMES {
            assert_eq!(name.parse::<Level>().unwrap().name(), name);
        }
        assert!("info".parse::<Level>().is_err() && "LOUD".parse::<Level>().is_err());
    }

    #[test]
    fn level_changes_apply_immediately() {
        let loggers = Loggers::start("warn,observe=info").expect("no other subscriber is installed");
        assert!(tracing::enabled!(tracing::Level::INFO) && !tracing::enabled!(tracing::Level::DEBUG));
        loggers.set("observe", Some("TRACE".parse().unwrap()));
        assert!(tracing::enabled!(tracing::Level::TRACE));
        loggers.set("observe", None);
        assert!(!tracing::enabled!(tracing::Level::INFO) && tracing::enabled!(tracing::Level::WARN));
        assert!(Loggers::start("info").is_err(), "there is one logger a process");
        assert!(matches!(Loggers::start("broker=loud"), Err(LogError::Filter { .. })));
    }

    #[test]
    fn a_field_cannot_forge_a_line() {
        let (mut written, writer) = std::io::pipe().unwrap();
        let lines = fmt::layer().with_ansi(false).with_writer(Arc::new(writer)).fmt_fields(VisibleFields);
        let group = "a\nERROR b\x1b\u{202e}";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
            tracing::info!(%group, "joined");
        });
        let mut buffer = [0; 4096];
        let length = std::io::Read::read(&mut written, &mut buffer).unwrap();
        let line = String::from_utf8_lossy(&buffer[..length]);
        assert!(line.ends_with("joined group=a\\nERROR b\\u{1b}\\u{202e}\n"), "{line}");
    }
}
