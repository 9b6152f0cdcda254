//! Reports tests that cannot run on this machine.

use std::fs::OpenOptions;
use std::io::Write;

/// Reports that this test, or a part of it, cannot run here. The output of a passed test is hidden, so this appends a
/// line to the file that `VLTAVA_SKIPPED` names. `./test` prints that file last, and counts a skip as a failure if CI
/// is true.
pub fn skipped(reason: &str) {
    // Each test has a thread with its name.
    let thread = std::thread::current();
    let line = format!("{}: {reason}\n", thread.name().unwrap_or("a test"));
    eprint!("skipped: {line}");
    if let Some(path) = std::env::var_os("VLTAVA_SKIPPED") {
        let file = OpenOptions::new().append(true).create(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("the file can be written");
    }
}
