//! T19: content that changes. No two versions share a name, and none go into one answer.

use std::collections::HashMap;
use std::fs::File;
use std::time::Duration;

use super::*;

/// Of which of these contents the hashes are.
#[track_caller]
fn which(information: &ContentInformation, versions: &[&[u8]]) -> usize {
    let fits =
        |data: &&[u8]| information.range().end == data.len() as u64 && proves(information, data);
    let which = versions.iter().position(fits);
    which.expect("hashes of none of these")
}

/// Ways in which a file becomes another one.
#[derive(Clone, Copy, Debug)]
enum Change {
    Replace,
    /// Writes, and sets the time back to what it was.
    Rewrite,
    /// By a file with the same time.
    ReplaceUnseen,
    Append,
    Truncate,
    Remake,
}

impl Change {
    fn make(self, site: &Site, path: &Path, time: std::time::SystemTime, data: &[u8]) {
        let replace = || fs::rename(site.put("other", data), path).unwrap();
        let open = || File::options().write(true).open(path).unwrap();
        match self {
            Self::Replace => replace(),
            Self::Rewrite => fs::write(path, data).unwrap(),
            Self::ReplaceUnseen => replace(),
            Self::Append => {
                let had = fs::metadata(path).unwrap().len();
                let more = &data[usize::try_from(had).unwrap()..];
                std::os::unix::fs::FileExt::write_all_at(&open(), more, had).unwrap();
            }
            Self::Truncate => open().set_len(data.len() as u64).unwrap(),
            Self::Remake => {
                fs::remove_file(path).unwrap();
                fs::write(path, data).unwrap();
            }
        }
        if matches!(self, Self::Rewrite | Self::ReplaceUnseen) {
            open().set_modified(time).unwrap();
        }
    }
}

#[tokio::test]
async fn content_changes_invalidates_ci() {
    let site = Site::new().await;
    let (old, new) = (sample(200_000, 1), sample(200_000, 2));
    let longer = [&new[..], b"more"].concat();
    let path = site.put("file", &old);
    let mut names = vec![site.get("/file", &ASKING).await.header("etag").to_owned()];
    let time = fs::metadata(&path).unwrap().modified().unwrap();
    for (change, data) in [
        (Change::Replace, &new[..]),
        (Change::Rewrite, &old),
        (Change::ReplaceUnseen, &new),
        (Change::Append, &longer),
        (Change::Truncate, &new[..199_990]),
        (Change::Remake, &old),
    ] {
        // No write of before is within the same tick.
        tokio::time::sleep(Duration::from_millis(20)).await;
        change.make(&site, &path, time, data);
        let reply = site.get("/file", &ASKING).await;
        which(&reply.information(), &[data]);
        let name = reply.header("etag").to_owned();
        assert!(!names.contains(&name), "{change:?}: {name}");
        // A part of the new version is never added to the old one.
        let resumed = [
            ("range", "bytes=100000-"),
            ("if-range", names.last().unwrap()),
        ];
        site.get("/file", &resumed).await.is_content(data);
        names.push(name);
    }
}

#[tokio::test]
async fn a_date_names_one_version_whatever_time_a_file_is_given() {
    let site = Site::new().await;
    let (old, new) = (sample(200_000, 1), sample(200_000, 2));
    let path = site.put("file", &old);
    let time = fs::metadata(&path).unwrap().modified().unwrap();
    let date = site.get("/file", &[]).await;
    let date = date.header("last-modified");
    assert!(!date.is_empty());
    // Dates have whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    Change::ReplaceUnseen.make(&site, &path, time, &new);
    let since = [("if-modified-since", date)];
    site.get("/file", &since).await.is_content(&new);
    let resumed = [("range", "bytes=100000-"), ("if-unmodified-since", date)];
    let refused = site.get("/file", &resumed).await;
    assert_eq!(refused.status, StatusCode::PRECONDITION_FAILED);
    // While others may still come within its second there is none.
    site.ahead.store(0, Ordering::Relaxed);
    let young = site.get("/file", &[]).await;
    assert_eq!(young.header("last-modified"), "");
}

