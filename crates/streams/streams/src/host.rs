//! Hooks for programs whose operators run in an interpreter.

use std::fmt::Debug;
use std::io;
use std::thread::JoinHandle;

/// Lets an interpreter take its lock once for each run of records, instead of once for each call of a function. Set it
/// with [`StreamsConfig::host`](crate::StreamsConfig::host). Each method must call `work` exactly once.
pub trait Host: Debug + Send + Sync + 'static {
    /// Starts a stream thread.
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>>;

    /// Runs operators and codecs, for about 10 ms.
    fn process(&self, work: &mut dyn FnMut());

    /// Waits for the producer inside [`process`](Host::process). `work` calls no operator.
    fn wait(&self, work: &mut (dyn FnMut() + Send));
}
