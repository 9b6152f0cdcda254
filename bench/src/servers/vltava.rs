//! Vltava as a user starts it, with the durability of Apache Kafka: acknowledgements do not wait for the disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::{Failure, Within};
use crate::machine;

/// For a fair comparison: Kafka does not fsync before it acknowledges, and serves no metrics over HTTP.
pub const SETTINGS: &str = "vltava.durability=kafka\nvltava.metrics.listener=\n";

/// The flags that choose the binary to measure.
#[derive(Clone, Debug, clap::Args)]
pub struct BinaryOptions {
    /// The Vltava binary to measure; without this, the `dist` profile is built.
    #[arg(long)]
    vltava: Option<PathBuf>,
    /// Accepts a binary of the profile `quick`, in which only the broker's request paths are optimized.
    #[arg(long)]
    allow_quick_build: bool,
}

impl BinaryOptions {
    /// The binary that `--vltava` names, or a new one.
    pub fn measured(&self) -> Result<Vltava, Failure> {
        self.vltava.as_deref().map_or_else(Vltava::build, |binary| self.find(binary))
    }

    /// The binary at this path, if its build may be measured.
    pub fn find(&self, binary: &Path) -> Result<Vltava, Failure> {
        let vltava = Vltava::find(binary)?;
        self.check_build(binary, &vltava.description())?;
        Ok(vltava)
    }

    fn check_build(&self, binary: &Path, version: &str) -> Result<(), Failure> {
        if version.ends_with(", quick build") && !self.allow_quick_build {
            return Err(Failure::new(format!(
                "{} is a quick build, so most of it is unoptimized; use `cargo build --release`, or pass \
                 --allow-quick-build",
                binary.display()
            )));
        }
        Ok(())
    }
}

/// A Vltava binary.
#[derive(Clone, Debug)]
pub struct Vltava {
    binary: PathBuf,
    profile: Option<PathBuf>,
    /// The number of worker threads, if it is not that of the cores.
    workers: Option<usize>,
}

impl Vltava {
    /// The binary at this path.
    fn find(binary: &Path) -> Result<Vltava, Failure> {
        let what = format!("no Vltava at {} (without --vltava, bench builds one)", binary.display());
        let binary = fs::canonicalize(binary).within(what)?;
        Ok(Vltava { binary, profile: None, workers: None })
    }

    /// Builds the `dist` profile of this workspace into its `target` directory.
    fn build() -> Result<Vltava, Failure> {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut cargo = Command::new("cargo");
        cargo.args(["build", "--locked", "--profile", "dist", "-p", "vltava", "--target-dir", "target"]);
        let status = cargo.current_dir(&workspace).status().within("cannot run cargo; name a binary with --vltava")?;
        if !status.success() {
            return Err(Failure::new(format!("building Vltava ended with {status}")));
        }
        Vltava::find(&workspace.join("target/dist/vltava"))
    }

    /// The same binary under Callgrind, which writes its dumps beside `profile`.
    pub fn under_callgrind(&self, profile: &Path) -> Vltava {
        Vltava { profile: Some(profile.to_owned()), ..self.clone() }
    }

    /// The same binary with the threads and the defaults of a machine with this many cores.
    pub fn with_workers(&self, workers: usize) -> Vltava {
        Vltava { workers: Some(workers), ..self.clone() }
    }

    /// The version text of the binary.
    pub fn description(&self) -> String {
        let version = machine::first_line_of(Command::new(&self.binary).arg("--version"));
        version.map_or_else(|| "Vltava".to_owned(), |version| version.replacen("vltava", "Vltava", 1))
    }

    /// The binary without arguments.
    pub fn client_command(&self) -> Command {
        Command::new(&self.binary)
    }

    /// `vltava format`.
    pub fn format_command(&self, properties: &Path, cluster_id: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(["format", "-t", cluster_id, "-c"]).arg(properties);
        command
    }

    /// `vltava restore`.
    pub fn restore_command(&self, properties: &Path, cluster_id: &str, url: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(["restore", url, "-t", cluster_id, "-c"]).arg(properties);
        command
    }

    /// `vltava serve`.
    pub fn serve_command(&self, properties: &Path) -> Command {
        let mut command = Command::new(&self.binary);
        if let Some(profile) = &self.profile {
            command = Command::new("valgrind");
            command.args(["--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes"]);
            command.arg(format!("--callgrind-out-file={}", profile.display())).arg(&self.binary);
        }
        command.envs(self.workers.map(|workers| ("TOKIO_WORKER_THREADS", workers.to_string())));
        command.arg("serve").arg(properties);
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_build_is_measured_only_on_request() {
        let accepts = |allow_quick_build: bool, version: &str| {
            BinaryOptions { vltava: None, allow_quick_build }.check_build(Path::new("vltava"), version).is_ok()
        };
        let release = "Vltava 0.2.0 (commit 7cd5b681; features: connect)";
        let quick = format!("{release}, quick build");

        assert!(accepts(false, release));
        assert!(!accepts(false, &quick));
        assert!(accepts(true, &quick));
    }
}
