//! Reporting of lost records at startup, and removal of the copy that recovery keeps after a torn write.

use super::*;
use crate::{GapLimits, Loss, LossState, Run};

fn append(log: &Log, value: u8, epoch: LeaderEpoch) {
    let mut builder = BatchBuilder::new(0);
    builder.append(1000, Some(b"key"), Some(&[value; 100]), &[]);
    log.append(Append::from_client(trusted(builder), epoch)).unwrap();
    log.advance_high_watermark(Offset::MAX);
}

/// Returns a stopped node and the size of its first batch. Offsets 0 to 4 are committed, and offsets 1 to 4 are in
/// leader epoch 3.
fn committed() -> (Node, usize) {
    let node = Node::new(1, 1, 0);
    let size = node.logs[0].size() as usize;
    (1..5).for_each(|value| append(&node.logs[0], value, 3));
    node.logs[0].sync().unwrap();
    node.directory().write_high_watermarks(&node.logs).unwrap();
    node.simulated.restore_power();
    (node, size)
}

fn only_loss(node: &Node) -> Loss {
    let [loss] = &node.directory().losses()[..] else { panic!("{:?}", node.directory().losses()) };
    loss.clone()
}

#[test]
fn shortened_log_is_listed_once_after_an_interrupted_startup() {
    for cut in 0.. {
        let (mut node, size) = committed();
        node.edit(SEGMENT, |segment| segment.truncate(size));
        node.simulated.fail_after(cut, Fault::PowerCut);
        node.try_start();
        let is_interrupted = !node.simulated.is_powered();
        node.simulated.clear_faults();

        for _ in 0..2 {
            node.cut_power();
            let loss = only_loss(&node);
            assert_eq!((loss.first, loss.end, loss.state), (1, 5, LossState::Short(3)), "cut {cut}");
        }
        if !is_interrupted {
            break;
        }
    }
}

#[test]
fn records_are_lost_from_the_first_offset_that_has_a_later_epoch_or_none() {
    let cases: [(&[LeaderEpoch], _); 5] =
        [(&[3, 3, 3, 3], None), (&[3, 3, 3, 3, 4], None), (&[3, 3, 4, 4], Some(3)), (&[3], Some(2)), (&[], Some(1))];
    for (fetched, expected) in cases {
        let (mut node, size) = committed();
        node.edit(SEGMENT, |segment| segment.truncate(size));
        node.start();
        fetched.iter().for_each(|epoch| append(&node.logs[0], 0, *epoch));
        assert_eq!(only_loss(&node).first_lost(&node.logs[0], None).unwrap(), expected, "{fetched:?}");
    }
}

#[test]
fn leader_detects_its_loss_without_the_committed_epochs_file() {
    let (mut node, size) = committed();
    node.edit(SEGMENT, |segment| segment.truncate(size));
    node.remove_matching(names::COMMITTED_EPOCHS);
    node.start();
    (0..9).for_each(|_| append(&node.logs[0], 0, 4));
    assert_eq!(only_loss(&node).first_lost(&node.logs[0], Some(4)).unwrap(), Some(1));
}

#[test]
fn removed_partition_is_listed_and_a_deleted_one_is_not() {
    let (mut node, _) = committed();
    node.simulated.disk().remove_dir_all(Path::new("/logs/t-0")).unwrap();
    node.start();
    let loss = only_loss(&node);
    assert_eq!((loss.topic_id, loss.first, loss.end), (Uuid::from_bytes([7; 16]), 0, 5));

    // The power fails before the log is removed from the checkpoint files.
    let (mut node, _) = committed();
    node.start();
    node.directory().checkpoint(&node.logs).unwrap();
    node.directory().record_run(&Run::new(5, true, Vec::new()), &|| node.logs.clone()).unwrap();
    drop(node.logs[0].delete().unwrap());
    node.cut_power();
    assert_eq!(node.directory().losses(), []);
    assert!(node.directory().previous_run().unwrap().is_intact);
}

#[test]
fn copy_of_a_torn_log_is_removed_only_when_the_same_batches_are_committed() {
    for (values, is_removed) in [(&[1, 2, 3, 4][..], true), (&[1, 2, 3], false), (&[1, 2, 9, 4], false)] {
        let (mut node, size) = committed();
        node.edit(SEGMENT, |segment| segment[size..size + 100].fill(0));
        node.start();
        values.iter().for_each(|value| append(&node.logs[0], *value, 3));
        // A gap that compaction could explain does not prove that the log had the batch.
        node.logs[0].allow_gaps(GapLimits { known: 5, inherited: 0 }).unwrap();

        let [copy] = &node.directory().strays().unwrap()[..] else { panic!("the intact batches have no copy") };
        assert_eq!(node.directory().remove_redundant_copy(copy, &node.logs[0]).unwrap(), is_removed, "{values:?}");
        assert_eq!(node.directory().strays().unwrap().is_empty(), is_removed);
        if is_removed {
            node.cut_power();
            assert_eq!(node.ends(), [5], "the log was fsynced first");
        }
    }
}

#[test]
fn invalid_batch_counts_as_a_torn_write_only_after_a_remount() {
    for is_same_mount in [true, false] {
        let (mut node, size) = committed();
        node.start();
        node.directory().record_boot().unwrap();
        node.edit(SEGMENT, |segment| segment[size..size + 100].fill(0));
        if !is_same_mount {
            node.edit("/logs/vltava-boot", |line| *line = String::from_utf8_lossy(line).replacen(' ', "/7 ", 1).into());
        }
        assert_eq!(node.try_start().is_none(), is_same_mount);
    }
}
