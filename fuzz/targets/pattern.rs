//! Patterns: those that members of a group subscribe to, and those that make users' names of certificates' subjects.
//!
//! Each pattern is either rejected, or matched in a time that depends on the text and not on the pattern.
#![no_main]

use std::sync::Arc;

use fuzz::Input;
use groups::{
    Answer, Command, ConsumerHeartbeat, GroupCoordinator, GroupOptions, TopicFacts, TopicView, Topics, Viewer,
};
use libfuzzer_sys::fuzz_target;
use state_machine::{Ledger, Now};
use tls::MappingRules;
use types::{ErrorCode, Str, Uuid};

const TOPICS: [&str; 4] = ["a", "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab", "logs-1", "old.logs_2"];

/// A few topics with a partition each.
#[derive(Debug)]
struct Cluster;

impl TopicView for Cluster {
    fn topic(&self, name: &str) -> Option<TopicFacts> {
        let place = TOPICS.iter().position(|known| *known == name)?;
        Some(TopicFacts { id: Uuid::from_bytes([place as u8 + 1; 16]), name: name.into(), partitions: 1 })
    }
    fn name(&self, id: Uuid) -> Option<Str> {
        TOPICS.get(usize::from(id.to_bytes()[0]).checked_sub(1)?).map(|name| Str::from(*name))
    }
    fn racks(&self, _: Uuid, _: i32) -> Vec<Str> {
        Vec::new()
    }
    fn each_name(&self, show: &mut dyn FnMut(&Str)) {
        TOPICS.iter().for_each(|name| show(&Str::from(*name)));
    }
}

fuzz_target!(|data: &[u8]| {
    let mut input = Input(data);
    let Ok(pattern) = std::str::from_utf8(input.piece()) else { return };
    subscribe(pattern);
    let Ok(subject) = std::str::from_utf8(input.0) else { return };
    for rules in [pattern.to_owned(), format!("RULE:{pattern}/$1/L,DEFAULT")] {
        if let Ok(rules) = MappingRules::parse(&rules) {
            let _ = rules.apply(subject);
        }
    }
});

fn subscribe(pattern: &str) {
    let (mut coordinator, now) = (GroupCoordinator::default(), Now::at_ms(0));
    let topics = || Topics::new(Arc::new(Cluster));
    let mut soft = coordinator.resume(GroupOptions::default(), now).with_topics(topics());
    let decision = coordinator.decide(&mut soft, now, 1, Command::ConsumerHeartbeat(join(pattern)));
    for record in &decision.records {
        record.to_bytes().expect("a decision can be written");
        coordinator.apply(record);
    }
    let Some((1, Answer::ConsumerHeartbeat(told))) = decision.answers.into_iter().next() else { panic!("no answer") };
    assert!(matches!(told.error, ErrorCode::None | ErrorCode::InvalidRegularExpression | ErrorCode::InvalidRequest));
    assert!(told.error == ErrorCode::None || decision.records.is_empty(), "what is refused changes nothing");
    // A new coordinator reads the pattern from the log.
    let mut soft = coordinator.resume(GroupOptions::default(), now).with_topics(topics());
    coordinator.expire(&mut soft, Now::at_ms(3_600_000));
}

fn join(pattern: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_id: Str::from("g"),
        member_id: Str::from("m"),
        member_epoch: 0,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: Some(60_000),
        topics: Some(Vec::new()),
        regex: Some(Str::from(pattern)),
        assignor: None,
        owned: Some(Vec::new()),
        client_id: Str::from("client"),
        client_host: Str::from("/127.0.0.1"),
        new_member_id: Str::EMPTY,
        requires_member_id: true,
        is_own_client: false,
        viewer: Viewer::of_everything(),
    }
}
