//! `Scratch`: the directory of one run. Each server gets a `Place` in it: a subdirectory and ports.
//!
//! All servers use one file system. The directory is removed at the end, and the next run removes what a killed run has
//! left.

use std::cell::Cell;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use clap::Args;

use crate::failure::{Failure, Within};
use crate::machine;

const PREFIX: &str = "run-";
/// The distance between the ports of two servers.
const PORT_DISTANCE: u16 = 10;
/// The maximum number of port ranges to try.
const PORT_TRIES: u32 = 500;

/// The directory and the ports of one server.
#[derive(Clone, Debug)]
pub struct Place {
    /// Its directory: settings, log output and data.
    pub directory: PathBuf,
    /// The port for clients.
    pub port: u16,
    /// The port of the controller.
    pub controller_port: u16,
    /// The port of the TLS listener, if the server has one.
    pub tls_port: u16,
    /// The port of the SASL listener, if the server has one.
    pub login_port: u16,
    /// The CPU that the server is pinned to.
    pub cpu: Option<usize>,
}

impl Place {
    /// The address of the main listener.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The address of the TLS listener.
    pub fn tls_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.tls_port).into()
    }

    /// The address of the SASL listener.
    pub fn login_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.login_port).into()
    }

    /// `log.dirs`.
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }
}

/// The flags for the directory and the ports of a run.
#[derive(Args, Debug)]
pub struct ScratchOptions {
    /// Where the brokers keep their data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

impl ScratchOptions {
    /// A new directory, whose servers are not pinned to a CPU.
    pub fn create(&self) -> Result<Scratch, Failure> {
        Scratch::create(&self.data, self.port, None)
    }
}

/// The directory of a run.
pub struct Scratch {
    root: PathBuf,
    first_port: u16,
    cpu: Option<usize>,
    places: Cell<u16>,
    topics: Cell<u32>,
}

impl Scratch {
    /// A new directory below `parent`; servers get ports from `first_port` on and are pinned to `cpu`.
    pub fn create(parent: &Path, first_port: u16, cpu: Option<usize>) -> Result<Scratch, Failure> {
        fs::create_dir_all(parent).within(parent.display())?;
        remove_abandoned(parent)?;
        let root = parent.join(format!("{PREFIX}{}", std::process::id()));
        fs::create_dir_all(&root).within(root.display())?;
        let root = fs::canonicalize(&root).within(root.display())?;
        Ok(Scratch { root, first_port, cpu, places: Cell::new(0), topics: Cell::new(0) })
    }

    /// The directory.
    pub fn directory(&self) -> &Path {
        &self.root
    }

    /// A topic name that no cluster has had in this run.
    pub fn topic(&self) -> String {
        format!("bench-{}", self.topics.replace(self.topics.get() + 1))
    }

    /// A place that no server has had in this run.
    pub fn place(&self, name: &str) -> Result<Place, Failure> {
        for _ in 0..PORT_TRIES {
            let number = self.places.get();
            self.places.set(number + 1);
            let first = self.first_port.saturating_add(number.saturating_mul(PORT_DISTANCE));
            let ports = [0, 1, 2, 3].map(|distance| first.saturating_add(distance));
            if ports.into_iter().all(is_free) {
                let directory = self.root.join(format!("{name}-{number}"));
                fs::create_dir_all(directory.join("data")).within(directory.display())?;
                let [port, controller_port, tls_port, login_port] = ports;
                return Ok(Place { directory, port, controller_port, tls_port, login_port, cpu: self.cpu });
            }
        }
        Err(Failure::new(format!("no four free ports from {} on", self.first_port)))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // What cannot be removed now is removed by the next run.
        let _ = fs::remove_dir_all(&self.root);
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

fn remove_abandoned(parent: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(parent).within(parent.display())? {
        let entry = entry.within(parent.display())?;
        let name = entry.file_name();
        let owner = name.to_str().and_then(|name| name.strip_prefix(PREFIX));
        if owner.is_some_and(|pid| !machine::is_alive(pid)) {
            fs::remove_dir_all(entry.path()).within(entry.path().display())?;
        }
    }
    Ok(())
}
