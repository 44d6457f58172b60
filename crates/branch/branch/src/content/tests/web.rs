//! What any web server does.

use super::*;
use std::os::unix::fs::symlink;

#[tokio::test]
async fn files_come_whole_and_in_parts() {
    let site = Site::new().await;
    let data = sample(500_000, 1);
    site.put("folder/a text.txt", &data);
    let reply = site.get("/folder/a%20text.txt", &[]).await;
    reply.is_content(&data);
    assert_eq!(reply.header("content-type"), "text/plain");
    assert_eq!(reply.header("accept-ranges"), "bytes");
    let etag = reply.header("etag").to_owned();
    assert!(etag.starts_with('"') && etag.len() == 34, "{etag}");
    let part = [("range", "bytes=200000-"), ("if-range", etag.as_str())];
    let reply = site.get("/folder/a%20text.txt", &part).await;
    assert_eq!(reply.status, StatusCode::PARTIAL_CONTENT);
    assert_eq!(reply.header("content-range"), "bytes 200000-499999/500000");
    reply.is_content(&data[200_000..]);
    let reply = site
        .get("/folder/a%20text.txt", &[("range", "bytes=500000-")])
        .await;
    assert_eq!(reply.status, StatusCode::RANGE_NOT_SATISFIABLE);
    assert_eq!(reply.header("content-range"), "bytes */500000");
    site.put("empty", b"");
    site.get("/empty", &[]).await.is_content(b"");
}

#[tokio::test]
async fn conditions_hold() {
    let site = Site::new().await;
    site.put("file", b"content");
    let reply = site.get("/file", &[]).await;
    let (etag, date) = (reply.header("etag"), reply.header("last-modified"));
    for (headers, status) in [
        (vec![("if-none-match", etag)], 304),
        (vec![("if-none-match", "*")], 304),
        (vec![("if-none-match", "\"other\"")], 200),
        (vec![("if-modified-since", date)], 304),
        // The tag decides, where there is one.
        (
            vec![("if-none-match", "\"other\""), ("if-modified-since", date)],
            200,
        ),
        // What is there may be older than what the client has.
        (
            vec![("if-modified-since", "Fri, 31 Dec 9999 23:59:59 GMT")],
            200,
        ),
        (vec![("if-match", etag)], 200),
        (vec![("if-match", "\"other\"")], 412),
        (
            vec![("if-unmodified-since", "Thu, 01 Jan 1970 00:00:01 GMT")],
            412,
        ),
    ] {
        assert_eq!(
            site.get("/file", &headers).await.status,
            status,
            "{headers:?}"
        );
    }
    // A date names no version that a part could be added to.
    let part = [("range", "bytes=3-"), ("if-range", date)];
    assert_eq!(site.get("/file", &part).await.bytes(), b"content");
}

#[tokio::test]
async fn dates_that_http_cannot_say_are_not_said() {
    let site = Site::new().await;
    let path = site.put("file", b"content");
    let early = std::time::SystemTime::UNIX_EPOCH - std::time::Duration::from_secs(1000);
    fs::File::options()
        .write(true)
        .open(path)
        .and_then(|file| file.set_modified(early))
        .unwrap();
    let reply = site.get("/file", &[]).await;
    assert_eq!(reply.header("last-modified"), "");
    reply.is_content(b"content");
    assert_eq!(site.get("/", &[]).await.status, StatusCode::OK);
}

#[tokio::test]
async fn directories_are_listed_for_people_and_programs() {
    let site = Site::new().await;
    site.put("folder/<b>&.txt", b"12345");
    site.put("folder/more/file", b"");
    site.put("folder/.hidden", b"known by name");
    let reply = site.get("/folder?x=1", &[]).await;
    assert_eq!(reply.status, StatusCode::MOVED_PERMANENTLY);
    assert_eq!(reply.header("location"), "/folder/?x=1");
    let page = site.get("/folder/", &[]).await;
    assert_eq!(page.header("content-type"), "text/html; charset=utf-8");
    let text = String::from_utf8(page.bytes().to_vec()).unwrap();
    assert!(
        text.contains("<a href=\"%3Cb%3E%26.txt\">&lt;b&gt;&amp;.txt</a>"),
        "{text}"
    );
    assert!(text.contains("<a href=\"more/\">more/</a>"), "{text}");
    assert!(!text.contains("hidden"), "{text}");
    let reply = site
        .get("/folder/", &[("accept", "application/json")])
        .await;
    assert_eq!(reply.header("content-type"), "application/json");
    assert_eq!(reply.header("vary"), "Accept");
    let entries: serde_json::Value = serde_json::from_slice(reply.bytes()).unwrap();
    let [file, more] = entries.as_array().unwrap().as_slice() else {
        panic!("{entries}");
    };
    assert_eq!(
        (&file["name"], &file["type"]),
        (&"<b>&.txt".into(), &"file".into())
    );
    assert_eq!(
        (&file["size"], &more["type"]),
        (&5.into(), &"directory".into())
    );
    assert!(file["mtime"].as_str().unwrap().ends_with(" GMT") && more.get("size").is_none());
    site.get("/folder/.hidden", &[])
        .await
        .is_content(b"known by name");
    assert_eq!(site.get("/folder/more/file/", &[]).await.status, 404);
}

#[tokio::test]
async fn no_path_leaves_the_directory() {
    let site = Site::new().await;
    site.put("folder/file", b"inside");
    fs::write(site.published.join("../secret"), b"outside").unwrap();
    symlink("../../secret", site.published.join("folder/out")).unwrap();
    symlink(site.published.join("../secret"), site.published.join("far")).unwrap();
    symlink("..", site.published.join("up")).unwrap();
    symlink("loop", site.published.join("loop")).unwrap();
    symlink("folder/file", site.published.join("in")).unwrap();
    for path in ["/in", "/folder//file", "/folder/./file"] {
        site.get(path, &[]).await.is_content(b"inside");
    }
    for path in [
        "/folder/out",
        "/far",
        "/up/secret",
        "/up/",
        "/loop",
        "/../secret",
        "/%2e%2e/secret",
        "/folder/..%2f..%2fsecret",
        "//../secret",
        "/folder/file%00",
    ] {
        assert_eq!(site.get(path, &[]).await.status, 404, "{path}");
    }
    let listed = site.get("/", &[("accept", "application/json")]).await;
    let listed: serde_json::Value = serde_json::from_slice(listed.bytes()).unwrap();
    let names = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["name"].as_str());
    assert_eq!(names.flatten().collect::<Vec<_>>(), ["folder", "in"]);
}

#[tokio::test]
async fn the_deepest_content_answers() {
    let site = Site::new().await;
    site.put("top", b"top");
    site.put("other/inner", b"inner");
    let mut other = everything(&site.published.join("other"));
    other.path = "/my files".to_owned();
    site.apply(vec![everything(&site.published), other]).await;
    site.get("/top", &[]).await.is_content(b"top");
    site.get("/my%20files/inner", &[])
        .await
        .is_content(b"inner");
    assert_eq!(site.get("/my%20files", &[]).await.status, 301);
    assert_eq!(site.get("/my%20filesystem", &[]).await.status, 404);
    site.apply(Vec::new()).await;
    assert_eq!(site.get("/top", &[]).await.status, 404);
}
