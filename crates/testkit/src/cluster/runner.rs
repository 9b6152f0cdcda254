//! What runs the tasks of one node, so that a kill can end them all at once.

use broker::{Server, ServerOptions, StartError};
use simulation::{Host, Simulation};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::DEADLINE;

#[derive(Debug)]
pub(super) enum Runner {
    Threads(Runtime),
    Simulated(Host),
}

impl Runner {
    pub(super) fn new(thread_name: String) -> Runner {
        if let Some(simulation) = Simulation::current() {
            return Runner::Simulated(simulation.new_host());
        }
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // The step `threads` of ./test sets the variable.
        if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
            builder.worker_threads(2);
        }
        Runner::Threads(builder.thread_name(thread_name).enable_all().build().expect("a runtime"))
    }

    pub(super) fn start(&self, options: ServerOptions) -> oneshot::Receiver<Result<Server, StartError>> {
        match self {
            Runner::Threads(_) => self.spawn(Server::start(options)),
            Runner::Simulated(host) => host.start(options),
        }
    }

    /// The receiver fails if the work panics.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> oneshot::Receiver<T> {
        match self {
            Runner::Threads(runtime) => {
                let (sender, result) = oneshot::channel();
                runtime.spawn(async move { drop(sender.send(work.await)) });
                result
            }
            Runner::Simulated(host) => host.spawn(work),
        }
    }

    /// Ends all tasks, and returns when they are gone.
    pub(super) async fn kill(self, server: Option<Server>) {
        let Runner::Threads(runtime) = self else { return self.abandon(server) };
        let ending = tokio::task::spawn_blocking(move || {
            drop(server);
            runtime.shutdown_timeout(DEADLINE);
        });
        ending.await.expect("the runtime shuts down");
    }

    /// Ends all tasks without waiting for threads.
    pub(super) fn abandon(self, server: Option<Server>) {
        match self {
            Runner::Threads(runtime) => {
                drop(server);
                runtime.shutdown_background();
            }
            Runner::Simulated(host) => drop((host, server)),
        }
    }
}
