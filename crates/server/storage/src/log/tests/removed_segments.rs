//! Detection of removed closed segments, including when the log's offsets do not reveal the loss.

use super::*;

#[test]
fn segment_removed_just_after_compaction_is_reported_missing_after_a_kill() {
    for (is_removed, has_failed) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut fixture = LogFixture::new(LogOptions { segment_bytes: 200, compact: true, ..LogOptions::default() });
        for key in 0..5 {
            let mut builder = BatchBuilder::new(0);
            (0..2).for_each(|_| _ = builder.append(1000, Some(&[key]), Some(&[7; 50]), &[]));
            fixture.log().append(Append::from_client(trusted(builder), 0)).unwrap();
        }
        fixture.log().advance_high_watermark(Offset::MAX);
        let run = crate::Run::new(EPOCH, false, Vec::new());
        let logs = || fixture.log.iter().cloned().collect();
        fixture.directory.as_ref().unwrap().record_run(&run, &logs).unwrap();
        let size = fixture.log().size();
        fixture.compact();
        assert!(fixture.log().size() < size);
        if is_removed {
            fixture.disk.remove_file(&fixture.path(&names::file_name(2, names::LOG))).unwrap();
        }
        if has_failed {
            fixture.directory.as_ref().unwrap().fail(&"a file is not found");
        }
        assert!(fixture.crash().is_empty());
        let missing = fixture.directory.as_ref().unwrap().missing_segments().unwrap();
        assert_eq!(missing.get(&partition()), is_removed.then_some(&2));
    }
}

#[test]
fn segment_removed_from_a_running_log_is_reported_as_corrupt_and_the_directory_stays_online() {
    for is_directory_gone in [false, true] {
        let mut fixture = LogFixture::new(LogOptions { segment_bytes: 200, ..LogOptions::default() });
        for _ in 0..3 {
            let mut builder = BatchBuilder::new(0);
            (0..2).for_each(|_| _ = builder.append(1000, None, Some(&[7; 50]), &[]));
            fixture.log().append(Append::from_client(trusted(builder), 0)).unwrap();
        }
        fixture.log().advance_high_watermark(Offset::MAX);
        fixture.log().sync().unwrap();
        // After a start, no closed segment is open.
        assert!(fixture.crash().is_empty());
        fixture.log().advance_high_watermark(Offset::MAX);
        fixture.log().state.load().segments[0].reset_cached_state();
        for kind in [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX] {
            _ = fixture.disk.remove_file(&fixture.path(&names::file_name(0, kind)));
        }
        if is_directory_gone {
            fixture.disk.remove_dir_all(&fixture.log().path()).unwrap();
        }

        let read = fixture.log().read(0, 1000, true, Isolation::LogEnd);
        assert_eq!(matches!(read, Err(StorageError::Corrupt { .. })), !is_directory_gone);
        if !is_directory_gone {
            let checked = fixture.log().check_batches(0..6, 1000, Gaps::Allowed).unwrap();
            assert_eq!((checked.corruption.is_some(), checked.next_offset), (true, 2));
            assert_eq!(fixture.log().missing_start_end(), Some(2));
            assert!(fixture.log().retain(i64::MAX / 2).unwrap().is_some());
        }
        assert_eq!(fixture.directory.as_ref().unwrap().failure().is_some(), is_directory_gone);
    }
}

#[test]
fn scan_fails_when_its_log_is_deleted() {
    let fixture = LogFixture::new(unverified());
    fixture.append(2, 10);
    let check = || fixture.log().check_batches(0..2, 1000, Gaps::Allowed);
    assert_eq!(check().unwrap().next_offset, 2);

    assert!(fixture.log().delete().unwrap().is_some());
    assert!(matches!(check(), Err(StorageError::Deleted { .. })));
}
