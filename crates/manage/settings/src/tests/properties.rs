//! What holds for every text and every document.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use san_config::{
    AccessRule, AccessState, Action, Authentication, Backing, ChapAccount, ChapAlgorithm, Config,
    Device, Drain, Isns, Lun, LunMapping, Portal, PortalGroup, Provisioning, Redirect, Target,
};

use super::disk::Disk;
use super::{BASE, anything, store_on};
use crate::*;

/// Any text that TOML can hold, with what needs escaping.
fn word() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z0-9.:-]{1,12}",
        "\\PC{0,8}",
        Just("a\"b\\c\n\t\u{7f}".to_owned())
    ]
}

fn address() -> impl Strategy<Value = IpAddr> {
    prop_oneof![
        any::<[u8; 4]>().prop_map(IpAddr::from),
        any::<[u8; 16]>().prop_map(IpAddr::from)
    ]
}

fn portal() -> impl Strategy<Value = Portal> {
    (
        word(),
        address(),
        any::<u16>(),
        option::of(word()),
        any::<u16>(),
        any::<bool>(),
        option::of((option::of(socket()), any::<u16>())),
    )
        .prop_map(
            |(name, address, port, interface, group, enabled, drain)| Portal {
                name,
                address,
                port,
                advertise: None,
                interface,
                group,
                enabled,
                drain: drain.map(|(to, seconds)| Drain { to, seconds }),
            },
        )
}

fn socket() -> impl Strategy<Value = SocketAddr> {
    (address(), any::<u16>()).prop_map(SocketAddr::from)
}

fn backing() -> impl Strategy<Value = Backing> {
    let size = 0..=i64::MAX.unsigned_abs();
    let path = || word().prop_map(PathBuf::from);
    prop_oneof![
        (
            path(),
            size.clone(),
            any::<bool>(),
            any::<u32>(),
            any::<bool>()
        )
            .prop_map(|(path, size, thin, block_size, read_only)| Backing::Image {
                path,
                size,
                provisioning: if thin {
                    Provisioning::Thin
                } else {
                    Provisioning::Preallocated
                },
                block_size,
                read_only,
            }),
        (path(), option::of(any::<u32>()), any::<bool>()).prop_map(
            |(path, block_size, read_only)| Backing::Block {
                path,
                block_size,
                read_only
            }
        ),
        (size, any::<u32>()).prop_map(|(size, block_size)| Backing::Ram { size, block_size }),
        path().prop_map(|path| Backing::Iso { path }),
    ]
}

fn device() -> impl Strategy<Value = Device> {
    (
        word(),
        backing(),
        0..3,
        any::<bool>(),
        any::<bool>(),
        any::<u16>(),
    )
        .prop_map(
            |(name, backing, cache, removable, asynchronous, queue_depth)| {
                let mut device = Device::new(name, backing);
                device.cache = match cache {
                    0 => san_config::CacheMode::None,
                    1 => san_config::CacheMode::WriteThrough,
                    _ => san_config::CacheMode::WriteBack,
                };
                device.cache_limit = u64::from(queue_depth) << 20;
                device.removable = removable;
                device.asynchronous = asynchronous;
                device.queue_depth = queue_depth;
                device.physical_blocks = queue_depth % 2 == 0;
                device.encryption = (queue_depth % 3 == 0).then(|| format!("key-{queue_depth}"));
                device.reservations_by = match queue_depth % 3 {
                    0 => san_config::ReservationsBy::Port,
                    _ => san_config::ReservationsBy::Initiator,
                };
                device.spc3 = queue_depth % 3 == 0;
                device.space_threshold = u64::from(queue_depth % 5) << 30;
                device
            },
        )
}

fn authentication() -> impl Strategy<Value = Authentication> {
    let algorithms = [
        ChapAlgorithm::Md5,
        ChapAlgorithm::Sha1,
        ChapAlgorithm::Sha256,
        ChapAlgorithm::Sha3_256,
    ];
    let algorithms = vec(prop::sample::select(algorithms.to_vec()), 0..4);
    (
        vec(word(), 0..3),
        option::of(word()),
        any::<bool>(),
        algorithms,
    )
        .prop_map(
            |(accounts, mutual, mutual_required, algorithms)| Authentication {
                accounts,
                mutual,
                mutual_required,
                algorithms,
            },
        )
}

fn rule() -> impl Strategy<Value = AccessRule> {
    let network = (address(), 0_u8..=32).prop_map(|(address, prefix)| {
        ipnet::IpNet::new(address, prefix).expect("a prefix that fits both")
    });
    let action = prop::sample::select(vec![Action::Allow, Action::Deny, Action::ReadOnly]);
    let mapping = (any::<u16>(), any::<u16>()).prop_map(|(seen, lun)| LunMapping { seen, lun });
    let luns = option::of(vec(mapping, 0..3));
    let own = option::of(authentication());
    (
        word(),
        option::of(network),
        option::of(word()),
        action,
        luns,
        own,
    )
        .prop_map(
            |(initiator, network, portal, action, luns, authentication)| AccessRule {
                initiator,
                network,
                portal,
                action,
                luns,
                authentication,
            },
        )
}

