//! Starts on directories of other versions, and on corrupt ones.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use batch::{BatchBuilder, Batches, Records};
use bytes::Bytes;
use config::Settings;
use internal_records::MetadataRecord;
use metadata::image::feature_record;
use metadata_files::checkpoint::MetadataSnapshot;
use metadata_files::format::Format;
use quorum::SnapshotId;
use runtime::{Clock, Disk, Random};

use crate::lifecycle::{Server, ServerOptions};

const LOG: &str = "/a/__cluster_metadata-0/00000000000000000000.log";
const INITIAL_SNAPSHOT: &str = "/a/__cluster_metadata-0/00000000000000000000-0000000000.checkpoint";
const BOOTSTRAP: &str = "/a/bootstrap.checkpoint";

fn settings() -> Settings {
    let mut pairs = Settings::zero_configuration_properties();
    let own = [
        ("log.dirs", "/a,/b"),
        ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("vltava.metrics.listener", ""),
    ];
    pairs.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    Settings::from_properties(&pairs).unwrap().0
}

/// A node with the levels that earlier builds formatted.
fn formatted() -> Disk {
    let (disk, features) = (Disk::memory(), vec!["metadata.version=30".to_owned(), "share.version=0".to_owned()]);
    let format = Format { cluster_id: "c".to_owned(), standalone: true, features, ..Format::default() };
    format.run(&disk, &settings(), &Clock::manual(0)).unwrap();
    disk
}

async fn start_and_stop(disk: &Disk) -> Result<(), String> {
    let options = ServerOptions { disk: disk.clone(), ..ServerOptions::new(settings()) };
    Server::start(options).await.map_err(|error| error.to_string())?.stop().await
}

fn read(disk: &Disk, path: &str) -> Vec<u8> {
    disk.read(Path::new(path)).unwrap()
}

fn write(disk: &Disk, path: &str, content: &[u8]) {
    disk.write_durably(Path::new(path), content).unwrap();
}

fn files(disk: &Disk) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut found, mut directories) = (BTreeMap::new(), vec![PathBuf::from("/a"), PathBuf::from("/b")]);
    while let Some(directory) = directories.pop() {
        for entry in disk.list(&directory).unwrap() {
            let path = directory.join(&entry.name);
            if entry.is_dir {
                directories.push(path);
            } else {
                found.insert(path.clone(), disk.read(&path).unwrap());
            }
        }
    }
    found
}

fn append(disk: &Disk, value: &[u8]) {
    let log = read(disk, LOG);
    let last = Batches::new(&log).last().unwrap().unwrap();
    let mut builder = BatchBuilder::new(last.next_offset()).leader_epoch(last.leader_epoch());
    builder.append(0, None, Some(value), &[]);
    write(disk, LOG, &[&log[..], &builder.build().unwrap()[..]].concat());
}

fn append_level(disk: &Disk, name: &str, level: i16) {
    append(disk, &internal_records::metadata::encode(&feature_record(&name.into(), level), 0).unwrap());
}

fn write_future_snapshot(disk: &Disk, path: &str) {
    let checkpoint =
        MetadataSnapshot { records: vec![feature_record(&"metadata.version".into(), 99)], ..Default::default() };
    write(disk, path, &checkpoint.encode(0, 30, 0).unwrap());
}

/// The levels of a feature in the metadata log.
fn logged_levels(disk: &Disk, name: &str) -> Vec<i16> {
    let log = Bytes::from(read(disk, LOG));
    let batches = Batches::new(&log).map(Result::unwrap).filter(|batch| !batch.is_control());
    let all = batches.flat_map(|batch| Records::new(&log.slice_ref(batch.bytes())).unwrap());
    let levels = all.filter_map(|record| match internal_records::metadata::decode(record.unwrap().value?).unwrap().0 {
        MetadataRecord::FeatureLevel(feature) if feature.name == name => Some(feature.feature_level),
        _ => None,
    });
    levels.collect()
}

