//! Appends: offset assignment, rejected batches, segment rolls and follower appends.

use super::*;

fn with_producer_limit(producer_bytes: usize) -> LogAccounts {
    LogLimits { producer_bytes, ..LogLimits::default() }.into()
}

#[test]
fn unused_log_creates_no_files() {
    let mut fixture = LogFixture::new(LogOptions::default());
    assert!(!fixture.disk.exists(Path::new("/logs/orders-3")));
    assert_eq!(fixture.log().active_producers().unwrap(), []);
    assert_eq!(fixture.log().read(0, 1000, true, Isolation::LogEnd).unwrap().slice.map(|slice| slice.length), None);
    assert_eq!(fixture.log().retain(i64::MAX).unwrap().map(|removal| removal.delay()), None);
    fixture.checkpoint();
    fixture.restart();
    assert!(!fixture.disk.exists(Path::new("/logs/orders-3")));
    assert_eq!(fixture.log().topic_id(), Uuid::from_bytes([7; 16]), "the topic id survives a restart");
    assert_eq!(fixture.append(1, 10).base_offset, 0);
    let names =
        ["00000000000000000000.log", "leader-epoch-checkpoint", "partition.metadata", "vltava-gaps-0-0.deleted"];
    assert_eq!(fixture.names(), names);
}

#[test]
fn segment_stores_batches_with_their_assigned_offsets_and_epochs() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    for (epoch, offset) in [(0, 0), (0, 3), (5, 6)] {
        let info = log.append(Append::from_client(plain(3, 20, 1000), epoch)).unwrap();
        assert_eq!((info.base_offset, info.last_offset), (offset, offset + 2));
    }
    let content = fixture.disk.read(&fixture.path("00000000000000000000.log")).unwrap();
    let batches: Vec<_> = Batches::new(&content).map(Result::unwrap).collect();
    assert!(batches.iter().all(|batch| batch.crc_is_valid()));
    let assigned: Vec<_> = batches.iter().map(|batch| (batch.base_offset(), batch.leader_epoch())).collect();
    assert_eq!(assigned, [(0, 0), (3, 0), (6, 5)]);
    assert_eq!(fixture.disk.read(&fixture.path("leader-epoch-checkpoint")).unwrap(), b"0\n2\n0 0\n5 6\n");
}

#[test]
fn producer_count_includes_every_tracked_producer() {
    let fixture = LogFixture::new(unverified());
    for id in 0..3 {
        fixture.log().append(Append::from_client(from_producer(id, 0, 0, 1, false), 0)).unwrap();
    }
    assert_eq!(fixture.log().producer_count(), 3);
}

#[test]
fn rejected_batch_does_not_affect_the_others() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 2000, ..unverified() });
    let batches = [
        plain(2, 10, 1),
        plain(1, 3000, 1),
        from_producer(1, 0, 0, 1, false),
        from_producer(1, 0, 5, 1, false),
        from_producer(1, 0, 1, 2, false),
        from_producer(1, 0, 0, 1, false),
    ];
    let appends: Vec<_> = batches.into_iter().map(|batch| Append::from_client(batch, 0)).collect();
    let results: Vec<_> = fixture
        .log()
        .append_all(&appends)
        .into_iter()
        .map(|result| result.map(|info| (info.base_offset, info.duplicate)).map_err(|error| error.code()))
        .collect();
    let expected = [
        Ok((0, false)),
        Err(ErrorCode::RecordListTooLarge),
        Ok((2, false)),
        Err(ErrorCode::OutOfOrderSequenceNumber),
        Ok((3, false)),
        Ok((2, true)),
    ];
    assert_eq!(results, expected);
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 2, 3]);
}

#[test]
fn write_batch_continues_in_the_next_segment() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    let appends: Vec<_> = (0..10).map(|_| Append::from_client(plain(1, 300, 1), 0)).collect();
    let offsets: Vec<_> =
        fixture.log().append_all(&appends).into_iter().map(|result| result.unwrap().base_offset).collect();
    assert_eq!(offsets, (0..10).collect::<Vec<_>>());
    assert_eq!(fixture.log().segment_count(), 5);
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), offsets);
    for base in [0, 2, 4, 6] {
        for kind in ["log", "index", "timeindex"] {
            assert!(fixture.disk.exists(&fixture.path(&names::file_name(base, kind))), "{base} {kind}");
        }
        assert!(fixture.disk.exists(&fixture.path(&names::file_name(base + 2, "snapshot"))));
    }
}

