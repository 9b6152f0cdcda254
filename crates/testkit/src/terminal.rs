//! A pseudo-terminal for programs whose output differs on a terminal.

use std::fs::File;
use std::io::Read;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Runs a command on a terminal of this width. Returns its output, including the escape sequences.
pub fn on_terminal(mut command: Command, columns: u16) -> String {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("the system has terminals");
    grantpt(&screen).and_then(|()| unlockpt(&screen)).expect("it may be used");
    let size = Winsize { ws_row: 25, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&screen, size).expect("it has a size");
    let name = ptsname(&screen, Vec::<u8>::new()).expect("it has a name");
    let line = open(name, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).expect("it can be opened");
    let errors = line.try_clone().expect("it can be opened twice");
    let mut child = command.stdin(Stdio::null()).stdout(line).stderr(errors).spawn().expect("the program runs");
    // The command holds the terminal open, so the read below would never end.
    drop(command);
    let mut printed = Vec::new();
    // Linux returns an error once the last writer has closed the terminal.
    let _ = File::from(screen).read_to_end(&mut printed);
    child.wait().expect("the program ends");
    String::from_utf8_lossy(&printed).replace("\r\n", "\n")
}
