//! Ties a node's life to the process that started it. Call these after the signal handlers are installed.

use std::io;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, getppid, kill_process};

/// How often a temporary node looks for its parent.
const PARENT_CHECK: Duration = Duration::from_millis(100);

/// `--stop-on-eof`: stops the node when standard input ends.
pub(super) fn stop_on_eof() -> io::Result<()> {
    let watch = || {
        // A read error also means that the parent is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop();
    };
    runtime::spawn_thread("stdin", watch).map(drop)
}

/// `--temporary`: stops the node when this process is no longer its parent.
///
/// Linux's `PR_SET_PDEATHSIG` would fire when the *thread* ends that started the node, as a test's thread does.
pub(super) async fn stop_without(parent: Option<Pid>) {
    while getppid() == parent {
        tokio::time::sleep(PARENT_CHECK).await;
    }
    stop();
}

/// Stops the node as SIGTERM does.
pub(super) fn stop() {
    // A process may always signal itself.
    let _ = kill_process(getpid(), Signal::TERM);
}