#[test]
fn open_transaction_survives_every_kind_of_restart() {
    let mut fixture = LogFixture::new(unverified());
    fixture.append(3, 10);
    fixture.log().append(Append::from_client(from_producer(1, 0, 0, 2, true), 0)).unwrap();
    fixture.append(1, 10);
    for round in 0..3 {
        match round {
            0 => fixture.restart(),
            1 => {
                fixture.stop();
                fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
                assert!(fixture.open().is_empty());
            }
            _ => assert!(fixture.crash().is_empty()),
        }
        fixture.log().advance_high_watermark(6);
        assert_eq!(fixture.log().last_stable_offset(), 3, "round {round}");
        assert_eq!(fixture.log().active_producers().unwrap()[0].transaction_start, Some(3));
        assert!(fixture.log().has_open_transaction(1, 0).unwrap());
    }
    let late = fixture.log().append(Append::from_client(from_producer(1, 0, 1, 1, true), 0)).unwrap_err();
    assert_eq!(late.code(), ErrorCode::OutOfOrderSequenceNumber);
    fixture.log().append(Append::from_client(from_producer(1, 0, 2, 1, true), 0)).unwrap();
    end_transaction(fixture.log(), 1, 0, false).unwrap();
    fixture.log().advance_high_watermark(8);
    assert_eq!(fixture.log().last_stable_offset(), 8);
}

#[test]
fn duplicate_returns_its_original_offsets_after_a_restart() {
    let mut fixture = LogFixture::new(LogOptions::default());
    for sequence in 0..3 {
        fixture.log().append(Append::from_client(from_producer(5, 1, sequence * 2, 2, false), 0)).unwrap();
    }
    let retry = |fixture: &LogFixture, sequence| {
        let info = fixture.log().append(Append::from_client(from_producer(5, 1, sequence, 2, false), 0)).unwrap();
        (info.base_offset, info.last_offset, info.duplicate)
    };
    assert_eq!(retry(&fixture, 0), (0, 1, true));
    assert_eq!(retry(&fixture, 4), (4, 5, true));
    fixture.restart();
    assert_eq!(retry(&fixture, 4), (4, 5, true));
    assert_eq!(fixture.log().log_end_offset(), 6);
}

#[test]
fn transaction_needs_verification_unless_it_is_switched_off() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    let batch = || from_producer(1, 0, 0, 1, true);
    assert_eq!(log.append(Append::from_client(batch(), 0)).unwrap_err().code(), ErrorCode::InvalidTxnState);
    let guard = log.begin_verification(1, 0, 0, true).unwrap();
    assert!(guard.is_some());
    log.append(Append { guard, ..Append::from_client(batch(), 0) }).unwrap();
    assert_eq!(log.begin_verification(1, 0, 1, true).unwrap(), None);
    log.append(Append::from_client(from_producer(1, 0, 1, 1, true), 0)).unwrap();
}

#[test]
fn segments_roll_by_record_timestamps() {
    let fixture = LogFixture::new(LogOptions { segment_ms: 1000, ..LogOptions::default() });
    let append = |timestamp| fixture.log().append(Append::from_client(plain(1, 10, timestamp), 0)).unwrap();
    append(5000);
    append(6000);
    assert_eq!(fixture.log().segment_count(), 1);
    fixture.clock.advance(Duration::from_secs(3600));
    append(5500);
    assert_eq!(fixture.log().segment_count(), 1, "the clock is ignored if records have timestamps");
    append(6001);
    assert_eq!(fixture.log().segment_count(), 2);
}

#[test]
fn segment_rolls_when_its_index_is_full() {
    let options = LogOptions { segment_index_bytes: 32, index_interval_bytes: 1, ..LogOptions::default() };
    let fixture = LogFixture::new(options);
    for timestamp in 0..20 {
        fixture.log().append(Append::from_client(plain(1, 10, timestamp), 0)).unwrap();
    }
    assert!(fixture.log().segment_count() > 4);
    for entry in fixture.disk.list(Path::new("/logs/orders-3")).unwrap() {
        if entry.name.ends_with("index") {
            assert!(entry.length <= 32, "{}", entry.name);
        }
    }
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd).len(), 20);
}

