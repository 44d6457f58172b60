//! What QEMU is started with.
//!
//! Everything that has a structure goes as JSON, so that no value can end where another begins. What has none is made of
//! words that [`Machine::check`] lets through. Sockets lie in the directory in which QEMU is started, under names of their
//! own: however long that directory's path is, they fit.

pub mod devices;

use std::collections::BTreeMap;
use std::path::PathBuf;

use cluster::machine::{Bus, Machine};
use serde_json::{Value, json};

use crate::disk_path::Speedup;
use crate::firmware::VARIABLES;
use crate::passed::{self, Passed};

/// Names of QEMU's sockets in its directory.
pub mod sockets {
    /// Commands.
    pub const MONITOR: &str = "monitor.sock";
    /// Commands that have to do with a move, so that they keep nobody waiting who looks at the machine.
    pub const MOVES: &str = "moves.sock";
    /// Commands of people, who may take their time: nobody who sees after the machine waits for them. Machines that were
    /// started by earlier releases do without.
    pub const PEOPLE: &str = "people.sock";
    /// The serial line.
    pub const SERIAL: &str = "serial.sock";
    /// The guest's agent.
    pub const AGENT: &str = "agent.sock";
    /// The screen, by VNC.
    pub const SCREEN: &str = "screen.sock";
}

/// For how many seconds the guest stands still before a disk that nobody answers for has failed.
const DISK_PATIENCE: u32 = 600;

/// The Hyper-V enlightenments, as CPU properties. None depends on the CPU's vendor or clock rate, so all migrate.
/// They are part of the virtual hardware: a different list needs a new hardware revision.
pub(crate) const HYPERV: &str = ",hv-relaxed=on,hv-vapic=on,hv-spinlocks=0x1fff,hv-vpindex=on,hv-runtime=on,hv-time=on,\
    hv-synic=on,hv-stimer=on,hv-tlbflush=on,hv-ipi=on";

/// The most memory, in MiB, that fits into QEMU's default of 40 address bits beside the PCI windows. With an AMD model,
/// more memory starts at 1 TiB, so the largest VM needs 42 bits.
const MEMORY_IN_40_BITS: u32 = 976 << 10;

/// Places on the machine's bus, the same for ever: guests know their devices by them.
mod places {
    pub(super) const SCREEN: u8 = 0x01;
    pub(super) const DRIVES: u8 = 0x02;
    pub(super) const CARDS: u8 = 0x12;
    pub(super) const PORTS: u8 = 0x1a;
    pub(super) const USB: u8 = 0x1b;
    pub(super) const CHANCE: u8 = 0x1c;
    /// The controllers of SATA disks beyond the chipset's ports, as functions of this slot.
    pub(super) const SATA: u8 = 0x1e;
    /// This chipset has its own devices in slot 1.
    pub(super) const SCREEN_I440FX: u8 = 0x1f;
}

/// Who carries out a guest's instructions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Accelerator {
    /// The processor itself.
    Kvm,
    /// QEMU, some ten times slower.
    Tcg,
}

impl Accelerator {
    /// As QEMU calls it.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Tcg => "tcg",
        }
    }
}

/// Where a disk is served by NBD.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Served {
    /// The socket.
    pub socket: String,
    /// The export's name.
    pub export: String,
}

/// UEFI for a machine.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Uefi {
    /// The file with its program.
    pub program: PathBuf,
    /// Bytes of its variables.
    pub size: u64,
    /// The disk that they are on; none: the file [`VARIABLES`].
    pub disk: Option<Served>,
}

/// A machine on a node. It is started standing still.
#[derive(Clone, Debug)]
pub struct Setup<'a> {
    /// Its name, as the cluster checks names.
    pub name: &'a str,
    /// What it is to have.
    pub machine: &'a Machine,
    /// Its disks, by their numbers.
    pub disks: &'a BTreeMap<u8, Served>,
    /// Those that it logs in to itself, by their numbers.
    pub passed: &'a BTreeMap<u8, Passed>,
    /// The network interfaces behind its cards, by their numbers.
    pub taps: &'a BTreeMap<u8, String>,
    /// What it starts with where that is UEFI.
    pub uefi: Option<&'a Uefi>,
    /// Who runs it.
    pub accelerator: Accelerator,
    /// It waits for the memory of one that runs elsewhere.
    pub arrives: bool,
    /// What makes its disks faster.
    pub speedup: Speedup,
    /// QEMU can open the host's vhost-net.
    pub vhost_net: bool,
}

