//! The checks for each row of the table: with all permissions, without each one, and with each alternative.

use security::{Operation, ResourceType};
use types::ErrorCode;

use super::table::{Denied, Right, Row, implying};

/// The result if nothing is denied or omitted.
pub const ALLOWED: &str = "allowed";
/// The result if the response omits a resource that the user may not describe.
pub const LEFT_OUT: &str = "left out";

/// A set of permissions, and the result that a user with them must get.
pub struct Check {
    pub name: String,
    pub rights: Vec<Right>,
    /// The request names a resource of this type that does not exist.
    pub missing: Option<ResourceType>,
    /// The response must not contain the topic's name.
    pub hides_topic: bool,
    pub expected: String,
}

/// The result if a response has this code in `places` fields.
pub fn refused(places: usize, code: ErrorCode) -> String {
    format!("{places} {code}")
}

/// All checks for a row.
pub fn checks_of(row: &Row) -> Vec<Check> {
    let all: Vec<Right> = row.needs.iter().map(|need| need.right).collect();
    let mut checks = vec![Check::new("with every right".to_owned(), all.clone(), ALLOWED.to_owned())];
    if all.len() > 1 {
        checks.push(Check::new("with no right".to_owned(), Vec::new(), seen(row.needs[0].denied)));
    }
    for (place, need) in row.needs.iter().enumerate() {
        let mut others = all.clone();
        others.remove(place);
        let with = |right: Right| others.iter().copied().chain([right]).collect::<Vec<_>>();
        let (right, denied) = (need.right, seen(need.denied));
        let (operation, kind) = right;

        let without = Check::new(format!("without {}", words(right)), others.clone(), denied.clone());
        let is_by_id = matches!(need.denied, Denied::RefusedById(..));
        checks.push(Check { hides_topic: is_by_id, ..without });
        // A user who may not describe a resource must not learn whether it exists.
        let in_vain = match need.denied {
            Denied::Refused(..) => Some(denied.clone()),
            Denied::RefusedById(places, _) => Some(refused(places, ErrorCode::UnknownTopicId)),
            Denied::LeftOut => None,
        };
        checks.extend(in_vain.map(|expected| {
            let name = format!("without {}, for what is not there", words(right));
            Check { missing: Some(kind), ..Check::new(name, others.clone(), expected) }
        }));

        let implying = implying(right).iter().map(|&operation| (operation, kind));
        for other in implying.chain(need.or.iter().copied()) {
            let name = format!("with {} for {}", words(other), words(right));
            checks.push(Check::new(name, with(other), ALLOWED.to_owned()));
        }
        if operation != Operation::Describe && !matches!(kind, ResourceType::User | ResourceType::DelegationToken) {
            let look = (Operation::Describe, kind);
            let name = format!("with {} for {}", words(look), words(right));
            checks.push(Check::new(name, with(look), denied));
        }
    }
    checks
}

impl Check {
    fn new(name: String, rights: Vec<Right>, expected: String) -> Check {
        Check { name, rights, missing: None, hides_topic: false, expected }
    }
}

fn seen(denied: Denied) -> String {
    match denied {
        Denied::Refused(places, code) | Denied::RefusedById(places, code) => refused(places, code),
        Denied::LeftOut => LEFT_OUT.to_owned(),
    }
}

fn words((operation, kind): Right) -> String {
    format!("{} {}", operation.name(), kind.name())
}
