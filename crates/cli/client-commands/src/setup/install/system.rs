//! The host's own programs: `systemctl`, `runuser` and `id`. None is called through a shell.
//!
//! A *part* is the node or the Connect worker. Its systemd unit and its Unix user have the same name.

use std::ffi::OsStr;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use terminal::exit::Failure;

use crate::setup::files;
use crate::setup::host::Part;

/// The one directory that the node's unit lets it write.
const STATE_DIRECTORY: &str = "/var/lib/vltava";
const DROP_IN: &str = "/etc/systemd/system/vltava.service.d/setup.conf";
/// Beside a running node, `serve --check` fails on its ports and directories, and says this if nothing else is wrong.
const ONLY_IN_USE: &str = "all other checks passed";

fn execute(command: &mut Command) -> Result<Output, Failure> {
    let output = command.stdin(Stdio::null()).output();
    output.map_err(|error| files::cannot("run", Path::new(command.get_program()), &error))
}

/// Returns the standard output of a program that succeeds, and all output of one that fails.
/// The outer error means that the program could not be started.
fn output(command: &mut Command) -> Result<Result<String, String>, Failure> {
    let output = execute(command)?;
    let printed = String::from_utf8_lossy(&output.stdout);
    if output.status.success() {
        return Ok(Ok(printed.trim().to_owned()));
    }
    Ok(Err(format!("{}{printed}", String::from_utf8_lossy(&output.stderr)).trim().to_owned()))
}

/// The numeric user id (`-u`) or group id (`-g`) of a part's user.
fn id(flag: &str, part: Part) -> Result<u32, Failure> {
    let user = part.unit();
    let id = output(Command::new("id").args([flag, user]))?.ok().and_then(|printed| printed.parse().ok());
    id.ok_or_else(|| {
        Failure::new(format!("there is no user {user}; install this version's package, as in docs/how-to/install.md"))
    })
}

pub(super) fn user_of(part: Part) -> Result<u32, Failure> {
    id("-u", part)
}

pub(super) fn group_of(part: Part) -> Result<u32, Failure> {
    id("-g", part)
}

/// Creates the directory of a part's files. The part can read it and not write it, and other users can do neither.
pub(super) fn restrict_directory(directory: &Path, group: u32) -> Result<(), Failure> {
    files::create_private_directory(directory)?;
    // The owner is root, which has the user id 0.
    std::os::unix::fs::chown(directory, Some(0), Some(group))
        .and_then(|()| std::fs::set_permissions(directory, Permissions::from_mode(0o750)))
        .map_err(|error| files::cannot("protect", directory, &error))
}

fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    output(Command::new("systemctl").args(arguments))?
        .map_err(|printed| Failure::new(format!("`systemctl {}` failed: {printed}", arguments.join(" "))))
}

/// The id of a part's process, if it runs.
pub(super) fn main_pid(part: Part) -> Result<Option<u32>, Failure> {
    let printed = systemctl(&["show", "--property=MainPID", "--value", part.unit()])?;
    let pid: u32 =
        printed.parse().map_err(|_| Failure::new(format!("systemctl reports `{printed}` as a process id")))?;
    // systemd reports 0 for a unit that has no process.
    Ok((pid != 0).then_some(pid))
}

/// Starts a part's unit, now and at each boot. A running process is stopped first.
pub(super) fn enable_and_restart(part: Part) -> Result<(), Failure> {
    let unit = part.unit();
    // The drop-in may have changed.
    systemctl(&["daemon-reload"])?;
    systemctl(&["enable", unit])?;
    systemctl(&["restart", unit])
        .map(drop)
        .map_err(|failure| Failure::new(format!("{failure}; `journalctl -u {unit}` on the host shows why")))
}

/// This program, as a part's user.
fn command_as(part: Part, arguments: &[&OsStr]) -> Result<Command, Failure> {
    let mut command = Command::new("runuser");
    command.args(["-u", part.unit(), "--"]).arg(std::env::current_exe()?).args(arguments).current_dir("/");
    Ok(command)
}

/// Runs this program as a part's user. The inner error is the output of a run that has failed.
pub(super) fn run_as(part: Part, arguments: &[&OsStr]) -> Result<Result<(), String>, Failure> {
    Ok(output(&mut command_as(part, arguments)?)?.map(drop))
}

