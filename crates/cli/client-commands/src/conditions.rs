//! Reads the conditions that are printed below the description of their subject.

use conditions::Subject;
pub use terminal::conditions::{add, print};
use terminal::output::Report;
use vltava_client::Admin;

/// Reads the conditions of these subjects from the brokers, and appends them to `report`, which describes the subjects.
/// A condition is a problem that a node or a service has raised, and its subject is the topic, group or mirror
/// concerned. Brokers that do not respond are left out without an error.
pub async fn describe(admin: &Admin, report: &mut Report, subjects: &[Subject]) {
    // A request takes one filter. For several subjects, the default filter reads all, and `retain` selects.
    let filter = match subjects {
        [] => return,
        [only] => only.clone(),
        _ => Subject::default(),
    };
    let mut conditions = health::conditions::read(admin, &filter).await;
    // `matches` compares only the fields that `subject` has, so a topic also gets the conditions of its partitions.
    conditions.retain(|active| subjects.iter().any(|subject| active.subject.matches(subject)));
    add(report, &conditions);
}
