//! Decides whether an ACL restricts who may read a file or directory.
//!
//! The accounts of a content are not Unix or Windows users, so an ACL cannot be evaluated for one reader. An object is
//! unrestricted only if each of its ACLs lets everyone read it. An ACL that cannot be read or decoded is a restriction.

mod samba;

use std::io;
use std::path::Path;

use rustix::buffer::spare_capacity;
use rustix::fs::{getxattr, listxattr};
use rustix::io::Errno;
use rustix::process::geteuid;

/// The kernel's limit on an attribute's value, and on the list of names.
const XATTR_BYTES_MAX: usize = 64 << 10;
const POSIX: &str = "system.posix_acl_access";

/// Rights and flags, which Windows and NFSv4 number alike.
const READ_DATA: u32 = 1;
const TRAVERSE: u32 = 0x20;
const READ_METADATA: u32 = 0x88;
const INHERIT_ONLY: u32 = 8;
const ALLOW: u32 = 0;
const DENY: u32 = 1;

/// S-1-1-0 and S-1-5-11.
const EVERYONE: &[u8] = &[1, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0];
const AUTHENTICATED_USERS: &[u8] = &[1, 1, 0, 0, 0, 0, 0, 5, 11, 0, 0, 0];

/// How a content treats ACLs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Acls {
    /// Restricted files are served nevertheless.
    pub(crate) ignored: bool,
    /// Every reader signs in, so a grant to Authenticated Users covers all readers.
    pub(crate) authenticated: bool,
}

/// The role of an object in a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Object {
    File,
    Directory,
    /// A directory above the published one. As in Samba, only its POSIX search permission counts.
    Ancestor,
}