fn redirect() -> impl Strategy<Value = Redirect> {
    (option::of(word()), socket(), any::<bool>()).prop_map(|(portal, to, permanent)| Redirect {
        portal,
        to,
        permanent,
    })
}

fn target() -> impl Strategy<Value = Target> {
    let lun = (any::<u16>(), word(), any::<bool>()).prop_map(|(number, device, read_only)| Lun {
        number,
        device,
        read_only,
    });
    let ways = (vec(word(), 0..3), vec(redirect(), 0..3));
    let sessions = (1..=16_u16, 0..=2_u8);
    // Reading a document normalizes the names of targets.
    let name = word().prop_map(|name| user_text::trim(&name).to_lowercase());
    let head = (name, option::of(word()), any::<bool>(), sessions, ways);
    let states = prop::sample::select(vec![
        AccessState::ActiveOptimized,
        AccessState::ActiveNonOptimized,
        AccessState::Transitioning,
    ]);
    let group =
        (any::<u16>(), states, any::<bool>()).prop_map(|(tag, state, preferred)| PortalGroup {
            tag,
            state,
            preferred,
        });
    let paths = (any::<bool>(), vec(group, 0..3));
    let inner = (vec(lun, 0..3), vec(rule(), 0..3));
    (head, authentication(), paths, inner).prop_map(
        |(
            (name, alias, allow_multiple, sessions, (portals, redirects)),
            authentication,
            (explicit_alua, groups),
            (luns, access),
        )| Target {
            name,
            alias,
            allow_multiple,
            shared: false,
            max_connections: sessions.0,
            error_recovery_level: sessions.1,
            portals,
            redirects,
            authentication,
            explicit_alua,
            groups,
            luns,
            access,
        },
    )
}

fn document() -> impl Strategy<Value = Document> {
    let account = (word(), word()).prop_map(|(user, secret)| ChapAccount { user, secret });
    let ring = prop::sample::select(vec![Ring::Auto, Ring::Uring, Ring::Epoll]);
    let service = (
        "[a-z0-9.-]{1,12}",
        0..=u16::try_from(san_config::limits::SHARDS_MAX).expect("few"),
        ring,
        0..=limits::SPIN_US,
    )
        .prop_map(|(name, shards, ring, spin_us)| ServiceSettings {
            role: Role::San,
            name,
            shards,
            ring,
            spin_us,
            api_group: None,
            listen: Vec::new(),
            ..ServiceSettings::default()
        });
    let iscsi = (
        vec(portal(), 0..3),
        vec(device(), 0..4),
        vec(account, 0..3),
        vec(target(), 0..3),
        option::of(authentication()),
        option::of((socket(), option::of(word()))),
    )
        .prop_map(
            |(portals, devices, accounts, targets, discovery, isns)| Config {
                portals,
                devices,
                accounts,
                targets,
                discovery,
                isns: isns.map(|(server, entity)| Isns { server, entity }),
                ceph: None,
                pools: Vec::new(),
                management: Vec::new(),
            },
        );
    (service, iscsi).prop_map(|(service, iscsi)| Document {
        version: VERSION,
        service,
        iscsi,
        initiator: attach_config::Config::default(),
        branch: branch_config::Config::default(),
        ..Document::default()
    })
}

fn prepared() -> (Arc<Disk>, Store) {
    let disk = Arc::new(Disk::new());
    let store = store_on(&disk);
    let plan = store
        .propose_text(BASE.as_bytes(), &anything)
        .expect("a plan");
    store.commit(plan, "root", "first").expect("committed");
    (disk, store)
}

/// A document with pieces of it changed, cut, doubled.
fn mangled() -> impl Strategy<Value = Vec<u8>> {
    let edit = (
        any::<prop::sample::Index>(),
        0_u8..4,
        vec(any::<u8>(), 0..6),
        0_usize..40,
    );
    vec(edit, 1..6).prop_map(|edits| {
        let mut bytes = BASE.as_bytes().to_vec();
        for (at, what, piece, length) in edits {
            let at = at.index(bytes.len() + 1);
            let end = (at + length).min(bytes.len());
            match what {
                0 => drop(bytes.splice(at..end, piece)),
                1 => drop(bytes.drain(at..end)),
                2 => {
                    let copy = bytes[at..end].to_vec();
                    drop(bytes.splice(at..at, copy));
                }
                _ => {
                    let from = b"[]{}=\"'\n.,#-0x1e_";
                    let c = from[length % from.len()];
                    drop(bytes.splice(at..at, [c]));
                }
            }
        }
        bytes
    })
}

