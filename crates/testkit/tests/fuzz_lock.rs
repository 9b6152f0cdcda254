//! `fuzz/run` builds with `--locked`, and only the long tests run it.

#[test]
fn lock_file_of_the_fuzz_targets_has_their_crates() {
    let (manifest, lock) = (include_str!("../../../fuzz/Cargo.toml"), include_str!("../../../fuzz/Cargo.lock"));
    let paths = manifest.split("\"../crates/").skip(1).filter_map(|it| it.split('"').next());
    let crates: Vec<_> = paths.filter_map(|path| path.rsplit('/').next()).collect();
    assert!(!crates.is_empty());
    for name in crates {
        let is_locked = ["", "vltava-"].iter().any(|prefix| lock.contains(&format!("name = \"{prefix}{name}\"")));
        assert!(is_locked, "{name} is missing; run `cargo update --workspace` in fuzz/");
    }
}
