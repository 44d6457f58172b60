//! Gives up what a job does not need.
//!
//! A worker that root started becomes `nobody`. For a repository in a directory, it first makes that directory its
//! root directory, and then accesses files as the directory's owner. So the permissions of parent directories do not
//! matter, no file changes its owner, and no other file of the host is visible.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;

use nix::unistd::{setfsgid, setfsuid};
use rustix::io::Errno;
use rustix::process::{Gid, Uid, chroot, geteuid};
use rustix::thread::{self, CapabilitySet, CapabilitySets, CpuSet};

use crate::limits;

const NOBODY: u32 = 65534;

/// Restricts this thread and those that it starts. `repository` describes the working directory, if that is the repository.
pub(crate) fn restrict(repository: Option<&Metadata>) -> io::Result<()> {
    limit_cpus();
    thread::set_no_new_privs(true)?;
    let held = thread::capabilities(None)?.permitted;
    let mut kept = CapabilitySet::empty();
    if geteuid().is_root() {
        let confined = repository.is_some() && permitted(chroot("."))?;
        let (user, group) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
        thread::set_keep_capabilities(true)?;
        permitted(thread::set_thread_groups(&[]))?;
        permitted(thread::set_thread_res_gid(group, group, group))?;
        permitted(thread::set_thread_res_uid(user, user, user))?;
        if let Some(directory) = repository {
            set_capabilities(held)?;
            setfsgid(directory.gid().into());
            setfsuid(directory.uid().into());
            // Root's restic leaves private files in another user's repository.
            if confined && directory.uid() != 0 {
                kept = held & CapabilitySet::DAC_OVERRIDE;
            }
        }
    }
    // The units of unprivileged services filter this system call.
    if held != kept {
        set_capabilities(kept)?;
    }
    Ok(())
}

/// Whether a call succeeded. Root in a container can lack a capability, or a mapping for `nobody`.
fn permitted(result: Result<(), Errno>) -> Result<bool, Errno> {
    match result {
        Err(Errno::PERM | Errno::INVAL) => Ok(false),
        other => other.map(|()| true),
    }
}

fn set_capabilities(set: CapabilitySet) -> Result<(), Errno> {
    let sets = CapabilitySets {
        effective: set,
        permitted: set,
        inheritable: CapabilitySet::empty(),
    };
    thread::set_capabilities(None, sets)
}

/// rustic starts threads and queues for each CPU that it may run on, and has no setting for that.
fn limit_cpus() {
    if let Ok(allowed) = thread::sched_getaffinity(None) {
        let mut chosen = CpuSet::new();
        let cpus = (0..CpuSet::MAX_CPU)
            .rev()
            .filter(|&cpu| allowed.is_set(cpu));
        cpus.take(limits::CPUS).for_each(|cpu| chosen.set(cpu));
        _ = thread::sched_setaffinity(None, &chosen);
    }
}