/// What a rollback to `old` must give: a device that has grown keeps its size.
fn with_grown_sizes(old: &Document, now: &Document) -> Document {
    let mut wanted = old.clone();
    for device in &mut wanted.iscsi.devices {
        let mut devices = now.iscsi.devices.iter();
        let same =
            devices.find(|it| it.name == device.name && it.backing.path() == device.backing.path());
        if let Some(Backing::Image { size: grown, .. } | Backing::Ram { size: grown, .. }) =
            same.map(|it| &it.backing)
            && let Backing::Image { size, .. } | Backing::Ram { size, .. } = &mut device.backing
        {
            *size = (*size).max(*grown);
        }
    }
    wanted
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_bytes_change_nothing(bytes in vec(any::<u8>(), 0..400)) {
        let (disk, store) = prepared();
        let before = disk.files();
        if let Ok(plan) = store.propose_text(&bytes, &anything) {
            prop_assert!(plan.document.check().is_ok() || !plan.is_accepted());
        }
        prop_assert!(import(&bytes, None).is_err() || parse(&bytes).is_ok());
        prop_assert_eq!(disk.files(), before);
    }

    #[test]
    fn a_mangled_document_is_refused_with_a_place_or_is_one(bytes in mangled()) {
        let (disk, store) = prepared();
        let before = disk.files();
        match store.propose_text(&bytes, &anything) {
            Ok(plan) => {
                let again = parse(plan.text.as_bytes());
                prop_assert_eq!(again.as_ref(), Ok(&plan.document));
            }
            Err(ProposeError::Invalid(problems)) => {
                // A lone carriage return also ends a line.
                let lines = String::from_utf8_lossy(&bytes).replace("\r\n", "\n").split(['\r', '\n']).count();
                prop_assert!(!problems.list.is_empty());
                for problem in &problems.list {
                    prop_assert!((1..=lines).contains(&problem.line), "{}", problem);
                    prop_assert!(problem.column >= 1 && !problem.reason.is_empty());
                }
            }
            Err(other) => prop_assert!(false, "{}", other),
        }
        prop_assert_eq!(disk.files(), before);
    }

    /// Whatever is in place of the current settings: an error that leaves it there, or settings.
    #[test]
    fn a_mangled_file_is_never_taken_nor_replaced(at in any::<prop::sample::Index>(), byte: u8) {
        let (disk, store) = prepared();
        let path = PathBuf::from("/data/settings/current.toml");
        let mut bytes = disk.files()[&path].clone();
        let at = at.index(bytes.len());
        let same = bytes[at] == byte;
        bytes[at] = byte;
        disk.overwrite("/data/settings/current.toml", &bytes);
        prop_assert_eq!(store_on(&disk).load().is_ok(), same);
        prop_assert_eq!(&disk.files()[&path], &bytes);
        let plan = store.propose(Document::default(), &anything).expect("a plan");
        prop_assert_eq!(store.commit(plan, "", "").is_ok(), same);
    }

    #[test]
    fn a_document_reads_back(document in document()) {
        let text = document.to_text().expect("writable");
        prop_assert_eq!(parse(text.as_bytes()), Ok(document));
    }

    #[test]
    fn changes_are_empty_for_equal_documents_only(old in document(), new in document()) {
        let table = |document: &Document| -> toml::Table {
            document.to_text().expect("writable").parse().expect("TOML")
        };
        let (old_table, new_table) = (table(&old), table(&new));
        prop_assert!(crate::diff::changes(&old_table, &old_table).is_empty());
        let changes = crate::diff::changes(&old_table, &new_table);
        prop_assert_eq!(changes.is_empty(), old == new);
        // Backwards, the same places change, with old and new exchanged.
        let back = crate::diff::changes(&new_table, &old_table);
        let swap = |change: &Change| (change.path.clone(), change.new.clone(), change.old.clone());
        let mut there: Vec<_> = changes.iter().map(swap).collect();
        let mut back: Vec<_> = back.into_iter().map(|c| (c.path, c.old, c.new)).collect();
        there.sort();
        back.sort();
        prop_assert_eq!(there, back);
    }

    #[test]
    fn a_rollback_brings_back_any_generation(documents in vec(document(), 1..6), pick: prop::sample::Index) {
        let (disk, store) = prepared();
        for document in &documents {
            let plan = store.propose(document.clone(), &anything).expect("a plan");
            let accepted = plan.is_accepted();
            prop_assert!(accepted, "{:?}", plan.checks);
            store.commit(plan, "tester", "next").expect("committed");
        }
        let number = pick.index(documents.len()) + 2;
        let wanted = &with_grown_sizes(&documents[number - 2], &documents[documents.len() - 1]);
        let plan = store.propose_rollback(number as u64, &anything).expect("a plan");
        prop_assert_eq!(plan.is_empty(), documents.last() == Some(wanted));
        let generation = store.commit(plan, "tester", "back").expect("committed");
        prop_assert_eq!(generation.number, documents.len() as u64 + 2);
        prop_assert_eq!(&store_on(&disk).load().expect("loads").document, wanted);
    }
}
