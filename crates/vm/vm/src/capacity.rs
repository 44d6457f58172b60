//! What this host can give to virtual machines.
//!
//! QEMU tells most of it itself: it is started without any machine, asked, and ended. That takes two tenths of a second.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as Blocking;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::SystemTime;

use cluster::room::{Capacity, Extra, MITIGATIONS, Qemu};
use procfs::{CpuInfo, Current as _, Meminfo};
use qmp::command::{
    ExpandProcessor, Expansion, Named, Processor, QueryKvm, QueryMachines, QueryProcessors, Quit,
};
use qmp::job::AddNode;
use serde_json::{Value, json};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::time::timeout;

use crate::firmware::Files;
use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::setup::{Accelerator, HYPERV};
use crate::tpm::SWTPM;

/// Where QEMU may lie.
const PLACES: [&str; 2] = [
    "/usr/bin/qemu-system-x86_64",
    "/usr/sbin/qemu-system-x86_64",
];

/// The part of QEMU that logs in to SANs. Debian's package `qemu-block-extra` has it.
const LOGS_IN: &str = "/usr/lib/x86_64-linux-gnu/qemu/block-iscsi.so";

/// The most that a guest can have here.
const ALL: &str = "max";

/// With these a guest runs guests itself. No model has them, so none tells that they are missing.
const NESTED: [&str; 2] = ["svm", "vmx"];

/// QEMU as it is installed: another one after an upgrade, and when packages for it come or go.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Installed {
    /// The program.
    pub path: PathBuf,
    changed: Option<SystemTime>,
    bytes: u64,
    logs_in: bool,
    uefi: bool,
    secure_boot: bool,
    tpm: bool,
}

impl Installed {
    /// The optional hardware that VMs can have on this host. A kernel may be built without SMM or Hyper-V support.
    ///
    /// # Errors
    /// QEMU cannot be run, or hangs.
    #[boxed::future]
    pub async fn extras(&self, accelerator: Accelerator) -> Result<BTreeSet<Extra>, MonitorError> {
        let emulated = accelerator == Accelerator::Tcg;
        let smm = emulated || self.kvm_accepts(["-machine", "smm=on"]).await?;
        // Emulated VMs run without the enlightenments.
        let hyperv = emulated
            || self
                .kvm_accepts(["-cpu", &format!("qemu64{HYPERV}")])
                .await?;
        let all = [
            (Extra::SecureBoot, self.secure_boot),
            (Extra::Smm, smm),
            (Extra::Tpm, self.tpm),
            (Extra::Hyperv, hyperv),
        ];
        Ok(all
            .into_iter()
            .filter_map(|(extra, has)| has.then_some(extra))
            .collect())
    }

    /// Whether QEMU can create a VM with this option under KVM.
    async fn kvm_accepts(&self, option: [&str; 2]) -> Result<bool, MonitorError> {
        let run = async {
            let (input, mut commands) = std::io::pipe()?;
            commands.write_all(b"quit\n")?;
            let mut qemu = Command::new(&self.path);
            qemu.args([
                "-machine",
                "q35,accel=kvm",
                "-nodefaults",
                "-no-user-config",
            ])
            .args(["-display", "none", "-S", "-monitor", "stdio"])
            .args(option)
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true);
            timeout(limits::ANSWER_TIME, qemu.status()).await?
        };
        let path = self.path.clone();
        Ok(run
            .await
            .map_err(|source| MonitorError::Absent { path, source })?
            .success())
    }
}

/// Looks for QEMU.
#[boxed::future]
pub async fn installed() -> Option<Installed> {
    for path in PLACES {
        if let Ok(found) = tokio::fs::metadata(path).await
            && found.is_file()
        {
            return Some(Installed {
                path: path.into(),
                changed: found.modified().ok(),
                bytes: found.len(),
                logs_in: Path::new(LOGS_IN).exists(),
                uefi: Files::find().is_some(),
                secure_boot: Files::find_secure_boot().is_some(),
                tpm: Path::new(SWTPM).is_file(),
            });
        }
    }
    None
}

