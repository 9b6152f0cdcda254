//! Other programs that tests run, found in a way that works on a minimal system.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Sends a signal such as `-TERM` to a process. Returns false if the process does not exist.
pub fn send_signal(signal: &str, pid: impl Display) -> bool {
    // Every shell has `kill` built in, but the program of that name is in an optional package.
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("kill {signal} {pid}")]).stderr(Stdio::null());
    shell.status().expect("a shell runs").success()
}

/// The Python that has librdkafka's client, once `interop/run` has installed it.
pub fn librdkafka_python() -> Option<PathBuf> {
    let usual_cache = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../interop/.cache");
    let cache = std::env::var_os("INTEROP_CACHE").map_or(usual_cache, PathBuf::from);
    let python = cache.join("python/bin/python");
    let found = Command::new(&python).args(["-c", "import confluent_kafka"]).stderr(Stdio::null()).status();
    found.is_ok_and(|status| status.success()).then_some(python)
}
