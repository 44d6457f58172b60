//! Kernel, limits, memory, clock, programs, virtualization.

use std::collections::BTreeMap;

use crate::check::{Judged, Missing, Seen, known};
use crate::facts::{Facts, Feature, Known};
use crate::rules::packages::install;
use crate::rules::{bytes, figure};
use crate::wishes::Wishes;

/// Oldest kernel that distributions in support have; what io_uring can do there is tried, not read
/// off the version.
const KERNEL_MIN: (u32, u32) = (5, 14);

/// First kernel whose ublk driver does all that is needed.
const UBLK_KERNEL_MIN: (u32, u32) = (6, 5);

/// Open files that many sessions need.
const OPEN_FILES_MIN: u64 = 16_384;

/// Locked memory that rings and buffers need, in bytes.
const LOCKED_MIN: u64 = 8 << 20;

/// Requests that virtual machines with native asynchronous I/O need.
const AIO_MIN: u64 = 262_144;

/// Memory below which nothing of this is sensible, in bytes.
const MEMORY_MIN: u64 = 1 << 30;

/// Memory that must be free for buffers, in bytes.
const MEMORY_FREE_MIN: u64 = 256 << 20;

/// A kernel that swaps as little as this keeps what runs in memory.
const SWAPPINESS_MAX: u32 = 10;

/// Clocks further off than this confuse logs and certificates, in microseconds.
const OFFSET_US_MAX: i64 = 1_000_000;

/// The processor.
pub(super) fn cpu(host: &Facts, _wishes: &Wishes) -> Judged {
    let cpu = known(&host.cpu)?;
    let guest = if cpu.is_guest {
        ", in a virtual machine"
    } else {
        ""
    };
    let text = format!(
        "{} {}, logical CPUs: {}{guest}",
        cpu.vendor, cpu.model, cpu.count
    );
    Ok(vec![Seen::ok(text).measure(
        "processors",
        f64::from(cpu.count),
        "",
    )])
}

