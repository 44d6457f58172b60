//! What a connection does by the clock: it ends logins that take too long, asks for data that does not come, pings, and
//! gives up what nobody comes back for.

use std::time::Instant;

use super::connection::{Connection, Fatal, Phase};
use crate::Output;
use crate::pdu::{FINAL, NO_TAG, NopIn, NopOut};

impl<P: AsRef<[u8]> + Clone> Connection<P> {
    /// Runs the timers; returns when to call again (`None`: no timer runs). Also tells an initiator
    /// that waits of a window that has opened, so call it after [`Connection::set_window`] and
    /// [`Connection::forget`].
    ///
    /// While the service does not call [`Connection::next`] although bytes are there, the initiator
    /// looks silent: do not call this then.
    ///
    /// # Errors
    /// [`Fatal`]: login took too long, data of a write or a missing command does not come, the initiator is silent, or
    /// nobody takes up the tasks of a connection that is lost.
    pub fn tick<O: Output<Payload = P>>(
        &mut self,
        now: Instant,
        out: &mut O,
    ) -> Result<Option<Instant>, Fatal> {
        self.sharing(|this| this.look_at_clocks(now, out))
    }

    fn look_at_clocks<O: Output<Payload = P>>(
        &mut self,
        now: Instant,
        out: &mut O,
    ) -> Result<Option<Instant>, Fatal> {
        match &self.phase {
            Phase::Login(login) if login.expects_request() => {
                let limit = self.config.login_timeout;
                match login.since().checked_add(limit) {
                    Some(deadline) if now >= deadline => Err(Fatal::LoginTimeout(limit)),
                    deadline => Ok(deadline),
                }
            }
            // The service's own bound counts while it thinks.
            Phase::Login(_) | Phase::LoggingOut | Phase::Closing => Ok(None),
            Phase::Lost(until) => self.recovery_deadline(*until, now).map(Some),
            Phase::FullFeature => {
                if self.session.must_announce() {
                    self.send_nop_in(NO_TAG, out);
                }
                let data = self.data_deadline(now, out)?;
                let missing = self.gap_deadline(now)?;
                let alive = self.keep_alive(now, out)?;
                Ok(data.into_iter().chain(missing).chain(alive).min())
            }
        }
    }

    /// A write that gets no data holds a buffer: it must not do so for ever (RFC 7143, 7.14, leaves
    /// the target to end the connection). Where data can be asked for again, that is tried before.
    fn data_deadline<O: Output>(
        &mut self,
        now: Instant,
        out: &mut O,
    ) -> Result<Option<Instant>, Fatal> {
        if self.recovers() {
            return Ok(self.ask_for_lost_data(now, out));
        }
        let limit = self.config.data_timeout;
        if limit.is_zero() {
            return Ok(None);
        }
        let expecting = self.session.expecting(self.seat, now);
        match expecting.and_then(|(since, _)| since.checked_add(limit)) {
            Some(deadline) if now >= deadline => Err(Fatal::DataTimeout(limit)),
            deadline => Ok(deadline),
        }
    }

    /// Requests wait for one that does not come: nobody else will end that.
    fn gap_deadline(&mut self, now: Instant) -> Result<Option<Instant>, Fatal> {
        let Some(received) = self.first_early() else {
            return Ok(None);
        };
        let since = *self.missing.get_or_insert(now);
        match since.checked_add(self.config.gap_timeout) {
            Some(deadline) if now >= deadline => Err(Fatal::Gap {
                expected: self.session.exp_cmd_sn(),
                received,
            }),
            deadline => Ok(deadline),
        }
    }

    fn keep_alive<O: Output>(
        &mut self,
        now: Instant,
        out: &mut O,
    ) -> Result<Option<Instant>, Fatal> {
        let (interval, timeout) = (self.config.nop_interval, self.config.nop_timeout);
        if interval.is_zero() {
            return Ok(None);
        }
        if self.discovery() {
            // Nobody pings in a discovery session; it just must not stay for ever.
            let limit = interval.saturating_add(timeout);
            return match self.heard.checked_add(limit) {
                Some(deadline) if now >= deadline => Err(Fatal::Silent(limit)),
                deadline => Ok(deadline),
            };
        }
        if let Some(pinged) = self.pinged {
            return match pinged.checked_add(timeout) {
                Some(deadline) if now >= deadline => {
                    Err(Fatal::Silent(now.saturating_duration_since(self.heard)))
                }
                deadline => Ok(deadline),
            };
        }
        match self.heard.checked_add(interval) {
            Some(deadline) if now >= deadline => {
                self.ping(now, out);
                Ok(now.checked_add(timeout))
            }
            deadline => Ok(deadline),
        }
    }

    /// Asks for a sign of life, and with it for the StatSN that the initiator expects.
    pub(super) fn ping<O: Output>(&mut self, now: Instant, out: &mut O) {
        if self.pinged.is_none() {
            let tag = self.new_tag();
            self.send_nop_in(tag, out);
            self.pinged = Some(now);
        }
    }

    /// A NOP-In of our own: a ping if it carries a tag, else only numbers.
    fn send_nop_in<O: Output>(&mut self, ttt: u32, out: &mut O) {
        let (exp_cmd_sn, max_cmd_sn) = self.session.window();
        let nop = NopIn {
            flags: FINAL,
            lun: 0,
            itt: NO_TAG,
            ttt,
            stat_sn: self.stat_sn(),
            exp_cmd_sn,
            max_cmd_sn,
        };
        self.send(nop.encode(), &[], out);
    }

    /// Answers a ping with its own data, cut to what the initiator takes.
    pub(super) fn answer_ping<O: Output>(&mut self, ping: NopOut, data: &[u8], out: &mut O) {
        if ping.itt == NO_TAG {
            // The answer to a ping of ours, or a sign of life; both have been noted.
            return;
        }
        let nop = NopIn {
            flags: FINAL,
            itt: ping.itt,
            ttt: NO_TAG,
            ..NopIn::default()
        };
        let data = data.get(..self.max_send()).unwrap_or(data);
        self.send_numbered(nop.encode(), data, out);
    }
}
