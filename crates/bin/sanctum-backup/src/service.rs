//! The worker's side of the socket to the service.

use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Instant;

use backup_protocol::{
    Error, ErrorKind, Job, PROGRAM, Plan, Progress, Reply, Request, VERSION, receive, send,
};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::de::DeserializeOwned;

use crate::pace::{RateLimit, now, pause};
use crate::{Result, limits};

#[derive(Debug)]
pub(crate) struct Service {
    socket: UnixStream,
    /// Held from a request until the end of its reply.
    turn: Mutex<()>,
    rate: RateLimit,
    /// The progress, and when it was last reported.
    progress: Mutex<(Progress, Instant)>,
}

impl Service {
    /// Returns `None` if standard input is not a Unix socket.
    pub(crate) fn from_stdin() -> Option<Self> {
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned().ok()?);
        socket.peer_addr().ok()?;
        Some(Self {
            socket,
            turn: Mutex::new(()),
            rate: RateLimit::new(None),
            progress: Mutex::new((Progress::default(), now())),
        })
    }

    pub(crate) fn receive_job(&mut self) -> Result<Job> {
        let version: u32 = receive(&mut self.socket).map_err(disconnected)?;
        let job = receive::<Job>(&mut self.socket)
            .ok()
            .filter(|_| version == VERSION);
        let job = job.ok_or_else(|| {
            let message = format!(
                "{PROGRAM} and the running sanctumd are different versions. Install both from one release and restart the service"
            );
            Error::new(ErrorKind::Worker, message)
        })?;
        self.rate = RateLimit::new(job.device_rate);
        Ok(job)
    }

    /// Fails once the service has closed the socket.
    pub(crate) fn check(&self) -> Result<()> {
        let mut sockets = [PollFd::new(&self.socket, PollFlags::RDHUP)];
        match poll(&mut sockets, Some(&Timespec::default())) {
            Ok(1) => Err(disconnected("the job was cancelled")),
            _ => Ok(()),
        }
    }

    /// Sends a request that has no reply. [`Self::check`] detects a closed socket.
    pub(crate) fn notify(&self, request: &Request) {
        let _turn = self.turn.lock();
        _ = send(&mut &self.socket, request);
    }

    pub(crate) fn phase(&self, phase: &str, total: u64) {
        let progress = Progress {
            phase: phase.to_owned(),
            done: 0,
            total,
        };
        *self.progress.lock() = (progress.clone(), now());
        self.notify(&Request::Progress(progress));
    }

    pub(crate) fn advance(&self, bytes: u64) {
        let (progress, reported) = &mut *self.progress.lock();
        progress.done = (progress.done + bytes).min(progress.total);
        if reported.elapsed() >= limits::TICK {
            *reported = now();
            self.notify(&Request::Progress(progress.clone()));
        }
    }

    /// Repeats the last progress report if it is old. `retrying` is the error of a request that is being retried.
    pub(crate) fn heartbeat(&self, retrying: Option<String>) {
        let Some(mut state) = self.progress.try_lock() else {
            return;
        };
        if state.1.elapsed() >= limits::HEARTBEAT
            && let Some(_turn) = self.turn.try_lock()
        {
            state.1 = now();
            let mut progress = state.0.clone();
            progress
                .phase
                .extend(retrying.map(|cause| format!(" (retrying: {cause})")));
            _ = send(&mut &self.socket, &Request::Progress(progress));
        }
    }

    pub(crate) fn plan(&self, checkpoint: Option<String>) -> Result<Plan> {
        self.call(
            "list the device's extents",
            &Request::Plan(checkpoint),
            &[],
            &mut [],
        )
    }

    pub(crate) fn read(&self, bytes: Range<u64>) -> Result<Vec<u8>> {
        let mut data = vec![0; bytes.clone().count()];
        let action = format!("read the device at byte {}", bytes.start);
        self.call::<()>(&action, &Request::Read(bytes), &[], &mut data)?;
        Ok(data)
    }

    pub(crate) fn write(&self, offset: u64, data: &[u8]) -> Result<()> {
        let request = Request::Write(offset..offset + data.len() as u64);
        self.call(
            &format!("write the device at byte {offset}"),
            &request,
            data,
            &mut [],
        )
    }

    pub(crate) fn next_chunk(&self, previous: Reply<()>) -> Result<(usize, u64)> {
        self.call(
            "wait for a request",
            &Request::NextChunk(previous),
            &[],
            &mut [],
        )
    }

    pub(crate) fn zero(&self, bytes: Range<u64>) -> Result<()> {
        let action = format!("zero the device at byte {}", bytes.start);
        self.call(&action, &Request::Zero(bytes), &[], &mut [])
    }

    fn call<T: DeserializeOwned>(
        &self,
        action: &str,
        request: &Request,
        output: &[u8],
        input: &mut [u8],
    ) -> Result<T> {
        pause(self.rate.charge(output.len() + input.len()));
        let _turn = self.turn.lock();
        let mut socket = &self.socket;
        send(&mut socket, request).map_err(disconnected)?;
        socket.write_all(output).map_err(disconnected)?;
        let reply: Reply<T> = receive(&mut socket).map_err(disconnected)?;
        let value = reply
            .map_err(|cause| Error::new(ErrorKind::Device, format!("cannot {action}: {cause}")))?;
        socket.read_exact(input).map_err(disconnected)?;
        Ok(value)
    }
}

fn disconnected(cause: impl std::fmt::Display) -> Error {
    Error::new(
        ErrorKind::Worker,
        format!("the connection to the service ended: {cause}"),
    )
}
