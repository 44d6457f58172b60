//! The ways from a LUN to a block device, best first, and whether they can be gone on this host.

use std::fs::File;

pub use attach_config::status::WayReport as Report;

use crate::config::Way;
use crate::kernel;

/// Looks at all ways, best first. Changes nothing. Blocks.
#[must_use]
pub fn probe() -> Vec<Report> {
    let nbd = "NBD export on a private socket, for VMs; no block device";
    let mut reports = vec![report(Way::Kernel, kernel::probe())];
    reports.extend(own());
    reports.push(report(Way::Nbd, Ok(nbd.into())));
    reports
}

/// Those that give a block device that a process of ours serves.
fn own() -> [Report; 2] {
    [report(Way::Ublk, ublk()), report(Way::Fuse, fuse())]
}

fn report(way: Way, seen: Result<String, String>) -> Report {
    Report {
        way,
        usable: seen.is_ok(),
        reason: seen.unwrap_or_else(|why| why),
    }
}

/// The way that is gone: the one that is wished for, or the best one that can be gone.
///
/// # Errors
/// Why the one that is wished for cannot be gone, or none at all.
pub fn choose(wish: Way, reports: &[Report]) -> Result<Way, String> {
    let mut block = reports.iter().filter(|report| report.way != Way::Nbd);
    if wish == Way::Auto {
        let best = block.find(|report| report.usable).map(|report| report.way);
        return best.ok_or_else(|| {
            let whys = reports.iter().filter(|report| !report.usable);
            let whys: Vec<String> = whys
                .map(|report| format!("{}: {}", report.way.name(), report.reason))
                .collect();
            format!(
                "no attach method is available on this host ({})",
                whys.join("; ")
            )
        });
    }
    match reports.iter().find(|report| report.way == wish) {
        Some(report) if report.usable => Ok(wish),
        Some(report) => Err(format!("{}: {}", wish.name(), report.reason)),
        None => Err(format!("attach method {} is not available", wish.name())),
    }
}

/// As [`choose`], for a target with so many portals: the kernel's way uses one of them alone, so where
/// there are several it is only the best one when nothing else can be gone.
///
/// # Errors
/// As [`choose`].
pub fn choose_for(wish: Way, portals: usize, reports: &[Report]) -> Result<Way, String> {
    if wish == Way::Auto && portals > 1 {
        let others = reports.iter().filter(|report| report.way != Way::Kernel);
        let others: Vec<Report> = others.cloned().collect();
        if let Ok(way) = choose(wish, &others) {
            return Ok(way);
        }
    }
    choose(wish, reports)
}

/// The way of a cluster disk. The kernel's own iSCSI is none: it does not hold back what is on its way
/// when another host takes the disk over. Blocks.
///
/// # Errors
/// Why there is none.
pub(crate) fn of_cluster_disk() -> Result<Way, String> {
    choose(Way::Auto, &own())
}

fn ublk() -> Result<String, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| error.to_string())?;
    match runtime.block_on(export::ublk::probe()) {
        Ok(_) => Ok("ublk block device served by Sanctum's initiator".to_owned()),
        Err(missing) => Err(missing.to_string()),
    }
}

fn fuse() -> Result<String, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("FUSE mounts and loop devices require root".to_owned());
    }
    for path in ["/dev/fuse", "/dev/loop-control"] {
        let opened = File::options().read(true).write(true).open(path);
        opened.map_err(|error| {
            format!("cannot open {path}: {error}; run `modprobe fuse` and `modprobe loop`")
        })?;
    }
    Ok("loop device on a FUSE file served by Sanctum's initiator".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_that_can_be_gone_is_chosen() {
        let report = |way, usable| Report {
            way,
            usable,
            reason: "why".to_owned(),
        };
        let some = [
            report(Way::Kernel, false),
            report(Way::Fuse, true),
            report(Way::Nbd, true),
        ];
        assert_eq!(choose(Way::Auto, &some), Ok(Way::Fuse));
        assert_eq!(choose(Way::Nbd, &some), Ok(Way::Nbd));
        assert_eq!(choose(Way::Kernel, &some), Err("kernel: why".to_owned()));
        let none = [report(Way::Fuse, false), report(Way::Nbd, true)];
        assert!(choose(Way::Auto, &none).unwrap_err().contains("fuse: why"));
    }

    #[test]
    fn several_portals_want_a_way_that_uses_them() {
        let report = |way, usable| Report {
            way,
            usable,
            reason: "why".to_owned(),
        };
        let both = [report(Way::Kernel, true), report(Way::Fuse, true)];
        assert_eq!(choose_for(Way::Auto, 1, &both), Ok(Way::Kernel));
        assert_eq!(choose_for(Way::Auto, 2, &both), Ok(Way::Fuse));
        assert_eq!(choose_for(Way::Kernel, 2, &both), Ok(Way::Kernel));
        let one = [report(Way::Kernel, true), report(Way::Fuse, false)];
        assert_eq!(choose_for(Way::Auto, 2, &one), Ok(Way::Kernel));
    }

    #[test]
    fn each_way_has_its_reason() {
        assert!(probe().iter().all(|report| !report.reason.is_empty()));
    }
}
