//! `Kind`: one row of the table of conditions. A condition is a problem that a node, a service or `cluster health`
//! raises (reports) until it has ended.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Condition, template};

/// A condition that can clear by itself must hold this long before its alert fires. That outlasts a snapshot tool's
/// freeze, a failover, a restart, and the minute for which a single rejection is reported.
const ALERT_WAIT: Duration = Duration::from_secs(120);

/// How bad a condition is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Work has stopped, or data is gone. A check fails.
    Error,
    /// Something is at risk. A check passes, unless it is strict.
    #[default]
    Warning,
}

impl Severity {
    /// The name in metrics, JSON and text.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
    }
}

/// A condition's impact on the cluster's clients. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientImpact {
    /// Requests fail or wait, or records are gone.
    Affected,
    /// The text continues "affected only if".
    AffectedIf(&'static str),
    /// They notice nothing.
    Unaffected,
}

impl ClientImpact {
    /// The name in metrics and JSON. The names sort as the variants do, which the alert rules use.
    pub fn name(self) -> &'static str {
        match self {
            ClientImpact::Affected => "affected",
            ClientImpact::AffectedIf(_) => "maybe affected",
            ClientImpact::Unaffected => "not affected",
        }
    }

    /// The text that continues "clients are".
    pub fn describe(self) -> String {
        match self {
            ClientImpact::AffectedIf(case) => format!("affected only if {case}"),
            _ => self.name().to_owned(),
        }
    }
}

/// The component that detects a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A broker or a controller raises it.
    Node,
    /// A service raises it, and reports it to a broker.
    Service,
    /// `cluster health` finds it in the state of the whole cluster. The PromQL expression, if any, finds it in metrics.
    /// Its `{}` stands for the labels that select the cluster. `recording_rules.yaml` defines the series with a colon.
    /// `alerts.rs` defines its `$TERMS`, and the placeholders of the row's `problem`, which is the alert's summary.
    Cluster(Option<&'static str>),
}

/// A kind of condition.
///
/// `problem` and `remedy` are templates. `{topic}` and the other fields of [`Subject`](crate::Subject) are replaced by
/// the subject, `{reporter}` by the process that raised it, and any other name by a value from [`Condition::with`].
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The stable name for scripts and alerts.
    pub name: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// The component that detects it.
    pub source: Source,
    /// A service in its own process raises it too, although its source is [`Source::Node`].
    pub is_also_in_services: bool,
    /// The row's doc comment, for the manual and the alert. Its links are relative to `docs`.
    pub meaning: &'static str,
    /// What is wrong. A finding groups the conditions for which this text is the same.
    pub problem: &'static str,
    /// The cause, for a kind that always has the same one.
    pub usual_cause: &'static str,
    /// What to do. The first text in backticks is a whole command.
    pub remedy: &'static str,
    /// The remedy has a way to continue before the cause is repaired, so it is also shown where this condition is
    /// listed as the effect of another.
    pub has_stopgap: bool,
    /// Its own impact on clients, without that of its effects.
    pub clients: ClientImpact,
    /// A description of the node's automatic repair, for the manual.
    /// [`Conditions::repaired`](crate::Conditions::repaired) counts the repairs.
    pub repair: &'static str,
    /// The grace period: how long the condition must last before it is announced, that is, logged and listed.
    pub patience: Duration,
    /// The cause can quote a node's configuration, so only callers with DescribeConfigs on the cluster see it.
    pub has_private_cause: bool,
    /// Only an operator's action ends it.
    pub needs_operator: bool,
    /// How long a single event keeps it raised, if that is more than a minute.
    pub lingers: Duration,
}

impl Kind {
    /// Starts a row for an error that a node raises at once and that clients do not notice. The methods below change
    /// these defaults.
    pub(crate) const fn error(name: &'static str) -> Kind {
        Kind {
            name,
            severity: Severity::Error,
            source: Source::Node,
            is_also_in_services: false,
            meaning: "",
            problem: "",
            usual_cause: "",
            remedy: "",
            has_stopgap: false,
            clients: ClientImpact::Unaffected,
            repair: "",
            patience: Duration::ZERO,
            has_private_cause: false,
            needs_operator: false,
            lingers: Duration::ZERO,
        }
    }

    pub(crate) const fn warning(name: &'static str) -> Kind {
        Kind { severity: Severity::Warning, ..Kind::error(name) }
    }

    pub(crate) const fn source(self, source: Source) -> Kind {
        Kind { source, ..self }
    }

    pub(crate) const fn also_in_services(self) -> Kind {
        Kind { is_also_in_services: true, ..self }
    }

    pub(crate) const fn problem(self, problem: &'static str) -> Kind {
        Kind { problem, ..self }
    }

    pub(crate) const fn cause(self, usual_cause: &'static str) -> Kind {
        Kind { usual_cause, ..self }
    }

    pub(crate) const fn remedy(self, remedy: &'static str) -> Kind {
        Kind { remedy, ..self }
    }

    pub(crate) const fn with_stopgap(self) -> Kind {
        Kind { has_stopgap: true, ..self }
    }

    pub(crate) const fn affects_clients(self) -> Kind {
        Kind { clients: ClientImpact::Affected, ..self }
    }

    pub(crate) const fn affects_clients_if(self, case: &'static str) -> Kind {
        Kind { clients: ClientImpact::AffectedIf(case), ..self }
    }

    pub(crate) const fn repair(self, repair: &'static str) -> Kind {
        Kind { repair, ..self }
    }

    pub(crate) const fn after_seconds(self, seconds: u64) -> Kind {
        Kind { patience: Duration::from_secs(seconds), ..self }
    }

    pub(crate) const fn private_cause(self) -> Kind {
        Kind { has_private_cause: true, ..self }
    }

    pub(crate) const fn never_clears_by_itself(self) -> Kind {
        Kind { needs_operator: true, ..self }
    }

    pub(crate) const fn lingers_minutes(self, minutes: u64) -> Kind {
        Kind { lingers: Duration::from_secs(60 * minutes), ..self }
    }

    /// How long it must hold before its alert fires (`for` in Prometheus).
    pub fn alert_wait(&self) -> Duration {
        if self.needs_operator { Duration::ZERO } else { ALERT_WAIT + self.lingers }
    }

    /// A condition of this kind. The cause must not contain secrets or the values of records.
    pub fn because(&'static self, cause: impl std::fmt::Display) -> Condition {
        Condition::new(self, &cause.to_string())
    }

    /// The remedy with upper-case placeholders, such as `TOPIC`.
    pub fn general_remedy(&self) -> String {
        // `render` writes a placeholder that has no value in upper case.
        template::render(self.remedy, &|_| None)
    }
}