#[test]
fn follower_appends_batches_unchanged() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    let log = fixture.log();
    let batch = |offset, epoch| {
        let mut builder = BatchBuilder::new(offset).leader_epoch(epoch);
        builder.append(1, None, Some(&[1; 300]), &[]);
        builder.build().unwrap().to_vec()
    };
    let appended = |parts: &[Vec<u8>], epoch| {
        log.append_as_follower(&Bytes::from(parts.concat()), epoch).map(|info| info.map(|info| info.last_offset))
    };
    assert_eq!(appended(&[], 0).unwrap(), None);
    let incomplete = batch(9, 1)[..100].to_vec();
    assert_eq!(
        appended(&[batch(0, 0), batch(4, 0), batch(8, 1), incomplete], 1).unwrap(),
        Some(8),
        "compaction left gaps"
    );
    assert_eq!(
        appended(&[batch(9, 1), batch(10, 2)], 1).unwrap(),
        Some(9),
        "batches of a later leader epoch are not appended"
    );
    assert_eq!(appended(&[batch(9, 1)], 1).unwrap_err().code(), ErrorCode::UnknownServerError);
    let mut corrupt = batch(10, 1);
    corrupt[70] ^= 1;
    assert_eq!(appended(&[corrupt], 1).unwrap_err().code(), ErrorCode::CorruptMessage);
    assert_eq!(appended(&[batch(1 << 33, 1)], 1).unwrap(), Some(1 << 33), "an offset that needs a new segment");
    assert_eq!(read_all(log, 0, Isolation::LogEnd), [0, 4, 8, 9, 1 << 33]);
    assert_eq!(read_all(log, 1, Isolation::LogEnd), [4, 8, 9, 1 << 33]);
    assert_eq!(read_all(log, 10, Isolation::LogEnd), [1 << 33]);
    assert_eq!(log.latest_epoch(), Some(1));
}

#[test]
fn metadata_log_rejects_gaps_and_mismatched_epochs() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    let batch = |offset, epoch| {
        let mut builder = BatchBuilder::new(offset).leader_epoch(epoch);
        builder.append(1, None, Some(b"record"), &[]);
        builder.build().unwrap()
    };
    log.append_metadata(&batch(0, 3), 3).unwrap();
    assert!(log.append_metadata(&batch(2, 3), 3).is_err(), "a gap");
    assert!(log.append_metadata(&batch(1, 2), 3).is_err(), "a different epoch");
    let two = Bytes::from([batch(1, 3), batch(2, 3)].concat());
    assert_eq!(log.append_metadata(&two, 3).unwrap().unwrap().last_offset, 2);
    assert_eq!(log.log_end_offset(), 3);
}

#[test]
fn incomplete_batch_is_truncated_at_the_next_append() {
    let mut fixture = LogFixture::new(LogOptions::default());
    fixture.append(1, 10);
    fixture.restart();
    let file = fixture.disk.open(&fixture.path("00000000000000000000.log"), Open::ReadWrite).unwrap();
    let length = file.len().unwrap();
    file.write_all_at(&[IoSlice::new(&[1; 30])], length).unwrap();
    assert_eq!(fixture.append(1, 10).base_offset, 1);
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 1]);
}

#[test]
fn queued_batches_become_visible_together() {
    let fixture = LogFixture::new(unverified());
    let log = fixture.log();
    let queue = |batch| log.queue(&Append::from_client(batch, 0)).unwrap();
    let first = queue(from_producer(1, 0, 0, 2, false));
    let retry = queue(from_producer(1, 0, 0, 2, false));
    let second = queue(plain(1, 10, 1));
    assert_eq!(log.log_end_offset(), 0, "nothing is visible before it is written");
    assert_eq!(log.size(), 0);
    log.write_queued();
    assert_eq!(read_all(log, 0, Isolation::LogEnd), [0, 2]);
    let assigned = |queued: Queued| queued.written().map(|info| (info.base_offset, info.duplicate)).unwrap();
    assert_eq!((assigned(first), assigned(retry), assigned(second)), ((0, false), (0, true), (2, false)));
    assert_eq!(fixture.append(1, 10).base_offset, 3);
}

