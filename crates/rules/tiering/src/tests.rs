//! The catalog and the chain against models, and the formats against corruption.

use std::ops::Range;
use std::sync::Arc;

use base64::Engine;
use bytes::Bytes;
use proptest::prelude::*;
use types::Uuid;

use super::*;

fn partition() -> PartitionId {
    PartitionId::new("events", Uuid::from_bytes([7; 16]), 3)
}

fn segment(id: u8, offsets: Range<i64>, history: &[(i32, i64)], generation: u64) -> Arc<RemoteSegment> {
    let (start, end, epochs) = (offsets.start, offsets.end, epochs_within(history, offsets));
    let (id, size, cleaned_to) =
        (Uuid::from_bytes([id; 16]), 10 * (end - start) as u32, end * i64::from(generation > 0));
    Arc::new(RemoteSegment {
        id,
        start,
        end,
        size,
        max_timestamp: end,
        epochs,
        generation,
        cleaned_to,
        ..RemoteSegment::default()
    })
}

fn apply(catalog: &mut Catalog, segment: &RemoteSegment, events: &[Event]) {
    for &event in events {
        let bytes =
            internal_records::remote_log::encode(&Author::default().record(&partition(), segment, event)).unwrap();
        catalog.apply(&internal_records::remote_log::decode(bytes).unwrap(), 1);
    }
}

const ONE_EPOCH: &[(i32, i64)] = &[(0, 0)];
const COPY: &[Event] = &[Event::CopyStarted, Event::CopyFinished];

fn chain_of(catalog: &Catalog) -> Chain {
    Chain::new(catalog.partitions().flat_map(PartitionCatalog::finished), ONE_EPOCH, 0..100)
}

proptest! {
    #[test]
    fn chain_has_the_highest_generation_of_the_own_history_at_each_offset(
        drawn in prop::collection::vec((0..50_i64, 1..20_i64, any::<bool>(), 0..3_u64), 0..12),
        (fork, start, end) in (11..40_i64, 0..10_i64, 40..70_i64),
    ) {
        let (own, other) = ([(0, 0), (1, 10), (3, fork)], [(0, 0), (1, 10), (2, 45)]);
        let segments: Vec<_> = (0..).zip(&drawn)
            .map(|(id, &(start, length, is_own, generation))| {
                (segment(id, start..start + length, if is_own { &own } else { &other }, generation), is_own)
            })
            .collect();
        let chain = Chain::new(segments.iter().map(|it| it.0.clone()), &own, start..end);
        for offset in start..end {
            let holders = segments.iter().filter(|(it, is_own)| (it.start..it.end).contains(&offset) && (*is_own || offset < fork));
            let selected = chain.within(offset..offset + 1).first().map(|piece| &piece.segment);
            prop_assert_eq!(selected.map(|it| it.generation), holders.clone().map(|it| it.0.generation).max());
            prop_assert!(selected.is_none_or(|selected| holders.clone().any(|it| it.0 == *selected)));
            prop_assert_eq!(chain.covered_from(offset) > offset, selected.is_some());
        }
    }

    #[test]
    fn late_and_repeated_records_never_uncover_an_offset(
        steps in prop::collection::vec((0..4_u8, 0..6_i64, 1..4_i64, 0..3_u64, any::<prop::sample::Index>()), 0..80),
    ) {
        let (mut catalog, mut in_flight, mut covered) = (Catalog::default(), Vec::new(), Vec::new());
        for (id, (kind, start, length, generation, index)) in (0..).zip(steps) {
            match kind {
                0 => {
                    let new = segment(id, start..start + length, ONE_EPOCH, generation);
                    apply(&mut catalog, &new, &[Event::CopyStarted]);
                    in_flight.push((new, Event::CopyFinished));
                }
                1 => in_flight.extend(catalog.partitions().flat_map(|it| it.garbage(&chain_of(&catalog)))),
                _ if in_flight.is_empty() => {}
                _ => {
                    let (segment, event) = index.get(&in_flight);
                    apply(&mut catalog, segment, &[*event]);
                }
            }
            let chain = chain_of(&catalog);
            let now: Vec<i64> = (0..10).filter(|&offset| chain.covered_from(offset) > offset).collect();
            prop_assert!(covered.iter().all(|offset| now.contains(offset)));
            covered = now;
        }
    }
}

#[test]
fn tombstones_stay_until_the_older_version_is_deleted() {
    let (mut catalog, dirty) = (Catalog::default(), segment(1, 5..10, ONE_EPOCH, 0));
    apply(&mut catalog, &dirty, COPY);
    apply(&mut catalog, &segment(2, 0..20, ONE_EPOCH, 1), COPY);
    for (event, expected) in [(Event::DeleteStarted, 5), (Event::DeleteFinished, i64::MAX)] {
        apply(&mut catalog, &dirty, &[event]);
        assert_eq!(catalog.partition(partition().key()).unwrap().keeps_tombstones_from(&chain_of(&catalog)), expected);
    }
}

