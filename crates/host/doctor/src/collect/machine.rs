//! Kernel, limits, processor, memory.

use std::collections::BTreeMap;
use std::fs::OpenOptions;

use rustix::process::{Resource, getrlimit};

use crate::collect::{Roots, within};
use crate::facts::{Cpu, Fact, Feature, Kernel, Kvm, Limits, Memory, Uring};
use crate::limits::COMMAND_TIME;

/// Features, and where their presence shows.
const FEATURES: [(&str, &[&str]); 7] = [
    ("fuse", &["/dev/fuse"]),
    (
        "iscsi_tcp",
        &["/sys/module/iscsi_tcp", "/sys/class/iscsi_transport/tcp"],
    ),
    ("loop", &["/dev/loop-control"]),
    ("tun", &["/dev/net/tun"]),
    ("ublk_drv", &["/dev/ublk-control"]),
    ("vhost_net", &["/dev/vhost-net"]),
    (
        "qemu_blkio",
        &["/usr/lib/x86_64-linux-gnu/qemu/block-blkio.so"],
    ),
];

pub(super) fn kernel(roots: &Roots) -> Kernel {
    let release = roots.text("/proc/sys/kernel/osrelease");
    let features = FEATURES.into_iter().map(|(name, signs)| {
        let found = feature(roots, release.as_deref().unwrap_or_default(), name, signs);
        let how = format!("{}, /lib/modules", signs.join(", "));
        (name.to_owned(), Fact::seen(how, found))
    });
    let mut features: BTreeMap<_, _> = features.collect();
    features.insert("shmem_huge_pages".to_owned(), shared_huge_pages(roots));
    let uname = rustix::system::uname();
    let uring = within(COMMAND_TIME, || {
        let probe = ring::probe();
        Ok(Uring {
            works: probe.uring.is_ok(),
            why_not: probe.uring.err(),
        })
    });
    Kernel {
        features,
        release: Fact::from("/proc/sys/kernel/osrelease", release),
        machine: uname.machine().to_string_lossy().into_owned(),
        io_uring: Fact::from("io_uring probe", uring),
        kvm: Fact::seen("opening /dev/kvm", kvm(roots)),
    }
}

fn feature(roots: &Roots, release: &str, name: &str, signs: &[&str]) -> Feature {
    if signs.iter().any(|sign| roots.path(sign).exists()) {
        return Feature::Present;
    }
    let module = |line: &str| {
        let path = line.split(':').next().unwrap_or_default();
        let file = path.rsplit('/').next().unwrap_or_default();
        let stem = file.split(".ko").next().unwrap_or_default();
        stem.replace('-', "_") == name
    };
    let listed = |list: &str| {
        let text = roots.text(&format!("/lib/modules/{release}/{list}"));
        text.unwrap_or_default().lines().any(module)
    };
    if listed("modules.builtin") {
        Feature::Present
    } else if listed("modules.dep") {
        Feature::Loadable
    } else {
        Feature::Absent
    }
}

/// Whether shared memory gets transparent huge pages when QEMU asks for them.
fn shared_huge_pages(roots: &Roots) -> Fact<Feature> {
    let path = "/sys/kernel/mm/transparent_hugepage/shmem_enabled";
    let feature = match roots.text(path) {
        Ok(modes) if modes.contains("[never]") || modes.contains("[deny]") => Feature::Loadable,
        Ok(_) => Feature::Present,
        Err(_) => Feature::Absent,
    };
    Fact::seen(path, feature)
}

fn kvm(roots: &Roots) -> Kvm {
    let path = roots.path("/dev/kvm");
    let opened = OpenOptions::new().read(true).write(true).open(&path);
    Kvm {
        device: path.exists(),
        opens: opened.map(|_| ()).map_err(|error| error.to_string()),
    }
}

pub(super) fn limits() -> Limits {
    let of = |resource, how: &str| {
        let limit = getrlimit(resource);
        Fact::seen(how, (limit.current, limit.maximum))
    };
    Limits {
        open_files: of(Resource::Nofile, "RLIMIT_NOFILE"),
        locked_memory: of(Resource::Memlock, "RLIMIT_MEMLOCK"),
    }
}