/// The descriptor at which QEMU gets a guest's shared memory.
pub const MEMORY_FD: i32 = 3;

/// The thread that runs the requests of all virtio disks.
pub(crate) const IO_THREAD: &str = "io";

/// What QEMU calls a drive, by its number.
pub(crate) fn drive_id(number: u8) -> String {
    format!("drive{number}")
}

/// What it calls the disk in it.
pub(crate) fn node_name(number: u8) -> String {
    format!("disk{number}")
}

fn at(place: u8, number: u8) -> String {
    format!("{:#x}", place.saturating_add(number))
}

impl Setup<'_> {
    /// The arguments.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let Machine {
            kind,
            identity,
            processors,
            ..
        } = self.machine;
        let accelerator = self.accelerator.word();
        let mut all = Words(Vec::new());
        all.add("-name", format!("guest={}", self.name));
        all.add("-uuid", self.machine.bios_uuid.as_ref().unwrap_or(identity));
        let flash = match self.uefi {
            Some(uefi) => add_uefi(&mut all, uefi),
            None => "",
        };
        all.add("-machine", format!("{kind},accel={accelerator}{flash}"));
        all.add("-cpu", self.processor());
        all.add("-smp", processors.to_string());
        self.add_memory(&mut all);
        all.flag("-nodefaults").flag("-no-user-config").flag("-S");
        if self.machine.local_time {
            // It counts at the start alone: a machine that arrives brings its clock with it.
            all.add("-rtc", "base=localtime");
        }
        // Who shuts down, or fails, stands still until somebody has seen that: an end of QEMU would not say which it was.
        all.add("-action", "shutdown=pause,panic=pause");
        if self.machine.hardware >= Some(1) {
            all.device(&json!({"driver": "pvpanic", "id": "panic"}));
            let power = if self.machine.uses(Bus::Ide) {
                "PIIX4_PM"
            } else {
                "ICH9-LPC"
            };
            all.add("-global", format!("{power}.disable_s3=1"));
            all.add("-global", format!("{power}.disable_s4=1"));
        }
        all.add("-display", "none");
        all.add(
            "-sandbox",
            "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny",
        );
        all.add("-qmp", listens("unix:", sockets::MONITOR));
        all.add("-qmp", listens("unix:", sockets::MOVES));
        all.add("-qmp", listens("unix:", sockets::PEOPLE));
        all.add(
            "-chardev",
            listens("socket,id=serial,path=", sockets::SERIAL),
        );
        all.add("-serial", "chardev:serial");
        self.add_ports(&mut all);
        self.add_platform(&mut all);
        self.add_disks(&mut all);
        for (flag, value) in passed::arguments(self.machine, self.passed, |number| {
            at(places::DRIVES, number)
        }) {
            all.add(flag, value);
        }

        self.add_cards(&mut all);
        self.add_screen(&mut all);
        if self.arrives {
            all.add("-incoming", "defer");
        }
        all.0
    }

    fn add_memory(&self, all: &mut Words) {
        let memory = self.machine.memory;
        all.add("-m", format!("size={memory}M"));
        if self.speedup == Speedup::SharedMemory {
            // With the name of QEMU's default memory, a VM can migrate between shared and private memory.
            let backend = json!({"qom-type": "memory-backend-file", "id": "pc.ram", "size": u64::from(memory) << 20,
                                 "mem-path": format!("/proc/self/fd/{MEMORY_FD}"), "share": true, "align": 2 << 20});
            all.add("-object", backend.to_string());
            all.add("-machine", "memory-backend=pc.ram");
        }
    }

    /// Its model with what is put on and taken off; a host that lacks any of it refuses to start the machine.
    fn processor(&self) -> String {
        let features = self.machine.features.iter();
        let features =
            features.map(|(name, on)| format!(",{name}={}", if *on { "on" } else { "off" }));
        let hyperv = match self.accelerator {
            Accelerator::Kvm if self.machine.hyperv => HYPERV,
            _ => "",
        };
        let width = if self.machine.memory > MEMORY_IN_40_BITS {
            ",phys-bits=42"
        } else {
            ""
        };
        format!(
            "{}{hyperv}{width}{},enforce=on",
            self.machine.model,
            features.collect::<String>()
        )
    }

    /// Secure Boot, the TPM and the generation ID. The TPM's control channel is QEMU's standard input.
    fn add_platform(&self, all: &mut Words) {
        if self.machine.secure_boot {
            // Only firmware in System Management Mode can write the keys.
            all.add("-machine", "smm=on");
            all.add("-global", "driver=cfi.pflash01,property=secure,value=on");
        }
        if self.machine.tpm.is_some() {
            all.add("-chardev", "socket,id=tpm-control,fd=0");
            all.add("-tpmdev", "emulator,id=swtpm,chardev=tpm-control");
            all.device(&json!({"driver": "tpm-tis", "id": "tpm", "tpmdev": "swtpm"}));
        }
        if let Some(id) = &self.machine.generation_id {
            all.device(&json!({"driver": "vmgenid", "id": "generation", "guid": id}));
        }
    }

    fn add_screen(&self, all: &mut Words) {
        if self.machine.screen {
            let slot = if self.machine.is_i440fx() {
                places::SCREEN_I440FX
            } else {
                places::SCREEN
            };
            all.add("-vnc", format!("unix:{}", sockets::SCREEN));
            all.device(&json!({"driver": "VGA", "id": "screen", "addr": at(slot, 0)}));
            all.device(&json!({"driver": "qemu-xhci", "id": "usb", "addr": at(places::USB, 0)}));
            all.device(&json!({"driver": "usb-tablet", "id": "pointer", "bus": "usb.0"}));
        }
    }

    fn add_ports(&self, all: &mut Words) {
        all.add("-chardev", listens("socket,id=agent,path=", sockets::AGENT));
        all.device(
            &json!({"driver": "virtio-serial-pci", "id": "ports", "addr": at(places::PORTS, 0)}),
        );
        all.device(&json!({"driver": "virtserialport", "id": "agent-port", "bus": "ports.0", "nr": 1, "chardev": "agent",
                           "name": "org.qemu.guest_agent.0"}));
        all.device(
            &json!({"driver": "virtio-rng-pci", "id": "chance", "addr": at(places::CHANCE, 0)}),
        );
    }
}

