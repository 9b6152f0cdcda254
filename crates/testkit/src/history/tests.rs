//! For each anomaly, a history that has only this anomaly, and a similar one without it.

use super::*;

/// A sequence of operations. By default, each ends before the next begins.
#[derive(Default)]
struct Script(Vec<Operation>);

fn place() -> Place {
    ("t".to_owned(), 0)
}

fn sends(values: &[(u64, i64)]) -> Vec<Step> {
    values.iter().map(|&(value, offset)| Step::Send { place: place(), value, offset: Some(offset) }).collect()
}

fn poll(records: &[(i64, u64)]) -> Step {
    Step::Poll(records.iter().map(|&(offset, value)| (place(), offset, value)).collect())
}

impl Script {
    fn then(mut self, process: usize, steps: Vec<Step>, outcome: Outcome) -> Script {
        let began = self.0.len() as u64 * 10;
        self.0.push(Operation { process, began, ended: began + 9, commit_began: None, steps, outcome });
        self
    }

    fn send(self, process: usize, values: &[(u64, i64)]) -> Script {
        self.then(process, sends(values), Outcome::Done)
    }

    fn poll(self, process: usize, records: &[(i64, u64)]) -> Script {
        self.then(process, vec![poll(records)], Outcome::Done)
    }

    /// Sets the time at which the previous operation began to commit.
    fn committing(mut self, at: Moment) -> Script {
        self.0.last_mut().unwrap().commit_began = Some(at);
        self
    }

    fn found(self) -> Vec<Anomaly> {
        check(&History(self.0)).into_iter().map(|finding| finding.anomaly).collect()
    }
}

#[test]
fn values_written_and_read_once_have_no_anomaly() {
    let script = Script::default().send(1, &[(1, 0), (2, 1)]).send(2, &[(3, 2)]).poll(3, &[(0, 1), (1, 2)]);
    assert_eq!(script.poll(3, &[(2, 3)]).found(), []);
}

#[test]
fn one_offset_with_two_values() {
    let script = |offset| Script::default().send(1, &[(1, 0)]).send(2, &[(2, offset)]).poll(3, &[(0, 1), (1, 2)]);
    assert_eq!(script(1).found(), []);
    // The broker returned a wrong offset to the second writer, so that value also has two offsets.
    assert_eq!(script(0).found(), [Anomaly::InconsistentOffsets, Anomaly::Duplicate]);
    let read = Script::default().poll(1, &[(0, 1)]).poll(2, &[(0, 2)]);
    assert_eq!(read.found(), [Anomaly::InconsistentOffsets]);
}

#[test]
fn one_value_at_two_offsets() {
    let script = |again| Script::default().send(1, &[(1, 0)]).poll(2, &[(0, 1), (1, again)]);
    assert_eq!(script(7).found(), []);
    assert_eq!(script(1).found(), [Anomaly::Duplicate]);
}

#[test]
fn acknowledged_value_is_never_read() {
    let script = |outcome, offset| {
        let script = Script::default().then(1, sends(&[(1, offset)]), outcome).send(2, &[(2, 5)]);
        script.poll(3, &[(5, 2)]).found()
    };
    assert_eq!(script(Outcome::Done, 4), [Anomaly::LostWrite]);
    assert_eq!(script(Outcome::Done, 6), [Anomaly::Unseen]);
    assert_eq!(script(Outcome::Unknown, 4), []);
    assert_eq!(script(Outcome::Failed, 4), []);
}

#[test]
fn value_of_an_aborted_transaction_is_read() {
    let script = |outcome| Script::default().then(1, sends(&[(1, 0)]), outcome).poll(2, &[(0, 1)]).found();
    assert_eq!(script(Outcome::Failed), [Anomaly::AbortedRead]);
    assert_eq!(script(Outcome::Unknown), []);
}

