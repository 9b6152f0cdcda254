//! Runs `vltava setup install` on a host, through the system's `ssh`.
//!
//! The remote shell sees only constant words. All names and contents travel as JSON on standard input, and the host is
//! an argument after `--`.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};

use serde::Deserialize;
use terminal::exit::Failure;

use super::host::{Host, Part};
use super::install::State;

/// A host that does not respond must not hold the command for ever.
const OPTIONS: [&str; 5] = ["-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=30"];
/// The exit code with which `ssh` reports an error of its own.
const SSH_FAILED: i32 = 255;

/// The JSON output of `install`.
#[derive(Deserialize)]
struct Response {
    error: Option<String>,
    parts: Option<BTreeMap<Part, State>>,
}

/// Sends those of these parts that the host has. Returns their states afterwards.
pub(super) fn install(host: &Host, parts: &[Part], flags: &[&'static str]) -> Result<BTreeMap<Part, State>, Failure> {
    let bundle = host.bundle(parts)?;
    let input = serde_json::to_vec(&bundle)?;

    let mut child = Command::new("ssh")
        .args(OPTIONS)
        .args(["--", &format!("root@{}", host.name), "vltava", "setup", "install", "-", "--json"])
        .args(flags)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|error| Failure::new(format!("cannot run ssh: {error}; install OpenSSH's client")))?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the other side has ended early, its output says why.
        let _ = stdin.write_all(&input);
    }
    let output = child.wait_with_output()?;

    // A login script may print something first.
    let printed = String::from_utf8_lossy(&output.stdout);
    let response = printed.match_indices('{').find_map(|(start, _)| serde_json::from_str(&printed[start..]).ok());
    let reason = match response {
        Some(Response { parts: Some(states), .. }) if output.status.success() && states.keys().eq(bundle.keys()) => {
            return Ok(states);
        }
        Some(Response { error: Some(error), .. }) => error,
        _ => {
            let complaint = String::from_utf8_lossy(&output.stderr);
            let remedy = match output.status.code() {
                Some(SSH_FAILED) => format!("`ssh root@{} true` must succeed", host.name),
                _ => "install this version's package on the host".to_owned(),
            };
            format!("`vltava setup install` did not run ({}): {}; {remedy}", output.status, complaint.trim())
        }
    };
    Err(Failure::new(terminal::inert(&reason)).about(&host.name))
}
