//! Generates the manual's list of conditions from the table of their kinds.
//!
//! A condition is a problem that a node reports: something has stopped or is at risk.

use crate::{runbooks, table};

/// The Markdown tables of `docs/reference/conditions.md`: one for each area, such as mirrors, with a row for each kind.
pub fn manual() -> String {
    let mut text = String::new();
    for (title, kinds) in table::FAMILIES {
        text += &format!("### {title}\n\n| Name | Severity | Meaning | Remedy |\n|---|---|---|---|\n");
        for kind in *kinds {
            // `patience` is the grace period for which a condition must last before it is logged and listed.
            let patience = match kind.patience.as_secs() {
                0 => String::new(),
                seconds => format!(" A failure that may pass is reported after {seconds} s."),
            };
            // `repair` describes what Vltava does about the condition by itself.
            let repair = if kind.repair.is_empty() { String::new() } else { format!(" {}", kind.repair) };
            // `needs_operator` marks a condition that only an operator's action ends.
            let alert = if kind.needs_operator { " Its alert fires at once." } else { "" };
            let name = kind.name;
            let severity = kind.severity.name();
            let meaning = kind.meaning.trim();
            // A runbook is a how-to page of the manual. Only some kinds have one.
            let runbook =
                runbooks::page(name).map(|page| format!(" See the [runbook](../{page}).")).unwrap_or_default();
            // Alerts link to the anchor.
            // `general_remedy` has placeholders such as `TOPIC` where a reported condition has real names.
            text += &format!(
                "| `{name}` | {severity} | <a id=\"{name}\"></a>{meaning}{repair}{patience}{alert} | {}{runbook} |\n",
                sentence(&kind.general_remedy())
            );
        }
        text += "\n";
    }
    text
}

pub(crate) fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

pub(crate) fn sentence(text: &str) -> String {
    capitalized(text) + "."
}
