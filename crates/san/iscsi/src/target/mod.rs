//! The target's engine: one [`Connection`] for each TCP connection of a portal.
//!
//! The service hands over bytes with [`Connection::next`] until it returns nothing, and reacts to
//! each [`Event`]; PDUs go to its [`Output`]. Calls never block and never fail half-way: either a
//! PDU is appended whole, or (for a task that has ended meanwhile) nothing is.
//!
//! ```text
//!            LoginStart ─ login_answer ─ (CHAP, negotiation) ─ LoginReady ─ admit
//!            Command ─┬─ data_in … data_in(status)          read
//!                     ├─ solicit ─ Data … DataComplete ─ respond    write
//!                     └─ respond                             no data, or an error
//!            TaskAborted ─ respond(CHECK CONDITION)         a transfer failed
//!            TaskManagement ─ forget … tmf_respond
//!            SendTargets ─ text_answer
//!            Logout ─ (tasks end) ─ logout_done ─ closing
//! ```
//!
//! Every task of an [`Event::Command`] ends by exactly one of [`Connection::respond`], a final
//! [`Connection::data_in`] or [`Connection::forget`]. Every [`Event::TaskManagement`] is answered
//! by [`Connection::tmf_respond`].
//!
//! # Several connections, and recovery
//!
//! | belongs to the session | to a connection | to a task |
//! |---|---|---|
//! | CmdSN: which request is the next, the command window | StatSN, and PDUs sent under it until they are acknowledged | its connection (allegiance) |
//! | the tasks, and those whose status is not acknowledged | the byte stream, digests, segment lengths, pings | DataSN and R2TSN, and what was sent under them |
//! | who is there: seats | requests that came before their turn | how far its data is |
//!
//! Each connection has its own engine, which owns the first column, too, as long as it is alone. From the second
//! connection on ([`Connection::share`], [`Connection::join`]) that lies in a [`Membership`] between them.
//!
//! What can fail between any two steps, and what is left then:
//!
//! - *A request is lost, or damaged*: those behind it wait whole at their connections. It comes again, or they end
//!   with their connection after [`Config::gap_timeout`]. Nothing of a damaged one was carried out, for it was gathered first.
//! - *A piece of a write is lost or damaged*: the rest of its sequence is dropped, and an R2T asks for what is missing.
//!   The service sees bytes twice at most, and hears of the end once.
//! - *Data, an R2T or a status is lost on the way out*: it is kept until it is acknowledged, and goes out again for a SNACK.
//! - *A connection is lost while the service works*: at level 2 its engine goes on without a transport
//!   ([`Connection::lose`]). What the service answers is kept with the task.
//! - *Before the logout that lets others have its tasks*: they are still its own, and TASK REASSIGN says so.
//! - *Between that logout and the reassignment*: they wait for [`Negotiated::default_time2retain`], then the
//!   service ends them.
//! - *A connection is lost at a lower level*: its tasks end, and requests that waited there count as never sent.
//!
//! Write data that comes with a command or unsolicited arrives as [`Event::Data`] right after the
//! [`Event::Command`], before or after [`Connection::solicit`]: the buffer has to be there when
//! the command is, or the data is lost and the task must be refused. Pieces are handed on before
//! their digest is known to be right; only [`Event::DataComplete`] makes them good.

mod clocks;
mod config;
mod connection;
mod data;
mod event;
mod join;
mod kept;
mod login;
mod order;
mod policy;
mod recovery;
mod request;
mod resend;
mod response;
mod seats;
mod session;
mod text;

pub use self::config::Config;
pub use self::connection::{Connection, Fatal};
pub use self::event::{
    AbortReason, Command, Event, Extended, LoginReady, LoginRefused, LoginStart, Proof,
    SessionIdentity, Tmf, Which,
};
pub use self::join::Membership;
pub use self::policy::{Acceptance, Account, Authentication, ChapPolicy, LoginPolicy};
pub use self::response::{Asynchronous, ScsiStatus};
pub use self::text::TargetRecord;
pub use crate::Output;
pub use crate::chap::{Algorithm, Secret};
pub use crate::command::{Cdb, SessionType, TaskId};
pub use crate::negotiation::{Digest, Negotiated};
pub use crate::pdu::{
    LoginStatus, LogoutReason, LogoutStatus, TaskAttribute, TmfFunction, TmfResponse,
};