impl Acls {
    /// Whether an ACL of the object at `path` excludes a possible reader.
    pub(super) fn restrict(self, path: &Path, object: Object) -> io::Result<bool> {
        match self.allow_everyone(path, object) {
            Ok(allowed) => Ok(!allowed || object == Object::Directory && samba::hides_acls(path)),
            Err(Errno::ACCESS | Errno::PERM | Errno::TOOBIG | Errno::OPNOTSUPP) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    fn allow_everyone(self, path: &Path, object: Object) -> Result<bool, Errno> {
        let names = match fetch(|names| listxattr(path, spare_capacity(names))) {
            Err(Errno::OPNOTSUPP) => return Ok(true),
            names => names?,
        };
        for name in names.split(|byte| *byte == 0) {
            let lower = String::from_utf8_lossy(name).to_ascii_lowercase();
            if !is_acl(&lower) || object == Object::Ancestor && lower != POSIX {
                continue;
            }
            let value = match fetch(|value| getxattr(path, name, spare_capacity(value))) {
                Err(Errno::NODATA) => continue,
                value => value?,
            };
            if self.evaluate(&lower, &value, object) != Some(true) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether one ACL lets everyone read; `None` if its format is unknown.
    fn evaluate(self, name: &str, value: &[u8], object: Object) -> Option<bool> {
        match name {
            POSIX => posix(value, object, geteuid().as_raw()),
            "system.nfs4_acl" => Some(grants(&self.nfs4(value)?, object)),
            _ if name.ends_with(".ntacl") => Some(grants(&self.windows(value)?, object)),
            _ => None,
        }
    }

    /// Decodes the DACL that Samba's `acl_xattr` stores: an NDR header, then a security descriptor (MS-DTYP 2.4.6)
    /// whose offsets count from the start of the attribute.
    fn windows(self, value: &[u8]) -> Option<Vec<Ace>> {
        let short = |at: usize| field(value, at).map(u16::from_le_bytes);
        let long = |at: usize| field(value, at).map(u32::from_le_bytes);
        let descriptor = match short(0)? {
            1 => 8,
            2 => 28,
            3 => 80,
            4 => {
                // A description follows the first hash. After it come a time and a second hash.
                let description = value.get(78..)?.iter().position(|byte| *byte == 0)?;
                (78 + description + 1).next_multiple_of(4) + 8 + 64
            }
            _ => return None,
        };
        const DACL_PRESENT: u16 = 4;
        if *value.get(descriptor)? != 1 || short(descriptor + 2)? & DACL_PRESENT == 0 {
            return None;
        }
        let dacl = long(descriptor + 16)? as usize;
        if dacl == 0 {
            // A null DACL allows everything.
            return Some(vec![Ace {
                kind: ALLOW,
                flags: 0,
                rights: u32::MAX,
                is_for_everyone: true,
            }]);
        }
        let mut at = dacl + 8;
        let entries = (0..short(dacl + 4)?).map(|_| {
            let [kind, flags] = field(value, at)?.map(u32::from);
            let end = at + usize::from(short(at + 2)?);
            let (rights, sid) = (specific_rights(long(at + 4)?), value.get(at + 8..end)?);
            at = end;
            let is_for_everyone =
                sid == EVERYONE || self.authenticated && sid == AUTHENTICATED_USERS;
            Some(Ace {
                kind,
                flags,
                rights,
                is_for_everyone,
            })
        });
        entries.collect()
    }

    /// Decodes the XDR form of an NFSv4 ACL (RFC 7530, 6.2.1).
    fn nfs4(self, value: &[u8]) -> Option<Vec<Ace>> {
        let long = |at: usize| field(value, at).map(u32::from_be_bytes);
        let mut at = 4;
        let entries = (0..long(0)?).map(|_| {
            let (kind, flags, rights) = (long(at)?, long(at + 4)?, long(at + 8)?);
            let who = value.get(at + 16..)?.get(..long(at + 12)? as usize)?;
            at += 16 + who.len().next_multiple_of(4);
            let is_for_everyone =
                who == b"EVERYONE@" || self.authenticated && who == b"AUTHENTICATED@";
            Some(Ace {
                kind,
                flags,
                rights,
                is_for_everyone,
            })
        });
        entries.collect()
    }
}

/// Reads an attribute or a list of names. The first buffer is small, because the kernel allocates one of equal size.
fn fetch(read: impl Fn(&mut Vec<u8>) -> Result<usize, Errno>) -> Result<Vec<u8>, Errno> {
    let attempt = |bytes| {
        let mut buffer = Vec::with_capacity(bytes);
        read(&mut buffer).map(|_| buffer)
    };
    match attempt(512) {
        Err(Errno::RANGE) => attempt(XATTR_BYTES_MAX),
        result => result,
    }
}

/// Whether the attribute with this lower-case name controls access to its object.
fn is_acl(name: &str) -> bool {
    match name.split_once('.') {
        // The template for new entries, and two partial views of `nfs4_acl`.
        Some(("system", "posix_acl_default" | "nfs4_dacl" | "nfs4_sacl")) | None => false,
        Some(("system" | "security", rest)) => rest.contains("acl"),
        Some((_, rest)) => rest == "ntacl" || rest.starts_with("nfs4"),
    }
}

fn field<const N: usize>(value: &[u8], at: usize) -> Option<[u8; N]> {
    value.get(at..)?.first_chunk().copied()
}

/// Whether a POSIX ACL lets everyone read, or only adds the unprivileged user `service` to the file's mode.
fn posix(value: &[u8], object: Object, service: u32) -> Option<bool> {
    const OWNER: u16 = 1;
    const USER: u16 = 2;
    const GROUP: u16 = 8;
    let needed = match object {
        Object::File => 0o4,
        Object::Directory => 0o5,
        Object::Ancestor => 0o1,
    };
    let (mut all_read, mut names_service, mut names_others) = (true, false, false);
    for entry in value.strip_prefix(&2_u32.to_le_bytes())?.chunks(8) {
        let tag = u16::from_le_bytes(field(entry, 0)?);
        let reads = u16::from_le_bytes(field(entry, 2)?) & needed == needed;
        let id = u32::from_le_bytes(field(entry, 4)?);
        all_read &= reads || tag == OWNER;
        match tag {
            USER if id == service && id != 0 && reads => names_service = true,
            USER | GROUP => names_others = true,
            _ => {}
        }
    }
    Some(all_read || names_service && !names_others)
}

/// An entry of a Windows or NFSv4 ACL.
struct Ace {
    kind: u32,
    flags: u32,
    rights: u32,
    is_for_everyone: bool,
}

/// Adds the rights that GENERIC_READ, GENERIC_EXECUTE and GENERIC_ALL imply.
fn specific_rights(mask: u32) -> u32 {
    let implied = |generic: u32, rights| if mask & generic == 0 { 0 } else { rights };
    mask | implied(0x9000_0000, READ_DATA) | implied(0x3000_0000, TRAVERSE)
}

/// Whether the entries allow reading to everyone, and deny it to no one.
fn grants(entries: &[Ace], object: Object) -> bool {
    let denials = READ_DATA | READ_METADATA | if object == Object::File { 0 } else { TRAVERSE };
    let mut is_granted = false;
    for entry in entries
        .iter()
        .filter(|entry| entry.flags & INHERIT_ONLY == 0)
    {
        match entry.kind {
            ALLOW => is_granted |= entry.is_for_everyone && entry.rights & READ_DATA != 0,
            DENY if entry.rights & denials == 0 => {}
            _ => return false,
        }
    }
    is_granted
}

#[cfg(test)]
pub(super) mod tests;
