//! Tests of the whole API, without a socket.

use std::time::Duration;

use api::people::{COOKIE, GUARD, UserRole};
use auth::accounts::User;
use axum::body::{Body, to_bytes};
use axum::http::header;
use changes::testing::{by, hang};
use cluster_ops::{ClusterHost, HostOptions};
use tokio::runtime::Handle;

use super::*;

async fn serving(directory: &std::path::Path) -> App {
    let app = changes::testing::serving(directory).await;
    let options = HostOptions {
        data_dir: directory.to_owned(),
        run_dir: directory.join("run"),
        name: "test".to_owned(),
        listen: Vec::new(),
    };
    let cluster = ClusterHost::open(options, Handle::current()).await.unwrap();
    App::new(app, cluster, std::sync::Arc::default())
}

async fn ask(app: &App, path: &str) -> (u16, String) {
    let request = Request::get(format!("{}{path}", api::PREFIX));
    let mut request = request.body(Body::empty()).unwrap();
    request.extensions_mut().insert(by().caller);
    let answer = router(app.clone()).oneshot(request);
    // A wait for the disk would also end this one: there is one thread for all.
    let answer = tokio::time::timeout(Duration::from_secs(60), answer);
    let answer = answer.await.unwrap().unwrap();
    let status = answer.status().as_u16();
    let body = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn all_is_listed_while_a_change_waits_for_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    let hanging = hang(&app);
    let changing = tokio::spawn({
        let app = app.clone();
        let edit = |document: &mut settings::Document| {
            document.service.spin_us += 1;
            Ok(())
        };
        async move { app.edit(by(), "spin".to_owned(), edit).await }
    });
    let listings = [
        "/status",
        "/targets",
        "/devices",
        "/portals",
        "/chap",
        "/discovery",
        "/sessions",
        "/tasks",
        "/settings",
        "/settings/history",
    ];
    for path in listings {
        let (status, text) = ask(&app, path).await;
        assert_eq!(status, 200, "{path}: {text}");
    }
    let draft = ::events::Draft::info("heard", "test", "while it hangs");
    app.events().record(draft);
    let (status, text) = ask(&app, "/events").await;
    assert!(status == 200 && text.contains("while it hangs"), "{text}");
    hanging.send(()).expect("somebody waited for the disk");
    changing.await.unwrap().unwrap();
    app.stop(changes::StopBounds::default()).await.unwrap();
}

#[tokio::test]
async fn who_has_no_branch_cache_says_how_to_get_one() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    for path in [
        "/branch",
        "/branch/settings",
        "/branch/contents",
        "/branch/fetched",
    ] {
        let (status, text) = ask(&app, path).await;
        assert_eq!(status, 404, "{path}: {text}");
        assert!(
            text.contains("sanctum setup --role branch"),
            "{path}: {text}"
        );
    }
    app.stop(changes::StopBounds::default()).await.unwrap();
}

#[tokio::test]
async fn news_end_with_the_session_that_asked_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    app.auth().load().unwrap();
    let anna = User::local("anna", UserRole::Viewer, api::Secret::new("hash"));
    let user = anna.clone();
    let added = app.auth().edit(&by().caller, |book| book.add_user(user));
    added.unwrap();
    let opened = app.auth().open(&anna).unwrap();
    let request = Request::get(format!("{}/events/stream", api::PREFIX))
        .header(header::COOKIE, format!("{COOKIE}={}", opened.id))
        .header(GUARD, opened.guard);
    let mut request = request.body(Body::empty()).unwrap();
    let headers = request.headers().clone();
    let caller = app.auth().caller(&headers).unwrap();
    request.extensions_mut().insert(caller);
    let answer = router(app.clone()).oneshot(request).await.unwrap();
    assert_eq!(answer.status().as_u16(), 200);
    app.auth().close(&headers);
    let later = ::events::Draft::info("later", "test", "not for her any more");
    app.events().record(later);
    let told = to_bytes(answer.into_body(), 1 << 20);
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    let told = told.expect("the stream has ended").unwrap();
    assert!(!String::from_utf8_lossy(&told).contains("not for her"));
    app.stop(changes::StopBounds::default()).await.unwrap();
}

#[tokio::test]
async fn every_operation_has_exactly_one_handler() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    let mut bound = handlers::routes(&app).bound;
    for operation in api::operations::all() {
        let (method, path) = (operation.method, operation.path);
        let index = bound.iter().position(|route| *route == (method, path));
        let index = index.unwrap_or_else(|| panic!("{method:?} {path} has no handler"));
        bound.swap_remove(index);
    }
    assert_eq!(bound, [], "routes that are not in the table");
    app.stop(changes::StopBounds::default()).await.unwrap();
}

#[tokio::test]
async fn only_settings_documents_may_exceed_the_body_limit() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    let text = format!("#{}", "x".repeat(api::limits::BODY_BYTES_MAX));
    let body = serde_json::json!({ "text": text }).to_string();
    for (path, is_too_large) in [
        ("/settings/diff", false),
        ("/settings/rollback", true),
        ("/cluster", true),
    ] {
        let request = Request::post(format!("{}{path}", api::PREFIX));
        let request = request.header(header::CONTENT_TYPE, "application/json");
        let mut request = request.body(Body::from(body.clone())).unwrap();
        request.extensions_mut().insert(by().caller);
        let status = router(app.clone()).oneshot(request).await.unwrap().status();
        assert_eq!(status == 413, is_too_large, "{path}: {status}");
    }
    app.stop(changes::StopBounds::default()).await.unwrap();
}

#[tokio::test]
async fn a_client_that_waits_for_continue_is_refused_before_it_sends_too_much() {
    let dir = tempfile::tempdir().unwrap();
    let app = serving(dir.path()).await;
    for (path, is_too_large) in [("/settings/diff", false), ("/settings/rollback", true)] {
        let request = Request::post(format!("{}{path}", api::PREFIX))
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONTENT_LENGTH, api::limits::BODY_BYTES_MAX + 1)
            .header(header::EXPECT, "100-continue");
        let mut request = request.body(Body::empty()).unwrap();
        request.extensions_mut().insert(by().caller);
        let status = router(app.clone()).oneshot(request).await.unwrap().status();
        assert_eq!(status == 413, is_too_large, "{path}: {status}");
    }
    app.stop(changes::StopBounds::default()).await.unwrap();
}
