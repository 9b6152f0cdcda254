//! `TaskGroup`: background tasks that stop together.

use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Background tasks that stop together. Clones are the same group.
#[derive(Clone, Debug, Default)]
pub struct TaskGroup {
    tracker: TaskTracker,
    stop: CancellationToken,
}

impl TaskGroup {
    /// Runs a task until it ends or the group stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Like [`TaskGroup::spawn`], for tasks that open busy connections. They are spread over the node's runtimes.
    pub fn spawn_spread(&self, task: impl Future<Output = ()> + Send + 'static) {
        let target = runtime::next_runtime();
        // A task is spawned on the runtime that is entered. `None` means that the node has only one.
        let _entered = target.as_ref().map(Handle::enter);
        self.spawn(task);
    }

    fn spawn_boxed(&self, task: super::BoxFuture<'static, ()>) {
        let stop = self.stop.clone();
        super::spawn(self.tracker.track_future(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        }));
    }

    /// Runs a task that watches [`TaskGroup::token`] itself. A stop waits for it.
    pub fn spawn_to_end(&self, task: impl Future<Output = ()> + Send + 'static) {
        super::spawn(self.tracker.track_future(task));
    }

    /// Runs work that may wait for the disk. A stop waits for work that has started, and later work is skipped. The
    /// receiver gets an error if the work was skipped or panicked.
    pub fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, result) = oneshot::channel();
        // This counts as a running task of the tracker, so `TaskGroup::stop` waits until it is dropped.
        let tracked = self.tracker.token();
        let stop = self.stop.clone();
        super::spawn_blocking(move || {
            let _tracked = tracked;
            // Skipped work must be dropped before `TaskGroup::stop` returns, because it may hold the lock of a log
            // directory. Locals are dropped in reverse order, so this binding drops it before `_tracked`.
            let work = work;
            if !stop.is_cancelled() {
                // The caller may not wait for the result.
                let _ = sender.send(work());
            }
        });
        result
    }

    /// Cancelled when the group stops.
    pub fn token(&self) -> &CancellationToken {
        &self.stop
    }

    /// Stops all tasks, and returns when they have ended.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tracker.close();
        self.tracker.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reports the number of tracked tasks when it is dropped.
    struct Witness(TaskTracker, tokio::sync::mpsc::UnboundedSender<usize>);

    impl Drop for Witness {
        fn drop(&mut self) {
            self.1.send(self.0.len()).unwrap();
        }
    }

    #[tokio::test]
    async fn skipped_work_is_dropped_while_it_is_tracked() {
        let (group, (sender, mut counts)) = (TaskGroup::default(), tokio::sync::mpsc::unbounded_channel());
        let witness = Witness(group.tracker.clone(), sender);
        group.stop.cancel();
        drop(group.blocking(move || drop(witness)));
        assert_eq!(counts.recv().await, Some(1));
    }
}
