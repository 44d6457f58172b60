//! `sanctum vm serial`: a terminal at the serial line of a virtual machine, wherever it runs.

use std::future::{pending, poll_fn};
use std::io::{self, IsTerminal as _, Read as _};
use std::task::Poll;
use std::time::Duration;

use api::machine::MachineView;
use api::{ClientError, Code, Line};
use clap::Args;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::cli::Context;
use crate::failure::Failure;
use crate::prompt::Changed;
use crate::{limits, output};

/// Ctrl-], as a terminal sends it.
const LEAVES: u8 = 0x1d;

/// A guest may have left colours behind, or no cursor; and a line that has not ended.
const AFTER: &[u8] = b"\x1b[0m\x1b[?25h\r\n";

/// A machine to sit down at.
#[derive(Args, Debug)]
pub(crate) struct Serial {
    /// VM name
    vm: String,
    /// With piped input: seconds to keep printing output after the input ends
    #[arg(long = "wait", value_name = "SECONDS", default_value_t = 2)]
    seconds: u32,
}

impl Serial {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let vm = &self.vm;
        let machine = context.client.machine(vm).await?;
        let line = context.client.serial(vm).await?;
        let mut ends = ends()?;
        let mut seat = Seat::take(Duration::from_secs(self.seconds.into()))?;
        if seat.is_person {
            let on = on(&machine);
            seat.tell(&format!(
                "Connected to the serial console of {vm}{on}. Press Ctrl-] to exit."
            ));
        }
        tokio::select! {
            ended = Box::pin(stay(context, vm, line, &mut seat)) => ended,
            // The terminal is as it was before then, too.
            () = any(&mut ends) => Ok(()),
        }
    }
}

fn on(machine: &MachineView) -> String {
    let node = machine.node.as_ref().map(|node| format!(" on {node}"));
    node.unwrap_or_default()
}

/// What ends this command from outside.
fn ends() -> Result<Vec<Signal>, Failure> {
    let kinds = [
        SignalKind::hangup(),
        SignalKind::interrupt(),
        SignalKind::quit(),
        SignalKind::terminate(),
    ];
    let heard: io::Result<Vec<Signal>> = kinds.into_iter().map(signal).collect();
    heard.map_err(|error| Failure::local("cannot install signal handlers", &error))
}

