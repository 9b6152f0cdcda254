//! Tests how startup uses `vltava-run` to detect lost data after a kill, mostly on a real file system.

use runtime::Open;

use super::*;

const LAST_SEGMENT: &str = "t-0/00000000000000000003.log";

/// Writes a log with two segments, deletes another log, and stops without a clean shutdown. Then applies `change`,
/// starts twice, and returns whether the previous run counts as intact.
fn is_intact_after(change: impl FnOnce(&Disk, &Path)) -> bool {
    let disk = Disk::os();
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path();
    LogDirectory::format(&disk, path, "c", 1).unwrap();
    let open = || LogDirectory::open(&disk, path, "c", 1, Clock::manual(0)).unwrap();
    let directory = open();
    directory.record_run(&Run::new(7, false, Vec::new()), &Vec::new).unwrap();
    for topic in ["t", "deleted"] {
        let log = directory.create_log(TopicPartition::new(topic, 0), Uuid::from_bytes([1; 16]), Arc::default());
        for batch in 0..3 {
            append(&log, 3);
            log.record_end();
            if batch == 0 {
                log.roll().unwrap();
            }
        }
        if topic == "deleted" {
            drop(log.delete().unwrap());
            directory.remove_checkpoints(&[log.partition().clone()]).unwrap();
        }
    }
    drop(directory);
    change(&disk, path);
    let [first, second] = [(); 2].map(|()| {
        let directory = open();
        directory.load(&|_| Arc::default(), 1).unwrap();
        directory.previous_run().is_some_and(|run| run.is_intact && run.broker_epoch == 7)
    });
    assert_eq!(first, second, "a start that does not register changes nothing");
    first
}

/// Replaces a file with a copy. Change times have the resolution of a kernel tick.
fn restore(disk: &Disk, directory: &Path, name: &str) {
    let path = directory.join(name);
    let run = directory.join(names::RUN);
    while disk.changed_ns(&path).unwrap() <= disk.changed_ns(&run).unwrap() {
        disk.write_replacing(&path, &disk.read(&path).unwrap()).unwrap();
    }
}

#[test]
fn logs_are_intact_after_a_kill_unless_files_were_removed_truncated_or_restored() {
    assert_eq!(is_intact_after(|_, _| {}), Disk::os().boot_id().is_some());
    assert!(!is_intact_after(|disk, path| disk.remove_dir_all(&path.join("t-0")).unwrap()));
    assert!(!is_intact_after(|disk, path| disk.remove_file(&path.join(LAST_SEGMENT)).unwrap()));
    assert!(!is_intact_after(|disk, path| disk.remove_file(&path.join(names::RUN)).unwrap()));
    assert!(!is_intact_after(|disk, path| restore(disk, path, names::META)));
    assert!(!is_intact_after(|disk, path| restore(disk, path, "t-0/partition.metadata")));
    assert!(!is_intact_after(|disk, path| {
        let file = disk.open(&path.join(LAST_SEGMENT), Open::ReadWrite).unwrap();
        file.set_len(file.len().unwrap() - 1).unwrap();
    }));
}

#[test]
fn roll_of_a_long_log_appends_a_short_line_and_the_list_stays_complete() {
    let disk = formatted();
    let directory = open(&disk, "c", 1).unwrap();
    directory.record_run(&Run::new(7, false, Vec::new()), &Vec::new).unwrap();
    let log = directory.create_log(TopicPartition::new("t", 0), Uuid::from_bytes([1; 16]), Arc::default());
    let read = || disk.read(Path::new("/d/vltava-run")).unwrap();

    for round in 1..=80 {
        let before = read().len();
        log.roll().unwrap();
        log.record_end();
        append(&log, 1);
        log.record_end();
        assert!(round < 20 || read().len() - before < 100, "round {round}");
        if round == 50 {
            log.truncate_to(40).unwrap();
            log.record_end();
        }

        let (_, logs) = crate::format::run_file::decode(&read()).unwrap();
        let files = disk.list(&log.path()).unwrap().into_iter().filter(|it| it.name.ends_with(".log"));
        let mut on_disk: Vec<i64> = files.map(|it| it.name[..20].parse().unwrap()).collect();
        on_disk.sort_unstable();
        assert_eq!(logs.segments[log.partition()].iter().map(|it| it.0).collect::<Vec<_>>(), on_disk, "round {round}");
        assert_eq!(logs.ends[log.partition()], log.log_end_offset());
    }
}
