//! Under any member behavior and any failovers, no partition has two owners, and finally all partitions are assigned.

use std::collections::BTreeSet;

use groups::{ConsumerGroupState, Partitions};
use proptest::prelude::*;
use types::Str;

use super::client::{Client, settle};
use super::coordinator::Coordinated;

const TOPICS: [&str; 3] = ["t", "u", "v"];

#[derive(Clone, Debug)]
enum Event {
    /// A member sends its next heartbeat; one that is not in the group joins.
    Beat(usize),
    Leave(usize),
    /// A process dies and restarts under the same name, without its state.
    Restart(usize),
    Subscribe(usize, BTreeSet<usize>),
    Topic(usize, i32),
    Pass(u64),
    FailOver,
    CompactAndFailOver,
}

fn event() -> impl Strategy<Value = Event> {
    let member = 0..4usize;
    prop_oneof![
        12 => member.clone().prop_map(Event::Beat),
        1 => member.clone().prop_map(Event::Leave),
        1 => member.clone().prop_map(Event::Restart),
        2 => (member, prop::collection::btree_set(0..3usize, 0..3)).prop_map(|(member, read)| Event::Subscribe(member, read)),
        1 => (0..3usize, 0..6i32).prop_map(|(topic, count)| Event::Topic(topic, count)),
        3 => (0..30_000u64).prop_map(Event::Pass),
        1 => Just(Event::FailOver),
        1 => Just(Event::CompactAndFailOver),
    ]
}

fn check_disjoint(clients: &[Client]) {
    let mut seen = BTreeSet::new();
    for client in clients {
        for (topic, numbers) in &client.owned {
            numbers.iter().for_each(|number| assert!(seen.insert((*topic, *number)), "read by two members"));
        }
    }
}

fn carry_out(on: &mut Coordinated, clients: &mut [Client], serial: &mut usize, event: Event) {
    match event {
        Event::Beat(place) => clients[place].beat(on),
        Event::Leave(place) if clients[place].epoch > 0 && clients[place].ticket.is_none() => clients[place].leave(on),
        Event::Leave(_) => {}
        Event::Restart(place) => {
            *serial += 1;
            let topics = clients[place].topics.clone();
            clients[place] = Client { topics, ..Client::new(&format!("m{place}-{serial}"), &[]) };
        }
        Event::Subscribe(place, read) => {
            clients[place].topics = read.into_iter().map(|number| Str::from(TOPICS[number])).collect();
            clients[place].says_all = true;
        }
        Event::Topic(number, count) => on.set_topic(TOPICS[number], count),
        Event::Pass(ms) => on.pass(ms),
        Event::FailOver => on.fail_over(),
        Event::CompactAndFailOver => {
            on.compact();
            on.fail_over();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn no_partition_is_read_by_two_members_and_all_are_read_in_the_end(events in prop::collection::vec(event(), 1..60)) {
        let mut on = Coordinated::with_topics(&[("t", 4), ("u", 3)]);
        let mut clients: Vec<Client> = (0..4).map(|number| Client::new(&format!("m{number}"), &["t", "u"])).collect();
        let mut serial = 0;
        for event in events {
            carry_out(&mut on, &mut clients, &mut serial, event);
            clients.iter_mut().for_each(|client| client.listen(&mut on));
            // A member whose session has expired may keep reading until it learns of its removal.
            let known: BTreeSet<Str> = match on.coordinator.consumer_group("g") {
                Some(group) => group.members().map(|(id, _)| id.clone()).collect(),
                None => BTreeSet::new(),
            };
            for client in clients.iter_mut().filter(|client| !known.contains(&client.id)) {
                client.owned = Partitions::new();
            }
            check_disjoint(&clients);
        }
        for client in &mut clients {
            client.says_all = true;
        }
        // Long enough for the old ids of restarted members to expire.
        for _ in 0..3 {
            settle(&mut on, &mut clients.iter_mut().collect::<Vec<_>>());
        }
        prop_assert_eq!(on.group().state(), ConsumerGroupState::Stable);
        let read: BTreeSet<Str> = clients.iter().flat_map(|client| client.topics.clone()).collect();
        let view: &dyn groups::TopicView = &*on.topics;
        let expected: i32 = read.iter().filter_map(|name| view.topic(name)).map(|topic| topic.partitions).sum();
        prop_assert_eq!(clients.iter().map(Client::count).sum::<usize>(), expected as usize);
        for client in &clients {
            let (id, member) = on.group().members().find(|(id, _)| **id == client.id).expect("a member");
            let has: Partitions = member.assigned.iter().map(|(topic, it)| (*topic, it.keys().copied().collect())).collect();
            prop_assert_eq!(&has, &client.owned);
            prop_assert_eq!(on.group().target(id).cloned().unwrap_or_default(), has);
        }
    }
}
