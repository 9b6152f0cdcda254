//! Floors: the time that the machine needs for just the system calls of a load, with plain appends to a file. Each is
//! measured in the leg that it is compared with.

pub mod bare_cluster;
pub mod produce_server;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::machine;
use crate::pages::{self, Ballast};

/// The number of appends in a disk measurement.
const SYNCS: usize = 2_000;
/// Records that go through the relay.
const RELAYED: u32 = 2_000;
/// How often each of many files is appended to.
const PASSES: usize = 50;
/// The pieces in the file that is overwritten.
const PIECES: usize = 16;

/// The median time of an append of this size with `fdatasync`, in microseconds.
pub fn sync_us(path: &Path, bytes: usize) -> io::Result<f64> {
    let (mut file, piece) = (File::create(path.with_extension("alone"))?, vec![0x5a; bytes]);
    median_us(|| append(&mut file, &piece))
}

/// The rate at which one thread appends pieces of this size to a file, with `fdatasync` after each.
pub fn synced_bytes_per_second(path: &Path, bytes: usize, duration: Duration, ballast: &Ballast) -> io::Result<f64> {
    let (mut file, piece) = (File::create(path)?, vec![0x5a; bytes]);
    fs::remove_file(path)?;
    let (begin, mut written) = (Instant::now(), 0);
    while begin.elapsed() < duration && written < pages::MOST {
        ballast.make_room_for(bytes as u64)?;
        append(&mut file, &piece)?;
        written += bytes as u64;
    }
    Ok(written as f64 / begin.elapsed().as_secs_f64())
}

/// The mean time of a write of this size with `fdatasync`, in microseconds. It overwrites blocks that are on the disk
/// already, so the file system commits no metadata. That is the cheapest fsync that a broker could make.
pub fn overwrite_sync_us(directory: &Path, bytes: usize, duration: Duration) -> io::Result<f64> {
    let (mut file, piece) = (unnamed_file(directory)?, vec![0x5a; bytes]);
    (0..PIECES).try_for_each(|_| append(&mut file, &piece))?;

    let (begin, mut writes) = (Instant::now(), 0);
    while writes == 0 || begin.elapsed() < duration {
        file.write_all_at(&piece, (writes % PIECES * bytes) as u64)?;
        file.sync_data()?;
        writes += 1;
    }
    Ok(begin.elapsed().as_secs_f64() * 1e6 / writes as f64)
}

/// The same as [`sync_us`] behind a socket: one thread receives, appends, fsyncs and responds.
pub fn syncing_server_us(path: &Path, bytes: usize) -> io::Result<f64> {
    let (mut file, piece) = (File::create(path.with_extension("served"))?, vec![0x5a; bytes]);
    let (mut client, mut socket) = connected()?;
    // It ends with its client.
    thread::spawn(move || -> io::Result<()> {
        let mut piece = vec![0; bytes];
        loop {
            socket.read_exact(&mut piece)?;
            append(&mut file, &piece)?;
            socket.write_all(&[0])?;
        }
    });
    median_us(|| client.write_all(&piece).and_then(|()| client.read_exact(&mut [0])))
}

/// The median time from a scheduled send to a waiting reader, in microseconds, through a thread that decodes nothing.
/// It takes the reader's request, receives, appends, forwards and acknowledges. The sender spins for `awake` before
/// each send.
pub fn relay_us(path: &Path, bytes: usize, period: Duration, awake: Duration) -> io::Result<f64> {
    let mut file = File::create(path)?;
    fs::remove_file(path)?;
    let ((mut sender, mut inlet), (mut reader, mut outlet)) = (connected()?, connected()?);
    let begin = Instant::now() + Duration::from_millis(100);
    let moments = move || (0..RELAYED).map(move |number| begin + period * number);
    // Whichever of the three ends or fails closes its sockets, which ends the others.
    thread::spawn(move || -> io::Result<()> {
        let mut piece = vec![0; bytes];
        loop {
            outlet.read_exact(&mut [0])?;
            inlet.read_exact(&mut piece)?;
            file.write_all(&piece)?;
            outlet.write_all(&piece)?;
            inlet.write_all(&[0])?;
        }
    });
    thread::spawn(move || -> io::Result<()> {
        machine::sharpen_timer();
        let piece = vec![0x5a; bytes];
        for moment in moments() {
            thread::sleep(moment.saturating_duration_since(Instant::now() + awake));
            if moment > begin {
                sender.read_exact(&mut [0])?;
            }
            while Instant::now() < moment {
                std::hint::spin_loop();
            }
            sender.write_all(&piece)?;
        }
        sender.read_exact(&mut [0])
    });
    let mut piece = vec![0; bytes];
    let mut fetch = || reader.write_all(&[0]).and_then(|()| reader.read_exact(&mut piece));
    let mut times = moments().map(|moment| fetch().map(|()| moment.elapsed())).collect::<io::Result<Vec<_>>>()?;
    times.sort_unstable();
    Ok(quantile(&times, 0.5))
}

/// The appends of this piece per second, by one thread to this many open files in turn.
pub fn appends_per_second(directory: &Path, files: usize, piece: &[u8]) -> io::Result<f64> {
    fs::create_dir(directory)?;
    let open = (0..files).map(|number| File::create(directory.join(number.to_string())));
    let open = open.collect::<io::Result<Vec<_>>>()?;
    let pass = || open.iter().try_for_each(|mut file| file.write_all(piece));
    pass()?;
    let begin = Instant::now();
    (0..PASSES).try_for_each(|_| pass())?;
    let rate = (files * PASSES) as f64 / begin.elapsed().as_secs_f64();
    fs::remove_dir_all(directory).map(|()| rate)
}

/// The time to open this many connections one after the other, if each is accepted at once.
pub fn connect_seconds(count: usize) -> io::Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    let begin = Instant::now();
    let pairs = (0..count).map(|_| Ok((TcpStream::connect(address)?, listener.accept()?)));
    let _open = pairs.collect::<io::Result<Vec<_>>>()?;
    Ok(begin.elapsed().as_secs_f64())
}

/// Both ends of a connection.
fn connected() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (near, (far, _)) = (TcpStream::connect(listener.local_addr()?)?, listener.accept()?);
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok((near, far))
}

/// A file for reading and writing that vanishes when it is closed.
fn unnamed_file(directory: &Path) -> io::Result<File> {
    let path = directory.join("bare-partition");
    let file = File::create_new(&path)?;
    fs::remove_file(path).map(|()| file)
}

fn append(file: &mut File, piece: &[u8]) -> io::Result<()> {
    file.write_all(piece)?;
    file.sync_data()
}

fn median_us(mut work: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let begin = Instant::now();
        work()?;
        times.push(begin.elapsed());
    }
    times.sort_unstable();
    Ok(quantile(&times, 0.5))
}

/// In microseconds.
pub fn quantile(sorted: &[Duration], quantile: f64) -> f64 {
    let index = (sorted.len() as f64 * quantile) as usize;
    sorted.get(index.min(sorted.len().saturating_sub(1))).map_or(0.0, |time| time.as_secs_f64() * 1e6)
}
