//! What installs a program here.

use crate::facts::Facts;

/// Packages as Debian and Ubuntu name them, then Fedora and RHEL, then SUSE.
const PACKAGES: [(&str, [&str; 3]); 12] = [
    ("arping", ["iputils-arping", "iputils", "iputils"]),
    ("chronyd", ["chrony", "chrony", "chrony"]),
    ("ip", ["iproute2", "iproute", "iproute2"]),
    ("nft", ["nftables", "nftables", "nftables"]),
    (
        "iscsiadm",
        ["open-iscsi", "iscsi-initiator-utils", "open-iscsi"],
    ),
    ("sfdisk", ["fdisk", "util-linux", "util-linux"]),
    ("lsblk", ["util-linux", "util-linux", "util-linux"]),
    ("mkfs.ext4", ["e2fsprogs", "e2fsprogs", "e2fsprogs"]),
    ("mkfs.xfs", ["xfsprogs", "xfsprogs", "xfsprogs"]),
    ("losetup", ["mount", "util-linux", "util-linux"]),
    (
        "qemu-system-x86_64",
        ["qemu-system-x86", "qemu-kvm", "qemu-x86"],
    ),
    ("qemu-img", ["qemu-utils", "qemu-img", "qemu-tools"]),
];

/// The command that installs a program.
pub(super) fn install(host: &Facts, program: &str) -> String {
    let names = PACKAGES.iter().find(|(name, _)| *name == program);
    let [debian, fedora, suse] = names.map_or([program; 3], |(_, names)| *names);
    match host.installer.get().map(String::as_str) {
        Some("apt") => format!("apt install {debian}"),
        Some("dnf") => format!("dnf install {fedora}"),
        Some("zypper") => format!("zypper install {suse}"),
        _ => format!("install {program} with the system's package manager"),
    }
}
