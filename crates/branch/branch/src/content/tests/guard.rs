//! Who gets what.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::config::{Account, Hashed};

fn one_secret(name: &str) -> Option<String> {
    (name == "branch-secret").then(|| "correct".to_owned())
}

#[tokio::test]
async fn auth_required_before_ci() {
    let site = Site::new().await;
    let data = sample(100_000, 1);
    site.put("file", &data);
    let mut content = everything(&site.published);
    content.accounts = ["branch-secret", "missing"]
        .map(|secret| Account {
            user: "branch".to_owned(),
            secret: secret.to_owned(),
        })
        .to_vec();
    let config = publishing(vec![content]);
    site.server.apply(&config, &one_secret).await;
    assert_eq!(site.status().problems.len(), 1);
    let wrong = [("authorization", "Basic YnJhbmNoOndyb25n")];
    for headers in [&ASKING[..], &[&ASKING[..], &wrong[..]].concat()] {
        let reply = site.get("/file", headers).await;
        assert_eq!(reply.status, StatusCode::UNAUTHORIZED);
        assert!(reply.header("www-authenticate").starts_with("Basic "));
        assert_eq!(reply.header("content-encoding"), "");
    }
    // "branch:correct"
    let right = [("authorization", "Basic YnJhbmNoOmNvcnJlY3Q=")];
    site.get("/file", &right).await.is_content(&data);
    // "Branch:correct"
    let capital = [("authorization", "Basic QnJhbmNoOmNvcnJlY3Q=")];
    site.get("/file", &capital).await.is_content(&data);
    let asking = [&ASKING[..], &right[..]].concat();
    site.get("/file", &asking).await.information();
}

#[tokio::test]
async fn networks_that_may_not_ask_get_nothing() {
    let site = Site::new().await;
    site.put("file", &sample(100_000, 1));
    let mut content = everything(&site.published);
    content.networks = vec!["192.0.2.0/24".parse().unwrap()];
    site.apply(vec![content.clone()]).await;
    assert_eq!(
        site.get("/file", &ASKING).await.status,
        StatusCode::FORBIDDEN
    );
    content.networks.push("127.0.0.0/8".parse().unwrap());
    site.apply(vec![content]).await;
    site.get("/file", &ASKING).await.information();
}

#[tokio::test]
async fn no_link_leads_to_what_another_content_guards() {
    let site = Site::new().await;
    site.put("open/file", b"open");
    site.put("staff/deeper/file", b"staff");
    let link = |to: &str, name: &str| {
        std::os::unix::fs::symlink(to, site.published.join(name)).unwrap();
    };
    link("staff", "all");
    link("../staff/deeper/file", "open/link");
    link("open", "fine");
    let mut staff = everything(&site.published.join("all"));
    staff.path = "/people".to_owned();
    staff.networks = vec!["192.0.2.0/24".parse().unwrap()];
    let mut deeper = everything(&site.published.join("staff/deeper"));
    deeper.path = "/chosen".to_owned();
    site.apply(vec![everything(&site.published), staff, deeper])
        .await;
    for path in [
        "/people/deeper/file",
        "/staff/deeper/file",
        "/all/deeper/file",
        "/open/link",
        "/all/",
        "/staff/",
    ] {
        assert_eq!(site.get(path, &ASKING).await.status, 403, "{path}");
    }
    let listed = site.get("/", &[("accept", "application/json")]).await;
    let listed = String::from_utf8_lossy(listed.bytes()).into_owned();
    assert!(
        listed.contains("open") && !listed.contains("staff"),
        "{listed}"
    );
    site.get("/fine/file", &[]).await.is_content(b"open");
    // Somebody wanted just this.
    site.get("/chosen/file", &[]).await.is_content(b"staff");
}

#[tokio::test]
async fn hashes_are_of_what_the_settings_say() {
    let site = Site::new().await;
    let data = sample(100_000, 1);
    for name in ["disk.iso", "updates/file", "other"] {
        site.put(name, &data);
    }
    let mut content = everything(&site.published);
    content.hashes = Hashed::Tagged;
    content.tagged = vec!["*.iso".to_owned(), "updates/*".to_owned()];
    site.apply(vec![content.clone()]).await;
    site.get("/disk.iso", &ASKING).await.information();
    site.get("/updates/file", &ASKING).await.information();
    let reply = site.get("/other", &ASKING).await;
    assert_eq!(reply.header("vary"), "");
    reply.is_content(&data);
    content.hashes = Hashed::None;
    site.apply(vec![content]).await;
    site.get("/disk.iso", &ASKING).await.is_content(&data);
}

/// T16: identifiers and keys follow from the content information and the server's key alone.
#[tokio::test]
async fn t16_another_key_makes_other_identifiers() {
    let site = Site::new().await;
    site.put("file", &sample(100_000, 1));
    let ids = |information: &ContentInformation| {
        let algorithm = information.algorithm();
        let segments = information.segments().iter();
        segments
            .map(|segment| segment.id(algorithm))
            .collect::<Vec<_>>()
    };
    let one = site.get("/file", &ASKING).await.information();
    let key = ServerKey::new(b"another".to_vec()).unwrap();
    site.server.set_key(&key);
    let other = site.get("/file", &ASKING).await.information();
    assert_eq!(one.segments().len(), other.segments().len());
    assert!(ids(&one).iter().all(|id| !ids(&other).contains(id)));
    // Nobody else on this host reads them either.
    let kept = fs::metadata(site.own.join("hashes")).unwrap().permissions();
    assert_eq!(kept.mode() & 0o777, 0o700);
}

/// T17: no shared cache gives hashes to somebody else.
#[tokio::test]
async fn t17_hashes_are_private() {
    let site = Site::new().await;
    site.put("file", &sample(100_000, 1));
    let reply = site.get("/file", &ASKING).await;
    assert_eq!(reply.header("cache-control"), "private");
    assert!(reply.header("vary").contains("Accept-Encoding"));
}

#[tokio::test]
async fn what_is_for_its_owner_alone_is_not_published() {
    let site = Site::new().await;
    let path = site.put("key", b"secret");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(site.get("/key", &[]).await.status, StatusCode::FORBIDDEN);
    let listed = site.get("/", &[("accept", "application/json")]).await;
    assert_eq!(listed.bytes(), b"[]");
    // So it is with what the server itself keeps, by any name.
    site.put("file", &sample(100_000, 1));
    site.get("/file", &ASKING).await.information();
    let kept = walk(&site.own.join("hashes"));
    assert_eq!(kept.len(), 1);
    fs::hard_link(&kept[0], site.published.join("hashes")).unwrap();
    assert_eq!(site.get("/hashes", &[]).await.status, StatusCode::FORBIDDEN);
}

fn walk(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let below = |path: PathBuf| match path.is_dir() {
        true => walk(&path),
        false => vec![path],
    };
    entries.flat_map(below).collect()
}

#[tokio::test]
async fn the_service_does_not_publish_itself() {
    let site = Site::new().await;
    for directory in [
        site.own.clone(),
        site.own.join("hashes"),
        site.own.join(".."),
    ] {
        site.apply(vec![everything(&directory)]).await;
        assert_eq!(site.get("/", &[]).await.status, 404, "{directory:?}");
        assert_eq!(site.status().problems.len(), 1);
    }
}
