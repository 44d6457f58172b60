//! Commands, and the types of their answers.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A command. Its fields are its arguments.
pub trait Command: Serialize {
    /// As QEMU calls it.
    const NAME: &'static str;
    /// What it answers.
    type Answer: DeserializeOwned;
    /// It is carried out at once, also while another one is: for what frees QEMU from a wait.
    const AT_ONCE: bool = false;

    /// The line that asks for it. The answer will have this `id`.
    fn line(&self, id: u64) -> String {
        let verb = if Self::AT_ONCE { "exec-oob" } else { "execute" };
        format!(
            "{}\n",
            json!({verb: Self::NAME, "arguments": self, "id": id})
        )
    }

    /// Reads its answer.
    ///
    /// # Errors
    /// It is not what this command answers.
    fn answer(value: Value) -> Result<Self::Answer, Unexpected> {
        serde_json::from_value(value).map_err(|error| Unexpected {
            command: Self::NAME,
            why: error.to_string(),
        })
    }
}

/// An answer that is none of its command's.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("cannot parse the response to {command}: {why}")]
pub struct Unexpected {
    /// The command.
    pub command: &'static str,
    /// What is wrong.
    pub why: String,
}

/// An answer that says nothing, whatever is in it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Done;

impl<'de> Deserialize<'de> for Done {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        serde::de::IgnoredAny::deserialize(from).map(|_| Self)
    }
}

/// Defines commands. A name stands before what it is for.
macro_rules! commands {
    ($($(#[$about:meta])* $name:literal $command:ident { $($(#[$field_about:meta])* $field:ident: $type:ty),* } -> $answer:ty;)*) => {$(
        $(#[$about])*
        #[derive(Clone, Debug, serde::Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub struct $command { $($(#[$field_about])* pub $field: $type),* }

        impl $crate::command::Command for $command {
            const NAME: &'static str = $name;
            type Answer = $answer;
        }
    )*};
}
pub(crate) use commands;

/// Commands with [`Command::AT_ONCE`] are possible.
pub const OUT_OF_BAND: &str = "oob";

commands! {
    /// Ends the negotiation; the first command of each connection.
    "qmp_capabilities" Negotiate {
        /// What is wanted beyond the usual: [`OUT_OF_BAND`].
        enable: Vec<&'static str>
    } -> Done;
    /// Whether the machine runs.
    "query-status" QueryStatus {} -> RunStatus;
    /// Lets it stand still.
    "stop" Stop {} -> Done;
    /// Lets it run.
    "cont" Continue {} -> Done;
    /// Asks its guest to shut down, as a power button does.
    "system_powerdown" PowerDown {} -> Done;
    /// Wakes a guest from suspend to RAM (S3). `cont` does not.
    "system_wakeup" WakeUp {} -> Done;
    /// Begins it anew, as a reset button does.
    "system_reset" Reset {} -> Done;
    /// Ends QEMU at once.
    "quit" Quit {} -> Done;
    /// Which processor models this host can give to a machine.
    "query-cpu-definitions" QueryProcessors {} -> Vec<Processor>;
    /// Opens an optical drive and takes its disk out.
    "eject" Eject {
        /// The drive's.
        id: String,
        /// Also where its guest holds it; else that is asked to let go, and the command refused.
        force: bool
    } -> Done;
    /// Puts a disk into an optical drive that is open.
    "blockdev-insert-medium" Insert {
        /// The drive's.
        id: String,
        /// The node of the block layer.
        node_name: String
    } -> Done;
    /// Closes an optical drive.
    "blockdev-close-tray" CloseTray {
        /// The drive's.
        id: String
    } -> Done;
    /// The nodes of the block layer.
    "query-named-block-nodes" QueryNodes {
        /// Without those that each stands on.
        flat: bool
    } -> Vec<Node>;
    /// Says how large a node is now; who uses it is told.
    "block_resize" Resize {
        /// Its name.
        node_name: String,
        /// In bytes.
        size: u64
    } -> Done;
    /// The machine's lines to the outside, such as that of its guest's agent.
    "query-chardev" QueryLines {} -> Vec<Line>;
    /// What a processor model has.
    "query-cpu-model-expansion" ExpandProcessor {
        /// How.
        r#type: Expansion,
        /// The model.
        model: Named
    } -> Expanded;
    /// Which kinds of machines this QEMU knows.
    "query-machines" QueryMachines {} -> Vec<MachineKind>;
    /// Whether the processor's virtualization is used.
    "query-kvm" QueryKvm {} -> Kvm;
    /// Tells the network's switches where the machine is.
    "announce-self" Announce {
        /// Milliseconds until the second time.
        initial: u32,
        /// The longest pause.
        max: u32,
        /// How often.
        rounds: u32,
        /// By how much a pause is longer than the one before.
        step: u32
    } -> Done;
}

/// What a machine does.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "kebab-case")]
pub enum RunState {
    /// Its guest runs.
    Running,
    /// It was told to stand still.
    #[default]
    Paused,
    /// It has not run yet.
    Prelaunch,
    /// It waits for another's memory.
    Inmigrate,
    /// It has moved away.
    Postmigrate,
    /// The last of its memory leaves.
    FinishMigrate,
    /// Its guest has shut down.
    Shutdown,
    /// Its guest sleeps.
    Suspended,
    /// A disk failed, and it stands still until it is told to go on.
    IoError,
    /// QEMU cannot go on.
    InternalError,
    /// Its guest cannot go on.
    GuestPanicked,
    /// One that we do not know.
    #[serde(untagged)]
    Other(String),
}

/// The answer to [`QueryStatus`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default)]
pub struct RunStatus {
    /// Its processors run.
    pub running: bool,
    /// What it does.
    pub status: RunState,
}

/// A processor model.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Processor {
    /// Such as `qemu64` or `EPYC-v4`.
    pub name: String,
    /// What this host lacks for it; nothing where it can be had.
    pub unavailable_features: Vec<String>,
    /// A machine with it can move to another host that has it.
    pub migration_safe: bool,
    /// It has nothing that could change with a release: the model without any features, for others to be made of.
    #[serde(rename = "static")]
    pub is_static: bool,
    /// For an alias, the version that it stands for.
    pub alias_of: Option<String>,
    /// It will go.
    pub deprecated: bool,
}

/// A node of the block layer.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Node {
    /// Its name.
    pub node_name: String,
    /// The URL or JSON description of its source.
    pub file: String,
    /// What it holds.
    pub image: Image,
}

