//! Generated histories of three replicas, with lost uploads, elections, tiering and sweeping.

use super::*;

/// The epoch of each record, and the high watermark.
type Replica = (Vec<LeaderEpoch>, usize);

fn section((log, high_watermark): &Replica, leader_epoch: LeaderEpoch, offsets: Range<usize>) -> Section {
    Section {
        leader_epoch,
        batch_epoch: log[offsets.start],
        previous_epoch: offsets.start.checked_sub(1).map_or(NO_EPOCH, |before| log[before]),
        first: offsets.start as Offset,
        next: offsets.end as Offset,
        high_watermark: *high_watermark as Offset,
        ..Section::default()
    }
}

#[test]
fn rebuilt_log_has_all_committed_records_and_is_the_log_of_one_leader() {
    for seed in 0..1_500u64 {
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % limit
        };
        let (mut replicas, mut committed) = (<[Replica; 3]>::default(), Vec::new());
        let (mut sections, mut segments, mut mark, mut logs) = (Vec::new(), Vec::new(), Mark::default(), Vec::new());
        for epoch in 0..8 {
            let id = below(3);
            let mut leader = replicas[id].clone();
            let (epoch_start, mut cursor, mut uploaded) = (leader.0.len(), leader.1, leader.1);
            leader.0.extend(vec![epoch; below(6)]);
            while cursor < leader.0.len() {
                let run = leader.0[cursor..].iter().take_while(|it| **it == leader.0[cursor]).count();
                let next = cursor + 1 + below(run);
                if below(5) > 0 {
                    sections.push(section(&leader, epoch, cursor..next));
                    uploaded = if uploaded == cursor { next } else { uploaded };
                }
                cursor = next;
            }
            let mut high_watermark = uploaded;
            for follower in [(id + 1) % 3, (id + 2) % 3] {
                if below(3) == 0 {
                    high_watermark = 0;
                    continue;
                }
                let (log, known) = &mut replicas[follower];
                let common = log.iter().zip(&leader.0).take_while(|(own, other)| own == other).count();
                *log = leader.0[..common.max(uploaded.saturating_sub(below(2)))].to_vec();
                (*known, high_watermark) = (leader.1.max(*known), high_watermark.min(log.len()));
            }
            leader.1 = leader.1.max(high_watermark);
            committed.extend(leader.0[..leader.1].iter().skip(committed.len()).copied());
            let tiered = segments.last().map_or(0, |it: &Span| it.offsets.end);
            if below(4) == 0 && tiered < leader.1 as Offset {
                segments.push(Span { offsets: tiered..leader.1 as Offset, last_epoch: leader.0[leader.1 - 1] });
            }
            if below(2) == 0 {
                let tiered_end = segments.last().map_or(0, |it| it.offsets.end);
                mark = Mark { leader_epoch: epoch, epoch_start: epoch_start as Offset, log_start: 0, tiered_end };
                sections.retain(|it| !mark.supersedes(it.leader_epoch, it.next) || below(3) == 0);
            }
            logs.push(leader.0.clone());
            replicas[id] = leader;

            let plan = plan(&segments, &sections, mark);
            let mut log = committed[..plan.last_segment.map_or(0, |it| segments[it].offsets.end as usize)].to_vec();
            log.extend(plan.pieces.iter().flat_map(|it| it.offsets.clone().map(|_| it.section.batch_epoch)));
            assert!(log.starts_with(&committed) && plan.gaps.is_empty(), "seed {seed}: {committed:?} {plan:?}");
            assert!(logs.iter().any(|it| it.starts_with(&log)), "seed {seed}: no leader had {log:?}");
            assert_eq!(plan.offsets, 0..log.len() as Offset, "seed {seed}");
        }
    }
}

#[test]
fn missing_objects_are_gaps_only_below_a_known_high_watermark() {
    let segments = [0..2, 4..6].map(|offsets| Span { offsets, last_epoch: 0 });
    let sections = |committed| [6..7, 8..9].map(|offsets| section(&(vec![0; 9], committed), 0, offsets));
    let found = |committed| plan(&segments, &sections(committed), Mark::default());
    assert_eq!((found(7).offsets, found(7).gaps.len()), (0..7, 1));
    assert_eq!(found(8).gaps, [2..4, 7..9]);
}