/// Processor flags that say something here.
const FLAGS: [&str; 9] = [
    "vmx",
    "svm",
    "aes",
    "sse4_2",
    "avx2",
    "avx512f",
    "bmi2",
    "pclmulqdq",
    "sha_ni",
];

pub(super) fn cpu(roots: &Roots) -> Fact<Cpu> {
    let path = "/proc/cpuinfo";
    Fact::from(path, roots.text(path).map(|text| parse_cpu(&text)))
}

fn parse_cpu(text: &str) -> Cpu {
    let field = |name: &str| {
        let line = text
            .lines()
            .find(|line| line.split('\t').next() == Some(name));
        let value = line.and_then(|line| line.split_once(':'));
        value.map_or(String::new(), |(_, value)| value.trim().to_owned())
    };
    let flags = field("flags");
    let has = |flag: &str| flags.split(' ').any(|word| word == flag);
    let count = text
        .lines()
        .filter(|line| line.starts_with("processor"))
        .count();
    Cpu {
        vendor: field("vendor_id"),
        model: field("model name"),
        count: u32::try_from(count).unwrap_or(u32::MAX),
        flags: FLAGS
            .into_iter()
            .filter(|flag| has(flag))
            .map(str::to_owned)
            .collect(),
        is_guest: has("hypervisor"),
    }
}

pub(super) fn memory(roots: &Roots) -> Fact<Memory> {
    let path = "/proc/meminfo";
    let parsed = roots
        .text(path)
        .and_then(|text| parse_memory(&text).ok_or_else(|| "cannot parse the file".to_owned()));
    Fact::from(path, parsed)
}

fn parse_memory(text: &str) -> Option<Memory> {
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        let word = line.trim_start_matches(':').split_whitespace().next()?;
        word.parse::<u64>().ok()?.checked_mul(1024)
    };
    Some(Memory {
        total: field("MemTotal")?,
        available: field("MemAvailable")?,
        swap: field("SwapTotal").unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_and_processor_are_read() {
        let text = "MemTotal:  2048 kB\nMemFree: 1 kB\nMemAvailable: 1024 kB\nSwapTotal: 0 kB\n";
        let memory = parse_memory(text).unwrap();
        assert_eq!(
            (memory.total, memory.available, memory.swap),
            (2 << 20, 1 << 20, 0)
        );
        assert!(parse_memory("MemFree: 1 kB").is_none());
        let text = "processor\t: 0\nvendor_id\t: GenuineIntel\nmodel name\t: X\n\
                    flags\t\t: fpu vmx hypervisor aes\n\nprocessor\t: 1\n";
        let cpu = parse_cpu(text);
        assert_eq!((cpu.count, cpu.is_guest), (2, true));
        assert_eq!(cpu.flags, ["vmx", "aes"]);
    }

    #[test]
    fn features_are_present_loadable_or_absent() {
        let place = tempfile::tempdir().unwrap();
        let modules = place.path().join("lib/modules/6.1");
        std::fs::create_dir_all(&modules).unwrap();
        std::fs::create_dir_all(place.path().join("dev")).unwrap();
        std::fs::write(place.path().join("dev/fuse"), "").unwrap();
        let listing = "kernel/drivers/scsi/iscsi_tcp.ko.xz: a.ko\n";
        std::fs::write(modules.join("modules.dep"), listing).unwrap();
        std::fs::write(
            modules.join("modules.builtin"),
            "kernel/drivers/block/loop.ko\n",
        )
        .unwrap();
        let roots = Roots::at(place.path());
        let of = |name: &str| {
            let (name, signs) = FEATURES
                .into_iter()
                .find(|(known, _)| *known == name)
                .unwrap();
            feature(&roots, "6.1", name, signs)
        };
        assert_eq!(of("fuse"), Feature::Present);
        assert_eq!(of("loop"), Feature::Present);
        assert_eq!(of("iscsi_tcp"), Feature::Loadable);
        assert_eq!(of("ublk_drv"), Feature::Absent);
    }
}
