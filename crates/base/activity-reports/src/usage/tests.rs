//! Brokers in virtual time. The rule: the reports never hide a use that happened after [`known_since`].

use super::file::PRECISION_MS;
use super::tracker::{MAX_IDS, MAX_USER_BYTES, MAX_USERS_PER_TOPIC};
use super::*;
use crate::DAY_MS;
use types::Uuid;

const HOUR_MS: TimestampMs = 3_600_000;
const START_MS: TimestampMs = 1_000 * DAY_MS;

fn topic(number: usize) -> Uuid {
    Uuid::from_random((number as u128 + 1).to_le_bytes())
}

fn written(at_ms: TimestampMs) -> LastUse {
    LastUse { written_ms: Some(at_ms), read_ms: None }
}

fn with_topics(count: usize) -> UsageTracker {
    let mut tracker = UsageTracker::new(START_MS);
    tracker.set_topics(&mut (0..count).map(topic), START_MS);
    tracker
}

fn users(tracker: &UsageTracker, number: usize) -> Vec<User> {
    tracker.topic(topic(number), &|_| true).map(|it| it.users).unwrap_or_default()
}

fn write(save: Option<Save>, file: &mut Vec<u8>) {
    match save {
        Some(Save::Replace(content)) => *file = content,
        Some(Save::Append(position, content)) => {
            assert_eq!(position as usize, file.len());
            file.extend(content);
        }
        None => {}
    }
}

/// Random numbers below a limit.
fn numbers(seed: u64) -> impl FnMut(usize) -> usize {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    move |limit| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % limit
    }
}

#[derive(Default)]
struct Broker {
    /// Absent while the broker is down.
    tracker: Option<UsageTracker>,
    file: Vec<u8>,
    epoch: i64,
}

#[test]
fn reports_contain_every_use_since_they_claim_to_be_complete() {
    const TOPICS: usize = 40;
    let mut checked_uses = 0;
    for seed in 1..=20_u64 {
        let mut below = numbers(seed);
        let mut brokers: Vec<Broker> = (0..4).map(|_| Broker::default()).collect();
        let mut last_uses = [None; TOPICS];
        let mut now_ms = START_MS;

        for _ in 0..400 {
            now_ms += [120_000, HOUR_MS, 5 * HOUR_MS][below(3)];
            // Broker 0 keeps its disk. A use is lost unnoticed only together with all brokers that saw its broker.
            let chosen = 1 + below(3);
            let broker = &mut brokers[chosen];
            let mut handover = Vec::new();
            match (below(24), &mut broker.tracker) {
                (0, Some(tracker)) => {
                    handover = tracker.hand_over(chosen as NodeId, broker.epoch);
                    write(Some(tracker.save_all()), &mut broker.file);
                    broker.tracker = None;
                }
                (1, Some(_)) => {
                    broker.file.extend(b"{\"user\":[\"torn");
                    broker.tracker = None;
                }
                (2, None) => broker.file.clear(),
                (3, None) if broker.file.len() > 200 => broker.file[100..110].fill(0),
                (4..=16, None) => {
                    broker.tracker = Some(UsageTracker::load(&broker.file, now_ms));
                    broker.epoch += 1;
                }
                _ => {}
            }
            brokers[0].tracker.get_or_insert_with(|| UsageTracker::new(now_ms));

            let running: Vec<usize> = (0..brokers.len()).filter(|id| brokers[*id].tracker.is_some()).collect();
            let (server, used) = (running[below(running.len())], below(TOPICS));
            last_uses[used] = Some(now_ms);
            let epochs: Vec<i64> = brokers.iter().map(|it| it.epoch).collect();
            for &id in &running {
                let Broker { tracker: Some(tracker), file, .. } = &mut brokers[id] else { unreachable!() };
                tracker.set_topics(&mut (0..TOPICS).map(topic), now_ms);
                // A handover reaches only some brokers.
                for request in handover.iter().filter(|_| below(3) > 0) {
                    tracker.take_over(id as NodeId, request, now_ms);
                }
                for &other in running.iter().filter(|it| **it != id) {
                    tracker.note_broker(other as NodeId, epochs[other], now_ms);
                }
                if id == server {
                    tracker.note_user(topic(used), ["User:a", "app", "10.0.0.1"], written(now_ms));
                }
                tracker.expire(now_ms);
                write(tracker.save(), file);
            }

            let trackers = || running.iter().filter_map(|id| Some((*id as NodeId, brokers[*id].tracker.as_ref()?)));
            let (since_ms, _) = known_since(&trackers().map(|(id, it)| (id, it.report())).collect()).unwrap();
            for (number, used_ms) in last_uses.iter().enumerate() {
                let Some(used_ms) = used_ms.filter(|used_ms| *used_ms > since_ms) else { continue };
                let reported =
                    trackers().filter_map(|(_, it)| it.topic(topic(number), &|_| true)?.last.written_ms).max();
                assert!(reported >= Some(used_ms - PRECISION_MS), "seed {seed}, topic {number}");
                checked_uses += 1;
            }
        }
    }
    assert!(checked_uses > 20_000, "{checked_uses}");
}

