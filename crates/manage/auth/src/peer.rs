//! Credentials of the process at the other end of the management socket.
//!
//! Root, the service's user and members of one configurable group have access. The kernel checks the socket's mode
//! (0660) on connect. The check here also holds if the mode was loosened or a connected descriptor was passed on.

use std::fs::File;
use std::io::Read;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use api::people::UserRole;
use rustix::process::geteuid;
use tokio::net::UnixStream;

use crate::caller::{Caller, Credential};
use crate::limits;

/// Who is at the other end of a connection, as the kernel knew it when it was made.
#[derive(Clone, Debug)]
pub struct Peer {
    uid: u32,
    gid: u32,
    /// The supplementary groups. They come from the socket, because the units hide other users' processes.
    groups: Arc<[Gid]>,
}

/// A group by its number.
pub type Gid = u32;

impl Peer {
    /// The peer of a connection. `None` when the kernel does not tell.
    pub fn of(stream: &UnixStream) -> Option<Self> {
        let peer = stream.peer_cred().ok()?;
        Some(Self {
            uid: peer.uid(),
            gid: peer.gid(),
            groups: ring::peer_groups(stream.as_fd()).unwrap_or_default().into(),
        })
    }

    /// A peer of which only the user is known.
    #[cfg(test)]
    pub(crate) fn of_user(uid: u32) -> Self {
        Self {
            uid,
            gid: u32::MAX,
            groups: Arc::default(),
        }
    }

    /// Their user's number.
    pub const fn uid(&self) -> u32 {
        self.uid
    }

    /// They are root or the service's own user.
    pub fn is_own(&self) -> bool {
        self.uid == 0 || self.uid == geteuid().as_raw()
    }

    /// Who they are by their number alone: what is left where the system's files do not answer. Who
    /// needs no group is let in all the same.
    pub(crate) fn by_number(&self) -> Caller {
        Caller {
            name: format!("uid {}", self.uid),
            role: all_or_nothing(self.is_own()),
            proof: Credential::Here,
        }
    }

    /// What they may do now, when the service is open to `group`. Looks at the system's files.
    pub fn caller(&self, group: Option<Gid>) -> Caller {
        let name = user_name(self.uid);
        let member =
            |group| self.gid == group || self.groups.contains(&group) || is_member(&name, group);
        let role = all_or_nothing(self.is_own() || group.is_some_and(member));
        let proof = Credential::Here;
        Caller { name, role, proof }
    }
}

fn all_or_nothing(allowed: bool) -> Option<UserRole> {
    allowed.then_some(UserRole::Administrator)
}

impl Caller {
    /// The user that this process runs for: who called sudo, where somebody did.
    pub fn this_user() -> String {
        let own = user_name(rustix::process::getuid().as_raw());
        match std::env::var("SUDO_USER") {
            Ok(person) if !person.is_empty() => format!("{own} for {person}"),
            _ => own,
        }
    }
}

/// Members that `/etc/group` names.
fn is_member(user: &str, group: Gid) -> bool {
    lines_of("/etc/group").iter().any(|fields| {
        field(fields, 2).parse() == Ok(group)
            && field(fields, 3).split(',').any(|name| name == user)
    })
}

fn user_name(uid: u32) -> String {
    lines_of("/etc/passwd")
        .into_iter()
        .find(|fields| field(fields, 2).parse() == Ok(uid))
        .map_or_else(
            || format!("uid {uid}"),
            |fields| field(&fields, 0).to_owned(),
        )
}

/// The user ID and the group ID of a local user.
pub fn user_ids(name: &str) -> Option<(u32, Gid)> {
    let lines = lines_of("/etc/passwd");
    let fields = lines.iter().find(|fields| field(fields, 0) == name)?;
    field(fields, 2)
        .parse()
        .ok()
        .zip(field(fields, 3).parse().ok())
}

/// The number of a group by its name, or of a number as such.
pub fn group_id(name: &str) -> Option<Gid> {
    lines_of("/etc/group")
        .iter()
        .find(|fields| field(fields, 0) == name)
        .and_then(|fields| field(fields, 2).parse().ok())
        .or_else(|| name.parse().ok())
        // To the system this number means "no group named".
        .filter(|gid| *gid != Gid::MAX)
}

fn field(fields: &[String], index: usize) -> &str {
    fields.get(index).map_or("", String::as_str)
}

fn lines_of(path: &str) -> Vec<Vec<String>> {
    read(path)
        .lines()
        .map(|line| line.split(':').map(str::to_owned).collect())
        .collect()
}

fn read(path: &str) -> String {
    let mut text = Vec::new();
    if let Ok(file) = File::open(path) {
        // What cannot be read names nobody, and so lets nobody in.
        let _ = file
            .take(limits::ACCOUNTS_FILE_BYTES_MAX)
            .read_to_end(&mut text);
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_supplementary_group_gives_access() {
        let member = Peer {
            groups: [4, 4711].into(),
            ..Peer::of_user(u32::MAX - 1)
        };
        assert!(member.caller(Some(4711)).role.is_some());
        assert!(member.caller(Some(4712)).role.is_none());
    }

    #[test]
    fn names_of_this_host() {
        assert_eq!(user_name(0), "root");
        assert_eq!(user_name(u32::MAX - 1), format!("uid {}", u32::MAX - 1));
        assert_eq!(group_id("root"), Some(0));
        assert_eq!(group_id("no-such-group"), None);
        assert_eq!(group_id("4711"), Some(4711));
        assert_eq!(group_id("4294967295"), None);
    }

    #[tokio::test]
    async fn this_process_is_let_in() {
        let (a, _b) = UnixStream::pair().unwrap();
        let peer = Peer::of(&a).unwrap();
        assert_eq!(peer.uid, geteuid().as_raw());
        assert!(peer.caller(None).role.is_some());
    }

    #[test]
    fn a_right_goes_with_the_group_that_gave_it() {
        let stranger = Peer {
            uid: u32::MAX - 1,
            gid: 4711,
            groups: Arc::default(),
        };
        assert!(stranger.caller(None).role.is_none());
        assert!(stranger.caller(Some(4711)).role.is_some());
        assert!(stranger.caller(Some(4712)).role.is_none());
    }
}