/// The warnings in this program's standard error.
pub(in crate::setup) fn warnings_in(printed: &str) -> impl Iterator<Item = &str> {
    printed.lines().filter_map(|line| line.strip_prefix("warning: "))
}

/// What happens to the warnings of a check. A file that is checked twice gets them once.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Warnings {
    Print,
    Omit,
}

/// Runs a `--check` of a file. Returns all its output if it has failed.
fn run_check(part: Part, command: &[&str], file: &Path, warnings: Warnings) -> Result<Option<String>, Failure> {
    let arguments: Vec<&OsStr> = command.iter().map(OsStr::new).chain([file.as_os_str()]).collect();
    let output = execute(&mut command_as(part, &arguments)?)?;
    let standard_error = String::from_utf8_lossy(&output.stderr);
    for warning in warnings_in(&standard_error).filter(|_| warnings == Warnings::Print) {
        terminal::warn(&format!("{}: {warning}", part.noun()));
    }
    let printed = format!("{standard_error}{}", String::from_utf8_lossy(&output.stdout));
    Ok((!output.status.success()).then(|| printed.trim().to_owned()))
}

/// Prints the warnings about a stopped node's file. An error is left to its start, which reports it.
pub(super) fn print_node_warnings(file: &Path) -> Result<(), Failure> {
    // The other nodes may not run yet.
    run_check(Part::Node, &["serve", "--check", "--offline"], file, Warnings::Print).map(drop)
}

/// Fails unless a part that runs now would start again with `file`, a staged copy of its new properties. The caller
/// installs that copy only after this has succeeded.
pub(super) fn check_properties(part: Part, file: &Path, warnings: Warnings) -> Result<(), Failure> {
    let command: &[&str] = match part {
        Part::Node => &["serve", "--check"],
        Part::Connect => &["connect", "serve", "--check"],
    };
    let Some(printed) = run_check(part, command, file, warnings)? else { return Ok(()) };
    if printed.contains(ONLY_IN_USE) {
        return Ok(());
    }

    // Only the real errors are shown. The output also lists the settings that the check has derived, and reports the
    // running process's own ports and directories as in use.
    let errors: Vec<&str> =
        printed.lines().filter(|line| line.starts_with("error:") && !line.contains(" in use")).collect();
    Err(Failure::new(format!(
        "the {} would not start with the new {} and the files that it names, so it keeps the old ones:\n{}",
        part.noun(),
        part.properties_file(),
        if errors.is_empty() { printed.clone() } else { errors.join("\n") }
    )))
}

/// The file that lets the node's unit write these directories, if it needs one.
///
/// Its umask keeps the worker's user from the records in a `file:` store. The state directory's mode protects the rest.
pub(super) fn writable_paths_drop_in(paths: &[&Path]) -> Option<(PathBuf, Vec<u8>)> {
    let mut lines = String::new();
    for path in paths.iter().filter(|path| !path.starts_with(STATE_DIRECTORY)) {
        // The dash lets the node start while one of its disks is missing.
        lines += &format!("ReadWritePaths=\"-{}\"\n", escape(&path.to_string_lossy()));
    }
    (!lines.is_empty()).then(|| (PathBuf::from(DROP_IN), format!("[Service]\nUMask=0027\n{lines}").into_bytes()))
}

/// Keeps a path one quoted word of one line in a unit file.
fn escape(path: &str) -> String {
    let mut escaped = String::new();
    for character in path.chars() {
        match character {
            // systemd would expand a single `%` as a specifier.
            '%' => escaped.push_str("%%"),
            '"' | '\\' => escaped.extend(['\\', character]),
            _ if character.is_control() => escaped.extend(character.escape_default()),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_in_names_only_other_directories_and_keeps_them_text() {
        assert_eq!(writable_paths_drop_in(&[Path::new("/var/lib/vltava/a")]), None);
        let (_, content) = writable_paths_drop_in(&[Path::new("/a b/%h\"\nUser=root")]).unwrap();
        assert_eq!(
            String::from_utf8(content).unwrap(),
            "[Service]\nUMask=0027\nReadWritePaths=\"-/a b/%%h\\\"\\nUser=root\"\n"
        );
    }
}
