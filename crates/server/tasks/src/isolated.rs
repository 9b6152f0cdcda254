//! Tasks on a thread of their own, which keep running while a hung disk blocks the runtime's worker threads. They must
//! do no disk I/O themselves.

use std::io;

use tokio::sync::oneshot;

use super::BoxFuture;

/// Runs a task, with the tasks and sockets that it creates, on a new thread. Dropping the call ends all of them.
pub async fn run_isolated(name: &str, task: BoxFuture<'static, ()>) -> io::Result<()> {
    // `here` is `Some` only in the simulation, which has no threads. `isolated` exempts the task from a simulated hang.
    #[cfg(feature = "simulation")]
    if let Some(here) = crate::executor::here() {
        // Each end of the channel sees when the other is dropped: the task stops if this call is dropped, and the call
        // returns when the task ends.
        let (mut running, ended) = oneshot::channel::<()>();
        here.isolated().spawn(async move {
            tokio::select! {
                biased;
                () = running.closed() => {}
                () = task => {}
            }
        });
        // The sender is only ever dropped.
        let _ = ended.await;
        return Ok(());
    }

    // As above, a dropped call closes the channel. The value that is sent reports whether the runtime could be built.
    let (mut sender, ended) = oneshot::channel();
    runtime::spawn_thread(name, move || {
        let result = tokio::runtime::Builder::new_current_thread().enable_all().build().map(|runtime| {
            runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = sender.closed() => {}
                    () = task => {}
                }
            });
        });
        // The caller may be gone.
        let _ = sender.send(result);
    })?;
    ended.await.unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
}
