//! Runs a server in a temporary directory until the test process ends.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The path of a program on `PATH`, in `/usr/sbin` or among the tools that `./test` installs.
pub fn find(name: &str) -> Option<String> {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/tools/bin");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain([PathBuf::from("/usr/sbin"), tools]);
    let program = directories.map(|directory| directory.join(name)).find(|program| program.exists())?;
    Some(program.to_str()?.to_owned())
}

/// Runs a script whose last command starts the server in the background. The supervisor kills the server when its
/// standard input closes, which happens however the test process ends.
pub fn start(script: &str, arguments: &[&str]) -> Child {
    let script = format!(
        r#"directory=$(mktemp -d) && cd "$directory" || exit
        trap 'kill -9 $!; wait; cd /; rm -rf "$directory"' EXIT
        trap exit HUP INT TERM
        {script}
        read -r _"#
    );
    let mut command = Command::new("sh");
    command.args(["-c", &script, "sh"]).args(arguments).process_group(0);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}