#[test]
fn a_crash_spares_only_the_topics_whose_uses_were_all_saved() {
    const TOPICS: usize = 8;
    let mut spared_uses = 0;
    for seed in types::test_size::seeds(0..40) {
        let mut below = numbers(seed + 1);
        let (mut tracker, mut file) = (with_topics(TOPICS), Vec::new());
        // A topic has a replica here while its epochs are odd.
        let mut epochs = [1_i64; TOPICS];
        let mut last_uses = [None; TOPICS];
        let mut run = topic(100);
        tracker.note_run(run);

        for step in 1..=500 {
            let (now_ms, chosen) = (START_MS + 1_000 * step, below(TOPICS));
            match below(16) {
                0..=1 => epochs[chosen] += 1,
                2..=7 if epochs[chosen] % 2 == 1 => {
                    tracker.note_use(topic(chosen), written(now_ms));
                    last_uses[chosen] = Some(now_ms);
                }
                8..=11 => {
                    for (number, epochs) in epochs.iter().enumerate() {
                        tracker.note_placement(topic(number), Some(*epochs).filter(|it| it % 2 == 0));
                    }
                }
                12..=14 => write(tracker.save(), &mut file),
                15 => {
                    // A power failure also loses the file's end.
                    let lost = if below(4) == 0 { below(file.len() + 1) } else { 0 };
                    file.truncate(file.len() - lost);
                    tracker = UsageTracker::load(&file, now_ms);
                    let predecessor = std::mem::replace(&mut run, topic(100 + step as usize));
                    tracker.note_run(run);
                    write(tracker.save(), &mut file);
                    tracker.set_topics(&mut (0..TOPICS).map(topic), now_ms);
                    tracker.note_crash(now_ms);
                    tracker.check_predecessor(Some(predecessor), now_ms);
                }
                _ => {}
            }

            let mut report = tracker.report();
            for number in 0..TOPICS {
                let used = tracker.topic(topic(number), &|_| true).unwrap();
                report.topics.push(TopicUse { topic: number.to_string(), ..used });
            }
            let reports = BTreeMap::from([(1, report)]);
            for (used, last_ms) in reports[&1].topics.iter().zip(last_uses) {
                let (since_ms, _) = Crashes::of(&reports).limit(&used.topic, known_since(&reports).unwrap());
                if last_ms > Some(since_ms) {
                    assert_eq!(used.last.written_ms, last_ms, "seed {seed}, step {step}, topic {}", used.topic);
                    spared_uses += usize::from(last_ms < Some(reports[&1].since_ms));
                }
            }
        }
    }
    assert!(spared_uses > 500, "{spared_uses}");
}

#[test]
fn a_new_broker_shortens_no_history_and_a_removed_one_does_unless_it_has_handed_over() {
    let (mut old, mut new) = (UsageTracker::new(START_MS), UsageTracker::new(START_MS + DAY_MS));
    for at_ms in [START_MS + DAY_MS, START_MS + 3 * DAY_MS] {
        old.note_broker(2, 7, at_ms);
        new.note_broker(1, 5, at_ms);
    }
    assert_eq!(known_since(&[(1, old.report()), (2, new.report())].into()), Some((START_MS, Cause::Start)));
    assert_eq!(known_since(&[(1, old.report())].into()), Some((START_MS + 3 * DAY_MS, Cause::Absent(2))));

    assert!(new.hand_over(2, 7).iter().all(|request| old.take_over(1, request, START_MS + 3 * DAY_MS)));
    assert_eq!(known_since(&[(1, old.report())].into()), Some((START_MS, Cause::Start)));
    // It has run again since.
    old.note_broker(2, 8, START_MS + 4 * DAY_MS);
    assert_eq!(known_since(&[(1, old.report())].into()), Some((START_MS + 4 * DAY_MS, Cause::Absent(2))));
}

