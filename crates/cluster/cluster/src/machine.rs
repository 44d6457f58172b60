//! Virtual machines: what one is to have. A definition names nothing but what the cluster gives to it: cluster disks by
//! their resource, and networks by a bridge. It holds no path, and no word of it is more than letters, digits and a few
//! signs, so that it cannot say anything else to QEMU than what stands here.
//!
//! Whatever a guest can see stays the same wherever and whenever the machine runs: the kind of machine has a version, and
//! disks and cards keep the number, hence the place on the bus, that they were given.
//!
//! A disk of a machine is served to it alone, over a socket; it never becomes a block device of the node. The exception is
//! a disk on which its guest keeps reservations, as guests do that are a cluster themselves: the machine logs in to the SAN
//! itself, and others may do the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits::{CARDS_MAX, DRIVES_MAX, MEMORY_MAX, MEMORY_MIN, PROCESSORS_MAX, SATA_PORTS};

/// A virtual machine.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "VirtualMachine")]
pub struct Machine {
    /// What its guest knows it by: a UUID, such as `uuidgen` makes.
    pub identity: String,
    /// The kind of machine with its version, such as `pc-q35-7.2`; `baseline` when it is defined: the newest one that all nodes
    /// know which may have the machine.
    pub kind: String,
    /// Its processors.
    pub processors: u16,
    /// Their model, such as `qemu64` or `EPYC-v4`: one that all nodes have which may run the machine. `baseline` when it is
    /// defined: the best one of these, as they are then.
    pub model: String,
    /// Features that are put on to the model or, with `false`, taken off.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub features: BTreeMap<String, bool>,
    /// Its memory, in MiB.
    #[serde(deserialize_with = "user_text::de::mebibytes")]
    pub memory: u32,
    /// Its disks. It starts from the one with the lowest number that can be started from; from an optical drive only where
    /// there is no such disk.
    #[serde(default)]
    pub drives: Vec<Drive>,
    /// What it starts with.
    #[serde(default, skip_serializing_if = "Firmware::is_bios")]
    pub firmware: Firmware,
    /// The disk resource of this role on which UEFI keeps what it notes, such as the systems that it has found; one of 1 MiB is
    /// enough. Without one it begins anew whenever the machine is started, and finds the systems that can be found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub variables: Option<String>,
    /// The disk resource of this role on which its memory is kept while it is off: it is not shut down then, and goes on where
    /// it was. It needs the size of the memory and a tenth more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_on: Option<String>,
    /// Its network cards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cards: Vec<Card>,
    /// It has a screen, a keyboard and a pointer; a serial line it has in any case.
    #[serde(default)]
    pub screen: bool,
    /// Its clock begins with the time of its node's zone, as Windows wants it; else with UTC.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local_time: bool,
    /// The revision of its built-in devices. 1 adds a panic device (pvpanic) and disables sleep states (S3, S4). If it is
    /// left out, a new machine gets the latest one and an existing machine keeps its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<u8>,
}

/// The latest revision of [`Machine::hardware`].
pub const HARDWARE: u8 = 1;

/// A disk.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "VirtualDisk")]
pub struct Drive {
    /// Its number, which says where its guest finds it.
    pub number: u8,
    /// The disk resource of this role that it is.
    pub on: String,
    /// How its guest reaches it.
    #[serde(default)]
    pub bus: Bus,
    /// Its guest keeps SCSI-3 persistent reservations on it, as the nodes of a cluster of guests do. Other machines may
    /// have the disk, too. It is one of a SAN that the cluster tells who may write.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reservations: bool,
}

/// How a guest reaches a disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "VirtualBus")]
pub enum Bus {
    /// The fast way, for which Linux has drivers, and Windows gets them.
    #[default]
    Virtio,
    /// What every system knows. For disks with a number below [`SATA_PORTS`].
    Sata,
    /// An optical drive, whose disk is an image such as those that systems are installed from. Its number is below
    /// [`SATA_PORTS`], too.
    Optical,
}

/// What a machine starts with.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "VirtualFirmware")]
pub enum Firmware {
    /// What every system knows.
    #[default]
    Bios,
    /// What newer systems want. Each node needs Debian's package `ovmf`.
    Uefi,
}

impl Firmware {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde wants it so")]
    const fn is_bios(&self) -> bool {
        matches!(self, Self::Bios)
    }
}

