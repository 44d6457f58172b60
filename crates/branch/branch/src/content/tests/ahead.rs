//! What is done before anybody asks: hashes, and packages for new branches.

use std::os::unix::fs::symlink;

use parking_lot::Mutex;
use peerdist::cipher::Cipher;

use super::*;
use crate::status::Progress;
use crate::store::{Quota, Store};

fn store(site: &Site) -> Store {
    let quota = Quota {
        bytes: Some(1 << 30),
        percent: 0,
        age: u64::MAX,
    };
    Store::open(&site.own.join("blocks"), quota, clock(&site.ahead)).unwrap()
}

/// Whether a store has all blocks of a content, encrypted for who has its hashes.
fn holds(store: &Store, information: &ContentInformation) -> bool {
    let algorithm = information.algorithm();
    information.segments().iter().all(|segment| {
        (0..segment.blocks()).all(|index| {
            let Some(block) = store.get(&segment.id(algorithm), index) else {
                return false;
            };
            assert_eq!(block.cipher, Cipher::Aes128);
            let mut data = block.data.to_vec();
            let plain = block.cipher.open(&segment.secret, &block.vector, &mut data);
            segment.proves(algorithm, index, plain.unwrap())
        })
    })
}

#[tokio::test]
async fn hashes_are_made_ahead_with_progress() {
    let site = Site::new().await;
    site.put("a/big", &sample(3_000_000, 1));
    site.put("a/b/other", &sample(100_000, 2));
    site.put("a/small", b"small");
    site.put("outside", &sample(100_000, 3));
    symlink("..", site.published.join("a/up")).unwrap();
    let told = Mutex::new(Vec::new());
    let report = |progress| {
        told.lock().push(progress);
        true
    };
    let done = site.server.publish(Some("/a"), &report).await.unwrap();
    let all = Progress {
        done: 3_100_000,
        all: 3_100_000,
    };
    assert_eq!((done, told.lock().last()), (all, Some(&all)));
    assert!(told.lock().is_sorted_by_key(|progress| progress.done));
    assert_eq!(site.status().figures.hashed, 4);
    site.get("/a/big", &ASKING).await.information();
    site.get("/a/big", &ASKING_V1).await.information();
    assert_eq!(site.status().figures.hashed, 4);
    fn from_any_thread<T: Send>(work: T) -> T {
        work
    }
    let everything = from_any_thread(site.server.publish(None, &|_| true));
    everything.await.unwrap();
    assert_eq!(site.status().figures.hashed, 6);
    for nowhere in ["/none", "/../a"] {
        let refused = site.server.publish(Some(nowhere), &|_| true).await;
        assert!(refused.unwrap_err().to_string().contains("published"));
    }
}

#[tokio::test]
async fn a_package_brings_a_branch_its_blocks() {
    let site = Site::new().await;
    let data = sample(1_000_000, 1);
    site.put("one", &data);
    site.put("same", &data);
    site.put("two", &sample(100_000, 2));
    let package = site.own.join("package.tar");
    for (version, asking) in [(Version::V2, ASKING), (Version::V1, ASKING_V1)] {
        let export = site
            .server
            .export_package(None, version, package.clone(), &|_| true);
        assert_eq!(export.await.unwrap().done, 2_100_000);
        // What is there twice is packed once.
        let bytes = fs::metadata(&package).unwrap().len();
        assert!((1_100_000..1_200_000).contains(&bytes), "{bytes}");
        let store = store(&site);
        import_package(&store, package.clone(), &|_| true)
            .await
            .unwrap();
        for name in ["/one", "/same", "/two"] {
            let information = site.get(name, &asking).await.information();
            assert!(holds(&store, &information), "{version:?} {name}");
        }
        fs::remove_file(&package).unwrap();
    }
}