#[tokio::test]
async fn versions_are_never_mixed_under_load() {
    let site = Site::new().await;
    // Files that were just written are looked at again.
    site.ahead.store(0, Ordering::Relaxed);
    const SIZE: usize = 1_000_000;
    let path = site.put("file", &vec![0; SIZE]);
    let writer = std::thread::spawn(move || {
        for version in 1..=200_u8 {
            let data = vec![version; SIZE];
            if version % 2 == 0 {
                fs::write(&path, &data).unwrap();
            } else {
                let other = path.with_extension("new");
                fs::write(&other, &data).unwrap();
                fs::rename(&other, &path).unwrap();
            }
        }
    });
    let mut versions: HashMap<String, Vec<u8>> = HashMap::new();
    let mut whole = 0;
    while !writer.is_finished() || whole == 0 {
        // If the file changes before the head has left, the connection ends without a response.
        let Ok(reply) = site.try_ask(Method::GET, "/file", &[]).await else {
            continue;
        };
        let Ok(body) = &reply.body else {
            continue;
        };
        whole += 1;
        let first = body.first().copied();
        assert!(
            body.iter().all(|byte| Some(*byte) == first),
            "two versions in one"
        );
        if !reply.header("etag").is_empty() {
            let known = versions.entry(reply.header("etag").to_owned());
            let known = known.or_insert_with(|| body.to_vec());
            assert!(known == body, "two versions of one name");
        }
    }
    writer.join().unwrap();
}

/// Reads the beginning of an answer, lets something happen, and reads on.
async fn interrupted(
    site: &Site,
    headers: &[(&str, &str)],
    meanwhile: impl FnOnce(),
) -> Result<Vec<u8>, hyper::Error> {
    let mut request = Request::get(site.url("/file"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Empty::new()).unwrap();
    let mut body = site.client.request(request).await.unwrap().into_body();
    let first = body.frame().await.unwrap()?.into_data().unwrap();
    meanwhile();
    let rest = body.collect().await?.to_bytes();
    Ok([first, rest].concat())
}

/// More than lies between server and client on the way.
const LONG: usize = 64 << 20;

#[tokio::test]
async fn what_changes_while_it_is_sent_ends_the_connection() {
    let site = Site::new().await;
    let (old, new) = (sample(LONG, 1), sample(LONG, 2));
    let path = site.put("file", &old);
    let written = interrupted(&site, &[], || fs::write(&path, &new).unwrap()).await;
    written.unwrap_err();
    let cut = interrupted(&site, &[], || {
        let file = File::options().write(true).open(&path).unwrap();
        file.set_len(1000).unwrap();
    });
    cut.await.unwrap_err();
}

#[tokio::test]
async fn what_is_replaced_while_it_is_sent_goes_on_by_its_hashes() {
    let site = Site::new().await;
    let old = sample(LONG, 1);
    let path = site.put("file", &old);
    site.get("/file", &ASKING).await.information();
    let replaced = interrupted(&site, &[], || {
        let other = site.put("other", b"new");
        fs::rename(other, &path).unwrap();
    });
    assert!(replaced.await.unwrap() == old);
    site.get("/file", &[]).await.is_content(b"new");
}

#[tokio::test]
async fn missing_blocks_are_proven_before_they_leave() {
    let site = Site::new().await;
    let (data, other) = (sample(300_000, 1), sample(300_000, 2));
    let path = site.put("file", &data);
    site.put("other", &other);
    let missing = [http::MISSING_DATA, ("range", "bytes=100000-199999")];
    site.get("/file", &ASKING).await.information();
    let reply = site.get("/file", &missing).await;
    reply.is_content(&data[100_000..200_000]);
    assert_eq!(site.status().figures.spared, 200_000);
    // Hashes of something else, as if the file had changed without a trace.
    let shared = &site.server.0;
    let [state, of] = [&path, &site.published.join("other")]
        .map(|path| state::State::of(&File::open(path).unwrap()).unwrap());
    let (hashes, secrets) = (shared.workshop.hashes(), shared.secrets());
    let key = |state| hashes::Key::of_file(state, true, &secrets, Version::V2);
    site.get("/other", &ASKING).await.information();
    hashes.keep(key(&state), &hashes.find(&key(&of)).unwrap(), true);
    site.get("/file", &missing).await.body.unwrap_err();
    // They are forgotten, and made anew.
    let reply = site.get("/file", &ASKING).await;
    assert_eq!(which(&reply.information(), &[&other, &data]), 1);
    // Or found by who looks at all of them.
    site.server.verify(None, &|_| true).await.unwrap();
    hashes.keep(key(&state), &hashes.find(&key(&of)).unwrap(), true);
    site.server.publish(None, &|_| true).await.unwrap();
    let wrong = site.server.verify(None, &|_| true).await.unwrap_err();
    assert!(
        wrong
            .what
            .starts_with("stale hashes were found and regenerated for 1 of the files"),
        "{wrong:?}"
    );
    site.server.verify(None, &|_| true).await.unwrap();
}

#[tokio::test]
async fn a_padded_file_is_served_only_after_its_writer_has_closed_it() {
    let site = Site::new().await;
    let writer = File::create(site.published.join("file")).unwrap();
    writer.set_len(200_000).unwrap();
    for headers in [&ASKING[..], &[]] {
        assert_eq!(site.get("/file", headers).await.status, 503);
    }
    drop(writer);
    site.get("/file", &[]).await.is_content(&vec![0; 200_000]);
}