#[test]
fn retention_counts_overlaps_once_and_stops_at_local_records_that_are_not_copied() {
    let segments = [(1, 0..10), (2, 5..20), (3, 30..40)].map(|(id, offsets)| segment(id, offsets, ONE_EPOCH, 0));
    let chain = Chain::new(segments, ONE_EPOCH, 0..50);
    assert_eq!(chain.size_below(20), 200);
    assert_eq!([99, 100, 199, 1_000].map(|excess| chain.retained_from(0, excess, 20)), [0, 10, 10, 20]);
    assert_eq!([10, 11, 99].map(|oldest_ms| chain.retained_from(oldest_ms, 0, 40)), [0, 10, 40]);
}

#[test]
fn newest_history_leaves_out_discarded_epochs() {
    let segments = [segment(1, 0..30, &[(0, 0), (1, 10)], 0), segment(2, 5..40, &[(0, 0), (2, 20)], 0)];
    assert_eq!(history_of(&segments), [(0, 0), (2, 20)]);
}

fn flips(content: &[u8]) -> impl Iterator<Item = Bytes> {
    (0..content.len() * 8).map(|bit| {
        let mut flipped = content.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped.into()
    })
}

#[test]
fn every_flipped_bit_is_detected() {
    let segment =
        RemoteSegment { has_aborted: true, ..RemoteSegment::clone(&segment(1, 8..12, &[(2, 0), (10, 9)], 4)) };
    let (log, mut checksums) = (Bytes::from(vec![5; 40]), ChunkChecksums::default());
    log.chunks(7).for_each(|part| checksums.update(part));
    let sections = ["", "time", "producers", "epochs", "aborted"].map(Bytes::from);
    let (indexes, text) = Manifest::encode(&partition(), &segment, &Author::default(), checksums, &sections);
    let manifest = Manifest::decode(&text).unwrap();
    assert_eq!((&manifest.partition, &manifest.segment), (&partition(), &segment));
    assert_eq!((manifest.sections(&indexes), manifest.chunks.decode(0, log.clone())), (Ok(sections), Ok(log.clone())));
    assert!(flips(&text).all(|text| Manifest::decode(&text).is_err()));
    assert!(flips(&indexes).all(|indexes| manifest.sections(&indexes).is_err()));
    assert!(flips(&log).all(|log| manifest.chunks.decode(0, log).is_err()));
    let owner = Owner::new("cluster", 3);
    assert_eq!(Owner::decode(&owner.encode()).as_ref(), Ok(&owner));
    assert!(flips(&owner.encode()).filter_map(|content| Owner::decode(&content).ok()).all(|read| read == owner));
}

#[test]
fn compressed_chunks_are_located_and_decoded() {
    let stored = ["aaaa", "bcde", "f"].map(|chunk| zstd::bulk::compress(chunk.as_bytes(), 3).unwrap());
    let [first, second, last] = [0, 1, 2].map(|index| stored[index].len() as u8);
    let table = zstd::bulk::compress(&[0, 0, 0, 3, 0, 0, 0, 5, 1, first - 5, second - 5, 0, 0, 0, last], 3).unwrap();
    let encoded = |table: &[u8]| base64::engine::general_purpose::STANDARD.encode(table);
    let (chunks, object) = (Chunks::compressed(9, 4, &encoded(&table)).unwrap(), Bytes::from(stored.concat()));
    let read = |chunk| {
        let range = chunks.stored(chunk);
        chunks.decode(chunk, object.slice(range.start as usize..range.end as usize)).unwrap()
    };
    assert_eq!([0, 1, 2].map(read).concat(), b"aaaabcdef");
    assert!(
        flips(&table).filter_map(|table| Chunks::compressed(9, 4, &encoded(&table))).all(|it| it.stored(2).end < 4_096)
    );
}

#[test]
fn recorded_location_overrides_the_default() {
    let location = events::location_of(&Bytes::from_static(b"\x03\x00\x01\x08\x01\x03\x03p/\x02\x04\x04a/b"));
    let segment = RemoteSegment { location, ..RemoteSegment::default() };
    assert_eq!((segment.prefix(), segment.path(&partition()).as_str()), (Some("p/"), "a/b"));
}

#[test]
fn snapshot_restores_the_catalog_or_is_rejected() {
    let (mut catalog, topic_id) = (Catalog::default(), Uuid::from_bytes([1; 16]));
    let located = RemoteSegment {
        location: Some(Box::new([None, Some("x".repeat(130))])),
        ..RemoteSegment::clone(&segment(1, 0..5, ONE_EPOCH, 2))
    };
    apply(&mut catalog, &located, COPY);
    apply(&mut catalog, &segment(2, 5..9, ONE_EPOCH, 0), &[Event::CopyStarted]);
    apply(&mut catalog, &segment(3, 5..9, ONE_EPOCH, 0), &[Event::CopyStarted, Event::CopyAborted]);
    let content = Bytes::from(catalog.snapshot(topic_id, 17, 4).unwrap());
    let restored = Catalog::from_snapshot(&content, topic_id, 1).unwrap();
    assert_eq!(*chain_of(&restored.0).pieces()[0].segment, located);
    assert_eq!(format!("{restored:?}"), format!("{:?}", (catalog, 17, 4)));
    assert!(Catalog::from_snapshot(&content, Uuid::ZERO, 1).is_none());
    assert!(flips(&content).all(|content| Catalog::from_snapshot(&content, topic_id, 1).is_none()));
}