pub(crate) fn nbd(served: &Served) -> Value {
    let server = json!({"type": "unix", "path": served.socket});
    json!({"driver": "nbd", "server": server, "export": served.export, "reconnect-delay": DISK_PATIENCE})
}

/// Its flash; what the kind of machine says of it.
fn add_uefi(all: &mut Words, uefi: &Uefi) -> &'static str {
    let program = json!({"driver": "file", "filename": uefi.program});
    all.block(
        &json!({"driver": "raw", "node-name": "firmware", "read-only": true, "file": program}),
    );
    let file = json!({"driver": "file", "filename": VARIABLES});
    let file = uefi.disk.as_ref().map_or(file, nbd);
    // The disk may be larger, and flash has one size for ever.
    all.block(&json!({"driver": "raw", "node-name": "variables", "size": uefi.size, "file": file}));
    ",pflash0=firmware,pflash1=variables"
}

fn listens(what: &str, socket: &str) -> String {
    format!("{what}{socket},server=on,wait=off")
}

struct Words(Vec<String>);

impl Words {
    fn flag(&mut self, name: &str) -> &mut Self {
        self.0.push(name.to_owned());
        self
    }

    fn add(&mut self, name: &str, value: impl Into<String>) {
        self.flag(name).0.push(value.into());
    }

    fn block(&mut self, node: &Value) {
        self.add("-blockdev", node.to_string());
    }

