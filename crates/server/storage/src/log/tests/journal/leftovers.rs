//! Stale files and journal entries, from an older copy or an earlier replica, must not replace current records.

use super::*;

fn batches(offsets: std::ops::Range<Offset>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for offset in offsets {
        let mut builder = BatchBuilder::new(offset).leader_epoch(0);
        builder.append(1000 + offset, Some(b"key"), Some(b"value"), &[]);
        bytes.extend(builder.build().unwrap().to_vec());
    }
    bytes
}

fn segment_path(base_offset: Offset) -> PathBuf {
    Path::new("/logs/t-0").join(names::file_name(base_offset, names::LOG))
}

fn write_segment(node: &Node, base_offset: Offset, content: &[u8]) {
    let disk = node.simulated.disk();
    disk.create_dir_all_durably(Path::new("/logs/t-0")).unwrap();
    disk.write_durably(&segment_path(base_offset), content).unwrap();
}

#[test]
fn gap_in_a_compacted_log_does_not_make_unreplayed_entries_redundant() {
    let mut node = Node::new(1, 1, 1 << 20);
    (0..2).for_each(|_| node.commit(100));
    node.simulated.restore_power();
    node.edit(SEGMENT, Vec::clear);
    node.remove_matching("vltava-gaps-");
    write_segment(&node, 3, &batches(3..4));
    node.start();
    node.logs[0].advance_high_watermark(Offset::MAX);

    for copy in node.directory().strays().unwrap() {
        assert!(!node.directory().remove_redundant_copy(&copy, &node.logs[0]).unwrap());
    }
    assert_eq!(node.unreplayed_offsets(), [1, 2]);
}

#[test]
fn flipped_bit_in_a_base_offset_of_a_copy_loses_no_later_segment() {
    for bit in [2, 3, 12, 30, 40] {
        let mut node = Node::new(1, 0, 0);
        let mut last = batches(2..3);
        last[..8].copy_from_slice(&(2_i64 | (1_i64 << bit)).to_be_bytes());
        write_segment(&node, 0, &[batches(0..2), last].concat());
        write_segment(&node, 3, &batches(3..5));
        write_segment(&node, 5, &batches(5..8));
        let disk = node.simulated.disk();
        disk.write_durably(Path::new("/logs/vltava-boot"), b"memory 1 1\n").unwrap();
        node.try_start();

        let files = files_below(&disk, Path::new(ROOT));
        for expected in [batches(3..5), batches(5..8)] {
            assert!(files.iter().any(|(_, content)| *content == expected), "bit {bit}");
        }
    }
}

#[test]
fn leftover_segment_does_not_replace_a_cleanly_closed_segment() {
    let mut node = Node::new(1, 0, 0);
    write_segment(&node, 5, &batches(5..8));
    node.start();
    node.directory().close(&node.logs, EPOCH, 1).unwrap();

    write_segment(&node, 0, &batches(0..10));
    node.start();
    assert_eq!(read_all(&node.logs[0], 5, Isolation::LogEnd), [5, 6, 7]);
    assert!(!node.simulated.disk().exists(&segment_path(0)));
    assert_eq!(node.directory().strays().unwrap().len(), 1);
}

#[test]
fn leftover_journal_is_not_replayed_after_an_interrupted_startup() {
    for cut in 0.. {
        let mut node = Node::new(1, 1, 1 << 20);
        (0..2).for_each(|_| node.commit(100));
        let first_pass = files_below(&node.simulated.disk(), Path::new(ROOT));
        node.logs[0].truncate_to(2).unwrap();
        node.directory().close(&node.logs, EPOCH, 1).unwrap();
        let disk = node.simulated.disk();
        for (path, content) in first_pass.iter().filter(|(path, _)| !disk.exists(path)) {
            disk.write_durably(path, content).unwrap();
        }

        node.simulated.fail_after(cut, Fault::PowerCut);
        node.try_start();
        let is_interrupted = !node.simulated.is_powered();
        node.simulated.clear_faults();
        node.cut_power();
        assert_eq!(node.ends(), [2], "cut {cut}");
        if !is_interrupted {
            break;
        }
    }
}

#[test]
fn replica_that_is_added_again_inherits_no_journal_entries() {
    let mut node = Node::new(1, 1, 1 << 20);
    node.commit(100);
    drop(node.logs[0].delete().unwrap());

    let log = node.directory().create_log(TopicPartition::new("t", 0), Uuid::from_bytes([7; 16]), node.options.clone());
    node.logs = vec![log];
    node.append(10);
    node.logs[0].sync().unwrap();
    node.cut_power();
    assert_eq!((node.ends(), node.unreplayed_offsets()), (vec![1], vec![]));
}
