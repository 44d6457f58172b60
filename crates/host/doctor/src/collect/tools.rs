//! Programs that a role needs, and their versions.

use std::collections::{BTreeMap, BTreeSet};

use crate::collect::Roots;
use crate::collect::command::{find, run_within};
use crate::facts::{Fact, Tool};
use crate::limits;
use crate::wishes::Role;

/// Where RHEL has QEMU, which is in nobody's PATH.
const ELSEWHERE: [(&str, &str); 1] = [("qemu-system-x86_64", "/usr/libexec/qemu-kvm")];

/// A program, how it tells its version, and whose roles look for it.
struct Wanted {
    name: &'static str,
    ask: &'static [&'static str],
    roles: &'static [Role],
}

const WANTED: [Wanted; 11] = [
    Wanted {
        name: "ip",
        ask: &["-V"],
        roles: &Role::ALL,
    },
    Wanted {
        name: "nft",
        ask: &["--version"],
        roles: &Role::ALL,
    },
    Wanted {
        name: "iscsiadm",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "sfdisk",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "lsblk",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "mkfs.ext4",
        ask: &["-V"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "mkfs.xfs",
        ask: &["-V"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "losetup",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "qemu-system-x86_64",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "qemu-img",
        ask: &["--version"],
        roles: &[Role::Node],
    },
    Wanted {
        name: "swtpm",
        ask: &["--version"],
        roles: &[Role::Node],
    },
];

pub(super) fn look(role: Role) -> BTreeMap<String, Fact<Tool>> {
    let mine = WANTED.iter().filter(|wanted| wanted.roles.contains(&role));
    mine.map(|wanted| (wanted.name.to_owned(), tool(wanted)))
        .collect()
}

/// The program that installs packages here.
pub(super) fn installer() -> Fact<String> {
    let known = [("apt-get", "apt"), ("dnf", "dnf"), ("zypper", "zypper")];
    let found = known.iter().find(|(program, _)| find(program).is_some());
    let found = found.map(|(_, name)| (*name).to_owned());
    Fact::from(
        "apt-get, dnf, zypper in PATH",
        found.ok_or_else(|| "no supported package manager is installed".to_owned()),
    )
}

/// Services that have a say in disks, by the socket that each listens at.
const DAEMONS: [(&str, &str); 2] = [
    ("iscsid", "@ISCSIADM_ABSTRACT_NAMESPACE"),
    ("multipathd", "@/org/kernel/linux/storage/multipathd"),
];

pub(super) fn daemons(roots: &Roots) -> Fact<BTreeSet<String>> {
    let path = "/proc/net/unix";
    let running = roots.text(path).map(|sockets| {
        let names: BTreeSet<&str> = sockets
            .lines()
            .filter_map(|line| line.split_whitespace().last())
            .collect();
        let running = DAEMONS.iter().filter(|(_, socket)| names.contains(socket));
        running.map(|(name, _)| (*name).to_owned()).collect()
    });
    Fact::from(path, running)
}

fn tool(wanted: &Wanted) -> Fact<Tool> {
    let how = format!("{} {}", wanted.name, wanted.ask.join(" "));
    let elsewhere = ELSEWHERE.iter().filter(|(name, _)| *name == wanted.name);
    let mut places = elsewhere.map(|(_, path)| *path);
    let program = match find(wanted.name) {
        Some(_) => wanted.name,
        None => places.next().unwrap_or(wanted.name),
    };
    let Some(path) = find(program) else {
        return Fact::unknown(how, "not installed");
    };
    let mut words = vec![program];
    words.extend(wanted.ask);
    let said = run_within(&words, limits::COMMAND_TIME).ok();
    let said = said.map(|output| format!("{}\n{}", output.stdout, output.stderr));
    let version = said.and_then(|text| version(&text));
    Fact::seen(how, Tool { path, version })
}

/// The first word that looks like a version.
fn version(text: &str) -> Option<String> {
    let looks = |word: &&str| {
        let digits = word.starts_with(|c: char| c.is_ascii_digit());
        digits && (word.contains('.') || word.len() >= 6)
    };
    let words = text.split(|c: char| c.is_whitespace() || "(),".contains(c));
    let word = words
        .map(|word| {
            word.trim_start_matches(['v', 's'])
                .trim_start_matches("iproute2-")
        })
        .find(looks)?;
    Some(word.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_picked_out() {
        for (text, wanted) in [
            ("QEMU emulator version 7.2.22 (Debian 1:7.2+dfsg)", "7.2.22"),
            ("nftables v1.0.6 (Lester Gooch #5)", "1.0.6"),
            ("ip utility, iproute2-6.1.0, libbpf 1.1.0", "6.1.0"),
            ("mke2fs 1.47.0 (5-Feb-2023)", "1.47.0"),
            ("sfdisk from util-linux 2.38.1", "2.38.1"),
            ("ip utility, iproute2-ss200127", ""),
        ] {
            assert_eq!(version(text).unwrap_or_default(), wanted, "{text}");
        }
    }

    #[test]
    fn services_are_known_by_their_sockets() {
        let place = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(place.path().join("proc/net")).unwrap();
        let text = "Num RefCount Protocol Flags Type St Inode Path\n\
                    0: 2 0 10000 1 01 4 @ISCSIADM_ABSTRACT_NAMESPACE\n0: 2 0 0 1 03 5\n";
        std::fs::write(place.path().join("proc/net/unix"), text).unwrap();
        let found = daemons(&Roots::at(place.path()));
        assert_eq!(found.get(), Some(&BTreeSet::from(["iscsid".to_owned()])));
    }

    #[test]
    fn what_is_missing_is_named() {
        let wanted = Wanted {
            name: "no-such-tool",
            ask: &["-V"],
            roles: &Role::ALL,
        };
        assert!(tool(&wanted).get().is_none());
    }
}