#[test]
fn other_operations_write_the_queue_first() {
    type Operation = fn(&Log);
    let operations: [(&str, Operation); 5] = [
        ("append", |log| assert_eq!(log.append(Append::from_client(plain(1, 10, 1), 0)).unwrap().base_offset, 2)),
        ("roll", |log| log.roll().unwrap()),
        ("truncate", |log| assert_eq!(log.truncate_to(1).unwrap().log_end, 0, "truncation removes whole batches")),
        ("producers", |log| assert_eq!(log.active_producers().unwrap().len(), 1)),
        ("close", |log| drop(log.close().unwrap())),
    ];
    for (name, run) in operations {
        let fixture = LogFixture::new(unverified());
        let queued = fixture.log().queue(&Append::from_client(from_producer(1, 0, 0, 2, false), 0)).unwrap();
        run(fixture.log());
        assert_eq!(queued.written().unwrap().last_offset, 1, "{name}");
    }
}

#[test]
fn queue_continues_in_the_next_segment() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1000, ..LogOptions::default() });
    let log = fixture.log();
    let queued: Vec<_> = (0..10).map(|_| log.queue(&Append::from_client(plain(1, 300, 1), 0)).unwrap()).collect();
    log.write_queued();
    let offsets: Vec<_> = queued.into_iter().map(|queued| queued.written().unwrap().base_offset).collect();
    assert_eq!(offsets, (0..10).collect::<Vec<_>>());
    assert_eq!((log.segment_count(), read_all(log, 0, Isolation::LogEnd)), (5, offsets));
}

#[test]
fn full_queue_is_written_automatically() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    let mut queued = Vec::new();
    while log.log_end_offset() == 0 {
        queued.push(log.queue(&Append::from_client(plain(1, 4_000, 1), 0)).unwrap());
        assert!(queued.len() < 100, "the queue has a byte limit");
    }
    let end = log.log_end_offset();
    for _ in 0..1_000 {
        queued.push(log.queue(&Append::from_client(plain(1, 1, 1), 0)).unwrap());
    }
    assert!(log.log_end_offset() > end, "the queue also limits the number of batches");
    log.write_queued();
    assert!(queued.into_iter().all(|queued| queued.written().is_ok()));
}

#[test]
fn new_options_apply_to_the_next_append() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    fixture.append(1, 2_000);

    log.update_options(Arc::new(LogOptions { segment_bytes: 1_000, ..LogOptions::default() }));
    let rejected = log.queue(&Append::from_client(plain(1, 2_000, 1), 0));
    assert!(matches!(rejected, Err(StorageError::BatchTooLarge { segment_bytes: 1_000, .. })));
}

