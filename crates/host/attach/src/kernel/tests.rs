//! The kernel's way with a stand-in for `iscsiadm`, a sysfs of files, and its database in a
//! directory of its own.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::config::Config;

const TARGET: &str = "iqn.2026-11.test:disk";
const NAA: &str = "naa.6001405000000001";
const SECRET: &str = "a secret # of = twelve";

/// What `iscsiadm` does, as far as it is needed: records are files, a session is a directory.
const STAND_IN: &str = r#"#!/bin/sh
root=ROOT
echo "$*" >> $root/calls
mode=$2
shift 2
while [ $# -gt 0 ]; do
    case $1 in
        -T) target=$2; shift ;;
        -p) portal=$2; shift ;;
        -I) iface=$2; shift ;;
        -o) op=$2; shift ;;
        --login) op=login ;;
        --logout) op=logout ;;
        -s) op=stats ;;
    esac
    shift
done
file=$root/db/nodes/$target/$(echo $portal | tr : ,)
session=$root/sys/class/iscsi_session/session7
case $mode-$op in
    iface-new) mkdir -p $root/db/ifaces; : > $root/db/ifaces/$iface ;;
    iface-delete) rm $root/db/ifaces/$iface ;;
    node-new)
        mkdir -p $root/db/nodes/$target
        {
            echo '# BEGIN RECORD'
            echo "iface.iscsi_ifacename = $iface"
            echo 'node.startup = automatic'
            echo 'node.session.auth.chap_algs = MD5'
            echo 'node.session.auth.password_in = left'
            echo '# END RECORD'
        } > $file ;;
    node-delete) rm $file ;;
    node-login)
        if [ -e $root/refuse ]; then
            echo "iscsiadm: $(cat $root/refuse)" >&2
            exit $(cat $root/code)
        fi
        mkdir -p $session
        echo $iface > $session/ifacename
        echo $target > $session/targetname
        echo LOGGED_IN > $session/state
        ln -s ../../../devices/host3/session7 $session/device ;;
    session-logout)
        [ -e $session ] || exit 21
        rm -r $session ;;
    session-stats) printf 'Stats\n\ttxdata_octets: 11\n\trxdata_octets: 22\n\tscsicmd_pdus: 33\n' ;;
esac
exit 0
"#;

struct Scene {
    root: tempfile::TempDir,
    kernel: Kernel,
    wanted: Wanted,
    secrets: Secrets,
}

impl Scene {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        for dir in [
            "bin",
            "db",
            "dev",
            "attachment",
            "sys/class/iscsi_transport/tcp",
        ] {
            fs::create_dir_all(at(dir)).unwrap();
        }
        let text = STAND_IN.replace("ROOT", root.path().to_str().unwrap());
        fs::write(at("bin/iscsiadm"), text).unwrap();
        fs::set_permissions(at("bin/iscsiadm"), fs::Permissions::from_mode(0o755)).unwrap();
        let mut attachment = Attachment::new("d-1", TARGET, 1);
        attachment.portals = vec!["10.0.0.1:3260".parse().unwrap()];
        attachment.identity = Some(NAA.to_owned());
        let mut kernel = Kernel::new(&at("attachment"), &attachment);
        kernel.places = Places {
            sys: at("sys"),
            dev: at("dev"),
            databases: vec![at("nowhere"), at("db")],
            tools: Some(at("bin")),
            appears: Duration::from_millis(50),
        };
        let config = Config::default();
        let mut wanted = Wanted::new(&config, &attachment, "iqn.2026-11.test:host", Way::Kernel);
        wanted.user = Some("me".to_owned());
        let scene = Self {
            root,
            kernel,
            wanted,
            secrets: Secrets {
                secret: Some(SECRET.to_owned()),
                mutual: None,
            },
        };
        scene.show_disk(&[0x60, 0x01, 0x40, 0x50, 0, 0, 0, 1]);
        scene
    }

    fn path(&self, path: &str) -> PathBuf {
        self.root.path().join(path)
    }

    fn put(&self, path: &str, text: impl AsRef<[u8]>) {
        let path = self.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn show_disk(&self, naa: &[u8]) {
        let device = "sys/devices/host3/session7/target3:0:0/3:0:0:1";
        let length = u8::try_from(naa.len()).unwrap();
        let mut page = vec![0, 0x83, 0, length + 4, 1, 3, 0, length];
        page.extend_from_slice(naa);
        self.put(&format!("{device}/vpd_pg83"), page);
        self.put(&format!("{device}/vpd_pg80"), b"\0\x80\0\x04S123");
        self.put(&format!("{device}/state"), "running\n");
        self.put(&format!("{device}/vendor"), "Ours    \n");
        self.put(&format!("{device}/model"), "Disk\n");
        // Not a name that a disk of the machine has.
        self.put(&format!("{device}/block/sdtest/size"), "2048\n");
        self.put("sys/class/scsi_host/host3/scan", "");
        self.put("dev/sdtest", "");
    }

    fn raise(&self) -> Result<(), KernelError> {
        self.kernel.raise(&self.wanted, &self.secrets)
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.path("calls")).unwrap_or_default()
    }

    fn record(&self) -> PathBuf {
        self.path(&format!("db/nodes/{TARGET}/10.0.0.1,3260"))
    }

    fn nothing_is_left(&self) {
        assert!(!self.record().exists(), "node record");
        let ifaces = fs::read_dir(self.path("db/ifaces")).map_or(0, Iterator::count);
        assert_eq!(ifaces, 0, "interface records");
        assert!(!self.kernel.has_session(), "session");
        assert!(!is_noted(&self.path("attachment")), "note");
        let hidden = fs::read_dir(self.path("db")).unwrap().flatten();
        let hidden: Vec<_> = hidden.map(|entry| entry.file_name()).collect();
        assert!(
            hidden
                .iter()
                .all(|name| !name.to_string_lossy().starts_with('.'))
        );
    }
}