#[test]
fn value_is_read_before_its_commit_begins() {
    let script = |commit| {
        let mut script = Script::default().send(1, &[(1, 0)]).committing(commit).poll(2, &[(0, 1)]);
        script.0[0].ended = 40;
        script.found()
    };
    assert_eq!(script(30), [Anomaly::PrecommittedRead]);
    // Other clients may see the value while the response is in flight.
    assert_eq!(script(15), []);
}

#[test]
fn reader_skips_a_value() {
    let log = || Script::default().send(1, &[(1, 0), (2, 1), (3, 2)]).poll(9, &[(0, 1), (1, 2), (2, 3)]);
    assert_eq!(log().poll(2, &[(0, 1)]).poll(2, &[(2, 3)]).found(), [Anomaly::PollSkip]);
    assert_eq!(log().poll(2, &[(0, 1), (2, 3)]).found(), [Anomaly::IntPollSkip]);
    assert_eq!(log().poll(2, &[(0, 1)]).then(2, vec![Step::Moved, poll(&[(2, 3)])], Outcome::Done).found(), []);
    // The value in between is aborted.
    let aborted = Script::default().then(1, sends(&[(5, 3)]), Outcome::Failed).send(1, &[(6, 4)]);
    assert_eq!(aborted.send(3, &[(4, 2)]).poll(2, &[(2, 4), (4, 6)]).found(), []);
}

#[test]
fn reader_goes_back() {
    let log = || Script::default().send(1, &[(1, 0), (2, 1)]).poll(2, &[(0, 1), (1, 2)]);
    assert_eq!(log().poll(2, &[(1, 2)]).found(), [Anomaly::NonmonotonicPoll]);
    assert_eq!(log().poll(3, &[(0, 1), (0, 1)]).found(), [Anomaly::IntNonmonotonicPoll]);
    assert_eq!(log().then(2, vec![Step::Moved, poll(&[(0, 1)])], Outcome::Done).found(), []);
}

#[test]
fn writer_goes_back() {
    let read = |script: Script| script.poll(9, &[(0, 1), (1, 2)]).found();
    assert_eq!(read(Script::default().send(1, &[(2, 1)]).send(1, &[(1, 0)])), [Anomaly::NonmonotonicSend]);
    assert_eq!(read(Script::default().send(1, &[(2, 1), (1, 0)])), [Anomaly::IntNonmonotonicSend]);
    assert_eq!(read(Script::default().send(1, &[(2, 1)]).send(2, &[(1, 0)])), []);
}

#[test]
fn transactions_read_each_others_writes() {
    let script = |third: i64, value| {
        let mut one = sends(&[(1, 0)]);
        one.push(poll(&[(third, value)]));
        let mut two = sends(&[(2, 1)]);
        two.push(poll(&[(0, 1)]));
        let script = Script::default().send(3, &[(3, 2)]).then(1, one, Outcome::Done).then(2, two, Outcome::Done);
        script.poll(9, &[(0, 1), (1, 2), (2, 3)]).found()
    };
    assert_eq!(script(1, 2), [Anomaly::Cycle]);
    assert_eq!(script(2, 3), []);
}

#[test]
fn recorder_keeps_order_and_marks_unfinished_operations_unknown() {
    let recorder = Recorder::default();
    let (one, two) = (recorder.process(), recorder.process());
    let mut first = recorder.begin(one);
    let mut second = recorder.begin(two);
    second.polled(vec![(place(), 0, 1)]);
    second.end(Outcome::Done);
    let step = first.send(place(), recorder.value());
    first.written(step, Some(0));
    first.commits();
    drop(first);
    let History(operations) = recorder.history();
    let known: Vec<_> = operations.iter().map(|it| (it.process, it.outcome, it.began, it.ended)).collect();
    assert_eq!(known, [(0, Outcome::Unknown, 0, 4), (1, Outcome::Done, 1, 2)]);
    assert_eq!((operations[0].commit_began, recorder.done()), (Some(3), 1));
    assert_eq!(operations[0].steps, [Step::Send { place: place(), value: 0, offset: Some(0) }]);
}
