//! ACL formats. `tests/shares/test_beside_samba.py` has the ACLs that a real Samba writes.

use super::*;

/// A POSIX ACL with one named user, and the permissions of that user, the mask and others.
pub(crate) fn posix_acl(user: u32, [named, mask, other]: [u16; 3]) -> Vec<u8> {
    let mut value = 2_u32.to_le_bytes().to_vec();
    for (tag, rights) in [(1, 7), (2, named), (4, 5), (16, mask), (32, other)] {
        value.extend([tag, rights].map(u16::to_le_bytes).concat());
        value.extend(user.to_le_bytes());
    }
    value
}

fn windows_acl(entries: &[(u8, u8, u32, &[u8])]) -> Vec<u8> {
    let mut value = vec![1, 0, 1, 0, 0, 0, 2, 0, 1, 0, 4, 0x80];
    value.extend(
        [0, 0, 0, 28, 2, entries.len().try_into().unwrap()]
            .map(u32::to_le_bytes)
            .concat(),
    );
    for &(kind, flags, rights, sid) in entries {
        value.extend([&[kind, flags, 20, 0], &rights.to_le_bytes(), sid].concat());
    }
    value
}

#[test]
fn a_posix_acl_must_let_every_class_read() {
    for (user, rights, object, expected) in [
        (7, [6, 7, 4], Object::File, true),
        (7, [0, 7, 4], Object::File, false),
        (7, [4, 0, 4], Object::File, false),
        (7, [4, 7, 0], Object::File, false),
        (7, [4, 7, 5], Object::Directory, false),
        (7, [1, 7, 5], Object::Directory, false),
        (7, [1, 7, 1], Object::Ancestor, true),
        (99, [4, 7, 0], Object::File, true),
    ] {
        assert_eq!(
            posix(&posix_acl(user, rights), object, 99),
            Some(expected),
            "{user} {rights:?}"
        );
    }
    assert_eq!(
        posix(&posix_acl(0, [4, 7, 0]), Object::File, 0),
        Some(false)
    );
}

#[test]
fn a_windows_acl_must_allow_everyone_and_deny_no_one() {
    let check = |authenticated, value: &[u8]| {
        let acls = Acls {
            authenticated,
            ignored: false,
        };
        acls.evaluate("security.ntacl", value, Object::File) == Some(true)
    };
    let (public, other) = ((0, 0, READ_DATA, EVERYONE), &[9; 12][..]);
    for (entries, expected) in [
        (&[public][..], true),
        (&[], false),
        (&[(0, 8, READ_DATA, EVERYONE)], false),
        (&[(1, 0, 0x8000_0000, other), public], false),
        (&[(1, 0, 2, other), public], true),
        (&[(1, 8, READ_DATA, other), public], true),
        (&[(10, 0, READ_DATA, other), public], false),
    ] {
        assert_eq!(check(true, &windows_acl(entries)), expected, "{entries:?}");
    }
    let users = windows_acl(&[(0, 0, READ_DATA, AUTHENTICATED_USERS)]);
    assert!(check(true, &users) && !check(false, &users));
    assert!((0..users.len()).all(|length| !check(true, &users[..length])));
}

#[test]
fn an_nfs4_acl_is_decoded() {
    let check = |count, kind, who: &[u8]| {
        let head = [count, kind, 0, READ_DATA, 9]
            .map(u32::to_be_bytes)
            .concat();
        Acls::default().evaluate(
            "system.nfs4_acl",
            &[&head, who, &[0; 3]].concat(),
            Object::File,
        )
    };
    assert_eq!(check(1, ALLOW, b"EVERYONE@"), Some(true));
    assert_eq!(check(1, DENY, b"EVERYONE@"), Some(false));
    assert_eq!(check(1, ALLOW, b"anna@corp"), Some(false));
    assert_eq!(check(u32::MAX, ALLOW, b"EVERYONE@"), None);
}
