//! The daemons that accept commands.

/// The receiver of a command.
#[derive(Clone, Debug)]
pub enum Daemon {
    /// Any monitor, which passes a manager's commands on.
    Monitor,

    /// The primary OSD of this placement group.
    Primary(String),
}
