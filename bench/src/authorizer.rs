//! The cost of authorizing one partition of a request: by the ACLs, and from the connection's cache.
//!
//! Nothing is started: the authorizer is called as the broker calls it, with the topics of a fetch one after the other.

use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use security::{
    Acl, AclIndex, Authorizer, DecisionCache, Granted, Operation, PatternType, Permission, Principal, Resource,
    ResourceType, StandardAuthorizer,
};

use crate::failure::Failure;
use crate::report::Spread;
use crate::report::markdown::number;

/// The numbers of ACLs to measure.
const ENTRIES: [usize; 3] = [1, 100, 10_000];
/// A decision must not take longer.
const MAX_NS: f64 = 1000.0;

/// Partitions of a request, each of another topic.
const PARTITIONS: usize = 100;
/// One ACL in this many is prefixed.
const PREFIXED_EVERY: usize = 10;
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(200);

/// Measures and prints a table.
pub fn run() -> Result<(), Failure> {
    println!(
        "A decision of the authorizer, in nanoseconds for each partition; at most {} are allowed.\n",
        number(MAX_NS)
    );
    println!("| access control entries | by the rules | remembered | verdict |\n|--:|--:|--:|---|");
    let topics: Vec<String> = (0..PARTITIONS).map(|number| format!("orders-{number}")).collect();
    for count in ENTRIES {
        let acls = Arc::new(AclIndex::new(entries(count)));
        let authorizer = Authorizer::Standard(StandardAuthorizer { acls, ..StandardAuthorizer::default() });
        let alice = Principal::user("alice");
        let by_rules = cost(&topics, |topic| authorizer.allows(&alice, HOST, Operation::Read, topic))?;
        let mut cache = DecisionCache::default();
        let remembered =
            cost(&topics, |topic| authorizer.allows_cached(&mut cache, &alice, HOST, Operation::Read, topic))?;
        let verdict = if by_rules.max(remembered) <= MAX_NS { "PASS" } else { "above" };
        println!("| {count} | {} | {} | {verdict} |", number(by_rules), number(remembered));
    }
    Ok(())
}

/// The first ACL lets `alice` read every requested topic. The others are for other users of the same topics, and for
/// teams with a topic prefix of their own.
fn entries(count: usize) -> impl Iterator<Item = Acl> {
    (0..count).map(|number| {
        let (pattern, name, user) = match number {
            0 => (PatternType::Prefixed, "orders-".to_owned(), "alice".to_owned()),
            _ if number % PREFIXED_EVERY == 0 => {
                (PatternType::Prefixed, format!("team-{number}-"), format!("team-{number}"))
            }
            _ => (PatternType::Literal, format!("orders-{number}"), format!("service-{number}")),
        };
        Acl {
            kind: ResourceType::Topic,
            pattern,
            name: name.into(),
            principal: format!("User:{user}").into(),
            host: "*".into(),
            operation: Granted::One(Operation::Read),
            permission: Permission::Allow,
        }
    })
}

/// The median time of a decision over the rounds, in nanoseconds.
fn cost(topics: &[String], mut allows: impl FnMut(Resource<'_>) -> bool) -> Result<f64, Failure> {
    let mut rounds = Vec::with_capacity(ROUNDS);
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        let mut decisions = 0;
        while begin.elapsed() < ROUND {
            if !topics.iter().all(|topic| allows(Resource::topic(black_box(topic)))) {
                return Err(Failure::new("a topic is denied that an entry allows"));
            }
            decisions += topics.len();
        }
        rounds.push(begin.elapsed().as_nanos() as f64 / decisions as f64);
    }
    Ok(Spread::of(rounds.into_iter()).map_or(f64::NAN, |spread| spread.median))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_table_row_has_as_many_entries_as_it_says_and_one_that_allows() {
        for count in ENTRIES {
            let entries: Vec<Acl> = entries(count).collect();
            assert_eq!(entries.len(), count);
            assert_eq!(entries.iter().filter(|entry| &*entry.principal == "User:alice").count(), 1);
        }
    }
}
