//! `vltava serve --stop-on-eof`: ties a node's life to the process that holds its standard input.

use std::io;

use rustix::process::{Signal, getpid, kill_process};

/// Sends SIGTERM to this process when standard input ends. Call it after the signal handlers are installed.
pub(super) fn stop_on_eof() -> io::Result<()> {
    let watch = || {
        // A read error also means that the parent is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // A process may always signal itself.
        let _ = kill_process(getpid(), Signal::TERM);
    };
    runtime::spawn_thread("stdin", watch).map(drop)
}
