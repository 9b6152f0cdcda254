//! The Prometheus alert rules, from the table of conditions, which are the problems that Vltava detects. One cause is
//! one alert, however many nodes report it. An effect is a problem that other problems explain, as [`judgement`]
//! decides. A rule omits an effect as long as the alert of its cause is pending or firing.
//!
//! `recording_rules.yaml` has what the alerts share, so each alert is a short expression over its series.
//! interop/manual/test_alerts.py runs the rules in `promtool`.

use std::time::Duration;

use crate::generate::{capitalized, sentence};
use crate::table::cluster::UNDER_REPLICATED;
use crate::{Kind, Severity, Source, judgement, runbooks, table, template};

/// Where the packages install the manual. The chart replaces it with `prometheusRule.manualUrl`.
const MANUAL: &str = "file:///usr/share/doc/vltava/docs";

const HEADER: &str = "# Generated from crates/base/conditions/src: recording_rules.yaml, and one alert for each row of the table.\n\
     groups:\n  - name: vltava\n    rules:\n";

/// The chart gives each release its own series by replacing `:vltava_` in their names.
const RECORDING_RULES: &str = include_str!("recording_rules.yaml");

/// The abbreviations in expressions. Each may use those below it.
const TERMS: [(&str, &str); 5] = [
    ("$UNLESS_NO_QUORUM", r#"unless on ($CLUSTER) cause:vltava_alerting:count{cause="no-quorum"}"#),
    ("$TARGET", "$CLUSTER, instance"),
    ("$CLUSTER", "namespace, job, cluster"),
    ("{}", "{$SCOPE}"),
    // Selects every scraped series. The chart replaces it with the labels of its own pods.
    ("$SCOPE", r#"job!="""#),
];

/// The placeholders in the texts of alerts, and the Prometheus templates that fill them.
const VALUES: [(&str, &str); 9] = [
    (
        "{cluster}",
        "{{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.job }}{{ with $labels.cluster }}/{{ . }}{{ end }}",
    ),
    // As a label, the address would make a new alert when Prometheus forgets it.
    (
        "{address}",
        "{{ with printf \"last_over_time(kafka_server_app_info{namespace=%q,job=%q,cluster=%q,id=%q}[1d])\" \
         $labels.namespace $labels.job $labels.cluster $labels.broker | query }} \
         ({{ . | first | label \"instance\" }}){{ end }}",
    ),
    ("{node}", "{{ $labels.broker }}"),
    ("{instance}", "{{ $labels.instance }}"),
    ("{directory}", "{{ $labels.logDirectory }}"),
    ("{group}", "{{ $labels.group }}"),
    ("{topic}", "{{ $labels.topic }}"),
    ("{count}", "{{ $value | printf \"%.0f\" }}"),
    ("{duration}", "{{ $value | humanizeDuration }}"),
];

/// A failing scrape target, unless `VltavaBrokerDown` or `VltavaNoQuorum` covers it.
const NODE_DOWN: &str = "(instance:vltava_unreachable:up or instance:vltava_never_scraped:up)\n$UNLESS_NO_QUORUM";

/// It has no `instance`, so it continues when another broker takes over the series.
const GROUP_LAGGING: &str = "max by ($CLUSTER, group, topic, type) (\n  vltava_group_lag_seconds{} \
     unless vltava_group_lag_predates_assignment{}) > 300";

/// The start of a summary: the worst client impact that any node reports. NAME is replaced by the condition's name.
const CLIENTS: &str = "{{ with printf \"vltava_problem{namespace=%q,job=%q,cluster=%q,name='NAME'}\" \
     $labels.namespace $labels.job $labels.cluster | query }}\
     Clients are {{ . | sortByLabel \"clients\" | first | label \"clients\" | reReplaceAll \"maybe\" \"possibly\" }}. {{ end }}";
/// The problem of the first node among those that share it, and their number.
const SHARED_PROBLEM: &str = "{{ with printf \"vltava_condition_problem{namespace=%q,job=%q,cluster=%q,name='NAME'}\" \
     $labels.namespace $labels.job $labels.cluster | query }}\
     {{ . | sortByLabel \"problem\" | first | label \"problem\" }}{{ else }}NAME{{ end }}\
     {{ if gt $value 1.0 }} ({count} nodes report this){{ end }}";

const HEALTH: &str = "`vltava cluster health` prints the cause and the whole remedy.";

/// One alerting rule. Its texts are Prometheus templates.
struct Rule {
    /// In lower case, with hyphens.
    name: &'static str,
    severity: Severity,
    expression: String,
    wait: Duration,
    summary: String,
    description: String,
    details: String,
}

/// A Prometheus rule file with one alert for each condition that the metrics show, and those for a node that does not
/// respond and for consumer lag.
pub fn alert_rules() -> String {
    // The conditions that explain under-replication only for the partitions that they name. A recording rule compares
    // their number with that of the under-replicated partitions.
    let log_causes = judgement::causes_in_single_logs(UNDER_REPLICATED.name).join("|");
    let mut text = HEADER.to_owned() + &expanded(&RECORDING_RULES.replace("$LOG_CAUSES", &log_causes));
    // The table defines every kind of condition in one row, and groups the rows into families with a title.
    for (title, kinds) in table::FAMILIES {
        text += &format!("\n      # {title}\n");
        text.extend(kinds.iter().copied().filter_map(rule).map(|rule| rule.to_yaml()));
    }

    text += "\n      # Alerts without a condition\n";
    text + &node_down().to_yaml() + &group_lagging().to_yaml()
}

/// Builds the alert for one kind of condition. Returns `None` for a `Source::Cluster` without a PromQL expression,
/// because the metrics do not show that condition.
fn rule(kind: &Kind) -> Option<Rule> {
    let name = kind.name;
    let meaning = without_links(kind.meaning.trim());
    let (expression, summary, remedy, details) = match kind.source {
        // No process raises this condition: `cluster health` finds it in the state of the whole cluster. So the table
        // supplies the expression. The alert shows the remedy up to the first clause that needs a value other than
        // `{node}`.
        Source::Cluster(expression) => {
            let remedy = plain_clauses(kind.remedy, &["node"]);
            (expression?.to_owned(), filled(&capitalized(kind.problem)), filled(&remedy), HEALTH.to_owned())
        }
        // A broker, a controller or a service such as the Schema Registry raises this condition.
        Source::Node | Source::Service => {
            // A condition is shared if the reports of all nodes are one problem, which then gets one alert.
            let problem = match judgement::is_shared(name) {
                true => SHARED_PROBLEM.replace("NAME", name),
                false => ["{{ with $labels.problem }}{{ . }}{{ else }}", name, " on {instance}{{ end }}"].concat(),
            };
            let summary = filled(&["In cluster {cluster}: ", problem.as_str()].concat());
            let details = format!(
                "`vltava cluster conditions --name {name}` prints each subject with its cause and its whole remedy. So \
                 does the log of the process that reports it."
            );
            (raised(kind), summary, plain_clauses(kind.remedy, &[]), details)
        }
    };

    let expression = without_effects(name, &expression);
    let summary = CLIENTS.replace("NAME", name) + &summary;

    // Many notification templates show only the summary and the description.
    let parts = [meaning.as_str(), remedy.as_str(), details.as_str()];
    let description = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ");
    Some(Rule { name, severity: kind.severity, expression, wait: kind.alert_wait(), summary, description, details })
}

/// The expression for a condition that a process raises: one alert for each problem.
/// A series that is `unexplained` is not the effect of another condition that has an alert.
fn raised(kind: &Kind) -> String {
    let name = kind.name;
    if judgement::is_shared(name) {
        return format!("count by ($CLUSTER) (instance:vltava_condition:unexplained{{name=\"{name}\"}})");
    }

    let series = |more: &str| format!("instance:vltava_problem:unexplained{{name=\"{name}\"{more}}}");
    // A node calls this condition an effect only as a whole, but only some of its subjects may be about a broker that
    // is down. So the rule omits those itself.
    if name == table::logs::LEADER_UNREACHABLE.name {
        return series("") + "\nunless on ($CLUSTER, broker) broker:vltava_down:max";
    }

    // If the problem's text names the node, each node's series is an alert of its own.
    let is_about_reporter = kind.source == Source::Node
        && template::placeholders(kind.problem).any(|placeholder| matches!(placeholder, "reporter" | "node"));
    if is_about_reporter {
        return series("");
    }
    // Only reports with the same problem are known to be about the same subject. So those are merged across nodes,
    // and a series without the label `problem` stays an alert of its own.
    format!("max by ($CLUSTER, problem) ({})\nor {}", series(",problem!=\"\""), series(",problem=\"\""))
}

/// Makes an expression omit the effects of other alerts. Its `$UNLESS_EFFECT` follows a vector of the nodes' series.
fn without_effects(name: &str, expression: &str) -> String {
    let by_node = format!("unless on ($TARGET) instance:vltava_effect:info{{name=\"{name}\"}}");
    let expression = expression.replace("$UNLESS_EFFECT", &by_node);

    // No single node can judge the causes that other nodes report, so the alert of such a cause suppresses this one in
    // the whole cluster.
    let causes = judgement::causes_on_other_nodes(name).join("|");
    if causes.is_empty() {
        return expression;
    }
    // `unless` binds more tightly than `or`.
    let has_or = expression.split_whitespace().any(|word| word == "or");
    let operand = if has_or { format!("({expression})") } else { expression };
    format!("{operand}\nunless on ($CLUSTER) cause:vltava_alerting:count{{cause=~\"{causes}\"}}")
}

/// Replaces the [`TERMS`].
fn expanded(text: &str) -> String {
    TERMS.iter().fold(text.to_owned(), |text, (term, meaning)| text.replace(*term, meaning))
}

fn node_down() -> Rule {
    Rule {
        name: "node-down",
        severity: Severity::Error,
        expression: NODE_DOWN.to_owned(),
        wait: Duration::from_secs(120),
        summary: filled("Node {instance} of cluster {cluster} does not respond"),
        description: format!(
            "Prometheus cannot scrape the node. Start it, or correct the network or its vltava.metrics.listener. If its \
             machine is lost for good, format a new one with the same node.id. {HEALTH}"
        ),
        details: HEALTH.to_owned(),
    }
}

fn group_lagging() -> Rule {
    // A group's name is not put into a command, because a template cannot quote it for a shell.
    let details = "`vltava groups list` shows the groups, and the runbook finds the cause.";
    Rule {
        name: "group-lagging",
        severity: Severity::Warning,
        expression: GROUP_LAGGING.to_owned(),
        wait: Duration::from_secs(300),
        summary: filled("Group {group} of cluster {cluster} is {duration} behind in topic {topic}"),
        description: format!(
            "The group's consumers have stopped, are stuck, are slower than the producers, or wait for an open transaction. \
             Start or add consumers, end that transaction, or delete the group if it is no longer used. {details}"
        ),
        details: details.to_owned(),
    }
}

impl Rule {
    /// Renders the rule as one item of the rule file's `rules` list, with that list's indentation.
    fn to_yaml(&self) -> String {
        let name = self.name;
        let expression = expanded(&self.expression).replace('\n', "\n          ");
        let wait = match self.wait.as_secs() {
            seconds if seconds > 0 && seconds % 60 == 0 => format!("{}m", seconds / 60),
            seconds => format!("{seconds}s"),
        };
        // The alerts for a node that is down and for lag have no row in the table, and so no label `condition`.
        let condition = table::kind(name).map(|_| format!("condition: {name}, ")).unwrap_or_default();
        let page = runbooks::page(name).unwrap_or_else(|| format!("reference/conditions.md#{name}"));
        let lines = [
            format!("- alert: Vltava{}", name.split('-').map(capitalized).collect::<String>()),
            format!("  expr: |\n          {expression}"),
            format!("  for: {wait}"),
            format!("  labels: {{{condition}severity: {}}}", self.severity.name()),
            "  annotations:".to_owned(),
            format!("    summary: {}", yaml(&self.summary)),
            format!("    description: {}", yaml(&self.description)),
            format!("    details: {}", yaml(&self.details)),
            format!("    runbook_url: {}", yaml(&format!("{MANUAL}/{page}"))),
        ];
        format!("\n      {}\n", lines.join("\n      "))
    }
}

/// The clauses of a remedy before the first one that needs a value other than the `known` ones, as a sentence.
fn plain_clauses(remedy: &str, known: &[&str]) -> String {
    let is_plain = |clause: &&str| template::placeholders(clause).all(|name| known.contains(&name));
    let clauses: Vec<&str> = remedy.split("; ").take_while(is_plain).collect();
    if clauses.is_empty() { String::new() } else { sentence(&clauses.join("; ")) }
}

/// Replaces the placeholders of `VALUES` with their Prometheus templates.
fn filled(text: &str) -> String {
    VALUES.iter().fold(text.to_owned(), |text, (placeholder, value)| text.replace(*placeholder, value))
}

/// Quotes a text as a single-quoted YAML scalar.
fn yaml(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// `[text](page.md)` becomes `text`.
fn without_links(mut markdown: &str) -> String {
    let mut text = String::new();
    while let Some((before, rest)) = markdown.split_once("](")
        && let Some((_, after)) = rest.split_once(')')
    {
        text += &before.replace('[', "");
        markdown = after;
    }
    text + markdown
}
