//! What a machine does not let a test do is named where somebody sees it.

use std::fs::OpenOptions;
use std::io::Write;

/// Says that this test, or a part of it, is not possible here. What a passed test prints is not shown, so a line goes into the file that
/// `VLTAVA_SKIPPED` names: `./test` ends with it, and counts it as a failure where CI is true.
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
