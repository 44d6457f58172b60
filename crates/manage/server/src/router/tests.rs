//! The API as a whole, without its socket.

use std::time::Duration;

use api::people::{COOKIE, GUARD};
use axum::body::to_bytes;

use super::*;
use crate::admin::Deed;
use crate::admin::waiting::tests::{by, hang, serving};
use crate::people;
use crate::people::book::User;

async fn ask(admin: &Admin, path: &str) -> (u16, String) {
    let request = Request::get(format!("{}{path}", api::PREFIX));
    let mut request = request.body(Body::empty()).unwrap();
    request.extensions_mut().insert(by().caller);
    let answer = router(admin.clone()).oneshot(request);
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
    let admin = serving(dir.path()).await;
    let hanging = hang(&admin);
    let changing = tokio::spawn({
        let admin = admin.clone();
        let edit = |document: &mut settings::Document| {
            document.service.spin_us += 1;
            Ok(())
        };
        async move { admin.edit(by(), "spin".to_owned(), edit).await }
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
        let (status, text) = ask(&admin, path).await;
        assert_eq!(status, 200, "{path}: {text}");
    }
    let draft = ::events::Draft::info("heard", "test", "while it hangs");
    admin.events().record(draft);
    let (status, text) = ask(&admin, "/events").await;
    assert!(status == 200 && text.contains("while it hangs"), "{text}");
    hanging.send(()).expect("somebody waited for the disk");
    changing.await.unwrap().unwrap();
    admin
        .stop(crate::admin::StopBounds::default())
        .await
        .unwrap();
}

#[tokio::test]
async fn who_has_no_branch_cache_says_how_to_get_one() {
    let dir = tempfile::tempdir().unwrap();
    let admin = serving(dir.path()).await;
    for path in [
        "/branch",
        "/branch/settings",
        "/branch/contents",
        "/branch/fetched",
    ] {
        let (status, text) = ask(&admin, path).await;
        assert_eq!(status, 404, "{path}: {text}");
        assert!(
            text.contains("sanctum setup --role branch"),
            "{path}: {text}"
        );
    }
    admin
        .stop(crate::admin::StopBounds::default())
        .await
        .unwrap();
}

#[tokio::test]
async fn news_end_with_the_session_that_asked_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let admin = serving(dir.path()).await;
    admin.people().load().unwrap();
    let anna = User {
        name: "anna".to_owned(),
        role: UserRole::Viewer,
        password: api::Secret::new("hash"),
    };
    let deed = Deed {
        code: "user-added",
        subject: "anna".to_owned(),
        what: "made anna a viewer".to_owned(),
    };
    let user = anna.clone();
    let added = people::change(&admin, by(), deed, |book| book.add_user(user));
    added.await.unwrap();
    let opened = admin.people().open(&anna).unwrap();
    let request = Request::get(format!("{}/events/stream", api::PREFIX))
        .header(header::COOKIE, format!("{COOKIE}={}", opened.id))
        .header(GUARD, opened.guard);
    let mut request = request.body(Body::empty()).unwrap();
    let headers = request.headers().clone();
    let caller = admin.people().caller(&headers).unwrap();
    request.extensions_mut().insert(caller);
    let answer = router(admin.clone()).oneshot(request).await.unwrap();
    assert_eq!(answer.status().as_u16(), 200);
    admin.people().close(&headers);
    let later = ::events::Draft::info("later", "test", "not for her any more");
    admin.events().record(later);
    let told = to_bytes(answer.into_body(), 1 << 20);
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    let told = told.expect("the stream has ended").unwrap();
    assert!(!String::from_utf8_lossy(&told).contains("not for her"));
    admin
        .stop(crate::admin::StopBounds::default())
        .await
        .unwrap();
}
