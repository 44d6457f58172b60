//! One line for each event, for people and for comparing runs.
//!
//! `SECONDS WHO WHAT …` where WHO is `h0` (a host), `c7` (a connection), `san`, `disk`, `net`, `run`.
//!
//! | line | meaning |
//! |---|---|
//! | `h0 submit #12 w 5+2 e1` | operation 12, a write of 2 blocks from block 5, by handle 1 (`fua`: to be stable before its end) |
//! | `h0 end #12 ok` | its end: `ok`, `fenced`, `miscompare`, `unknown`, `given-up`, `lost` (of a flush) |
//! | `h0 freeze P 3.0` / `thaw` | the process (P) or the machine (M) stands still |
//! | `h0 kill`, `start`, `attach e2` | the process ends, begins, takes a new handle |
//! | `h0 fence-known` | the caller was told that its handle is dead |
//! | `c7 knock p1`, `open`, `> 96`, `< 48` | a connection to portal 1: asked for, made, bytes to the target, to the host |
//! | `c7 fin`, `rst`, `gone` | how it ends, by whom (`>` the host, `<` the target) |
//! | `san login`, `admit`, `reinstate`, `over` | sessions |
//! | `san cmd 8a k3`, `done k3 00` | a command, and the status it ends with |
//! | `san abort k3`, `publish`, `answered` | what ends early, and changes of shared state |
//! | `disk start o9 w 5+2`, `land o9 5=#12`, `done o9` | the disk; `5=#12`: block 5 now has what operation 12 wrote |
//! | `disk lose o9`, `revert 5=#3` | killed with its process; taken back by a power cut |
//! | `net cut h0 p1 >`, `hold`, `heal`, `reset c7` | disturbances of the network |

use std::collections::VecDeque;

use crate::clock::Time;
use crate::limits::TRACE_LINES_MAX;

/// What becomes of the lines.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Mode {
    /// Nothing; they are not even made.
    #[default]
    Off,
    /// They are kept.
    Keep,
    /// They are kept as a sum, for comparing two runs.
    Sum,
}

/// The trace of a run.
#[derive(Debug, Default)]
pub struct Trace {
    mode: Mode,
    lines: VecDeque<String>,
    sum: u64,
}

impl Trace {
    /// An empty one.
    #[must_use]
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            lines: VecDeque::new(),
            sum: 0xcbf2_9ce4_8422_2325,
        }
    }

    /// A line, made only where somebody wants it.
    pub fn line(&mut self, now: Time, what: impl FnOnce() -> String) {
        match self.mode {
            Mode::Off => {}
            Mode::Keep => {
                if self.lines.len() >= TRACE_LINES_MAX {
                    self.lines.pop_front();
                }
                self.lines.push_back(format!("{now} {}", what()));
            }
            Mode::Sum => {
                for byte in format!("{now} {}\n", what()).bytes() {
                    self.sum = (self.sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
                }
            }
        }
    }

    /// The lines kept.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }

    /// The sum over all lines.
    #[must_use]
    pub const fn sum(&self) -> u64 {
        self.sum
    }
}
