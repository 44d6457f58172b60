//! Files that an ACL restricts.

use std::os::unix::fs::{PermissionsExt as _, symlink};

use rustix::fs::{XattrFlags, setxattr};

use super::*;
use crate::content::acl::tests::posix_acl;

fn deny_one_user(path: &Path) {
    let acl = posix_acl(4242, [0, 5, 5]);
    setxattr(path, "system.posix_acl_access", &acl, XattrFlags::empty()).unwrap();
}

#[tokio::test]
async fn no_path_leads_to_a_restricted_file_or_its_hashes() {
    let site = Site::new().await;
    let (data, at) = (sample(100_000, 1), |name| site.published.join(name));
    for name in [
        "public",
        "file",
        "staff/deep/file",
        "damaged",
        "unknown",
        "own/file",
    ] {
        site.put(name, &data);
    }
    symlink("staff/deep", at("into")).unwrap();
    symlink("../public", at("staff/out")).unwrap();
    site.server.publish(None, &|_| true).await.unwrap();
    deny_one_user(&at("file"));
    deny_one_user(&at("staff"));
    fs::set_permissions(at("own"), fs::Permissions::from_mode(0o700)).unwrap();
    for (name, attribute) in [
        ("damaged", "user.NTACL"),
        ("unknown", "user.nfs4acl_xdr"),
        ("public", "user.oracle"),
    ] {
        setxattr(at(name), attribute, &[9; 600], XattrFlags::empty()).unwrap();
    }
    let mut content = Content {
        path: "/c".to_owned(),
        ignore_case: true,
        ..everything(&site.published)
    };
    site.apply(vec![content.clone()]).await;
    let paths =
        "file FILE damaged unknown own/file staff/ staff/deep/file staff/out into/ into/file"
            .split(' ');
    for path in paths.clone().chain(["staff/missing", "into/missing/file"]) {
        assert_eq!(
            site.get(&format!("/c/{path}"), &ASKING).await.status,
            403,
            "{path}"
        );
    }
    let listing = site.get("/c/", &[("accept", "application/json")]).await;
    let listing: Vec<serde_json::Value> = serde_json::from_slice(listing.bytes()).unwrap();
    assert_eq!(
        Vec::from_iter(listing.iter().map(|entry| &entry["name"])),
        ["public"]
    );
    assert_eq!(site.server.items(None).await.unwrap().len(), 1);
    assert_eq!(
        site.status().problems[0].what,
        "content /c withholds 4 files and 2 directories that an ACL restricts"
    );
    content.ignore_acls = true;
    site.apply(vec![content]).await;
    for path in paths {
        assert_eq!(
            site.get(&format!("/c/{path}"), &[]).await.status,
            200,
            "{path}"
        );
    }
    let status = site.status();
    assert_eq!((status.problems.len(), status.restricted[0].files), (0, 4));
}

#[tokio::test]
async fn the_published_directory_and_those_above_it_count() {
    let site = Site::new().await;
    site.put("inner/file", b"data");
    deny_one_user(&site.published);
    assert_eq!(site.get("/inner/file", &[]).await.status, 403);
    site.apply(vec![everything(&site.published.join("inner"))])
        .await;
    for path in ["/", "/file", "/missing"] {
        assert_eq!(site.get(path, &[]).await.status, 403, "{path}");
    }
    assert_eq!(site.status().restricted[0].files, 1);
}
