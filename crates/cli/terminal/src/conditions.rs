//! How conditions are printed: by `vltava cluster conditions`, and below the description of their subject.
//!
//! A condition is a current problem that a process has raised. Its subject is what it is about, such as a node.

use conditions::{Active, Subject};

use crate::output::{Report, time};

/// The maximum number of conditions that `add` prints. The JSON has all.
const MAX_DESCRIBED: usize = 10;

/// Prints one condition.
pub fn print(report: &mut Report, active: &Active) {
    report.line(format!("{}: {} ({})", active.severity.name(), active.problem, active.name));
    if active.subject != Subject::default() {
        report.line(format!("  subject  {}", active.subject));
    }
    report.line(format!("  since    {}", time::format(active.since_ms)));
    report.line(format!("  cause    {}", active.cause));
    report.line(format!("  remedy   {}", active.remedy));
}

/// Appends conditions to the report that describes their subject, such as a topic. The report's JSON gets the field
/// `conditions` only if there are any.
pub fn add(report: &mut Report, conditions: &[Active]) {
    if conditions.is_empty() {
        return;
    }
    report.line("");
    for active in conditions.iter().take(MAX_DESCRIBED) {
        print(report, active);
    }
    if conditions.len() > MAX_DESCRIBED {
        report.line(format!("`vltava cluster conditions` lists {} more", conditions.len() - MAX_DESCRIBED));
    }
    report.set("conditions", serde_json::to_value(conditions).unwrap_or_default());
}