/// What a host with this QEMU can give. Its bridges are not looked for: they may come and go.
#[must_use]
pub fn of_host(qemu: Option<Qemu>) -> Capacity {
    let processors = CpuInfo::current().ok();
    let memory = Meminfo::current().map_or(0, |memory| memory.mem_total >> 20);
    let kept = limits::MEMORY_KEPT_MIN.max(memory / limits::MEMORY_KEPT_PART);
    let count = processors.as_ref().map_or(0, CpuInfo::num_cores);
    let maker = processors.as_ref().and_then(|all| all.vendor_id(0));
    Capacity {
        memory: u32::try_from(memory.saturating_sub(kept)).unwrap_or(u32::MAX),
        processors: u16::try_from(count).unwrap_or(u16::MAX),
        maker: maker.unwrap_or_default().to_owned(),
        bridges: BTreeSet::new(),
        subnets: BTreeMap::new(),
        without_uefi: Files::find().is_none(),
        extras: BTreeSet::new(),
        qemu,
    }
}

/// Asks a QEMU what it can do on this host.
///
/// # Errors
/// It does not say.
#[boxed::future]
pub async fn ask(program: &Path, accelerator: Accelerator) -> Result<Qemu, MonitorError> {
    let failed = |source| MonitorError::Absent {
        path: program.to_owned(),
        source,
    };
    let (ours, theirs) = Blocking::pair().map_err(failed)?;
    ours.set_nonblocking(true).map_err(failed)?;
    let stream = UnixStream::from_std(ours).map_err(failed)?;
    let output = theirs.try_clone().map_err(failed)?;
    let mut qemu = Command::new(program)
        .arg("-machine")
        .arg(format!("none,accel={}", accelerator.word()))
        .args(["-nodefaults", "-no-user-config", "-display", "none"])
        .args(["-qmp", "stdio"])
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        .stdout(Stdio::from(OwnedFd::from(output)))
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let asked = async {
        let mut monitor = Monitor::meet(stream).await?;
        let found = read(&mut monitor).await?;
        // Where it does not end by that, it is killed.
        let _ = monitor.ask(&Quit {}).await;
        let _ = qemu.wait().await;
        Ok(found)
    };
    let bound = limits::ANSWER_TIME;
    let what = "capability query";
    timeout(bound, asked)
        .await
        .unwrap_or(Err(MonitorError::Silent { what, bound }))
}

async fn read(monitor: &mut Monitor) -> Result<Qemu, MonitorError> {
    let accelerated = monitor.ask(&QueryKvm {}).await?.enabled;
    let kinds = monitor.ask(&QueryMachines {}).await?.into_iter();
    // Without its version a kind is another one after an upgrade.
    let is_versioned = |name: &String| {
        let version = name.rsplit_once('-').map(|(_, version)| version);
        version.is_some_and(|version| version.starts_with(|first: char| first.is_ascii_digit()))
    };
    let kinds = kinds.map(|kind| kind.name).filter(is_versioned);
    let kinds = kinds.take(limits::NAMES_MAX).collect();
    let mut processors = monitor.ask(&QueryProcessors {}).await?;
    let lacks = lacks(monitor, &processors).await?;
    processors
        .retain(|one| one.unavailable_features.is_empty() && one.migration_safe && !one.is_static);
    processors.truncate(limits::NAMES_MAX);
    let (others, own): (Vec<Processor>, Vec<Processor>) = processors
        .into_iter()
        .partition(|one| one.alias_of.is_some());
    let mut models = BTreeMap::new();
    for Processor { name, .. } in own {
        let rank = rank(&features(monitor, &name).await?);
        models.insert(name, rank);
    }
    for Processor { name, alias_of, .. } in others {
        let features = alias_of.and_then(|same| models.get(&same).copied());
        features.map(|features| models.insert(name, features));
    }
    Ok(Qemu {
        release: monitor.version().to_string(),
        accelerated,
        kinds,
        models,
        lacks,
        without_logins: !logs_in(monitor).await?,
    })
}

/// The number of a model's features, or half of it if kernel or microcode updates are known to remove one of them. A VM
/// with such a model would no longer start.
fn rank(properties: &BTreeMap<String, Value>) -> u16 {
    let has = |name: &str| properties.get(name) == Some(&Value::Bool(true));
    let count = properties.keys().filter(|name| has(name)).count();
    // Linux disables XSAVES on AMD's family 17h because of erratum 1386.
    let is_unstable = ["hle", "rtm", "mpx"].into_iter().any(has)
        || has("xsaves") && properties.get("family") == Some(&json!(0x17));
    u16::try_from(if is_unstable { count / 2 } else { count }).unwrap_or(u16::MAX)
}