/// Starts a node whose directories need recovery, and returns its error if it has one.
async fn rejection(change: impl FnOnce(&Disk)) -> Option<String> {
    let disk = formatted();
    start_and_stop(&disk).await.unwrap();
    write(&disk, &LOG.replace(".log", ".index"), b"corrupt");
    change(&disk);
    let before = files(&disk);
    let error = start_and_stop(&disk).await.err()?;
    assert!(files(&disk) == before, "files changed before this error: {error}");
    Some(error)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejected_directories_are_unchanged() {
    type Change = fn(&Disk);
    let cases: [(&str, Change); 14] = [
        ("metadata.version 99", |disk| append_level(disk, "metadata.version", 99)),
        ("metadata.version 99", |disk| write_future_snapshot(disk, BOOTSTRAP)),
        ("metadata.version 99", |disk| write_future_snapshot(disk, INITIAL_SNAPSHOT)),
        ("metadata.version 99", |disk| {
            write_future_snapshot(disk, &INITIAL_SNAPSHOT.replace("0-0000000000", "5-0000000001"))
        }),
        ("share.version 9", |disk| append_level(disk, "share.version", 9)),
        ("future.version 1", |disk| append_level(disk, "future.version", 1)),
        ("cannot be read", |disk| append(disk, &[1, 99, 0, 0])),
        ("not a valid snapshot", |disk| write(disk, INITIAL_SNAPSHOT, b"corrupt")),
        ("quorum-state is corrupt", |disk| write(disk, "/a/__cluster_metadata-0/quorum-state", b"{")),
        ("identity is corrupt", |disk| write(disk, "/a/__cluster_metadata-0/vltava-log-identity", b"?")),
        ("cannot be merged", |disk| write(disk, "/a/__cluster_metadata-0/vltava-foreign-quorum", b"")),
        ("file is missing", |disk| disk.rename(Path::new(LOG), Path::new(&LOG.replace("0.log", "7.log"))).unwrap()),
        ("/b", |disk| write(disk, "/b/meta.properties", b"version=1\ncluster.id=c\nnode.id=2\n")),
        ("/b", |disk| write(disk, "/b/meta.properties", &read(disk, "/a/meta.properties"))),
    ];
    for (expected, change) in cases {
        let error = rejection(change).await;
        assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{expected}: {error:?}");
    }
    let downgraded = |disk: &Disk| {
        append_level(disk, "share.version", 9);
        append_level(disk, "share.version", 1);
    };
    assert_eq!(rejection(downgraded).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_metadata_log_is_unchanged() {
    /// The bytes of a batch that precede its CRC.
    const UNCHECKED_BYTES: usize = 17;
    for seed in 0..12 {
        let random = Random::seeded(seed);
        let below = |limit: usize| random.next_u64() as usize % limit;
        let flip_bit = |disk: &Disk| {
            let mut batches: Vec<_> = Batches::new(&read(disk, LOG)).map(|it| it.unwrap().bytes().to_vec()).collect();
            let chosen = below(batches.len());
            let checked = &mut batches[chosen][UNCHECKED_BYTES..];
            checked[below(checked.len())] ^= 1 << below(8);
            write(disk, LOG, &batches.concat());
        };
        assert!(rejection(flip_bit).await.is_some(), "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn formatted_levels_are_logged_once_and_never_raised() {
    for has_layout_of_kafka_4_4 in [false, true] {
        let disk = formatted();
        if has_layout_of_kafka_4_4 {
            let mut snapshot = MetadataSnapshot::read(&disk, Path::new(INITIAL_SNAPSHOT)).unwrap();
            snapshot.records = MetadataSnapshot::read(&disk, Path::new(BOOTSTRAP)).unwrap().records;
            write(&disk, INITIAL_SNAPSHOT, &snapshot.encode(SnapshotId::BOOTSTRAP.epoch, 30, 0).unwrap());
            disk.remove_file(Path::new(BOOTSTRAP)).unwrap();
        }
        for _ in 0..2 {
            start_and_stop(&disk).await.unwrap();
            assert_eq!(logged_levels(&disk, "metadata.version"), [30]);
            assert!(logged_levels(&disk, "share.version").is_empty());
        }
    }
}