#[test]
fn a_life() {
    let scene = Scene::new();
    assert!(matches!(
        scene.kernel.ask(Verb::Status),
        Err(ControlError::Broken(_) | ControlError::Absent(_))
    ));
    scene.raise().unwrap();
    let record = fs::read_to_string(scene.record()).unwrap();
    for line in [
        "node.startup = manual",
        "node.session.auth.authmethod = CHAP",
        "node.session.auth.username = me",
        &format!("node.session.auth.password = {SECRET}"),
        "node.session.timeo.replacement_timeout = 120",
        "iface.initiatorname = iqn.2026-11.test:host",
        "node.session.auth.chap_algs = SHA3-256,SHA256,SHA1,MD5",
    ] {
        assert!(
            record.lines().any(|found| found == line),
            "{line} in {record}"
        );
    }
    assert!(
        !record.contains("automatic") && !record.contains("left"),
        "{record}"
    );
    let mode = scene.record().metadata().unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(!scene.calls().contains("secret"), "{}", scene.calls());

    let status = scene.kernel.ask(Verb::Status).unwrap();
    assert_eq!((status.state, status.way), (State::Online, Way::Kernel));
    assert_eq!(status.device, Some(scene.path("dev/sdtest")));
    let unit = status.unit.unwrap();
    assert_eq!(
        (unit.identity.as_str(), unit.serial.as_str()),
        (NAA, "S123")
    );
    assert_eq!((unit.size, unit.paths), (1 << 20, (1, 1)));
    assert_eq!(status.paths[0].commands, 33);
    assert!(
        status.notes[0].contains("22 received"),
        "{:?}",
        status.notes
    );

    scene.kernel.ask(Verb::Rescan).unwrap();
    let device = "sys/devices/host3/session7/target3:0:0/3:0:0:1";
    assert_eq!(
        fs::read_to_string(scene.path(device).join("rescan")).unwrap(),
        "1"
    );

    let status = scene.kernel.ask(Verb::Stop).unwrap();
    assert_eq!(status.state, State::Offline);
    assert_eq!(
        fs::read_to_string(scene.path(device).join("delete")).unwrap(),
        "1"
    );
    scene.nothing_is_left();
    scene.kernel.ask(Verb::Stop).unwrap();
}

#[test]
fn a_refused_login_leaves_no_secret() {
    let scene = Scene::new();
    scene.put(
        "refuse",
        "initiator reported error (24 - iSCSI login failed due to authorization failure)",
    );
    scene.put("code", "24");
    let error = scene.raise().unwrap_err();
    assert!(
        error.to_string().contains("authorization failure"),
        "{error}"
    );
    assert!(error.next_step().contains("CHAP"), "{}", error.next_step());
    assert!(!error.passes());
    assert!(!scene.record().exists());
    scene.put("code", "8");
    assert!(scene.raise().unwrap_err().passes());
    scene.put("code", "20");
    assert!(scene.raise().unwrap_err().next_step().contains("iscsid"));
    // What is noted is taken away by an end, too.
    scene.kernel.ask(Verb::Stop).unwrap();
    scene.nothing_is_left();
}

