//! Tests of the simulated disk's guarantees.

use super::*;

fn write(file: &super::super::File, offset: u64, bytes: &[u8]) {
    file.write_all_at(&[IoSlice::new(bytes)], offset).unwrap();
}

#[test]
fn only_fsynced_data_is_guaranteed_to_survive() {
    let mut kept = [0; 3];
    for seed in 0..200 {
        let simulated = SimulatedDisk::new(seed);
        let disk = simulated.disk();
        let path = Path::new("/d/a");
        disk.create_dir_all(Path::new("/d")).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let file = disk.open(path, Open::Create).unwrap();
        write(&file, 0, &[1; 1000]);
        file.sync_data().unwrap();
        disk.sync_dir(Path::new("/d")).unwrap();

        write(&file, 1000, &[2; 1000]);
        disk.open(Path::new("/d/b"), Open::Create).unwrap();
        simulated.restore_power();
        assert!(file.len().is_err(), "a restart invalidates open files");

        let content = disk.read(path).unwrap();
        assert_eq!(content[..1000], [1; 1000], "seed {seed}");
        assert!(content[1000..].iter().all(|&byte| byte == 0 || byte == 2), "seed {seed}");
        // The write starts in the middle of a sector, so its three parts survive independently.
        for (piece, bytes) in [1000..1024, 1024..1536, 1536..2000].into_iter().enumerate() {
            kept[piece] += usize::from(content.get(bytes).is_some_and(|bytes| bytes.iter().all(|&byte| byte == 2)));
        }
    }
    assert!(kept.iter().all(|&count| (40..160).contains(&count)), "{kept:?}");
}

#[test]
fn directory_changes_become_durable_in_order() {
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..100 {
        let simulated = SimulatedDisk::new(seed);
        let disk = simulated.disk();
        for name in ["/a", "/b"] {
            disk.open(Path::new(name), Open::Create).unwrap();
        }
        disk.sync_dir(Path::new("/")).unwrap();
        disk.rename(Path::new("/a"), Path::new("/c")).unwrap();
        disk.remove_file(Path::new("/b")).unwrap();
        simulated.restore_power();
        let names: Vec<_> = disk.list(Path::new("/")).unwrap().into_iter().map(|entry| entry.name).collect();
        seen.insert(names.concat());
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), ["ab", "bc", "c"]);
}

#[test]
fn retry_of_a_failed_fsync_does_not_restore_lost_data() {
    let lost = (0..100).filter(|&seed| {
        let simulated = SimulatedDisk::new(seed);
        let disk = simulated.disk();
        let file = disk.open(Path::new("/a"), Open::Create).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        write(&file, 0, &[1; 100]);
        simulated.fail_after(0, Fault::Io);
        assert_eq!(file.sync_data().unwrap_err().raw_os_error(), Some(EIO));
        file.sync_data().unwrap();
        simulated.restore_power();
        disk.read(Path::new("/a")).unwrap() != [1; 100]
    });
    assert!(lost.count() > 20, "a successful retry must not restore the lost data");
}

#[test]
fn full_disk_rejects_only_operations_that_need_space() {
    let simulated = SimulatedDisk::new(1);
    let disk = simulated.disk();
    let file = disk.open(Path::new("/a"), Open::Create).unwrap();
    write(&file, 0, &[1; 100]);
    simulated.set_full(true);
    let error = file.write_all_at(&[IoSlice::new(&[2; 100])], 100).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(disk.free_space(Path::new("/")).unwrap().available, 0);
    file.set_len(50).unwrap();
    file.sync_data().unwrap();
    disk.remove_file(Path::new("/a")).unwrap();
    simulated.set_full(false);
    disk.open(Path::new("/b"), Open::CreateNew).unwrap();
}

#[test]
fn removing_a_file_frees_its_space() {
    let simulated = SimulatedDisk::new(1);
    let disk = simulated.disk();
    simulated.set_capacity(1000);
    disk.open(Path::new("/reserve"), Open::Create).unwrap().allocate(600).unwrap();
    let file = disk.open(Path::new("/a"), Open::Create).unwrap();
    write(&file, 0, &[1; 400]);
    assert_eq!(disk.free_space(Path::new("/")).unwrap().available, 0);
    assert_eq!(file.write_all_at(&[IoSlice::new(&[2; 100])], 400).unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert!(file.allocate(2000).is_err());
    disk.remove_file(Path::new("/reserve")).unwrap();
    write(&file, 400, &[2; 100]);
}

#[test]
fn same_seed_gives_the_same_bytes() {
    let run = |seed| {
        let simulated = SimulatedDisk::new(seed);
        let disk = simulated.disk();
        let file = disk.open(Path::new("/a"), Open::Create).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        (0..20).for_each(|n| write(&file, n * 700, &[n as u8; 700]));
        simulated.fail_after(1, Fault::PowerCut);
        write(&file, 14_000, b"x");
        assert!(file.sync_data().is_err() && !simulated.is_powered() && disk.read(Path::new("/a")).is_err());
        simulated.restore_power();
        (disk.read(Path::new("/a")).unwrap(), simulated.trace())
    };
    assert_eq!(run(3), run(3));
    assert!((0..10).any(|seed| run(seed).0 != run(3).0));
}

#[test]
fn durable_replace_is_atomic_at_every_power_cut() {
    let (old, new) = (vec![1; 2000], vec![2; 3000]);
    let mut found = [0; 2];
    for seed in 0..30 {
        for cut in 0..8 {
            let simulated = SimulatedDisk::new(seed);
            let (disk, path) = (simulated.disk(), Path::new("/a"));
            disk.write_durably(path, &old).unwrap();
            simulated.fail_after(cut, Fault::PowerCut);
            let written = disk.write_durably(path, &new);
            simulated.restore_power();
            let content = disk.read(path).unwrap();
            let is_new = content == new;
            assert!(is_new || (written.is_err() && content == old), "seed {seed}, power cut at operation {cut}");
            found[usize::from(is_new)] += 1;
        }
    }
    assert!(found.iter().all(|&count| count > 0), "{found:?}");
}