/// The first two numbers of a version; zeros where there are none.
fn numbers(version: &str) -> (u32, u32) {
    let mut numbers = version
        .split(['.', '-'])
        .map_while(|word| word.parse::<u32>().ok());
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

/// The kernel's version.
pub(super) fn kernel(host: &Facts, _wishes: &Wishes) -> Judged {
    let release = known(&host.kernel.release)?;
    let version = numbers(release);
    let text = format!("Linux {release} on {}", host.kernel.machine);
    Ok(vec![if version == (0, 0) {
        return Err(Missing::new(format!(
            "cannot parse the kernel release `{release}`"
        )));
    } else if version < KERNEL_MIN {
        let (major, minor) = KERNEL_MIN;
        Seen::warning(text)
            .why(format!(
                "Kernels older than {major}.{minor} are no longer maintained."
            ))
            .mend("install a newer kernel from your distribution")
    } else {
        Seen::ok(text)
    }])
}

/// Whether io_uring works.
pub(super) fn io_uring(host: &Facts, _wishes: &Wishes) -> Judged {
    let uring = known(&host.kernel.io_uring)?;
    Ok(vec![if uring.works {
        Seen::ok("all required operations are supported")
    } else {
        let why_not = uring.why_not.clone().unwrap_or_default();
        let switch = host.settings.get("kernel.io_uring_disabled");
        let is_off = switch
            .and_then(|fact| fact.get())
            .is_some_and(|value| value != "0");
        let mend = if is_off {
            "sysctl -w kernel.io_uring_disabled=0"
        } else {
            "allow io_uring in the container's seccomp profile, or use a newer kernel"
        };
        Seen::warning(format!("io_uring is unavailable: {why_not}"))
            .why("The service falls back to epoll and threads, which use more CPU time per I/O.")
            .mend(mend)
    }])
}

/// Open files.
pub(super) fn open_files(host: &Facts, _wishes: &Wishes) -> Judged {
    let (_, hard) = known(&host.limits.open_files)?;
    let text = hard.map_or_else(
        || "unlimited".to_owned(),
        |hard| format!("hard limit {hard}"),
    );
    Ok(vec![match hard {
        Some(hard) if *hard < OPEN_FILES_MIN => Seen::warning(text)
            .why("Each session and each image needs a file descriptor. Logins fail when the limit is reached.")
            .mend(format!(
                "set LimitNOFILE={OPEN_FILES_MIN} in the service's systemd unit"
            )),
        _ => Seen::ok(text),
    }])
}

/// Locked memory.
pub(super) fn locked_memory(host: &Facts, _wishes: &Wishes) -> Judged {
    let (_, hard) = known(&host.limits.locked_memory)?;
    let text = hard.map_or_else(
        || "unlimited".to_owned(),
        |hard| format!("hard limit {}", bytes(hard)),
    );
    Ok(vec![match hard {
        Some(hard) if *hard < LOCKED_MIN => Seen::warning(text)
            .why(
                "A process that provides a local block device must lock its memory. Otherwise writeback can \
                 deadlock under memory pressure.",
            )
            .mend("set LimitMEMLOCK=infinity in the service's systemd unit"),
        _ => Seen::ok(text),
    }])
}

/// Asynchronous I/O requests.
pub(super) fn aio(host: &Facts, _wishes: &Wishes) -> Judged {
    let number = |key: &str| {
        let fact = host.settings.get(key);
        let fact = fact.ok_or_else(|| Missing::new(format!("{key} was not collected")))?;
        let text = known(fact)?;
        text.parse::<u64>()
            .map_err(|_| Missing::new(format!("{key} has the invalid value `{text}`")))
    };
    let (most, used) = (number("fs.aio-max-nr")?, number("fs.aio-nr")?);
    let text = format!("{used} of {most} requests in use");
    Ok(vec![if most < AIO_MIN {
        Seen::note(text)
            .why("Running many VMs with native asynchronous I/O needs a higher limit.")
            .mend("sysctl -w fs.aio-max-nr=1048576")
    } else {
        Seen::ok(text)
    }])
}

/// Memory.
pub(super) fn memory(host: &Facts, _wishes: &Wishes) -> Judged {
    let memory = known(&host.memory)?;
    let text = format!(
        "{} of {} available",
        bytes(memory.available),
        bytes(memory.total)
    );
    let seen = if memory.total < MEMORY_MIN || memory.available < MEMORY_FREE_MIN {
        Seen::warning(text)
            .why("Low memory limits session buffers, and the OOM killer may stop processes.")
            .mend("add memory, or move other workloads off this host")
    } else {
        Seen::ok(text)
    };
    Ok(vec![seen.measure("total", figure(memory.total), "bytes")])
}

/// What the kernel does when memory is short.
pub(super) fn overcommit(host: &Facts, _wishes: &Wishes) -> Judged {
    let memory = known(&host.memory)?;
    let setting = |key: &str| {
        let fact = host.settings.get(key)?;
        fact.get().map(String::as_str)
    };
    let swappiness = setting("vm.swappiness").and_then(|text| text.parse::<u32>().ok());
    let mut seen = Vec::new();
    if memory.swap > 0 && swappiness.is_none_or(|value| value > SWAPPINESS_MAX) {
        let swap = Seen::note(format!("{} of swap", bytes(memory.swap)))
            .why("Swapping delays responses and can cause missed heartbeats.")
            .mend(format!(
                "run `sysctl -w vm.swappiness={SWAPPINESS_MAX}`, or disable swap"
            ));
        seen.push(swap.about("swap"));
    }
    if setting("vm.overcommit_memory") == Some("2") {
        let strict = Seen::note("memory overcommit is disabled (vm.overcommit_memory=2)")
            .why(
                "Programs that reserve more memory than they use, such as QEMU, may fail to start.",
            )
            .mend("sysctl -w vm.overcommit_memory=0");
        seen.push(strict.about("overcommit"));
    }
    if seen.is_empty() {
        seen.push(Seen::ok(
            "swap is off or swappiness is low, and memory overcommit is allowed",
        ));
    }
    Ok(seen)
}

/// The clock.
pub(super) fn clock(host: &Facts, _wishes: &Wishes) -> Judged {
    let clock = known(&host.clock)?;
    let far = clock
        .offset_us
        .is_some_and(|offset| offset.abs() > OFFSET_US_MAX);
    let text = match clock.offset_us {
        _ if !clock.synchronised => format!("not synchronized (source: {})", clock.source),
        Some(offset) => format!("offset {offset} µs (source: {})", clock.source),
        None => format!("synchronized (source: {})", clock.source),
    };
    let mend = match clock.source.as_str() {
        "chrony" if far => "chronyc makestep".to_owned(),
        "chrony" => {
            "check the time servers with `chronyc sources -v`, and add a reachable server to the chrony configuration"
                .to_owned()
        }
        _ => format!("{}, then start the chrony service", install(host, "chronyd")),
    };
    Ok(vec![if clock.synchronised && !far {
        Seen::ok(text)
    } else {
        Seen::warning(text)
            .why("With a wrong clock, logs from different hosts do not line up and certificate checks can fail.")
            .mend(mend)
    }])
}

/// Programs without which something of the role is missing; the others are for a choice.
const NEEDED: [&str; 5] = ["ip", "sfdisk", "lsblk", "mkfs.ext4", "losetup"];

/// Oldest versions that do what is asked of them: JSON, wiping of signatures, migration.
const OLDEST: [(&str, (u32, u32)); 7] = [
    ("ip", (4, 18)),
    ("lsblk", (2, 27)),
    ("nft", (0, 9)),
    ("qemu-img", (6, 2)),
    ("qemu-system-x86_64", (6, 2)),
    ("sfdisk", (2, 29)),
    ("swtpm", (0, 7)),
];

/// Programs.
pub(super) fn tools(host: &Facts, _wishes: &Wishes) -> Judged {
    let one = |(name, fact): (&String, &crate::facts::Fact<crate::facts::Tool>)| {
        let seen = match &fact.known {
            Known::Value(tool) => {
                let version = tool
                    .version
                    .clone()
                    .unwrap_or_else(|| "unknown version".to_owned());
                versioned(
                    name,
                    &version,
                    &format!("{version} at {}", tool.path.display()),
                )
            }
            Known::Unknown(why) => {
                let seen = if NEEDED.contains(&name.as_str()) {
                    Seen::warning(why.clone())
                } else {
                    Seen::note(why.clone())
                };
                seen.why("Features and checks that need this program are unavailable.")
                    .mend(install(host, name))
            }
        };
        seen.about(name)
    };
    Ok(host.tools.iter().map(one).collect())
}

fn versioned(name: &str, version: &str, text: &str) -> Seen {
    let found = numbers(version);
    let oldest = OLDEST.iter().find(|(program, _)| *program == name);
    match oldest {
        Some((_, (major, minor))) if found != (0, 0) && found < (*major, *minor) => {
            Seen::warning(text)
                .why(format!("Sanctum needs version {major}.{minor} or later."))
                .mend(format!(
                    "install a newer version of {name} from your distribution"
                ))
        }
        _ => Seen::ok(text),
    }
}

fn feature(host: &Facts, name: &str) -> Result<Feature, Missing> {
    let fact = host.kernel.features.get(name);
    let fact = fact.ok_or_else(|| Missing::new(format!("{name} was not collected")))?;
    known(fact).copied()
}

/// Why a way from a LUN to a block device cannot be gone.
struct Obstacle {
    what: &'static str,
    /// What takes it away; empty: nothing here.
    mend: String,
}

impl Obstacle {
    fn new(what: &'static str, mend: impl Into<String>) -> Self {
        let mend = mend.into();
        Self { what, mend }
    }
}

/// The kernel's own sessions: its module is loaded when it is needed.
fn open_iscsi(host: &Facts) -> Result<Option<Obstacle>, Missing> {
    let daemons = known(&host.daemons)?;
    let program = host.tools.get("iscsiadm").and_then(|fact| fact.get());
    Ok(Some(if feature(host, "iscsi_tcp")? == Feature::Absent {
        Obstacle::new("the kernel lacks iscsi_tcp", "")
    } else if program.is_none() {
        Obstacle::new("not installed", install(host, "iscsiadm"))
    } else if !daemons.contains("iscsid") {
        Obstacle::new(
            "iscsid is not running",
            "systemctl enable --now iscsid.socket",
        )
    } else if daemons.contains("multipathd") {
        Obstacle::new("multipathd is running and would claim the disk", "")
    } else {
        return Ok(None);
    }))
}

/// Ways of our own, by devices that must be there.
fn by_devices(host: &Facts, names: &[&str]) -> Result<Option<Obstacle>, Missing> {
    let states: Result<Vec<Feature>, Missing> =
        names.iter().map(|name| feature(host, name)).collect();
    let states = states?;
    Ok(Some(if states.contains(&Feature::Absent) {
        Obstacle::new("not supported by this kernel", "")
    } else if states.contains(&Feature::Loadable) {
        let load = format!(
            "modprobe -a {}; then list the modules in /etc/modules-load.d",
            names.join(" ")
        );
        Obstacle::new("kernel modules are not loaded", load)
    } else {
        return Ok(None);
    }))
}

/// The kernel's driver for disks that a process serves, which can be resumed from 6.5 on.
fn ublk(host: &Facts) -> Result<Option<Obstacle>, Missing> {
    if numbers(known(&host.kernel.release)?) < UBLK_KERNEL_MIN {
        return Ok(Some(Obstacle::new("requires Linux 6.5 or later", "")));
    }
    by_devices(host, &["ublk_drv"])
}

/// A LUN can become a block device here: what `sanctum initiator connect` asks, too.
pub(super) fn block_device(host: &Facts, _wishes: &Wishes) -> Judged {
    let ways = [
        ("open-iscsi", open_iscsi(host)?),
        ("ublk", ublk(host)?),
        (
            "FUSE with a loop device",
            by_devices(host, &["fuse", "loop"])?,
        ),
    ];
    let ready = ways.iter().filter(|(_, obstacle)| obstacle.is_none());
    let ready: Vec<&str> = ready.map(|(way, _)| *way).collect();
    if !ready.is_empty() {
        return Ok(vec![Seen::ok(format!("available: {}", ready.join(", ")))]);
    }
    let mut against = ways.iter().filter_map(|(way, obstacle)| {
        let obstacle = obstacle.as_ref()?;
        Some((*way, obstacle.what, obstacle.mend.as_str()))
    });
    let whys: Vec<String> = against
        .clone()
        .map(|(way, what, _)| format!("{way}: {what}"))
        .collect();
    // Ours need no other program: where one of them can be made ready, that is the shorter way.
    let mendable = against.rfind(|(_, _, mend)| !mend.is_empty());
    let seen = Seen::failure(format!(
        "no attach method provides a block device ({})",
        whys.join("; ")
    ))
    .why("This host cannot mount LUNs. VMs can still use them through NBD.");
    Ok(vec![match mendable {
        Some((_, _, mend)) => seen.mend(mend),
        None => seen.mend("use a kernel with fuse and loop, or with iscsi_tcp"),
    }])
}

/// Hardware virtualization.
pub(super) fn virtualization(host: &Facts, _wishes: &Wishes) -> Judged {
    let kvm = known(&host.kernel.kvm)?;
    let flags = host
        .cpu
        .get()
        .map(|cpu| cpu.flags.clone())
        .unwrap_or_default();
    let capable = flags.iter().any(|flag| flag == "vmx" || flag == "svm");
    let slow = "VMs run under emulation, at least ten times slower.";
    Ok(vec![match (&kvm.opens, kvm.device) {
        (Ok(()), _) if capable => Seen::ok("/dev/kvm is usable"),
        (Ok(()), _) => {
            Seen::warning("/dev/kvm exists, but the CPU has neither the vmx nor the svm flag")
                .why(format!(
                    "{slow} This happens on hosts that are VMs themselves."
                ))
                .mend("enable nested virtualization in the hypervisor, or accept emulation")
        }
        (Err(why), true) => Seen::warning(format!("cannot open /dev/kvm: {why}"))
            .why(slow)
            .mend("add the service's user to the kvm group"),
        (Err(_), false) if capable => Seen::warning("the CPU supports virtualization, but /dev/kvm does not exist")
            .why(slow)
            .mend("run `modprobe kvm_intel` or `modprobe kvm_amd`, and enable virtualization in the firmware"),
        (Err(_), false) => Seen::warning("no hardware virtualization")
            .why(slow)
            .mend("enable virtualization in the firmware, or nested virtualization in the hypervisor"),
    }])
}

/// Taps for virtual machines.
pub(super) fn tun(host: &Facts, _wishes: &Wishes) -> Judged {
    Ok(vec![match feature(host, "tun")? {
        Feature::Present => Seen::ok("tap devices are available"),
        Feature::Loadable => Seen::note("the tun kernel module is not loaded")
            .why("VM NICs need tap devices, which this module provides.")
            .mend("modprobe tun"),
        Feature::Absent => Seen::warning("the kernel does not support tap devices")
            .why("VMs cannot have NICs on a bridge without tap devices.")
            .mend("use a kernel with tun"),
    }])
}

/// The faster paths for the disks and NICs of VMs.
pub(super) fn vm_speed(host: &Facts, _wishes: &Wishes) -> Judged {
    let disks = match (feature(host, "qemu_blkio")?, feature(host, "shmem_huge_pages")?) {
        (Feature::Present, Feature::Loadable) => Seen::note("shared memory does not get huge pages")
            .why("VMs share their memory with their disks' processes. Without huge pages, guests that use much memory are slower.")
            .mend("write `advise` to /sys/kernel/mm/transparent_hugepage/shmem_enabled at each boot, or use `sanctum vm set VM --private-memory on`"),
        (Feature::Present, _) => Seen::ok("VM disks can use vhost-user"),
        _ => Seen::note("QEMU has no vhost-user block driver")
            .why("VM disks use NBD, which is slower.")
            .mend("on Debian 13 or later, run `apt-get install qemu-block-extra`"),
    };
    let nics = match feature(host, "vhost_net")? {
        Feature::Present => Seen::ok("virtio NICs can use vhost-net"),
        _ => Seen::note("/dev/vhost-net does not exist")
            .why("QEMU moves the packets of virtio NICs itself, which is slower.")
            .mend("modprobe vhost_net"),
    };
    Ok(vec![disks, nics])
}

/// Live migration needs processors of one vendor; says nothing about one host alone.
pub(super) fn cpu_vendors(hosts: &[Facts], _wishes: &Wishes) -> Judged {
    let mut vendors: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in hosts {
        vendors
            .entry(&known(&host.cpu)?.vendor)
            .or_default()
            .push(&host.host);
    }
    if hosts.len() < 2 {
        return Ok(Vec::new());
    }
    let one = |(vendor, names): (&&str, &Vec<&str>)| format!("{vendor}: {}", names.join(", "));
    let text: Vec<String> = vendors.iter().map(one).collect();
    let text = text.join("; ");
    Ok(vec![if vendors.len() == 1 {
        Seen::ok(text)
    } else {
        Seen::failure(text)
            .why("Live migration does not work between CPUs of different vendors.")
            .mend("use CPUs of the same vendor in all cluster nodes")
    }])
}