#[test]
fn queued_append_fails_when_the_log_is_deleted() {
    let fixture = LogFixture::new(LogOptions::default());
    let queued = fixture.log().queue(&Append::from_client(plain(1, 10, 1), 0)).unwrap();
    drop(fixture.log().delete().unwrap());
    assert_eq!(queued.written().unwrap_err().code(), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn batch_with_a_stale_leader_epoch_is_rejected() {
    let fixture = LogFixture::new(LogOptions::default());
    let log = fixture.log();
    let queue = |epoch| log.queue(&Append::from_client(plain(1, 10, 1), epoch));
    let first = queue(5).unwrap();
    assert_eq!(queue(4).unwrap_err().code(), ErrorCode::NotLeaderOrFollower, "after a queued batch");
    log.write_queued();
    assert_eq!(first.written().unwrap().base_offset, 0);
    assert_eq!(queue(4).unwrap_err().code(), ErrorCode::NotLeaderOrFollower, "after a written batch");
    assert_eq!(log.log_end_offset(), 1);
}

#[test]
fn queued_append_fails_when_the_directory_goes_offline() {
    let fixture = LogFixture::new(unverified());
    let log = fixture.log();
    let queued = log.queue(&Append::from_client(from_producer(1, 0, 0, 2, false), 0)).unwrap();
    fixture.directory.as_ref().unwrap().fail(&StorageError::Offline { reason: "the disk is gone".into() });
    log.write_queued();
    assert_eq!(queued.written().unwrap_err().code(), ErrorCode::KafkaStorageError);
    assert_eq!((log.log_end_offset(), log.size()), (0, 0));
}

#[test]
fn producer_order_is_preserved_after_a_rejection_at_the_memory_limit() {
    let memory = with_producer_limit(1);
    let fixture = LogFixture::new(LogOptions { memory: memory.clone(), ..LogOptions::default() });
    let send = |id, sequence| {
        let appended = fixture.log().append(Append::from_client(from_producer(id, 0, sequence, 1, false), 0));
        appended.map(|info| info.base_offset).map_err(|error| error.code())
    };
    assert_eq!((send(1, 0), send(2, 0)), (Ok(0), Err(ErrorCode::KafkaStorageError)));
    fixture.log().expire_producers_after(0);
    assert_eq!(memory.producer_bytes(), 0);
    assert_eq!((send(2, 1), send(2, 0), send(2, 1)), (Err(ErrorCode::KafkaStorageError), Ok(1), Ok(2)));
}

#[test]
fn flood_on_one_partition_rejects_new_producers_of_its_topic_only() {
    let memory = with_producer_limit(30_000);
    let log_of = |topic| LogFixture::new(LogOptions { memory: memory.for_topic(topic), ..LogOptions::default() });
    let [flooded, sibling, quiet] = ["flood", "flood", "quiet"].map(log_of);
    let send =
        |fixture: &LogFixture, id| fixture.log().append(Append::from_client(from_producer(id, 0, 0, 1, false), 0));
    assert!((0..1_000).any(|id| send(&flooded, id).is_err()));
    for (fixture, is_accepted) in [(&sibling, false), (&quiet, true)] {
        assert_eq!(send(fixture, 5_000).is_ok(), is_accepted);
        assert_eq!(fixture.log().begin_verification(5_001, 0, 0, false).is_ok(), is_accepted);
    }
    drop(flooded);
    assert!(send(&sibling, 5_000).is_ok());
}

#[test]
fn markers_add_producers_at_the_memory_limit_only_without_verification() {
    for (transaction_verification, expected_count) in [(true, 1), (false, 3)] {
        let memory = with_producer_limit(1);
        let fixture = LogFixture::new(LogOptions { memory, transaction_verification, ..LogOptions::default() });
        let guard = fixture.log().begin_verification(1, 0, 0, false).unwrap();
        fixture.log().append(Append { guard, ..Append::from_client(from_producer(1, 0, 0, 1, true), 0) }).unwrap();
        for producer in [3, 2, 1] {
            end_transaction(fixture.log(), producer, 0, true).unwrap();
        }
        assert_eq!(fixture.log().log_end_offset(), 4);
        let known = fixture.log().active_producers().unwrap();
        assert!(known.len() == expected_count && known.iter().all(|it| it.transaction_start.is_none()), "{known:?}");
    }
}

#[test]
fn follower_tracks_the_epoch_of_a_marker_even_at_the_memory_limit() {
    let fixture = LogFixture::new(LogOptions { memory: with_producer_limit(0), ..LogOptions::default() });
    let leader = LogFixture::new(LogOptions::default());
    end_transaction(leader.log(), 7, 3, false).unwrap();
    let fetched = leader.log().read(0, u32::MAX, true, Isolation::LogEnd).unwrap().slice.unwrap().read().unwrap();
    fixture.log().append_as_follower(&fetched, 0).unwrap();
    assert_eq!(fixture.log().active_producers().unwrap().len(), 1);
    assert!(end_transaction(fixture.log(), 7, 2, true).is_err(), "the new leader accepted a fenced epoch");
}

#[test]
fn small_segments_do_not_roll_at_the_segment_limit() {
    let memory = LogAccounts::from(LogLimits { segments: 5, ..LogLimits::default() });
    let fixture = LogFixture::new(LogOptions { memory: memory.clone(), segment_ms: 1, ..LogOptions::default() });
    for number in 1..=20 {
        fixture.log().append(Append::from_client(plain(1, 10, number * 1_000), 0)).unwrap();
    }
    assert_eq!((fixture.log().log_end_offset(), fixture.log().segment_count(), memory.segments()), (20, 5, 5));
}

#[test]
fn closed_idle_log_resumes_with_its_state() {
    let mut fixture = LogFixture::new(unverified());
    let send =
        |log: &Log, sequence| log.append(Append::from_client(from_producer(1, 0, sequence, 1, true), 0)).unwrap();
    (0..3).for_each(|sequence| assert!(!send(fixture.log(), sequence).duplicate));
    assert!(!fixture.log().close_if_idle().unwrap(), "the log was written to after its last checkpoint");
    fixture.checkpoint();
    assert!(fixture.log().close_if_idle().unwrap() && !fixture.log().close_if_idle().unwrap());
    fixture.log().advance_high_watermark(3);
    assert_eq!(fixture.log().last_stable_offset(), 0, "the transaction is still open");
    assert!(send(fixture.log(), 2).duplicate);
    assert_eq!(send(fixture.log(), 3).base_offset, 3);
    fixture.checkpoint();
    assert!(fixture.log().close_if_idle().unwrap());
    assert!(fixture.crash().is_empty());
    assert_eq!(read_all(fixture.log(), 0, Isolation::LogEnd), [0, 1, 2, 3]);
}

#[test]
fn recent_rejection_still_applies_after_an_idle_log_is_closed() {
    let fixture = LogFixture::new(LogOptions { memory: with_producer_limit(1), ..LogOptions::default() });
    let send = |id, sequence| fixture.log().append(Append::from_client(from_producer(id, 0, sequence, 1, false), 0));
    assert!(send(1, 0).is_ok() && send(2, 0).is_err());
    fixture.log().expire_producers_after(0);
    fixture.checkpoint();
    assert!(fixture.log().close_if_idle().unwrap());
    assert!(matches!(send(2, 1), Err(StorageError::PossibleReordering { .. })));
    fixture.clock.advance(Duration::from_secs(10));
    assert!(send(2, 1).is_ok(), "no batch is in flight for that long");
}

#[test]
fn rejection_blocks_other_producers_only_after_many_rejections() {
    for (rejected_count, is_blocked) in [(16, false), (17, true)] {
        let fixture = LogFixture::new(LogOptions { memory: with_producer_limit(1), ..LogOptions::default() });
        let send =
            |id, sequence| fixture.log().append(Append::from_client(from_producer(id, 0, sequence, 1, false), 0));
        assert!(send(0, 0).is_ok() && (1..=rejected_count).all(|id| send(id, 50).is_err()));
        fixture.log().expire_producers_after(0);
        assert!(send(rejected_count, 51).is_err());
        assert!(
            fixture.log().begin_verification(98, 0, batch::NO_SEQUENCE, false).is_ok(),
            "offset commits have no sequence numbers"
        );
        fixture.log().expire_producers_after(0);
        assert_eq!(send(99, 7).is_err(), is_blocked, "{rejected_count}");
        fixture.log().expire_producers_after(0);
        assert!(send(1, 50).is_ok() && send(1, 51).is_ok());
    }
}

#[test]
fn producers_of_a_closed_idle_log_use_memory_until_they_expire() {
    let memory = LogAccounts::default();
    let fixture = LogFixture::new(LogOptions { memory: memory.clone(), ..LogOptions::default() });
    fixture.log().append(Append::from_client(from_producer(1, 0, 0, 1, false), 0)).unwrap();
    fixture.checkpoint();
    let bytes_before = memory.producer_bytes();
    assert!(fixture.log().close_if_idle().unwrap());
    assert_eq!((memory.producer_bytes(), memory.segments(), memory.index_bytes()), (bytes_before, 1, 0));
    fixture.log().expire_producers_after(0);
    assert_eq!(memory.producer_bytes(), 0);
    assert!(fixture.log().active_producers().unwrap().is_empty());
}

#[test]
fn failed_close_of_an_idle_log_keeps_the_index() {
    // Each iteration fails a different disk operation with a disk-full error.
    for operation in 0.. {
        let simulated = SimulatedDisk::new(1);
        let fixture = LogFixture::on(simulated.disk(), LogOptions::default());
        let send =
            |epoch, timestamp| fixture.log().append(Append::from_client(plain(1, 10, timestamp), epoch)).unwrap();
        for epoch in 0..3 {
            send(epoch, 1_000);
        }
        fixture.log().advance_high_watermark(3);
        fixture.checkpoint();
        fixture.log().delete_records_before(2).unwrap();
        simulated.fail_after(operation, Fault::Full);
        let _ = fixture.log().close_if_idle();
        if !simulated.faulted() {
            break;
        }
        simulated.clear_faults();
        simulated.set_full(false);
        if fixture.directory.as_ref().unwrap().failure().is_some() {
            continue;
        }
        send(2, 5_000);
        fixture.log().advance_high_watermark(4);
        let found = fixture.log().offset_for_timestamp(5_000, u64::MAX).unwrap();
        assert_eq!(found.map(|it| it.offset), Some(3), "operation {operation}");
    }
}
