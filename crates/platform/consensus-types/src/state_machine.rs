//! The interface of a replicated state machine.

/// What is replicated: a function from its state and the next command to a new state and an answer.
///
/// Every voter applies the same commands in the same order and must come to the same state. So
/// `apply` reads no clock, no random number and no file, and does not fail: a command that makes no
/// sense gets an answer that says so, and one that panics stops the voter, on every host.
pub trait StateMachine: Send + Sync + 'static {
    /// Applies a committed command. `index` is its place in the log, which only grows.
    fn apply(&mut self, index: u64, command: &[u8]) -> Vec<u8>;

    /// The version of the images that [`snapshot`](Self::snapshot) makes.
    fn version(&self) -> u32;

    /// The whole state as bytes, at most [`crate::limits::SNAPSHOT_BYTES_MAX`].
    fn snapshot(&self) -> Vec<u8>;

    /// Takes the state over from an image, possibly one of an older version.
    ///
    /// # Errors
    /// In words, when this release cannot read it. The voter then stops.
    fn restore(&mut self, version: u32, image: &[u8]) -> Result<(), String>;
}
