//! The names of the conformance checklist for HTTP, and what else clients may say of hashes.

use peerdist::http::{HEADER, HEADER_EX};

use super::*;

const SIZE: usize = 300_000;

/// A site with one file, and its content.
async fn site() -> (Site, Vec<u8>) {
    let (site, data) = (Site::new().await, sample(SIZE, 1));
    site.put("big.bin", &data);
    (site, data)
}

#[track_caller]
fn assert_proven(information: &ContentInformation, data: &[u8]) {
    assert!(proves(information, data));
}

/// A request that asks for hashes, but for the headers given here.
fn asking_but(other: &[(&'static str, &'static str)]) -> Vec<(&'static str, &'static str)> {
    let kept = ASKING
        .into_iter()
        .filter(|(name, _)| other.iter().all(|(other, _)| other != name));
    kept.chain(other.iter().copied()).collect()
}

#[tokio::test]
async fn ci_only_when_asked() {
    let (site, data) = site().await;
    site.get("/big.bin", &[]).await.is_content(&data);
    site.get("/big.bin", &[("accept-encoding", "peerdist")])
        .await
        .is_content(&data);
    let reply = site.get("/big.bin", &ASKING).await;
    let information = reply.information();
    assert_eq!(information.range(), 0..SIZE as u64);
    assert_eq!(information.version(), Version::V2);
    assert_proven(&information, &data);
    assert_eq!(reply.header(HEADER), "Version=1.1, ContentLength=300000");
    let length = reply.bytes().len().to_string();
    assert_eq!(reply.header("content-length"), length);
    let told = site.status();
    assert_eq!(told.figures.hashed, 1);
    assert_eq!(told.figures.published, 2 * SIZE as u64);
    assert_eq!(told.figures.spared, SIZE as u64);
    assert_eq!(told.hashes.entries, 1);
}

#[tokio::test]
async fn ex_absent_gives_v1() {
    let (site, data) = site().await;
    let asking = [("accept-encoding", "peerdist"), (HEADER, "Version=1.0")];
    let information = site.get("/big.bin", &asking).await.information();
    assert_eq!(information.version(), Version::V1);
    assert_proven(&information, &data);
}

#[tokio::test]
async fn ex_min2_max2_gives_v2() {
    let (site, _) = site().await;
    let ex = "MinContentInformation=2.0, MaxContentInformation=2.0";
    let reply = site.get("/big.bin", &asking_but(&[(HEADER_EX, ex)])).await;
    assert_eq!(reply.information().version(), Version::V2);
}

#[tokio::test]
async fn version_999_identity() {
    let (site, data) = site().await;
    let headers = asking_but(&[(HEADER, "Version=999.999")]);
    site.get("/big.bin", &headers).await.is_content(&data);
}

#[tokio::test]
async fn min_900_max_999_identity() {
    let (site, data) = site().await;
    let ex = "MinContentInformation=900.0, MaxContentInformation=999.0";
    let reply = site.get("/big.bin", &asking_but(&[(HEADER_EX, ex)])).await;
    reply.is_content(&data);
}

#[tokio::test]
async fn missing_data_true_false_garbage() {
    let (site, data) = site().await;
    let missing = |said| asking_but(&[(HEADER, said)]);
    let wanted = missing("Version=1.1, MissingDataRequest=true");
    site.get("/big.bin", &wanted).await.is_content(&data);
    let absent = missing("Version=1.1, MissingDataRequest=false");
    site.get("/big.bin", &absent).await.information();
    let garbage = missing("Version=1.1, MissingDataRequest=perhaps");
    site.get("/big.bin", &garbage).await.is_content(&data);
}

#[tokio::test]
async fn no_accept_encoding_identity() {
    let (site, data) = site().await;
    site.get("/big.bin", &ASKING[1..]).await.is_content(&data);
    let refused = asking_but(&[("accept-encoding", "gzip, peerdist;q=0")]);
    site.get("/big.bin", &refused).await.is_content(&data);
}