#[tokio::test]
async fn a_package_is_written_over_nothing() {
    let site = Site::new().await;
    site.put("one", &sample(100_000, 1));
    let secret = site.own.join("server.key");
    fs::write(&secret, b"secret").unwrap();
    let package = site.own.join("new.package");
    symlink(&secret, site.own.join("new.package.part")).unwrap();
    let export = async |to: &Path| {
        let to = to.to_owned();
        let written = site.server.export_package(None, Version::V2, to, &|_| true);
        written.await
    };
    export(&package).await.unwrap();
    // What has come there after it was looked at.
    symlink(&secret, site.own.join("link")).unwrap();
    for there in [&secret, &site.own.join("link"), &package] {
        export(there).await.unwrap_err();
    }
    assert_eq!(fs::read(&secret).unwrap(), b"secret");
    let left = fs::read_dir(&site.own).unwrap().count();
    assert_eq!(left, 5, "also the hashes, and nothing half-written");
}

#[tokio::test]
async fn damaged_packages_say_so_and_what_was_read_stays() {
    let site = Site::new().await;
    site.put("one", &sample(1_000_000, 1));
    let package = site.own.join("package.tar");
    let export = site
        .server
        .export_package(None, Version::V2, package.clone(), &|_| true);
    export.await.unwrap();
    let whole = fs::read(&package).unwrap();
    let mut flipped = whole.clone();
    flipped[500_000] ^= 1;
    // One that ends between two blocks is a whole archive to everybody else.
    let ends = whole
        .windows(8)
        .rposition(|name| name == b"complete")
        .unwrap();
    for (what, bytes, blocks) in [
        ("block v2/", &flipped[..], true),
        ("the package is truncated", &whole[..ends], true),
        ("cannot read the file", &whole[..700_000], true),
        (
            "the file is not a Sanctum branch cache package",
            &whole[1..],
            false,
        ),
        ("the file is not a Sanctum branch cache package", b"", false),
        (
            "the file is not a Sanctum branch cache package",
            &[0; 4096],
            false,
        ),
    ] {
        fs::write(&package, bytes).unwrap();
        let store = store(&site);
        store.flush().unwrap();
        let refused = import_package(&store, package.clone(), &|_| true)
            .await
            .unwrap_err();
        let cause = refused.source.as_ref().unwrap().to_string();
        assert!(cause.starts_with(what), "{cause}");
        assert_eq!(store.usage().segments > 0, blocks, "{what}");
    }
    let refused = import_package(&store(&site), site.own.join("none"), &|_| true).await;
    refused.unwrap_err();
}

#[tokio::test]
async fn a_package_that_nobody_wants_any_more_leaves_nothing() {
    let site = Site::new().await;
    site.put("one", &sample(1_000_000, 1));
    let package = site.own.join("package.tar");
    let export = site
        .server
        .export_package(None, Version::V2, package.clone(), &|_| false);
    export.await.unwrap_err();
    let left = fs::read_dir(&site.own)
        .unwrap()
        .map(|entry| entry.unwrap().file_name());
    assert_eq!(left.collect::<Vec<_>>(), ["hashes"]);
}

#[tokio::test]
async fn hashing_fails_if_the_hashes_cannot_be_stored() {
    let site = Site::new().await;
    site.put(".disk/one", &sample(1_000_000, 1));
    let mut config = publishing(vec![everything(&site.published)]);
    config.hashes.bytes = Some(100);
    site.server.apply(&config, &no_secrets).await;
    let refused = site.server.publish(None, &|_| true).await.unwrap_err();
    assert!(
        refused.what.contains("store the hashes of 1 of 1"),
        "{refused}"
    );
    site.apply(config.contents).await;
    site.server.publish(None, &|_| true).await.unwrap();
    assert_eq!(site.status().hashes.entries, 2);
}

#[tokio::test]
async fn an_import_fails_if_the_package_exceeds_the_cache() {
    let site = Site::new().await;
    site.put("one", &sample(2_000_000, 1));
    let package = site.own.join("package.tar");
    let export = site
        .server
        .export_package(None, Version::V2, package.clone(), &|_| true);
    export.await.unwrap();
    let store = store(&site);
    let quota = Quota {
        bytes: Some(1_000_000),
        percent: 0,
        age: u64::MAX,
    };
    store.set_quota(quota).unwrap();
    let refused = import_package(&store, package, &|_| true)
        .await
        .unwrap_err();
    assert!(refused.source.unwrap().to_string().contains("too small"));
}
