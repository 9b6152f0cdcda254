//! The only crate that touches the operating system: clock, disk, random numbers, threads, memory accounts.
//!
//! Higher layers go through these types, so the same code runs on a real machine, in memory in a test, and in a seeded
//! simulation. `unsafe` code and platform differences are confined to this crate.
#![allow(clippy::disallowed_methods)]

mod account;
mod buffered;
mod clock;
mod descriptors;
mod disk;
pub mod gss;
pub mod heap;
mod host;
mod interruptible;
#[cfg(target_os = "macos")]
mod macos;
mod names;
pub mod per_thread;
mod port;
mod random;
mod scheduler;
mod slice;
pub mod socket;
mod thread;
mod timer;

pub use account::{Account, Charge, Permit};
pub use buffered::BufferedReads;
pub use clock::Clock;
pub use descriptors::Descriptors;
pub use disk::{Call, Calls, DeviceWork, Disk, Entry, Fault, File, FileStamp, Lock, Open, SimulatedDisk, Space};
pub use host::{Usage, host_name, machine_memory_bytes, open_file_limit, raise_open_file_limit, resident_bytes};
pub use interruptible::{Interrupter, Interruptible};
pub use names::{HostName, look_up};
pub use port::Port;
pub use random::{Random, random_bytes};
pub use scheduler::{Runtimes, all_runtimes, next_runtime, serving_threads, worker_count};
pub use scheduler::{share_woken_task, wake_worker, watch_write};
pub use slice::FileSlice;
pub use thread::{lower_thread_priority, spawn_thread};
pub use timer::ExactTimer;
