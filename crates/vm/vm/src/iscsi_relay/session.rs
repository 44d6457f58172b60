//! A relayed session after its login. The relay's own requests are immediate, so they use no command numbers.

use std::cell::Cell;
use std::io;

use iscsi::pdu::{FINAL, NO_TAG, NopIn, NopOut, ScsiCommand};
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};

use super::limits;
use super::pdu::{Connection, Pdu, Reader};
use crate::passed::lun_field;

/// The task tags of the relay's own requests.
const PING_TAG: u32 = NO_TAG - 1;
const RETIRE_TAG: u32 = NO_TAG - 2;

/// Vendor-specific; see `docs/reference/iscsi.md`.
const RETIRE_SESSION: u8 = 0xd7;
const SIMPLE_TASK: u8 = 1;

/// Identifies a session of the VM in the gateway group.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) struct SessionId {
    pub(super) isid: [u8; 6],
    pub(super) portal_group: u16,
}

/// Relays session `id` until it fails. `login` is its final login response.
///
/// QEMU's requests pass only after the session `last_used` is retired. This session then becomes `last_used`.
pub(super) async fn relay(
    qemu: Connection,
    gateway: Connection,
    lun: u16,
    id: SessionId,
    login: &Pdu,
    last_used: &mut Option<SessionId>,
) -> io::Result<()> {
    let session = Session {
        lun,
        id,
        gateway: Mutex::new(gateway.writer),
        numbers: Cell::new(numbers_after(login)),
        response: Cell::new(None),
        responded: Notify::new(),
    };
    tokio::select! {
        result = session.pass_responses(gateway.reader, qemu.writer) => result,
        result = session.take_over(qemu.reader, last_used) => result,
        result = session.ping() => result,
    }
}

/// A NOP-In that only reports the sequence numbers after a response. All responses have them at the same offsets.
fn numbers_after(response: &Pdu) -> NopIn {
    let numbers = NopIn::decode(&response.header);
    NopIn {
        flags: FINAL,
        lun: 0,
        itt: NO_TAG,
        ttt: NO_TAG,
        stat_sn: numbers.stat_sn.wrapping_add(1),
        ..numbers
    }
}

fn not_ready() -> io::Error {
    io::Error::other("the LUN is not ready on this gateway")
}

struct Session {
    lun: u16,
    id: SessionId,
    gateway: Mutex<OwnedWriteHalf>,
    /// The sequence numbers for the relay's next request.
    numbers: Cell<NopIn>,
    /// The response to RETIRE SESSION.
    response: Cell<Option<Pdu>>,
    responded: Notify,
}

impl Session {
    async fn send(&self, pdu: &Pdu) -> io::Result<()> {
        let mut gateway = self.gateway.lock().await;
        pdu.write(&mut gateway).await
    }

    async fn take_over(&self, qemu: Reader, last_used: &mut Option<SessionId>) -> io::Result<()> {
        // A login with the same ID has already replaced the previous session.
        if let Some(previous) = last_used.filter(|previous| *previous != self.id) {
            self.retire(previous).await?;
        }
        *last_used = Some(self.id);
        tokio::select! {
            result = self.pass_requests(qemu) => result,
            result = self.probe() => result,
        }
    }

    async fn pass_requests(&self, mut qemu: Reader) -> io::Result<()> {
        loop {
            let pdu = Pdu::read(&mut qemu).await?;
            if matches!(pdu.header.itt(), PING_TAG | RETIRE_TAG) {
                // libiscsi counts its tags up from below 2^31, and starts again at each login.
                return Err(io::Error::other("the session has run out of task tags"));
            }
            self.send(&pdu).await?;
        }
    }

    async fn pass_responses(
        &self,
        mut gateway: Reader,
        mut qemu: OwnedWriteHalf,
    ) -> io::Result<()> {
        loop {
            let pdu = timeout(limits::SILENCE, Pdu::read(&mut gateway))
                .await
                .map_err(|_| io::Error::other("the gateway does not respond"))??;
            let passed = match pdu.header.itt() {
                tag @ (PING_TAG | RETIRE_TAG) => {
                    self.numbers.set(numbers_after(&pdu));
                    if tag == RETIRE_TAG {
                        self.response.set(Some(pdu));
                        self.responded.notify_one();
                    }
                    // The response may have opened the command window, which QEMU must learn.
                    Pdu::new(self.numbers.get().encode())
                }
                _ if pdu.is_not_ready() => return Err(not_ready()),
                _ => pdu,
            };
            passed.write(&mut qemu).await?;
        }
    }

    /// Keeps a live gateway from being silent, even while Ceph stalls.
    async fn ping(&self) -> io::Result<()> {
        loop {
            sleep(limits::PING_INTERVAL).await;
            let numbers = self.numbers.get();
            let ping = NopOut {
                immediate: true,
                flags: FINAL,
                lun: 0,
                itt: PING_TAG,
                ttt: NO_TAG,
                cmd_sn: numbers.exp_cmd_sn,
                exp_stat_sn: numbers.stat_sn,
            };
            self.send(&Pdu::new(ping.encode())).await?;
        }
    }

    /// Fails when the gateway has no route to the LUN. QEMU's commands may then hang in Ceph without a response.
    ///
    /// The LUN's owner refuses to retire the current session, so the probe has no effect. TEST UNIT READY would take
    /// the guest's unit attentions.
    async fn probe(&self) -> io::Result<()> {
        loop {
            sleep(limits::PING_INTERVAL).await;
            if self.send_retire(self.id).await?.is_not_ready() {
                return Err(not_ready());
            }
        }
    }

    /// Succeeds when no command of the previous session can still execute.
    async fn retire(&self, previous: SessionId) -> io::Result<()> {
        for _ in 0..limits::RETIRE_ATTEMPTS {
            if self.send_retire(previous).await?.is_good() {
                return Ok(());
            }
            sleep(limits::RETRY_PAUSE).await;
        }
        Err(not_ready())
    }

    async fn send_retire(&self, id: SessionId) -> io::Result<Pdu> {
        let mut cdb = [0_u8; 16];
        cdb[0] = RETIRE_SESSION;
        cdb[2..8].copy_from_slice(&id.isid);
        cdb[8..10].copy_from_slice(&id.portal_group.to_be_bytes());
        let numbers = self.numbers.get();
        let command = ScsiCommand {
            immediate: true,
            flags: FINAL | SIMPLE_TASK,
            lun: u64::from(lun_field(self.lun)) << 48,
            itt: RETIRE_TAG,
            edtl: 0,
            cmd_sn: numbers.exp_cmd_sn,
            exp_stat_sn: numbers.stat_sn,
            cdb,
        };
        self.send(&Pdu::new(command.encode())).await?;
        let _ = timeout(limits::COMMAND_TIME, self.responded.notified()).await;
        self.response.take().ok_or_else(not_ready)
    }
}
