//! The manual's list and the Prometheus alert rules, from the table.

use crate::{Kind, Source, table};

/// Selects every scraped series. The chart replaces it with the labels of its own pods.
const SCOPE: &str = "job!=\"\"";

/// The tables of `docs/reference/conditions.md`.
pub fn manual() -> String {
    let mut text = String::new();
    for (title, kinds) in table::FAMILIES {
        text += &format!("### {title}\n\n| Name | Severity | Meaning | Remedy |\n|---|---|---|---|\n");
        for kind in *kinds {
            let patience = match kind.patience.as_secs() {
                0 => String::new(),
                seconds => format!(" A failure that may pass is reported after {seconds} s."),
            };
            let alert = if kind.needs_operator { " Its alert fires at once." } else { "" };
            let (name, severity, meaning) = (kind.name, kind.severity.name(), kind.meaning.trim());
            text += &format!(
                "| `{name}` | {severity} | {meaning}{patience}{alert} | {} |\n",
                sentence(&kind.general_remedy())
            );
        }
        text += "\n";
    }
    text
}

/// A Prometheus rule file with one alert for each condition that the metrics show.
pub fn alert_rules() -> String {
    let mut text =
        "# Generated from crates/base/conditions/src/table.\ngroups:\n  - name: vltava\n    rules:\n".to_owned();
    table::all().filter_map(rule).for_each(|rule| text += &rule);
    text
}

fn rule(kind: &Kind) -> Option<String> {
    let name = kind.name;
    let expression = match kind.source {
        Source::Cluster(expression) => expression?.replace("{}", &format!("{{{SCOPE}}}")),
        Source::Node | Source::Service => format!("vltava_condition{{{SCOPE},name=\"{name}\"}} > 0"),
    };
    let wait = match kind.alert_wait().as_secs() {
        seconds if seconds > 0 && seconds % 60 == 0 => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    };
    let lines = [
        format!("- alert: Vltava{}", name.split('-').map(capitalized).collect::<String>()),
        format!("  expr: {}", yaml(&expression)),
        format!("  for: {wait}"),
        format!("  labels: {{condition: {name}, severity: {}}}", kind.severity.name()),
        "  annotations:".to_owned(),
        format!("    summary: {}", yaml(&without_links(kind.meaning.trim()))),
        format!("    description: {}", yaml(&sentence(&kind.general_remedy()))),
        format!("    details: {}", yaml("`vltava cluster health` has the subject, the cause and the exact command.")),
    ];
    Some(lines.iter().map(|line| format!("      {line}\n")).collect())
}

fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

fn sentence(text: &str) -> String {
    capitalized(text) + "."
}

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