async fn any(ends: &mut [Signal]) {
    let told = poll_fn(|task| {
        let is_told = ends.iter_mut().any(|end| end.poll_recv(task).is_ready());
        if is_told {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    });
    told.await;
}

/// Where somebody sits: a person at a terminal, or a program that pipes something in.
struct Seat {
    is_person: bool,
    terminal: Option<Changed>,
    typed: mpsc::Receiver<Vec<u8>>,
    /// How long is stayed once nothing more comes.
    patience: Duration,
    /// When somebody leaves who has no more to say.
    until: Option<Instant>,
}

impl Seat {
    fn take(patience: Duration) -> Result<Self, Failure> {
        let terminal = io::stdin().is_terminal().then(Changed::raw).transpose();
        let terminal = terminal
            .map_err(|error| Failure::local("cannot switch the terminal to raw mode", &error))?;
        let (sender, typed) = mpsc::channel(1);
        // It may wait for ever, and ends with the process.
        std::thread::spawn(move || {
            let (mut input, mut piece) = (io::stdin().lock(), [0; limits::SERIAL_BYTES]);
            while let Ok(count @ 1..) = input.read(&mut piece) {
                if sender.blocking_send(piece[..count].to_vec()).is_err() {
                    break;
                }
            }
        });
        Ok(Self {
            is_person: terminal.is_some(),
            terminal,
            typed,
            patience,
            until: None,
        })
    }

    /// What is typed next; none when somebody leaves. Nothing is lost when this is given up.
    async fn next(&mut self) -> Option<Vec<u8>> {
        if self.until.is_none() {
            if let Some(mut typed) = self.typed.recv().await {
                let leaves = typed.iter().position(|key| *key == LEAVES);
                if let Some(place) = leaves.filter(|_| self.is_person) {
                    typed.truncate(place);
                    self.until = Some(Instant::now());
                }
                return Some(typed);
            }
            self.until = Some(Instant::now() + self.patience);
        }
        if let Some(until) = self.until {
            sleep_until(until).await;
        }
        None
    }

    /// Waits until somebody leaves while there is no line. What a person types goes nowhere then, what is piped in waits.
    async fn left(&mut self) {
        if !self.is_person {
            pending::<()>().await;
        }
        while self.next().await.is_some() {}
    }

    /// Says something that the machine has not said.
    fn tell(&self, what: &str) {
        let what = output::plain(what);
        match self.is_person {
            // Nothing begins a new line by itself at their terminal.
            true => eprint!("\r\n{what}\r\n"),
            false => eprintln!("{what}"),
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        if self.terminal.is_some() && io::stdout().is_terminal() {
            // A terminal that is gone needs nothing.
            let _ = output::bytes_still_read(AFTER);
        }
    }
}

/// Sits at the line until somebody leaves, or the machine is stopped. It may move meanwhile.
async fn stay(context: &Context, vm: &str, mut line: Line, seat: &mut Seat) -> Result<(), Failure> {
    loop {
        if talk(&mut line, seat).await? {
            return leave(line).await;
        }
        seat.tell(&format!("Lost the serial console of {vm}; reconnecting."));
        let back = tokio::select! {
            back = Box::pin(again(context, vm)) => back?,
            () = seat.left() => return Ok(()),
        };
        let Some((machine, found)) = back else {
            seat.tell(&format!("{vm} was stopped."));
            return Ok(());
        };
        seat.tell(&format!("Reconnected to {vm}{}.", on(&machine)));
        line = found;
    }
}

/// Passes on what is typed and said. Whether somebody has left; else the connection has ended.
async fn talk(line: &mut Line, seat: &mut Seat) -> Result<bool, Failure> {
    loop {
        tokio::select! {
            said = line.hear() => {
                let Ok(Some(said)) = said else {
                    return Ok(false);
                };
                // Whoever read what they wanted (`| head`) has closed the pipe.
                if !output::bytes_still_read(&said)? {
                    return Ok(true);
                }
            }
            typed = seat.next() => {
                let Some(typed) = typed else {
                    return Ok(true);
                };
                // Where the connection has ended, that is heard next, after the machine's last words.
                let _ = line.say(&typed).await;
            }
        }
    }
}

/// Leaves the line to others. What the machine has said until then is still told.
async fn leave(mut line: Line) -> Result<(), Failure> {
    let last = async {
        // Where that cannot be said, the connection has ended.
        let _ = line.leave().await;
        while let Ok(Some(said)) = line.hear().await {
            output::bytes_still_read(&said)?;
        }
        Ok::<(), Failure>(())
    };
    // It is left in any case, only later.
    timeout(limits::SERIAL_LEAVE, last).await.unwrap_or(Ok(()))
}

/// Connects again, once the machine has a line. None where it was stopped.
async fn again(context: &Context, vm: &str) -> Result<Option<(MachineView, Line)>, ClientError> {
    let until = Instant::now() + limits::SERIAL_BACK;
    let mut looks = interval(limits::SERIAL_LOOK);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        match find(context, vm).await {
            // One's own old connection may still have the line for a moment.
            Err(error) if may_pass(&error) && Instant::now() < until => {}
            found => return found,
        }
    }
}

async fn find(context: &Context, vm: &str) -> Result<Option<(MachineView, Line)>, ClientError> {
    let machine = context.client.machine(vm).await?;
    // What is offline for another reason comes back.
    if machine.state == "offline" && machine.why.is_none() {
        return Ok(None);
    }
    let line = context.client.serial(vm).await?;
    Ok(Some((machine, line)))
}

/// Whether something may go better a little later.
fn may_pass(error: &ClientError) -> bool {
    let lasts = |code| matches!(code, Code::NotFound | Code::Forbidden | Code::Unauthorized);
    !matches!(error, ClientError::Problem(problem) if lasts(problem.code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seat(is_person: bool) -> (mpsc::Sender<Vec<u8>>, Seat) {
        let (sender, typed) = mpsc::channel(1);
        let seat = Seat {
            is_person,
            terminal: None,
            typed,
            patience: Duration::ZERO,
            until: None,
        };
        (sender, seat)
    }

    #[tokio::test]
    async fn a_key_ends_it_for_people_alone() {
        for (is_person, sent) in [(true, "ls\r"), (false, "ls\r\x1dps\r")] {
            let (sender, mut seat) = seat(is_person);
            sender.send(b"ls\r\x1dps\r".to_vec()).await.unwrap();
            assert_eq!(seat.next().await.unwrap(), sent.as_bytes());
            drop(sender);
            assert_eq!(seat.next().await, None);
            assert_eq!(seat.next().await, None);
        }
    }
}
