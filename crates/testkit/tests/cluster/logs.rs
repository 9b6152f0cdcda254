//! Captures the log lines and panics of all nodes in this process. A failed test prints the lines of its nodes.

use std::io;
use std::sync::Once;

use parking_lot::Mutex;

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
/// Thread name and message.
static PANICS: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

struct Capture;

impl io::Write for Capture {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes).into_owned();
        eprint!("{line}");
        LINES.lock().push(line);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the capture, at level INFO.
pub(crate) fn capture() {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| {
        tracing_subscriber::fmt().with_ansi(false).with_thread_names(true).with_writer(|| Capture).init();
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let thread = std::thread::current().name().unwrap_or_default().to_owned();
            PANICS.lock().push((thread, panic.to_string()));
            print(panic);
        }));
    });
}

/// True if one line contains all these parts.
pub(crate) fn has_line(parts: &[&str]) -> bool {
    LINES.lock().iter().any(|line| parts.iter().all(|part| line.contains(part)))
}

/// The number of lines that contain all these parts.
pub(crate) fn count_lines(parts: &[&str]) -> usize {
    LINES.lock().iter().filter(|line| parts.iter().all(|part| line.contains(part))).count()
}

/// The panics of the threads with this name.
pub(crate) fn panics_of(thread: &str) -> Vec<String> {
    PANICS.lock().iter().filter(|(name, _)| name == thread).map(|(_, message)| message.clone()).collect()
}
