//! `demo`: what Sanctum does, shown on this machine with the real programs.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use clap::Subcommand;

use crate::{build, packages};

/// What the hosts of a demonstration are made of, and run.
const PACKAGES: [&str; 6] = [
    "python3",
    "iproute2",
    "nftables",
    "e2fsprogs",
    "kmod",
    "curl",
];

/// What a virtual machine needs beyond that.
const OF_MACHINES: [&str; 3] = ["qemu-system-x86", "busybox-static", "binutils"];

/// What a Ceph cluster needs.
const CEPH: [&str; 3] = ["ceph-common", "ceph-mon", "ceph-osd"];

/// What is shown.
#[derive(Debug, Subcommand)]
pub(crate) enum Demo {
    /// Build a failover cluster from a SAN and two nodes in network namespaces, then power off a node (needs root)
    Cluster {
        /// Keep the hosts running until Ctrl-C, and show how to open a shell on them
        #[arg(long)]
        keep: bool,
    },
    /// Live-migrate a VM between two nodes in network namespaces, then power off its node (needs root)
    Vm {
        /// Keep the hosts running until Ctrl-C, and show how to open a shell on them
        #[arg(long)]
        keep: bool,
    },
    /// Measure the WAN traffic of a branch office with 20 clients in network namespaces, with and without a hosted
    /// cache (needs root)
    Branch {
        /// Keep the hosts running until Ctrl-C, and show how to open a shell on them
        #[arg(long)]
        keep: bool,
    },
    /// Serve a LUN on Ceph through two gateways in network namespaces, then power off one under load (needs root)
    Ceph {
        /// Keep the hosts running until Ctrl-C, and show how to manage them
        #[arg(long)]
        keep: bool,
    },
    /// Replicate the disks of two servers with a witness in network namespaces, then power off one while a VM writes (needs root)
    Site {
        /// Keep the hosts running until Ctrl-C, and show how to open a shell on them
        #[arg(long)]
        keep: bool,
    },
}

impl Demo {
    /// Builds what is needed and goes over to the demonstration.
    pub(crate) fn run(self, root: &Path) -> Result<bool> {
        let mut needed = PACKAGES.to_vec();
        if matches!(self, Self::Vm { .. }) {
            needed.extend(OF_MACHINES);
        }
        if matches!(self, Self::Site { .. }) {
            needed.extend(["ceph-mgr", "qemu-system-x86", "qemu-utils"]);
        }
        if matches!(self, Self::Ceph { .. } | Self::Site { .. }) {
            needed.extend(CEPH);
        }
        let (script, keep) = match self {
            Self::Cluster { keep } => ("tests/cluster/demo.py", keep),
            Self::Vm { keep } => ("tests/machines/demo.py", keep),
            Self::Branch { keep } => ("tests/branch/demo.py", keep),
            Self::Site { keep } => ("tests/storage/demo.py", keep),
            Self::Ceph { keep } => ("tests/ceph/demo.py", keep),
        };
        packages::install_only(&needed)?;
        let programs = build::development(root)?;
        let mut show = Command::new("python3");
        show.arg("-u")
            .arg(root.join(script))
            .arg("--bin-dir")
            .arg(programs)
            .args(keep.then_some("--keep"));
        // In the place of this process, so that ctrl-C reaches it and it cleans up.
        Err(show.exec()).context("cannot run python3")
    }
}