    fn device(&mut self, device: &Value) {
        self.add("-device", device.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_types_offer_uso_from_8_2() {
        let kinds = ["pc-q35-7.2", "pc-q35-8.1", "pc-q35-8.2", "pc-i440fx-10.0"];
        assert_eq!(
            kinds.map(|kind| devices::is_at_least(kind, [8, 2])),
            [false, false, true, true]
        );
    }

    #[test]
    fn new_hardware_has_no_tunnel_offloads() {
        let turns_off = |kind: &str, hardware: u8| {
            let machine: cluster::machine::Machine = serde_json::from_value(json!({
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": kind, "processors": 1, "model": "qemu64",
                "memory": 64, "hardware": hardware, "cards": [{"number": 0, "bridge": "br0", "address": "52:54:00:12:34:56"}]
            })).unwrap();
            devices::nic_device(&machine, &machine.cards[0])["guest_tunnel"] == false
        };
        assert!(turns_off("pc-q35-10.2", 3) && turns_off("pc-q35-11.1", 3));
        // An older QEMU lacks the property, and a running VM must keep its features.
        assert!(!turns_off("pc-q35-10.1", 3) && !turns_off("pc-q35-11.1", 2));
    }

    #[test]
    fn only_new_hardware_has_a_panic_device_and_neither_sleep_nor_uso() {
        for hardware in [None, Some(1)] {
            let machine = serde_json::from_value(json!({
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-8.2", "processors": 1, "model": "qemu64",
                "memory": 64, "hardware": hardware, "cards": [{"number": 0, "bridge": "br0", "address": "52:54:00:12:34:56"}]
            }));
            let setup = Setup {
                name: "mail",
                machine: &machine.unwrap(),
                disks: &BTreeMap::new(),
                passed: &BTreeMap::new(),
                taps: &[(0, "tap0".to_owned())].into(),
                uefi: None,
                accelerator: Accelerator::Tcg,
                arrives: false,
                speedup: Speedup::None,
                vhost_net: false,
            };
            let words = format!("{:?}", setup.arguments());
            for word in ["pvpanic", "disable_s3=1", "disable_s4=1", "host_uso"] {
                assert_eq!(words.contains(word), hardware.is_some(), "{word}");
            }
        }
    }

    #[tokio::test]
    async fn qemu_accepts_the_largest_memory_sizes() {
        let Some(qemu) = crate::capacity::installed().await else {
            eprintln!("skipped: QEMU is not installed");
            return;
        };
        let sizes = [MEMORY_IN_40_BITS, 1000 << 10, cluster::limits::MEMORY_MAX];
        for (memory, model) in sizes
            .into_iter()
            .flat_map(|size| [(size, "qemu64"), (size, "Nehalem")])
        {
            let machine = serde_json::from_value(json!({
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 1, "model": model,
                "memory": memory
            }));
            let setup = Setup {
                name: "mail",
                machine: &machine.unwrap(),
                disks: &BTreeMap::new(),
                passed: &BTreeMap::new(),
                taps: &BTreeMap::new(),
                uefi: None,
                accelerator: Accelerator::Tcg,
                arrives: false,
                speedup: Speedup::None,
                vhost_net: false,
            };
            let line = format!(
                "echo quit | {} -machine pc-q35-7.2,memory-backend=ram -cpu {} -m {memory}M -nodefaults -display none -S \
                 -object memory-backend-ram,id=ram,size={memory}M,reserve=off -monitor stdio",
                qemu.path.display(),
                setup.processor()
            );
            let result = tokio::process::Command::new("sh")
                .args(["-c", &line])
                .output()
                .await
                .unwrap();
            assert!(result.status.success(), "{line}: {result:?}");
        }
    }

    #[test]
    fn enlightenments_need_the_setting_and_kvm() {
        use Accelerator::{Kvm, Tcg};
        for (hyperv, accelerator, expected) in
            [(true, Kvm, true), (true, Tcg, false), (false, Kvm, false)]
        {
            let machine = serde_json::from_value(json!({
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
                "memory": 64, "hyperv": hyperv
            }));
            let setup = Setup {
                name: "mail",
                machine: &machine.unwrap(),
                disks: &BTreeMap::new(),
                passed: &BTreeMap::new(),
                taps: &BTreeMap::new(),
                uefi: None,
                accelerator,
                arrives: false,
                speedup: Speedup::None,
                vhost_net: false,
            };
            assert_eq!(setup.processor().contains("hv-stimer=on"), expected);
        }
    }

    #[test]
    fn the_clock_has_local_time_where_that_is_wanted() {
        for local_time in [false, true] {
            let machine = serde_json::from_value(json!({
                "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 1, "model": "qemu64",
                "memory": 64, "local-time": local_time
            }));
            let machine: Machine = machine.unwrap();
            let setup = Setup {
                name: "mail",
                machine: &machine,
                disks: &BTreeMap::new(),
                passed: &BTreeMap::new(),
                taps: &BTreeMap::new(),
                uefi: None,
                accelerator: Accelerator::Tcg,
                arrives: false,
                speedup: Speedup::None,
                vhost_net: false,
            };
            let words = setup.arguments();
            let is_local = words.iter().any(|word| word == "base=localtime");
            assert_eq!(is_local, local_time);
        }
    }
}
