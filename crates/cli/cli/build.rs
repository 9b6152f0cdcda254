//! Writes the text of `vltava --version`: the version, the commit and the Cargo features.
//!
//! The commit is `VLTAVA_COMMIT`, or Git's `HEAD`, or `unknown`. The script runs again when the binary's sources
//! change, not when `HEAD` does. So a commit links nothing again, and the text names the state that was compiled.
#![allow(clippy::disallowed_methods, reason = "a build script reads real files and its environment")]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// Folders under `crates` that the binary is not built from.
const NOT_COMPILED: [&str; 6] = ["tests", "testkit", "examples", "benches", "proptest-regressions", "README.md"];

fn main() {
    let root = Path::new("../../..");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=VLTAVA_COMMIT");
    let named = env::var("VLTAVA_COMMIT").ok().filter(|commit| !commit.is_empty());
    let commit = named.or_else(|| checked_out(root)).unwrap_or_else(|| "unknown".to_owned());

    let enabled = env::var("CARGO_CFG_FEATURE").unwrap_or_default();
    let mut features: Vec<&str> =
        enabled.split(',').filter(|name| !["", "default", "all-connectors"].contains(name)).collect();
    if features.is_empty() {
        features.push("none");
    }
    let version = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=VLTAVA_LONG_VERSION={version} (commit {commit}; features: {})", features.join(", "));
    link_debug_build_at_fixed_address();
}

/// A position-independent debug binary has 700,000 relocations, which cost over 10 ms at each start. The tests start it
/// thousands of times. Release builds stay position-independent.
fn link_debug_build_at_fixed_address() {
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|it| it == value);
    let is_static = env::var("CARGO_CFG_TARGET_FEATURE").is_ok_and(|it| it.contains("crt-static"));
    if is("PROFILE", "debug") && is("CARGO_CFG_TARGET_OS", "linux") && is("CARGO_CFG_TARGET_ENV", "gnu") && !is_static {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// The commit of the checkout, with `-modified` if the sources differ from it.
fn checked_out(root: &Path) -> Option<String> {
    // Sources that are unpacked inside another repository must not get that repository's commit.
    if !root.join(".git").exists() {
        return None;
    }
    let commit = git(root, &["rev-parse", "--short=8", "HEAD"])?;
    let changes = git(root, &["status", "--porcelain", "--", "crates", "Cargo.toml", "Cargo.lock"])?;
    // The entries of `crates/AREA/PACKAGE`.
    let sources = entries(&root.join("crates")).flat_map(|area| entries(&area)).flat_map(|package| entries(&package));
    for path in sources.chain([root.join("Cargo.toml"), root.join("Cargo.lock")]) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    Some(if changes.is_empty() { commit } else { format!("{commit}-modified") })
}

fn entries(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let all = fs::read_dir(folder).into_iter().flatten().flatten();
    all.filter(|entry| NOT_COMPILED.iter().all(|name| entry.file_name() != *name)).map(|entry| entry.path())
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    // Without the flag, `git status` locks the index, and a commit at the same time fails.
    let output = Command::new("git").arg("--no-optional-locks").args(arguments).current_dir(root).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
