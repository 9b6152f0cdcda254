//! Runs `vltava setup install` on a host, through the system's `ssh`.
//!
//! The remote shell sees only constant words. All names and contents travel as JSON on standard input, and the host is
//! an argument after `--`.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Output, Stdio};

use serde::Deserialize;
use terminal::exit::Failure;

use super::history::{Replacement, Stamp, Stamps};
use super::host::{Host, Part};
use super::install::{State, warnings_in};

/// `-T` allocates no terminal. The timeouts keep a host that does not respond from blocking the command for ever.
const OPTIONS: [&str; 5] = ["-T", "-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=30"];
/// The exit code with which `ssh` reports an error of its own.
const SSH_FAILED: i32 = 255;
/// The exit code with which a program rejects a flag.
const WRONG_USE: i32 = 2;
const STAMP_FLAG: &str = "--stamp";

/// The JSON output of `install`.
#[derive(Deserialize)]
struct Response {
    error: Option<String>,
    parts: Option<BTreeMap<Part, State>>,
    /// The host's stamp, or an empty list if it has none.
    stamps: Option<Vec<Stamp>>,
}

/// Sends those of these parts that the host has. Returns their states afterwards.
/// A part is one of a host's two processes, the node or the Connect worker. The bundle has the files of each.
pub(super) fn install(host: &Host, parts: &[Part], flags: &[&'static str]) -> Result<BTreeMap<Part, State>, Failure> {
    let bundle = host.bundle(parts)?;
    let output = run(host, &serde_json::to_vec(&bundle)?, flags)?;
    // Only a response with a state for exactly the parts that were sent counts as an installation.
    let states = response(host, &output)?.parts.filter(|states| states.keys().eq(bundle.keys()));
    states.ok_or_else(|| did_not_run(host, &output))
}

/// Reads the hosts' stamps, and sends them nothing. Also returns the failure of each host that has not responded.
/// A stamp is what a host stores about its last deployment. It reveals that the local directory is an older copy.
pub(super) fn read_stamps(hosts: &[Host]) -> (Stamps, BTreeMap<String, Failure>) {
    let mut stamps = Stamps::default();
    let mut failures = BTreeMap::new();
    for host in hosts {
        terminal::progress(&format!("contacting {}", host.name));
        if let Err(failure) = read_stamp(host, &mut stamps) {
            failures.insert(host.name.clone(), failure);
        }
    }
    (stamps, failures)
}

/// Adds the host's stamp to `stamps`, or `None` if it has none yet. A host whose version lacks stamps is left out.
fn read_stamp(host: &Host, stamps: &mut Stamps) -> Result<(), Failure> {
    let no_replacement = b"null";
    let output = run(host, no_replacement, &[STAMP_FLAG])?;
    if output.status.code() == Some(WRONG_USE) && String::from_utf8_lossy(&output.stderr).contains(STAMP_FLAG) {
        warn(host, "its Vltava records no deployments, so an older copy of the directory goes unnoticed; upgrade it");
        return Ok(());
    }

    let mut found = response(host, &output)?.stamps.ok_or_else(|| did_not_run(host, &output))?;
    stamps.0.insert(host.name.clone(), found.pop());
    Ok(())
}

/// Stores a new stamp on the host, provided that the host still has the one that `replacement` expects.
pub(super) fn replace_stamp(host: &Host, replacement: &Replacement) -> Result<(), Failure> {
    let output = run(host, &serde_json::to_vec(replacement)?, &[STAMP_FLAG])?;
    response(host, &output)?.stamps.map(drop).ok_or_else(|| did_not_run(host, &output))
}

/// Runs `install` on the host with `input` on its standard input, which the argument `-` selects. It prints the lines
/// of standard error that start with `warning: `. The caller must check the exit status and the output.
fn run(host: &Host, input: &[u8], flags: &[&'static str]) -> Result<Output, Failure> {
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
        let _ = stdin.write_all(input);
    }
    let output = child.wait_with_output()?;

    for warning in warnings_in(&String::from_utf8_lossy(&output.stderr)) {
        warn(host, warning);
    }
    Ok(output)
}

fn warn(host: &Host, warning: &str) {
    terminal::end_progress();
    terminal::warn(&format!("{}: {}", host.name, terminal::visible(warning)));
}

/// Parses the output of `install`. Fails with the error that the host reports, with its control characters escaped.
fn response(host: &Host, output: &Output) -> Result<Response, Failure> {
    // A login script may print something first, so each `{` is tried as the start of the document.
    let printed = String::from_utf8_lossy(&output.stdout);
    match printed.match_indices('{').find_map(|(start, _)| serde_json::from_str(&printed[start..]).ok()) {
        Some(Response { error: Some(error), .. }) => Err(Failure::new(terminal::inert(&error)).about(&host.name)),
        Some(response) if output.status.success() => Ok(response),
        _ => Err(did_not_run(host, output)),
    }
}

/// The failure for a run that gave no usable response, because of `ssh` itself or of the Vltava on the host.
fn did_not_run(host: &Host, output: &Output) -> Failure {
    let complaint = String::from_utf8_lossy(&output.stderr);
    let remedy = match output.status.code() {
        Some(SSH_FAILED) => format!("`ssh root@{} true` must succeed", host.name),
        _ => "install this version's package on the host".to_owned(),
    };
    let reason = format!("`vltava setup install` did not run ({}): {}; {remedy}", output.status, complaint.trim());
    Failure::new(terminal::inert(&reason)).about(&host.name)
}