/// A network card.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "VirtualCard")]
pub struct Card {
    /// Its number, which says where its guest finds it.
    pub number: u8,
    /// The bridge that it is plugged into; each node has one of this name.
    pub bridge: String,
    /// Its address; one that no other machine has, where none is given when it is defined.
    #[serde(default)]
    #[schemars(with = "String")]
    pub address: Mac,
}

/// The hardware address of a network card. All zeros: it has yet to get one.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl FromStr for Mac {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is no hardware address such as 52:54:00:12:34:56");
        let mut bytes = [0; 6];
        let mut parts = text.split(':');
        for byte in &mut bytes {
            let part = parts.next().filter(|part| part.len() == 2);
            let part = part.filter(|part| part.bytes().all(|digit| digit.is_ascii_hexdigit()));
            *byte = u8::from_str_radix(part.ok_or_else(wrong)?, 16).map_err(|_| wrong())?;
        }
        match parts.next() {
            None => Ok(Self(bytes)),
            Some(_) => Err(wrong()),
        }
    }
}

impl Serialize for Mac {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Mac {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// Whether a word is one of QEMU's names, in which nothing else can hide.
fn is_plain(word: &str) -> bool {
    let first = word.bytes().next();
    first.is_some_and(|byte| byte.is_ascii_alphanumeric())
        && word.len() <= 64
        && word
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn is_uuid(text: &str) -> bool {
    let lengths = text.split('-').map(str::len);
    lengths.eq([8, 4, 4, 4, 12])
        && text
            .bytes()
            .all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

impl Machine {
    /// Its drive that is a disk resource of its role, where its guest keeps reservations on that.
    #[must_use]
    pub fn kept(&self, disk: &str) -> Option<&Drive> {
        let mut drives = self.drives.iter();
        drives.find(|drive| drive.reservations && drive.on == disk)
    }

    /// Whether it can be had at all, by itself.
    ///
    /// # Errors
    /// What does not fit, in words.
    pub fn check(&self) -> Result<(), String> {
        if !is_uuid(&self.identity) {
            return Err(format!("{:?} is no UUID: uuidgen makes one", self.identity));
        }
        let versioned = self
            .kind
            .rsplit_once('-')
            .is_some_and(|(_, version)| version.starts_with(|digit: char| digit.is_ascii_digit()));
        if !is_plain(&self.kind) || !versioned {
            return Err(format!(
                "{:?} is no kind of machine with its version, such as pc-q35-7.2",
                self.kind
            ));
        }
        let features = self.features.keys();
        if let Some(word) = features.chain([&self.model]).find(|word| !is_plain(word)) {
            return Err(format!(
                "{word:?} is neither a model nor a feature of processors"
            ));
        }
        if !(1..=PROCESSORS_MAX).contains(&self.processors) {
            return Err(format!("it may have 1 to {PROCESSORS_MAX} processors"));
        }
        if !(MEMORY_MIN..=MEMORY_MAX).contains(&self.memory) {
            return Err(format!("its memory is {MEMORY_MIN} to {MEMORY_MAX} MiB"));
        }
        self.check_drives()?;
        self.check_cards()
    }

    /// The disk resources that it has for itself.
    pub fn disks(&self) -> impl Iterator<Item = &str> {
        let drives = self.drives.iter().map(|drive| &drive.on);
        let others = self.variables.iter().chain(&self.memory_on);
        drives.chain(others).map(String::as_str)
    }

    fn check_drives(&self) -> Result<(), String> {
        let others = self.variables.iter().chain(&self.memory_on);
        let (mut numbers, mut names) = (BTreeSet::new(), others.collect::<BTreeSet<_>>());
        if self.variables.is_some() && self.firmware != Firmware::Uefi {
            return Err("only UEFI has variables".to_owned());
        }
        if self.variables.is_some() && self.variables == self.memory_on {
            return Err("its memory and its variables need a disk each".to_owned());
        }
        for Drive {
            number, on, bus, ..
        } in &self.drives
        {
            let most = match bus {
                Bus::Virtio => DRIVES_MAX,
                Bus::Sata | Bus::Optical => SATA_PORTS,
            };
            if *number >= most {
                return Err(format!("its disks have the numbers 0 to {}", most - 1));
            }
            if !numbers.insert(number) || !names.insert(on) {
                return Err(format!(
                    "the disk {on}, or its number {number}, is there twice"
                ));
            }
        }
        Ok(())
    }

    fn check_cards(&self) -> Result<(), String> {
        let (mut numbers, mut addresses) = (BTreeSet::new(), BTreeSet::new());
        for card in &self.cards {
            if card.number >= CARDS_MAX {
                return Err(format!(
                    "network cards have the numbers 0 to {}",
                    CARDS_MAX - 1
                ));
            }
            if !is_plain(&card.bridge) || card.bridge.len() > 15 {
                return Err(format!("{:?} is no name of a bridge", card.bridge));
            }
            let Mac([first, ..]) = card.address;
            if first & 1 != 0 || card.address == Mac::default() {
                return Err(format!("no card can have the address {}", card.address));
            }
            if !numbers.insert(card.number) || !addresses.insert(card.address) {
                let Card {
                    number, address, ..
                } = card;
                return Err(format!(
                    "two cards have the number {number} or the address {address}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine() -> Machine {
        serde_json::from_value(serde_json::json!({
            "identity": "5f0c1e9a-7a3e-4b5b-9d0e-3c1f2a4b5c6d", "kind": "pc-q35-7.2", "processors": 2, "model": "qemu64", "features": {"aes": true, "svm": false}, "memory": 256,
            "drives": [{"number": 0, "on": "system"}, {"number": 3, "on": "data", "bus": "sata"}],
            "cards": [{"number": 0, "bridge": "br0", "address": "52:54:00:AB:cd:01"}]
        }))
        .unwrap()
    }

    #[test]
    fn a_machine() {
        let machine = machine();
        machine.check().unwrap();
        assert_eq!(machine.cards[0].address.to_string(), "52:54:00:ab:cd:01");
        let text = serde_json::to_string(&machine).unwrap();
        assert_eq!(serde_json::from_str::<Machine>(&text).unwrap(), machine);
    }

    /// Each tries to say more to QEMU than a definition may.
    #[test]
    fn words_that_say_something_else() {
        for word in [
            "",
            "q35",
            "pc-q35-7.2,accel=kvm",
            "-x-1",
            "a b-1",
            "pc\n-7.2",
            "pc-7.2\0",
        ] {
            let machine = Machine {
                kind: word.to_owned(),
                ..machine()
            };
            assert!(machine.check().is_err(), "{word:?}");
        }
        for word in ["max,+vmx", "", "+aes", "../max"] {
            let machine = Machine {
                model: word.to_owned(),
                ..machine()
            };
            assert!(machine.check().is_err(), "{word:?}");
            let features = [(word.to_owned(), true)].into();
            let machine = Machine {
                features,
                ..machine
            };
            assert!(
                Machine {
                    model: "max".to_owned(),
                    ..machine
                }
                .check()
                .is_err(),
                "{word:?}"
            );
        }
        for word in ["br0,script=/tmp/x", "", "a-name-that-is-too-long", "../br0"] {
            let mut machine = machine();
            machine.cards[0].bridge = word.to_owned();
            assert!(machine.check().is_err(), "{word:?}");
        }
    }

    #[test]
    fn what_cannot_be_had() {
        let bad: [fn(&mut Machine); 13] = [
            |machine| machine.identity = "5".to_owned(),
            |machine| machine.processors = 0,
            |machine| machine.memory = 1,
            |machine| machine.memory = u32::MAX,
            |machine| machine.drives[1].number = SATA_PORTS,
            |machine| machine.drives[1].number = 0,
            |machine| machine.drives[1].on = "system".to_owned(),
            |machine| {
                machine.drives[1].bus = Bus::Optical;
                machine.drives[1].number = SATA_PORTS;
            },
            |machine| machine.variables = Some("notes".to_owned()),
            |machine| machine.memory_on = Some("system".to_owned()),
            |machine| {
                machine.firmware = Firmware::Uefi;
                machine.variables = Some("system".to_owned());
            },
            |machine| machine.cards.push(machine.cards[0].clone()),
            |machine| machine.cards[0].address = Mac([1, 0, 94, 0, 0, 1]),
        ];
        for change in bad {
            let mut machine = machine();
            change(&mut machine);
            assert!(machine.check().is_err(), "{machine:?}");
        }
    }

    #[test]
    fn addresses_of_cards() {
        for text in [
            "52:54:00:12:34",
            "52:54:00:12:34:56:78",
            "52-54-00-12-34-56",
            "+2:54:00:12:34:56",
            "",
        ] {
            assert!(text.parse::<Mac>().is_err(), "{text}");
        }
    }
}