#[tokio::test]
async fn no_validator_identity() {
    let (site, data) = site().await;
    let (path, still) = (site.published.join("big.bin"), Arc::new(AtomicU64::new(0)));
    site.ahead.store(0, Ordering::Relaxed);
    let writes = Arc::clone(&still);
    let writer = std::thread::spawn(move || {
        while writes.load(Ordering::Relaxed) == 0 {
            fs::write(&path, &data).unwrap();
        }
    });
    // On a busy machine the writer may pause long enough for the file to get an ETag. And if the file changes before the
    // head has left, the connection ends without a response.
    let mut reply = None;
    for _ in 0..200 {
        let answer = site.try_ask(Method::GET, "/big.bin", &ASKING).await.ok();
        reply = answer.filter(|reply| reply.header("etag").is_empty());
        if reply.is_some() {
            break;
        }
    }
    still.store(1, Ordering::Relaxed);
    writer.join().unwrap();
    let reply = reply.expect("no response without an ETag");
    // The body may end early: its version is gone. It has no name, and no hashes.
    assert_eq!(reply.status, StatusCode::OK);
    assert_eq!(reply.header("etag"), "");
    assert_eq!(reply.header("last-modified"), "");
    assert_eq!(reply.header("content-encoding"), "");
}

#[tokio::test]
async fn small_file_identity() {
    let site = Site::new().await;
    for (name, size) in [("smaller", 65_535), ("just", 65_536)] {
        let data = sample(size, 3);
        site.put(name, &data);
        let reply = site.get(&format!("/{name}"), &ASKING).await;
        match size {
            65_535 => reply.is_content(&data),
            _ => assert_proven(&reply.information(), &data),
        }
    }
}

#[tokio::test]
async fn multirange_identity() {
    let (site, data) = site().await;
    let several = asking_but(&[("range", "bytes=0-99999,150000-299999")]);
    let reply = site.get("/big.bin", &several).await;
    assert_eq!(reply.status, StatusCode::PARTIAL_CONTENT);
    let boundary = reply
        .header("content-type")
        .strip_prefix("multipart/byteranges; boundary=")
        .unwrap();
    let mut expected = Vec::new();
    for (first, last) in [(0, 99_999), (150_000, 299_999)] {
        let range = format!("Content-Range: bytes {first}-{last}/{}", data.len());
        let kind = "Content-Type: application/octet-stream";
        expected.extend(format!("\r\n--{boundary}\r\n{kind}\r\n{range}\r\n\r\n").bytes());
        expected.extend(&data[first..=last]);
    }
    expected.extend(format!("\r\n--{boundary}--\r\n").bytes());
    reply.is_content(&expected);
}

#[tokio::test]
async fn a_range_has_hashes_of_its_own() {
    let (site, data) = site().await;
    for headers in [ASKING, ASKING_V1] {
        let mut headers = headers.to_vec();
        headers.push(("range", "bytes=70000-250000"));
        let reply = site.get("/big.bin", &headers).await;
        assert_eq!(reply.status, StatusCode::PARTIAL_CONTENT);
        assert_eq!(reply.header("content-range"), "bytes 70000-250000/300000");
        let told = reply.header(HEADER).ends_with(", ContentLength=180001");
        assert!(told, "{reply:?}");
        let information = reply.information();
        assert_eq!(information.range(), 70_000..250_001);
        assert_proven(&information, &data);
    }
    // What is shorter than its hashes comes itself.
    let short = asking_but(&[("range", "bytes=70000-70009")]);
    let reply = site.get("/big.bin", &short).await;
    reply.is_content(&data[70_000..70_010]);
}

#[tokio::test]
async fn make_hash_request_flow() {
    let (site, data) = site().await;
    let cores = site.server.0.workshop.cores();
    let all = u32::try_from(cores.available_permits()).unwrap();
    // Nothing can be hashed for now.
    let busy = cores.acquire_many_owned(all).await.unwrap();
    let reply = site.get("/big.bin", &ASKING).await;
    assert_eq!(reply.header("content-encoding"), "");
    assert_eq!(reply.header(HEADER), "Version=1.1");
    assert_eq!(reply.header(HEADER_EX), "MakeHashRequest=true");
    assert!(reply.bytes() == data);
    // Who cannot return is told nothing.
    let old = [("accept-encoding", "peerdist"), (HEADER, "Version=1.0")];
    site.get("/big.bin", &old).await.is_content(&data);
    // Who returns waits for them, and does not name the encoding again.
    let ex = "MinContentInformation=1.0, MaxContentInformation=2.0, HashRequest=true";
    let returned = [(HEADER, "Version=1.1"), (HEADER_EX, ex)];
    let release = async {
        tokio::task::yield_now().await;
        drop(busy);
    };
    let (reply, ()) = tokio::join!(site.get("/big.bin", &returned), release);
    assert_proven(&reply.information(), &data);
}

