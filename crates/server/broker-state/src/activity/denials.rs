//! The operations that the authorizer denied most recently, each with the ACL that decided.

use std::collections::VecDeque;

use parking_lot::Mutex;
use security::{Acl, Authorizer, Granted, PatternType, Reason};
use types::{Str, TimestampMs};
use wire::describe_activity_response::Denial;

use super::shortened;
use crate::authorization::Question;

/// The maximum number of different denials that are kept. A further one replaces the oldest.
const MAX_DENIALS: usize = 200;

/// Recent denials, newest first. A repetition is counted and moves to the front.
#[derive(Debug, Default)]
pub struct Denials(Mutex<VecDeque<Denial>>);

impl Denials {
    /// Records an authorization check, `question`, that `authorizer` has denied. The principal and the resource's name
    /// are truncated to a fixed number of characters.
    pub fn add(&self, question: &Question<'_>, authorizer: &Authorizer, now_ms: TimestampMs) {
        let Question { principal, host, operation, resource, api, .. } = *question;
        // The decision is made again to find its reason. A denial for lack of an allowing ACL has no ACL to show.
        let acl = match authorizer.decide(principal, host, operation, resource).reason {
            Reason::Acl(acl) => Some(describe(acl)),
            _ => None,
        };
        let mut denial = Denial {
            at_ms: now_ms,
            count: 1,
            principal: shortened(&principal.to_string()).into(),
            host: host.to_canonical().to_string().into(),
            api: Str::from_static(api.name()),
            operation: Str::from_static(operation.name()),
            resource_type: Str::from_static(resource.kind.name()),
            resource_name: shortened(resource.name).into(),
            acl,
            ..Denial::default()
        };

        let mut recent = self.0.lock();
        let earlier = recent.iter().position(|known| identity(known) == identity(&denial));
        denial.count += earlier.and_then(|index| recent.remove(index)).map_or(0, |known| known.count);
        recent.truncate(MAX_DENIALS - 1);
        recent.push_front(denial);
    }

    pub fn list(&self) -> Vec<Denial> {
        self.0.lock().iter().cloned().collect()
    }
}

/// The fields in which a repetition equals the earlier denial.
fn identity(denial: &Denial) -> ([&Str; 6], &Option<Str>) {
    (
        [&denial.resource_name, &denial.principal, &denial.host, &denial.api, &denial.operation, &denial.resource_type],
        &denial.acl,
    )
}

/// Describes a denying ACL, such as `DENY User:bob WRITE on Topic with prefix pay from host *`.
fn describe(acl: &Acl) -> Str {
    let operation = match acl.operation {
        Granted::All => "ALL",
        Granted::One(operation) => operation.name(),
    };
    let pattern = if acl.pattern == PatternType::Prefixed { "with prefix " } else { "" };
    let principal = acl.principal.to_string();
    let kind = acl.kind.name();
    let name = shortened(&acl.name);
    let host = acl.host.to_string();
    format!("DENY {} {operation} on {kind} {pattern}{name} from host {}", shortened(&principal), shortened(&host))
        .into()
}

#[cfg(test)]
mod tests {
    use security::{Operation, Principal, Resource, StandardAuthorizer};
    use wire::Api;

    use super::*;

    #[test]
    fn repetitions_are_counted_and_the_oldest_denial_is_dropped() {
        let (denials, principal) = (Denials::default(), Principal::user("bob"));
        let deny = |topic: &str, now_ms| {
            let (host, operation, resource) = ([127, 0, 0, 1].into(), Operation::Write, Resource::topic(topic));
            let question = Question { principal: &principal, host, operation, resource, times: 1, api: Api::Produce };
            denials.add(&question, &Authorizer::Standard(StandardAuthorizer::default()), now_ms);
        };
        (0..MAX_DENIALS).for_each(|number| deny(&number.to_string(), 1));
        deny("0", 2);
        deny("new", 3);
        let list = denials.list();
        let rows: Vec<_> = list.iter().map(|it| (it.resource_name.as_str(), it.count, it.at_ms)).collect();
        assert_eq!(rows[..2], [("new", 1, 3), ("0", 2, 2)]);
        assert_eq!((rows.len(), rows[MAX_DENIALS - 1].0), (MAX_DENIALS, "2"));
    }
}
