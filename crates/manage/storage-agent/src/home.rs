//! Ceph's directory on this host: the stored setup, the configuration and the keyrings.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use api::{Result, Secret, problem};
use cluster::storage::{Host, Stage};
use host_agent::tool;
use storage_rules::layout::{MANAGER_PORT, MONITOR_PORT, PORTS_PER_DISK};
use storage_rules::request::{Keys, Setup};

use crate::cannot;

/// The directory. It belongs to root, and each daemon has a directory in it that belongs to the user `ceph`.
#[derive(Clone, Debug)]
pub(crate) struct Home(pub(crate) PathBuf);

/// Seconds with the default heartbeat timeout. They were measured together.
const TIMES: [(&str, f32); 7] = [
    ("mon_lease", 2.0),
    ("mon_election_timeout", 2.0),
    ("mon_client_ping_interval", 1.0),
    ("mon_client_ping_timeout", 3.0),
    ("mon_client_hunt_interval", 1.0),
    ("mon_mgr_beacon_grace", 10.0),
    // Of the heartbeat grace, which is 20 s.
    ("osd_pool_default_read_lease_ratio", 0.2),
];

/// This host in a setup.
pub(crate) fn own(setup: &Setup) -> Result<&Host> {
    setup
        .layout
        .members()
        .find(|host| host.id == setup.own)
        .ok_or_else(|| problem!(Refused, "this host is not part of the storage"))
}

pub(crate) fn monitor_address(host: &Host) -> String {
    format!("[v2:{}]", SocketAddr::new(host.address, MONITOR_PORT))
}

/// An entry of a keyring.
pub(crate) fn key_entry(entity: &str, key: &Secret, caps: &[(&str, &str)]) -> String {
    let caps = caps
        .iter()
        .map(|(service, cap)| format!("caps {service} = \"{cap}\"\n"));
    format!(
        "[{entity}]\nkey = {}\n{}",
        key.expose(),
        String::from_iter(caps)
    )
}

/// Refuses text that would not stay a value in Ceph's files.
fn check_text(
    Setup {
        layout,
        keys:
            Keys {
                monitor,
                admin,
                gateway,
                ..
            },
        ..
    }: &Setup,
) -> Result<()> {
    let is_plain = |text: &str, extra: &str| {
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || extra.contains(c))
    };
    let hosts = layout.hosts.iter().map(|host| &host.name);
    let mut names = hosts
        .chain(layout.disks().map(|(_, disk)| &disk.uuid))
        .chain([&layout.fsid, &layout.pool]);
    let is_valid = names.all(|name| is_plain(name, "-_."))
        && [monitor, admin, gateway]
            .iter()
            .all(|key| is_plain(key.expose(), "+/="));
    is_valid
        .then_some(())
        .ok_or_else(|| problem!(InvalidRequest, "the layout has an invalid name or key"))
}

impl Home {
    /// The path of an entry, as an argument for a tool.
    pub(crate) fn at(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    pub(crate) fn load(&self) -> Result<Option<Setup>> {
        let text = tool::read(&self.0.join("setup.json"))?;
        // The parser's message can quote a key.
        text.map(|text| {
            serde_json::from_str(&text)
                .map_err(|_| problem!(Refused, "{} is damaged", self.at("setup.json")))
        })
        .transpose()
    }

    pub(crate) fn store(&self, setup: &Setup) -> Result<()> {
        check_text(setup)?;
        let configuration = self.configuration(setup, own(setup)?);
        for directory in [self.0.clone(), self.0.join("no-modules")] {
            let created = fs::create_dir_all(&directory)
                .and_then(|()| fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)));
            created.map_err(cannot(format!("create {}", directory.display())))?;
        }
        tool::write(&self.0.join("ceph.conf"), Some(&configuration), 0o644)?;
        self.write(
            "admin.keyring",
            &key_entry("client.admin", &setup.keys.admin, &[]),
        )?;
        self.write("setup.json", &serde_json::json!(setup).to_string())
    }

    /// Deletes the directory. The setup goes last, because only an agent that has it resumes an interrupted deletion.
    pub(crate) fn delete(&self) -> Result<()> {
        match self.delete_all_but_setup() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.map_err(cannot(format!("delete {}", self.0.display())))?,
        }
        remove(&self.0)
    }

    pub(crate) fn delete_all_but_setup(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != "setup.json" {
                fs::remove_file(entry.path())?;
            }
        }
        fs::File::open(&self.0)?.sync_all()
    }

    /// Durably writes a file that only root can read.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        tool::write(&self.0.join(name), Some(text), 0o600)
    }

    /// Gives an entry to the user `ceph`.
    pub(crate) fn give(&self, name: &str) -> Result<()> {
        tool::run(
            "chown",
            &[
                "--recursive",
                "--no-dereference",
                "ceph:ceph",
                &self.at(name),
            ],
        )
        .map(drop)
    }

    /// Creates the directory of a daemon completely or not at all. `fill` receives the name of a draft.
    pub(crate) fn create(&self, name: &str, fill: &dyn Fn(&str) -> Result<()>) -> Result<()> {
        let (draft, failed) = (
            format!("{name}.new"),
            cannot(format!("create {}", self.at(name))),
        );
        remove(&self.0.join(&draft))?;
        std::os::unix::fs::DirBuilderExt::mode(&mut fs::DirBuilder::new(), 0o700)
            .create(self.at(&draft))
            .map_err(&failed)?;
        fill(&draft)?;
        self.give(&draft)?;
        fs::rename(self.at(&draft), self.at(name))
            .and_then(|()| fs::File::open(&self.0)?.sync_all())
            .map_err(failed)
    }

    /// Runs one of Ceph's programs as root, without the monitors.
    pub(crate) fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let common = [
            "--conf",
            &self.at("ceph.conf"),
            "--no-mon-config",
            "--log-file",
            "/dev/null",
            "--admin-socket",
            "",
        ];
        tool::run(program, &[&common, arguments].concat()).map(drop)
    }

    fn configuration(&self, setup: &Setup, own: &Host) -> String {
        let layout = &setup.layout;
        let monitors = layout
            .members()
            .filter(|host| host.monitor.is_some_and(|stage| stage <= Stage::Leaving));
        let times = TIMES.map(|(name, value)| {
            format!(
                "{name} = {}\n",
                value * if layout.relaxed { 3.0 } else { 1.0 }
            )
        });
        let mut text = format!(
            include_str!("ceph.conf"),
            home = self.0.display(),
            fsid = layout.fsid,
            monitors = Vec::from_iter(monitors.map(monitor_address)).join(","),
            times = times.concat(),
            ipv4 = own.address.is_ipv4(),
            ipv6 = own.address.is_ipv6(),
            monitor = monitor_address(own),
            address = SocketAddr::new(own.address, 0),
            storage_address = SocketAddr::new(own.storage_address, 0),
            manager_port = MANAGER_PORT,
            // An OSD exceeds its target during recovery.
            memory = (u64::from(layout.disk_memory) << 20) / 5 * 4,
        );
        for disk in &own.disks {
            _ = write!(
                text,
                "\n[osd.{}]\nms_bind_port_min = {}\nms_bind_port_max = {}\n",
                disk.number,
                disk.port,
                disk.port + PORTS_PER_DISK - 1
            );
        }
        text
    }
}

/// Deletes a directory, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.map_err(cannot(format!("delete {}", path.display()))),
    }
}
