//! A terminal for programs that show more where somebody looks.

use std::fs::File;
use std::io::Read;
use std::process::{Command, Stdio};

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Runs a command to its end on a terminal with so many columns; what stands there afterwards, with everything that commands the terminal.
pub fn on_terminal(mut command: Command, columns: u16) -> String {
    let screen = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("the system has terminals");
    grantpt(&screen).and_then(|()| unlockpt(&screen)).expect("it may be used");
    let size = Winsize { ws_row: 25, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&screen, size).expect("it has a size");
    let name = ptsname(&screen, Vec::<u8>::new()).expect("it has a name");
    let line = open(name, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty()).expect("it can be opened");
    let errors = line.try_clone().expect("it can be opened twice");
    let mut child = command.stdin(Stdio::null()).stdout(line).stderr(errors).spawn().expect("the program runs");
    // The command holds the line open: without it the screen hears that nobody writes any more.
    drop(command);
    let mut printed = Vec::new();
    // Linux calls it an error when the last one has gone.
    let _ = File::from(screen).read_to_end(&mut printed);
    child.wait().expect("the program ends");
    String::from_utf8_lossy(&printed).replace("\r\n", "\n")
}
