//! Reads the conditions that are printed below the description of their subject.

use conditions::Subject;
pub use terminal::conditions::{add, print};
use terminal::output::Report;
use vltava_client::Admin;

/// Reads the conditions of these subjects, and adds them to their description.
/// A condition is a problem that a node or a service has raised, and its subject is the topic, group or mirror
/// concerned.
pub async fn describe(admin: &Admin, report: &mut Report, subjects: &[Subject]) {
    // A request takes one filter. For several subjects, it reads all conditions, which are then filtered here.
    let filter = match subjects {
        [] => return,
        [only] => only.clone(),
        _ => Subject::default(),
    };
    let mut conditions = health::conditions::read(admin, &filter).await;
    conditions.retain(|active| subjects.iter().any(|subject| active.subject.matches(subject)));
    add(report, &conditions);
}
