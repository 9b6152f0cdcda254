//! `Tool`: a child process that reads and prints lines, such as a load generator or an emulated device.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use crate::failure::{Failure, Within};
use crate::servers::{last_lines, run_to_end};

/// Longer than the Java producer's `delivery.timeout.ms`.
const TIMEOUT: Duration = Duration::from_secs(150);

/// A running tool. Dropping it kills it.
pub struct Tool {
    name: &'static str,
    child: Child,
    lines: Receiver<String>,
    errors: PathBuf,
}

impl Tool {
    /// Starts the command. Its standard error goes to a file in `directory`.
    pub fn spawn(name: &'static str, command: &mut Command, directory: &Path) -> Result<Tool, Failure> {
        let errors = directory.join(format!("{name}.log"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&errors).within(errors.display())?);
        let mut child = command.spawn().within(command.get_program().display())?;
        let (sender, lines) = mpsc::channel();
        if let Some(output) = child.stdout.take() {
            thread::spawn(move || {
                BufReader::new(output).lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
            });
        }
        Ok(Tool { name, child, lines, errors })
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Writes to its standard input.
    pub fn write_line(&mut self, line: &str) -> Result<(), Failure> {
        let written = self.child.stdin.iter_mut().try_for_each(|input| writeln!(input, "{line}"));
        written.map_err(|_| self.failure("exited"))
    }

    /// Closes its standard input.
    pub fn close_input(&mut self) {
        drop(self.child.stdin.take());
    }

    /// Waits for a line of its standard output.
    pub fn next_line(&self) -> Result<String, Failure> {
        self.next_line_after(Duration::ZERO)
    }

    /// The same for a line that follows work of this duration.
    pub fn next_line_after(&self, work: Duration) -> Result<String, Failure> {
        self.lines.recv_timeout(work + TIMEOUT).map_err(|_| self.failure("exited or timed out"))
    }

    /// An error that quotes the end of its standard error.
    pub fn failure(&self, problem: &str) -> Failure {
        let errors = last_lines(&fs::read_to_string(&self.errors).unwrap_or_default());
        Failure::new(format!("{} {problem}: {errors}", self.name))
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A path below `bench`.
pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Compiles a C file below `bench` into `directory`, once, and returns the command that runs it.
pub fn compile(path: &str, library: Option<&Path>, directory: &Path) -> Result<Command, Failure> {
    let binary = directory.join(Path::new(path).file_stem().unwrap_or_default());
    if !binary.exists() {
        let mut cc = Command::new("cc");
        cc.args(["-O2", "-pthread", "-o"]).arg(&binary).arg(source(path)).args(library);
        cc.args(library.and_then(Path::parent).map(|parent| format!("-Wl,-rpath,{}", parent.display())));
        run_to_end(cc, &format!("compiling {path}"))?;
    }
    Ok(Command::new(binary))
}

/// Runs a system command to its end.
pub fn run(program: &str, arguments: &[&str]) -> Result<(), Failure> {
    let mut command = Command::new(program);
    command.args(arguments);
    run_to_end(command, program)
}
