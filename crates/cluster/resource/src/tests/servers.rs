//! Samba and BIND, as Debian ships them.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use cluster::model::Kind;
use net::Lease;
use tokio::time::Instant;

use super::mounts::{Loop, file_system};
use crate::testing::{World, orders, own_network, place, run};
use crate::until::until;
use crate::{Orders, Secret, Trouble};

fn is_missing(tool: &str, package: &str) -> bool {
    let missing = !Path::new(tool).exists();
    if missing {
        eprintln!("skipped: {tool} of Debian's {package} is not installed");
    }
    missing
}

async fn start_address(world: &World) {
    let lease = Lease {
        life: Duration::from_secs(600),
        by: Instant::now() + Duration::from_secs(60),
    };
    world.host.renew(lease, |_| true).await;
    let address = Kind::Address {
        address: "10.9.0.99".parse().unwrap(),
        prefix: 24,
    };
    world.host.start(orders("address", address)).await.unwrap();
}

fn share(name: &str, path: &Path, users: &[&str]) -> Orders {
    orders(
        name,
        Kind::Share {
            name: name.to_owned(),
            path: path.to_owned(),
            users: users.iter().map(|user| (*user).to_owned()).collect(),
        },
    )
}

/// What a client says that signs in as `games`, a user that each Debian has.
fn client(share: &str, what: &str) -> String {
    let done = Command::new("smbclient")
        .args([
            &format!("//10.9.0.99/{share}"),
            "--user=games%secret",
            "--command",
            what,
        ])
        .output()
        .unwrap();
    String::from_utf8_lossy(&done.stdout).into_owned()
}

/// A user of the share, with a password.
fn add_user(world: &World) {
    let config = world.dir.path().join("resources/samba/files/smb.conf");
    let mut password = Command::new("smbpasswd")
        .args(["-s", "-a", "games", "-c"])
        .arg(&config)
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    password
        .stdin
        .take()
        .unwrap()
        .write_all(b"secret\nsecret\n")
        .unwrap();
    assert!(password.wait().unwrap().success());
}

#[tokio::test]
async fn shares_are_served_at_the_roles_address() {
    if is_missing("/usr/sbin/smbd", "samba") || is_missing("/usr/bin/smbclient", "smbclient") {
        return;
    }
    if !own_network() {
        return;
    }
    let world = World::new();
    let Some(disk) = Loop::new(&world, "disk") else {
        return;
    };
    world.has_disk("disk", &disk.0);
    let at = world.dir.path().join("srv");
    world.host.start(file_system(&at)).await.unwrap();
    let (papers, films) = (at.join("papers"), at.join("films"));
    let early = world.host.start(share("papers", &papers, &[])).await;
    assert!(matches!(early, Err(Trouble::NotHere(_))), "{early:?}");
    start_address(&world).await;
    let unknown = world
        .host
        .start(share("papers", &papers, &["nobody-of-that-name"]))
        .await;
    assert!(matches!(unknown, Err(Trouble::NoUser(_))), "{unknown:?}");
    world
        .host
        .start(share("papers", &papers, &[]))
        .await
        .unwrap();
    world
        .host
        .start(share("films", &films, &["anna-not"][..0]))
        .await
        .unwrap();

    add_user(&world);
    for (name, path) in [("papers", &papers), ("films", &films)] {
        let said = client(name, "put /etc/hostname it");
        assert!(path.join("it").exists(), "{said}");
        world.host.look(&place(name), true).await.unwrap();
    }
    world.host.stop(&place("films")).await.unwrap();
    assert!(!client("films", "ls").contains("it"));
    assert!(client("papers", "ls").contains("it"));
    world.host.stop(&place("papers")).await.unwrap();
    assert!(TcpStream::connect("10.9.0.99:445").is_err());
    // Nothing is left that would keep the file system.
    world.host.stop(&place("data")).await.unwrap();

    // Passwords come with the disk.
    world.host.start(file_system(&at)).await.unwrap();
    world
        .host
        .start(share("papers", &papers, &["games"]))
        .await
        .unwrap();
    assert!(client("papers", "ls").contains("it"));
    for name in ["papers", "data", "address"] {
        world.host.kill(&place(name)).await.unwrap();
    }
}

/// BIND with a zone that takes updates.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Server {
    fn start(dir: &Path) -> Self {
        let at = dir.display();
        let zone = "$TTL 60\n@ SOA ns admin 1 60 60 600 60\n@ NS ns\nns A 10.9.0.1\n";
        fs::write(dir.join("zone"), zone).unwrap();
        let config = format!(
            "options {{ directory \"{at}\"; listen-on {{ 10.9.0.1; }}; pid-file none; \
             session-keyfile none; recursion no; }}; controls {{ }};\n\
             key role {{ algorithm hmac-sha256; secret \"c2VjcmV0c2VjcmV0\"; }};\n\
             zone \"example.net\" {{ type primary; file \"zone\"; allow-update {{ key role; }}; }};\n"
        );
        fs::write(dir.join("named.conf"), config).unwrap();
        let named = Command::new("/usr/sbin/named")
            .args(["-g", "-n", "1", "-c"])
            .arg(dir.join("named.conf"))
            .stderr(fs::File::create(dir.join("log")).unwrap())
            .spawn();
        Self(named.unwrap())
    }
}

#[tokio::test]
async fn a_name_follows_its_address() {
    if is_missing("/usr/sbin/named", "bind9") || is_missing("/usr/bin/nsupdate", "bind9-dnsutils") {
        return;
    }
    if !own_network() {
        return;
    }
    let world = World::new();
    start_address(&world).await;
    let dir = tempfile::tempdir().unwrap();
    let _server = Server::start(dir.path());
    let log = dir.path().join("log");
    let is_up = || fs::read_to_string(&log).is_ok_and(|text| text.contains(" running"));
    assert!(
        until(Duration::from_secs(20), is_up).await,
        "{}",
        fs::read_to_string(&log).unwrap()
    );
    let mut name = orders(
        "name",
        Kind::Name {
            name: "files.example.net".to_owned(),
            on: "address".to_owned(),
            server: "10.9.0.1:53".parse().unwrap(),
            key: Some("role".to_owned()),
        },
    );
    name.secret = Some(Secret::from("d3Jvbmc=".to_owned()));
    let refused = world.host.start(name.clone()).await.unwrap_err();
    assert!(matches!(refused, Trouble::Tool { .. }), "{refused}");
    let told = world.host.look(&place("name"), true).await;
    assert!(matches!(told, Err(Trouble::OtherName { .. })), "{told:?}");
    name.secret = Some(Secret::from("c2VjcmV0c2VjcmV0".to_owned()));
    world.host.start(name).await.unwrap();
    world.host.look(&place("name"), true).await.unwrap();
    let said = run("dig +short @10.9.0.1 files.example.net");
    assert_eq!(said, "10.9.0.99");
    for name in ["name", "address"] {
        world.host.stop(&place(name)).await.unwrap();
    }
}