/// What a node of the block layer holds.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Image {
    /// Its size for who uses it, in bytes.
    pub virtual_size: u64,
}

/// A line of a machine.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct Line {
    /// Its name.
    pub label: String,
    /// Somebody in the machine uses it.
    pub frontend_open: bool,
    /// Where it leads to, in QEMU's words.
    pub filename: String,
}

impl Line {
    /// Whether somebody outside is connected to one that leads to a socket.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        !self.filename.is_empty() && !self.filename.starts_with("disconnected:")
    }
}

/// How a model is expanded.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expansion {
    /// To everything that can be said of it.
    Full,
}

/// A model by its name.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Named {
    /// Its name.
    pub name: String,
}

/// The answer to [`ExpandProcessor`].
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct Expanded {
    /// The model.
    pub model: Expanse,
}

/// A model with all that it is made of.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct Expanse {
    /// Features, which are there (`true`) or not, and numbers.
    pub props: BTreeMap<String, Value>,
}

/// A kind of machine.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default, rename_all = "kebab-case")]
pub struct MachineKind {
    /// Such as `pc-q35-7.2`.
    pub name: String,
    /// It will go.
    pub deprecated: bool,
}

/// The answer to [`QueryKvm`].
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(default)]
pub struct Kvm {
    /// This machine uses it.
    pub enabled: bool,
    /// QEMU was built with it.
    pub present: bool,
}