#[tokio::test]
async fn head_and_post_untouched() {
    let (site, _) = site().await;
    let head = site.ask(Method::HEAD, "/big.bin", &ASKING).await;
    assert_eq!(head.status, StatusCode::OK);
    assert_eq!(head.header("content-length"), "300000");
    assert_eq!(head.header("content-encoding"), "");
    assert_eq!(head.header(HEADER), "");
    let post = site.ask(Method::POST, "/big.bin", &ASKING).await;
    assert_eq!(post.status, StatusCode::METHOD_NOT_ALLOWED);
    assert_eq!(post.header("allow"), "GET, HEAD");
    assert_eq!(post.header(HEADER), "");
}

#[tokio::test]
async fn status_304_and_404_untouched() {
    let (site, _) = site().await;
    let etag = site
        .get("/big.bin", &ASKING)
        .await
        .header("etag")
        .to_owned();
    let mut known = ASKING.to_vec();
    known.push(("if-none-match", &etag));
    let reply = site.get("/big.bin", &known).await;
    assert_eq!(reply.status, StatusCode::NOT_MODIFIED);
    assert_eq!(
        (reply.header("etag"), reply.bytes()),
        (etag.as_str(), &b""[..])
    );
    assert_eq!(reply.header(HEADER), "");
    let reply = site.get("/none", &ASKING).await;
    assert_eq!(reply.status, StatusCode::NOT_FOUND);
    assert_eq!(reply.header(HEADER), "");
}

#[tokio::test]
async fn vary_header() {
    let (site, _) = site().await;
    let all = "Accept-Encoding, X-P2P-PeerDist, X-P2P-PeerDistEx";
    for headers in [&[][..], &ASKING[..]] {
        assert_eq!(site.get("/big.bin", headers).await.header("vary"), all);
    }
}

#[tokio::test]
async fn response_version_mirrors_request() {
    let (site, _) = site().await;
    for (said, answered) in [
        ("Version=1.0", "Version=1.0"),
        ("Version=1.9", "Version=1.1"),
    ] {
        let reply = site.get("/big.bin", &asking_but(&[(HEADER, said)])).await;
        let told = format!("{answered}, ContentLength=300000");
        assert_eq!(reply.header(HEADER), told, "{said}");
    }
}

#[tokio::test]
async fn validators_are_those_of_the_content() {
    let (site, _) = site().await;
    let [content, hashes] = [
        site.get("/big.bin", &[]).await,
        site.get("/big.bin", &ASKING).await,
    ];
    hashes.information();
    for name in ["etag", "last-modified", "content-type", "accept-ranges"] {
        assert_ne!(content.header(name), "", "{name}");
        assert_eq!(content.header(name), hashes.header(name), "{name}");
    }
}

#[tokio::test]
async fn t22_odd_headers_lead_to_the_content() {
    let (site, data) = site().await;
    for (name, value) in [
        (HEADER, "Version=1.1, ContentLength=5\t, Version"),
        (HEADER, "Version=1.1; MissingDataRequest=false"),
        (HEADER, "Version= 1.1"),
        (HEADER, "Version=1.1.1"),
        (HEADER, "Version=-1.1"),
        (HEADER, "Version=99999999999999999999.1"),
        (HEADER, "version"),
        (HEADER, ""),
        (
            HEADER_EX,
            "MinContentInformation=2.0, MaxContentInformation=1.0",
        ),
        (HEADER_EX, "MinContentInformation=one"),
        (HEADER_EX, "="),
    ] {
        let reply = site.get("/big.bin", &asking_but(&[(name, value)])).await;
        assert_eq!(reply.header("content-encoding"), "", "{name}: {value}");
        assert!(reply.bytes() == data, "{name}: {value}");
    }
}
