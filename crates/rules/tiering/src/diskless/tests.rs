//! The state against a model of its log, its uploader and the bucket.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const BACKLOG: Duration = Duration::from_secs(10);
const MAX_REFERENCES: usize = 2 * MIN_REFERENCES;
const LARGE_LOG: u64 = MAX_REUPLOAD_BYTES + 1;

#[derive(Clone, Copy, Debug)]
enum Event {
    Append(Offset),
    /// The uploader reads up to this many records.
    Read(Offset),
    /// The oldest PUT succeeds.
    Store,
    /// The followers fetch all that is released.
    Commit,
    /// The replica follows, loses its uncommitted records, and leads again.
    Reelect {
        is_unclean: bool,
    },
    SetMode(DirectMode),
}

struct Model {
    state: DisklessState,
    log: LogOffsets,
    log_bytes: u64,
    epoch: LeaderEpoch,
    /// The leader epoch of each record, by offset.
    records: Vec<LeaderEpoch>,
    in_flight: VecDeque<(Run, Section, Vec<LeaderEpoch>)>,
    bucket: BTreeSet<(Offset, LeaderEpoch)>,
}

impl Model {
    fn new(mode: DirectMode, log_bytes: u64) -> Model {
        let log = LogOffsets::default();
        let mut state = DisklessState::new(mode, BACKLOG, Some(0), log, log_bytes);
        state.note_backed_up();
        Model {
            state,
            log,
            log_bytes,
            epoch: 0,
            records: Vec::new(),
            in_flight: VecDeque::new(),
            bucket: BTreeSet::new(),
        }
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Append(count) => {
                self.records.extend((0..count).map(|_| self.epoch));
                self.log.end += count;
            }
            Event::Read(count) => {
                let NextUpload { run, cursor, .. } = self.state.take_upload().unwrap();
                let next = (cursor + count).min(self.log.end);
                if next > cursor {
                    assert!(self.state.advance_upload(&run, next));
                    let reference = Reference { position: cursor as u32, length: 1, ..Reference::default() };
                    let section = Section { first: cursor, next, reference, ..Section::default() };
                    self.in_flight.push_back((run, section, self.records[cursor as usize..next as usize].to_vec()));
                }
            }
            Event::Store => {
                if let Some((run, section, records)) = self.in_flight.pop_front() {
                    self.bucket.extend((section.first..).zip(records));
                    self.state.finish_upload(&run, &section, None, MAX_REFERENCES, self.log);
                }
            }
            Event::Commit => self.log.high_watermark = self.state.released().unwrap(),
            Event::Reelect { is_unclean } => {
                self.state.follow(self.log);
                self.log.end = self.log.high_watermark;
                self.records.truncate(self.log.end as usize);
                self.epoch += 1;
                assert_eq!(self.state.lead(self.epoch, is_unclean, self.log, self.log_bytes), self.log.high_watermark);
            }
            Event::SetMode(mode) => self.state.set_mode(mode, self.log, self.log_bytes),
        }
        self.state.appended(self.log, true, || Duration::ZERO);
    }

    fn bucket_has_all_below(&self, end: Offset) -> bool {
        (0..end).all(|offset| self.bucket.contains(&(offset, self.records[offset as usize])))
    }
}

fn events(modes: &'static [DirectMode]) -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        4 => (1..5i64).prop_map(Event::Append),
        4 => (1..8i64).prop_map(Event::Read),
        4 => Just(Event::Store),
        3 => Just(Event::Commit),
        1 => any::<bool>().prop_map(|is_unclean| Event::Reelect { is_unclean }),
        1 => prop::sample::select(modes).prop_map(Event::SetMode),
    ];
    prop::collection::vec(event, 0..150)
}

proptest! {
    #[test]
    fn mode_never_releases_only_records_that_are_in_the_bucket(events in events(&[DirectMode::Never])) {
        let mut model = Model::new(DirectMode::Never, LARGE_LOG);
        for event in events {
            model.apply(event);
            prop_assert!(model.bucket_has_all_below(model.state.released().unwrap()), "after {event:?}");
        }
    }

    #[test]
    fn stored_end_is_true_and_every_record_is_released_in_the_end(
        events in events(&[DirectMode::Never, DirectMode::Auto, DirectMode::Always]),
        log_bytes in prop::sample::select(&[0, LARGE_LOG][..]),
    ) {
        let mut model = Model::new(DirectMode::Auto, log_bytes);
        for event in events {
            model.apply(event);
            prop_assert!(model.bucket_has_all_below(model.state.stored_end(model.log).unwrap_or(0)), "after {event:?}");
        }
        model.apply(Event::Read(Offset::from(i32::MAX)));
        while !model.in_flight.is_empty() {
            model.apply(Event::Store);
        }
        prop_assert_eq!(model.state.released(), Some(model.log.end));
        prop_assert_eq!(model.state.upload_lag(|| BACKLOG), None);
    }
}

#[test]
fn only_mode_never_rejects_appends_behind_a_backlog() {
    for (mode, admits) in [(DirectMode::Never, false), (DirectMode::Auto, true), (DirectMode::Always, true)] {
        let mut model = Model::new(mode, 0);
        model.apply(Event::Append(1));
        assert!(model.state.admits_append(false, || BACKLOG));
        assert_eq!(model.state.admits_append(false, || BACKLOG * 2), admits, "{mode:?}");
        assert_eq!(model.state.admits_append(true, || Duration::ZERO), admits, "{mode:?}");
    }
}

#[test]
fn a_partition_joins_the_queue_once_and_only_after_the_backup() {
    let log = LogOffsets { end: 1, ..LogOffsets::default() };
    let mut state = DisklessState::new(DirectMode::Never, BACKLOG, Some(0), LogOffsets::default(), 0);
    let joins_queue = |state: &mut DisklessState| state.appended(log, false, || Duration::ZERO).unwrap().joins_queue;
    assert!(!joins_queue(&mut state));
    state.note_backed_up();
    assert!(joins_queue(&mut state));
    assert!(!joins_queue(&mut state));
    state.take_upload().unwrap();
    assert!(joins_queue(&mut state));
}

#[test]
fn leader_remembers_as_many_uncommitted_sections_as_it_is_allowed() {
    let mut model = Model::new(DirectMode::Never, 0);
    for _ in 0..=MAX_REFERENCES {
        [Event::Append(1), Event::Read(1), Event::Store].into_iter().for_each(|event| model.apply(event));
    }
    let references = |offset| model.state.refer(offset, Some(&mut 1_000), false, model.log).unwrap().0.references;
    assert_eq!((references(0).len(), references(1).len()), (0, MAX_REFERENCES));
}

#[test]
fn a_follower_gets_references_up_to_its_budget_or_else_the_records() {
    let mut model = Model::new(DirectMode::Never, 0);
    for _ in 0..3 {
        [Event::Append(2), Event::Read(2), Event::Store].into_iter().for_each(|event| model.apply(event));
    }
    model.apply(Event::Append(2));
    let refer = |offset, mut budget: Option<u32>, uploads_fail| {
        let (referral, sends_records) = model.state.refer(offset, budget.as_mut(), uploads_fail, model.log).unwrap();
        (Vec::from_iter(referral.references.iter().map(|it| it.position)), sends_records)
    };
    assert_eq!(refer(1, Some(2), false), (vec![0, 2], false));
    assert_eq!(refer(2, None, false), (vec![], true));
    assert_eq!(refer(6, Some(9), false), (vec![], false));
    assert_eq!(refer(6, Some(9), true), (vec![], true));
}
