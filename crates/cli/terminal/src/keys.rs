//! `Keys`: single key presses on the terminal of standard input.

use std::io::{self, Read};

use rustix::termios::{self, LocalModes, OptionalActions, SpecialCodeIndex, Termios};
use tokio::sync::mpsc;

/// While this lives, the terminal passes on each key at once, and does not echo it.
pub struct Keys {
    /// The terminal's mode before. `None` without a terminal.
    earlier: Option<Termios>,
    pressed: mpsc::Receiver<u8>,
}

impl Keys {
    /// Without a terminal, or in a background job, no key ever arrives.
    pub fn listen() -> Keys {
        let (sender, pressed) = mpsc::channel(16);
        let earlier = pass_keys();
        if earlier.is_some() {
            // A read cannot be cancelled, so this thread ends with the process. If it cannot start, Ctrl-C still works.
            let _ = runtime::spawn_thread("keys", move || {
                let mut key = [0];
                while io::stdin().read_exact(&mut key).is_ok() && sender.blocking_send(key[0]).is_ok() {}
            });
        }
        Keys { earlier, pressed }
    }

    /// The next byte that was typed.
    pub async fn next(&mut self) -> u8 {
        match self.pressed.recv().await {
            Some(key) => key,
            None => std::future::pending().await,
        }
    }
}

/// Makes the terminal pass on each key without echo, and returns the mode before. `None`, with nothing changed, without
/// a terminal or in a background job.
fn pass_keys() -> Option<Termios> {
    // A process outside the terminal's foreground group is stopped with SIGTTOU if it changes the mode.
    if termios::tcgetpgrp(io::stdin()).is_ok_and(|foreground| foreground != rustix::process::getpgrp()) {
        return None;
    }
    let earlier = termios::tcgetattr(io::stdin()).ok()?;
    let mut mode = earlier.clone();
    // Without line buffering (`ICANON`), and with `VMIN` at 1, a read returns as soon as one byte is typed.
    mode.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
    mode.special_codes[SpecialCodeIndex::VMIN] = 1;
    termios::tcsetattr(io::stdin(), OptionalActions::Now, &mode).ok()?;
    Some(earlier)
}

impl Drop for Keys {
    fn drop(&mut self) {
        if let Some(earlier) = &self.earlier {
            let _ = termios::tcsetattr(io::stdin(), OptionalActions::Now, earlier);
        }
    }
}