#[test]
fn made_up_client_ids_use_bounded_memory_and_evict_no_other_client() {
    let mut tracker = with_topics(2_000);
    tracker.note_user(topic(0), ["User:billing", "nightly", "10.0.0.1"], written(START_MS));
    for number in 0..10_000 {
        tracker.note_user(topic(0), ["User:a", &number.to_string(), "10.0.0.2"], written(START_MS + 1 + number));
    }
    assert_eq!((users(&tracker, 0).len(), users(&tracker, 0)[0].client_id.as_str()), (1 + MAX_IDS, "nightly"));
    assert!(tracker.topic(topic(0), &|_| true).unwrap().omits_users);

    for number in 0..200_000 {
        let at = written(START_MS + number as i64);
        tracker.note_user(topic(number / 100), ["User:a", "app", &number.to_string()], at);
        assert!(tracker.user_bytes() <= MAX_USER_BYTES);
    }
    assert_eq!(users(&tracker, 1_999).len(), MAX_USERS_PER_TOPIC);

    tracker.set_topics(&mut std::iter::empty(), START_MS);
    assert_eq!(tracker.user_bytes(), 0);
}

#[test]
fn users_go_after_30_days_and_the_last_use_stays() {
    let mut tracker = with_topics(1);
    tracker.note_user(topic(0), ["User:a", "line\nbreak", "::1"], written(START_MS));
    let mut file = Vec::new();
    write(tracker.save(), &mut file);
    assert_eq!(tracker.save(), None);

    let mut loaded = UsageTracker::load(&file, START_MS + USER_RETENTION_MS);
    loaded.expire(START_MS + USER_RETENTION_MS);
    assert_eq!(users(&loaded, 0), users(&tracker, 0));
    loaded.expire(START_MS + USER_RETENTION_MS + 1);
    let left = loaded.topic(topic(0), &|_| true).unwrap();
    assert_eq!((left.users, left.last, loaded.user_bytes()), (vec![], written(START_MS), 0));
}

#[test]
fn growth_is_that_of_about_the_last_day_also_after_a_restart() {
    let (mut tracker, mut file) = (with_topics(1), Vec::new());
    // The topic grows by 1,000 bytes an hour, and from the second day on by 100.
    let size = |hour: i64| (1_000 * hour.min(24) + 100 * (hour - 24).max(0)) as u64;
    let mut growth = Vec::new();
    for hour in 0..=60 {
        let now_ms = START_MS + hour * HOUR_MS;
        if tracker.needs_sizes(now_ms) {
            tracker.note_sizes([(topic(0), size(hour))].into(), now_ms);
        }
        write(tracker.save(), &mut file);
        tracker = UsageTracker::load(&file, now_ms);
        growth.push(tracker.growth_per_day(topic(0), size(hour), now_ms));
    }
    assert_eq!([growth[0], growth[1], growth[24], growth[60]], [None, Some(24_000), Some(24_000), Some(2_400)]);
}

#[test]
fn the_first_format_stays_readable() {
    let id = topic(0);
    let file = format!(
        "{{\"header\":[1,5]}}\n{{\"broker\":[2,{{\"first_ms\":5,\"last_ms\":9}}]}}\n{{\"topic\":[\"{id}\",6,{{}},null]}}\n\
         {{\"user\":[\"{id}\",{{\"principal\":\"User:a\",\"client_id\":\"c\",\"host\":\"::1\",\"last\":{{\"read_ms\":8}}}}]}}\n\
         {{\"sizes\":[0,[[\"{id}\",100]]]}}\n"
    );
    let tracker = UsageTracker::load(file.as_bytes(), DAY_MS);
    assert_eq!((tracker.report().since_ms, tracker.report().brokers[&2].last_ms), (5, 9));
    assert_eq!(users(&tracker, 0)[0].last.read_ms, Some(8));
    assert_eq!(tracker.growth_per_day(id, 150, DAY_MS), Some(50));
}
