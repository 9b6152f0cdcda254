//! Evenly, and as little as possible changes hands (KIP-54).
//!
//! 1. Members keep what they have, where they still want it and no other member claims it from a later generation. What two claim
//!    from the same generation belongs to neither.
//! 2. What belongs to nobody goes to whoever has least, beginning with the topics that few want.
//! 3. While a member has at least two more than another one that wants one of its partitions, that partition moves.

use std::collections::{BTreeMap, BTreeSet};

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts};

pub(super) fn assign(
    members: &[&Member],
    counts: &PartitionCounts,
    owned: impl Fn(&Member) -> (Vec<TopicPartition>, i32),
) -> Assignments {
    let claims: Vec<(Vec<TopicPartition>, i32)> = members.iter().map(|member| owned(member)).collect();
    let mut shares = Shares::keeping(members, counts, &claims);
    shares.give_out(counts);
    shares.even_out();
    let named = shares.owned.into_iter().enumerate();
    named.map(|(place, partitions)| (members[place].id.clone(), partitions.into_iter().collect())).collect()
}

/// Who has what, by the members' places.
struct Shares<'a> {
    /// For each topic, who wants it.
    wanting: BTreeMap<&'a str, Vec<usize>>,
    owned: Vec<BTreeSet<TopicPartition>>,
    /// Who had a partition before: what comes back to them has not changed hands.
    former: BTreeMap<TopicPartition, usize>,
}

impl<'a> Shares<'a> {
    fn keeping(members: &[&Member], counts: &'a PartitionCounts, claims: &[(Vec<TopicPartition>, i32)]) -> Shares<'a> {
        let wanting: BTreeMap<&str, Vec<usize>> = counts
            .keys()
            .map(|topic| {
                let places = (0..members.len()).filter(|place| members[*place].wants(topic));
                (&**topic, places.collect())
            })
            .collect();
        // By partition: the latest generation that claims it, and who does so.
        let mut latest: BTreeMap<&TopicPartition, (i32, Vec<usize>)> = BTreeMap::new();
        for (place, (partitions, generation)) in claims.iter().enumerate() {
            for partition in partitions {
                let claim = latest.entry(partition).or_insert((*generation, Vec::new()));
                match generation.cmp(&claim.0) {
                    std::cmp::Ordering::Greater => *claim = (*generation, vec![place]),
                    std::cmp::Ordering::Equal if !claim.1.contains(&place) => claim.1.push(place),
                    _ => {}
                }
            }
        }
        let mut owned = vec![BTreeSet::new(); members.len()];
        let mut former = BTreeMap::new();
        for (partition, (_, claimants)) in latest {
            let [place] = claimants[..] else { continue };
            let exists = counts.get(&partition.topic).is_some_and(|count| (partition.partition as usize) < *count);
            if exists && partition.partition >= 0 && members[place].wants(&partition.topic) {
                owned[place].insert(partition.clone());
                former.insert(partition.clone(), place);
            }
        }
        Shares { wanting, owned, former }
    }

    fn give_out(&mut self, counts: &PartitionCounts) {
        let taken: BTreeSet<TopicPartition> = self.owned.iter().flatten().cloned().collect();
        let mut topics: Vec<_> = counts.iter().collect();
        topics.sort_by_key(|(topic, _)| (self.wanting[&***topic].len(), (*topic).clone()));
        // Those with least come first; a partition that nobody wants stays where it is.
        let mut by_load: BTreeSet<(usize, usize)> = self.loads().collect();
        for (topic, &count) in topics {
            for number in 0..count {
                let partition = TopicPartition::new(topic.clone(), number as i32);
                if taken.contains(&partition) {
                    continue;
                }
                let wanting = &self.wanting[&**topic];
                let Some((load, place)) = by_load.iter().copied().find(|(_, place)| wanting.contains(place)) else {
                    break;
                };
                by_load.remove(&(load, place));
                by_load.insert((load + 1, place));
                self.owned[place].insert(partition);
            }
        }
    }

    fn loads(&self) -> impl Iterator<Item = (usize, usize)> {
        self.owned.iter().enumerate().map(|(place, partitions)| (partitions.len(), place))
    }

    /// Every move makes the sum of the squares of the shares smaller, so this ends.
    fn even_out(&mut self) {
        while let Some((partition, from, to)) = self.next_move() {
            self.owned[from].remove(&partition);
            self.owned[to].insert(partition);
        }
    }

    /// The partition that is to move next: from whoever has most, rather one that had been somebody else's before.
    fn next_move(&self) -> Option<(TopicPartition, usize, usize)> {
        let mut from: Vec<(usize, usize)> = self.loads().collect();
        from.sort_by_key(|(load, place)| (std::cmp::Reverse(*load), *place));
        for (load, place) in from {
            let target = |partition: &TopicPartition| {
                let wanting = self.wanting.get(&*partition.topic)?;
                let least = wanting.iter().copied().min_by_key(|other| (self.owned[*other].len(), *other))?;
                (self.owned[least].len() + 1 < load).then_some(least)
            };
            let movable = self.owned[place].iter().filter_map(|partition| Some((partition, target(partition)?)));
            // A partition that came from elsewhere costs nothing more if it moves on; the last ones go first.
            let chosen = movable.max_by_key(|(partition, _)| {
                let kept = self.former.get(*partition) == Some(&place);
                (!kept, (*partition).clone())
            });
            if let Some((partition, to)) = chosen {
                return Some((partition.clone(), place, to));
            }
        }
        None
    }
}