#[test]
fn another_unit_is_not_taken() {
    let scene = Scene::new();
    scene.show_disk(&[0x60, 0x01, 0x40, 0x50, 0, 0, 0, 2]);
    let error = scene.raise().unwrap_err();
    assert!(matches!(error, KernelError::OtherUnit { .. }), "{error}");
    scene.nothing_is_left();
    // One that changes behind its session is seen, too.
    scene.show_disk(&[0x60, 0x01, 0x40, 0x50, 0, 0, 0, 1]);
    scene.raise().unwrap();
    scene.show_disk(&[0x60, 0x01, 0x40, 0x50, 0, 0, 0, 3]);
    let status = scene.kernel.ask(Verb::Status).unwrap();
    assert_eq!(status.state, State::Failed);
    assert!(status.reason.unwrap().contains("identifier changed from"));
}

#[test]
fn the_hosts_own_records_stay() {
    let scene = Scene::new();
    let own = "iface.iscsi_ifacename = default\n";
    scene.put(&format!("db/nodes/{TARGET}/10.0.0.1,3260"), own);
    let error = scene.raise().unwrap_err();
    assert!(
        matches!(error, KernelError::ForeignRecord { .. }),
        "{error}"
    );
    scene.kernel.ask(Verb::Stop).unwrap();
    assert_eq!(fs::read_to_string(scene.record()).unwrap(), own);
    let mut wanted = scene.wanted.clone();
    wanted.target = "../x".to_owned();
    let error = scene.kernel.raise(&wanted, &scene.secrets).unwrap_err();
    assert!(matches!(error, KernelError::TargetName(_)), "{error}");
}

#[test]
fn a_session_without_the_disk_is_used_again() {
    let scene = Scene::new();
    let disk = scene.path("sys/devices/host3/session7/target3:0:0/3:0:0:1");
    let away = scene.path("away");
    fs::rename(&disk, &away).unwrap();
    let error = scene.raise().unwrap_err();
    assert!(matches!(error, KernelError::NoUnit { .. }), "{error}");
    let scan = scene.path("sys/class/scsi_host/host3/scan");
    assert_eq!(fs::read_to_string(scan).unwrap(), "- - 1");
    assert!(matches!(
        scene.kernel.ask(Verb::Status),
        Err(ControlError::Absent(_))
    ));
    fs::rename(&away, &disk).unwrap();
    scene.raise().unwrap();
    assert_eq!(scene.calls().matches("--login").count(), 1);
    assert_eq!(scene.kernel.ask(Verb::Status).unwrap().state, State::Online);
}

#[test]
fn states_are_told_apart() {
    let scene = Scene::new();
    scene.raise().unwrap();
    let session = "sys/class/iscsi_session/session7/state";
    let device = "sys/devices/host3/session7/target3:0:0/3:0:0:1/state";
    let stand = |session_is: &str, device_is: &str| {
        scene.put(session, session_is);
        scene.put(device, device_is);
        scene.kernel.ask(Verb::Status).unwrap()
    };
    assert_eq!(stand("LOGGED_IN", "running").state, State::Online);
    let lost = stand("FAILED", "blocked");
    assert_eq!(
        (lost.state, lost.paths[0].losses),
        (State::WaitingForPaths, 1)
    );
    assert_eq!(lost.unit.unwrap().paths, (0, 1));
    let late = stand("FREE", "transport-offline");
    assert!(late.reason.unwrap().contains("I/O fails"), "it says so");
    let given_up = stand("LOGGED_IN", "offline");
    assert_eq!(given_up.state, State::Failed);
    assert!(given_up.next_step.is_some());
    fs::remove_dir_all(scene.path("sys/class/iscsi_session/session7")).unwrap();
    assert!(matches!(
        scene.kernel.ask(Verb::Status),
        Err(ControlError::Absent(_))
    ));
}

#[test]
fn sockets_are_known_by_their_whole_name() {
    let table = "Num RefCount\n0: 00000002 0 00010000 0001 01 123 @ISCSIADM_ABSTRACT_NAMESPACE\n";
    assert!(listens(table, "@ISCSIADM_ABSTRACT_NAMESPACE"));
    assert!(!listens(table, "@ISCSIADM"));
}
