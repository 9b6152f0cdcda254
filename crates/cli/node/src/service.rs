//! What the broker, Connect, the registry and the console share when they start and stop.

use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc;

use config::Settings;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// The last line of a start page. `vltava dev cluster` waits for it.
pub(crate) const READY_LINE: &str = "Stop with Ctrl-C.";

/// What a service reports when its port is bound.
#[derive(Clone)]
pub(crate) struct Listening {
    /// Separated by commas.
    pub(crate) urls: String,
    pub(crate) requires_authentication: bool,
}

/// What a service is started with.
pub(crate) struct Service {
    /// The node's keys that begin with `vltava.NAME.`, without that prefix. `listeners` is the service's own listener.
    /// `bootstrap.servers` and `security.protocol` default to a listener of this node.
    pub(crate) properties: Vec<(String, String)>,
    /// The node's settings.
    pub(crate) node: Settings,
    /// The name and the bound address of each of the node's listeners.
    pub(crate) addresses: Vec<(String, SocketAddr)>,
    /// The services that have started before this one, by name.
    pub(crate) started: Vec<(&'static str, Listening)>,
    /// The file that the node's settings were read from.
    pub(crate) file: Option<PathBuf>,
    /// Takes the service's URL, for the start page. Send it as soon as the port is bound.
    pub(crate) listening: mpsc::Sender<Listening>,
    /// Completes when the node stops.
    pub(crate) stop: oneshot::Receiver<()>,
}

/// The signals that ask for a clean stop.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    /// SIGHUP stops a process that writes to a terminal. Under `nohup` or a service manager it is ignored.
    stops_on_hangup: bool,
}

impl StopSignals {
    pub(crate) fn listen() -> std::io::Result<StopSignals> {
        Ok(StopSignals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            stops_on_hangup: std::io::stdout().is_terminal() || std::io::stderr().is_terminal(),
        })
    }

    pub(crate) async fn any(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => break,
                _ = self.interrupt.recv() => break,
                Some(()) = self.hangup.recv() => match self.stops_on_hangup {
                    true => break,
                    false => terminal::note("SIGHUP is ignored; send SIGTERM to stop the process"),
                },
            }
        }
        // A terminal that closes can send SIGHUP twice, which must not cut the shutdown short.
        self.stops_on_hangup = false;
    }
}
