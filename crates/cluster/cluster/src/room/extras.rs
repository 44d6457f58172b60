//! Optional VM hardware that not every node can provide.

use serde::{Deserialize, Serialize};

use crate::machine::Machine;

/// A capability of a node. Nodes report these from the feature level [`crate::POOLS`] on.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Extra {
    /// Firmware and certificates for Secure Boot.
    SecureBoot,
    /// System Management Mode.
    Smm,
    /// The TPM emulator.
    Tpm,
    /// Hyper-V enlightenments, or emulation, which ignores them.
    Hyperv,
}

impl Extra {
    /// The capabilities that a VM requires.
    pub(super) fn of(machine: &Machine) -> impl Iterator<Item = Self> {
        let all = [
            (Self::SecureBoot, machine.secure_boot),
            (Self::Smm, machine.secure_boot),
            (Self::Tpm, machine.tpm.is_some()),
            (Self::Hyperv, machine.hyperv),
        ];
        all.into_iter()
            .filter_map(|(extra, required)| required.then_some(extra))
    }

    /// The message for a node that lacks this capability.
    #[must_use]
    pub const fn missing(self) -> &'static str {
        match self {
            Self::SecureBoot => {
                "Secure Boot firmware with Microsoft's 2011 and 2023 certificates is not installed (install the packages ovmf and sanctumd; for a source build, run `cargo xtask secure-boot DIRECTORY`)"
            }
            Self::Smm => {
                "KVM lacks System Management Mode, which Secure Boot requires (use a kernel with CONFIG_KVM_SMM)"
            }
            Self::Tpm => "the TPM emulator is not installed (run `apt-get install swtpm`)",
            Self::Hyperv => {
                "KVM lacks the Hyper-V enlightenments (use a kernel with CONFIG_KVM_HYPERV, or `sanctum vm set VM --hyperv off`)"
            }
        }
    }
}