/// What a model of processors has, and what not.
async fn features(
    monitor: &mut Monitor,
    model: &str,
) -> Result<BTreeMap<String, Value>, MonitorError> {
    let model = Named {
        name: model.to_owned(),
    };
    let r#type = Expansion::Full;
    let expanded = monitor.ask(&ExpandProcessor { r#type, model }).await?;
    Ok(expanded.model.props)
}

/// Features that no guest can have here: those for which some model cannot be had. Of others, such as what QEMU does for Windows,
/// nothing is said: a machine that could have them would not be started.
async fn lacks(
    monitor: &mut Monitor,
    models: &[Processor],
) -> Result<BTreeSet<String>, MonitorError> {
    let all = features(monitor, ALL).await?;
    let nested = NESTED
        .iter()
        .chain(&MITIGATIONS)
        .filter(|name| all.get(**name) != Some(&Value::Bool(true)));
    let mut missing: BTreeSet<&str> = nested.copied().collect();
    for model in models {
        missing.extend(model.unavailable_features.iter().map(String::as_str));
    }
    let missing = missing.into_iter().take(limits::NAMES_MAX);
    let near = models.iter().filter(|model| {
        (1..=limits::NAMED_FEATURES_MAX).contains(&model.unavailable_features.len())
    });
    let near =
        near.map(|model| format!("{}:{}", model.name, model.unavailable_features.join(", ")));
    Ok(missing
        .map(str::to_owned)
        .chain(near.take(limits::NAMES_MAX))
        .collect())
}

/// Whether QEMU can log in to SANs itself. It is asked for a disk with a name to prove and nothing to prove it with: who knows how to
/// log in refuses that, and connects to nobody.
async fn logs_in(monitor: &mut Monitor) -> Result<bool, MonitorError> {
    let disk = json!({"driver": "iscsi", "node-name": "nothing", "transport": "tcp", "portal": "127.0.0.1:3260",
                      "target": "iqn.2026-12.example:nothing", "user": "nobody"});
    match monitor.ask(&AddNode(disk)).await {
        Err(MonitorError::Refused { refusal, .. }) => Ok(!refusal.desc.contains("Unknown driver")),
        other => other.map(|_| true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_keeps_memory_for_itself() {
        let capacity = of_host(None);
        let all = Meminfo::current().unwrap().mem_total >> 20;
        assert!(u64::from(capacity.memory) < all && capacity.processors > 0);
        assert!(!capacity.maker.is_empty());
    }

    #[tokio::test]
    async fn who_is_no_qemu_is_told() {
        for program in ["/bin/true", "/bin/cat", "/no/such/program"] {
            let asked = ask(Path::new(program), Accelerator::Tcg).await;
            assert!(asked.is_err(), "{program}: {asked:?}");
        }
    }

    #[test]
    fn models_whose_features_updates_remove_rank_lower() {
        let rank = |family: u8, feature: &str| {
            let properties =
                json!({"family": family, "aes": true, "avx": true, "avx2": true, feature: true});
            rank(&serde_json::from_value(properties).unwrap())
        };
        let base = rank(6, "aes");
        assert!(rank(6, "rtm") < base && rank(0x17, "xsaves") < base);
        assert!(rank(6, "xsaves") > base && rank(0x19, "xsaves") > base);
    }

    /// Where it is installed.
    #[tokio::test]
    async fn what_qemu_says_of_itself() {
        let Some(installed) = installed().await else {
            eprintln!("skipped: QEMU is not installed");
            return;
        };
        let qemu = ask(&installed.path, Accelerator::Tcg).await.unwrap();
        assert!(!qemu.accelerated && qemu.release.contains('.'), "{qemu:?}");
        assert!(qemu.kinds.contains("pc-q35-7.2") && !qemu.kinds.contains("q35"));
        assert!(qemu.models["Westmere-v1"] > qemu.models["qemu64"]);
        assert!(!qemu.models.contains_key("max") && !qemu.models.contains_key("base"));
        assert!(qemu.lacks.contains("avx512f") && qemu.lacks.contains("vmx"));
        assert!(
            qemu.lacks.contains("Westmere-IBRS:spec-ctrl")
                || qemu.models.contains_key("Westmere-IBRS")
        );
        assert!(!qemu.lacks.contains("aes") && !qemu.lacks.contains("svm"));
        assert_eq!(!qemu.without_logins, Path::new(LOGS_IN).exists());
    }
}
