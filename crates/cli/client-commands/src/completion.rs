//! `vltava completion bash|zsh|fish`: what shells need to complete commands and flags.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use terminal::exit::Failure;

/// Print a shell completion script.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  source <(vltava completion bash)
  vltava completion zsh > ~/.zfunc/_vltava
  vltava completion fish > ~/.config/fish/completions/vltava.fish")]
pub struct Completion {
    /// The shell to generate completions for.
    shell: Shell,
}

impl Completion {
    /// Runs the command.
    pub fn run(self, mut command: Command) -> Result<ExitCode, Failure> {
        let mut text = Vec::new();
        clap_complete::generate(self.shell, &mut command, "vltava", &mut text);
        terminal::print(&String::from_utf8_lossy(&text))?;
        Ok(ExitCode::SUCCESS)
    }
}
