//! `/events`

use api::request::EventQuery;
use api::view::{News, NextEvents};
use api::{Code, Problem, Result};
use auth::Caller;
use axum::Extension;
use axum::extract::State;
use axum::response::sse::{Event, KeepAlive, Sse};
use changes::Admin;
use events::{Delivery, Subscription};
use futures_util::Stream;
use futures_util::stream::unfold;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::reauth::Authorization;
use crate::{Failed, Routes, limits, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::events(), list)
        .on(op::next_events(), next)
        .on_raw(op::event_stream(), stream)
}

async fn list(admin: Admin, query: EventQuery) -> Result<Vec<events::Event>> {
    Ok(admin.events().query(&bounded(query)))
}

/// Waits for events after a number; without one, for what comes from now on. Answers with what
/// there is once something is there, or with nothing at a bound.
async fn next(admin: Admin, query: EventQuery) -> Result<NextEvents> {
    let query = bounded(query);
    let mut followed = admin
        .events()
        .subscribe(query.since_id)
        .map_err(|error| Problem::new(Code::Busy, error.to_string()).next("try again later"))?;
    let mut answer = NextEvents {
        events: Vec::new(),
        last_id: followed.last_id(),
        missed: 0,
    };
    let most = query.limit.unwrap_or(api::limits::EVENTS_PER_PAGE_MAX);
    let gather = async {
        loop {
            let delivery = match followed.try_next() {
                Some(delivery) => delivery,
                None if answer.events.is_empty() && answer.missed == 0 => followed.next().await,
                None => return,
            };
            match delivery {
                Delivery::Event(event) => {
                    answer.last_id = event.id;
                    if query.matches(&event) {
                        answer.events.push(*event);
                    }
                }
                Delivery::Lagged { missed } => {
                    answer.missed += missed;
                    answer.last_id += missed;
                }
                Delivery::Closed => return,
            }
            if answer.events.len() >= most {
                return;
            }
        }
    };
    // At the bound the answer is what there is; the caller asks again after its last number.
    let _ = tokio::time::timeout(api::limits::EVENT_WAIT_MAX, gather).await;
    Ok(answer)
}

/// Tells what happens as it happens, some of it together. Ends after a while, also where nobody reads; when the service does;
/// and soon after whoever listens may not any more.
async fn stream(
    State(admin): State<Admin>,
    Extension(caller): Extension<Caller>,
    stay: Authorization,
) -> Result<Sse<impl Stream<Item = Result<Event, axum::Error>>>, Failed> {
    let place = admin.auth().followers.take(&caller)?;
    let mut followed = admin.events().subscribe(None).map_err(|error| {
        Problem::new(Code::Busy, error.to_string()).next("poll `/events` instead")
    })?;
    let (tell, told) = mpsc::channel(1);
    let follow = async move {
        let _place = place;
        let tells = async {
            while let Some(news) = news(&admin, &mut followed).await {
                // They may have been put out by what this tells.
                if !stay.lasts(&admin).await || tell.send(news).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = tells => {}
            () = stay.over(&admin) => {}
        }
    };
    boxed::spawn(timeout(limits::NEWS_TIME_MAX, follow));
    let told = unfold(told, |mut told| async move {
        let news = told.recv().await?;
        Some((Event::default().json_data(news), told))
    });
    Ok(Sse::new(told).keep_alive(KeepAlive::default()))
}

/// What has happened, once something has; nothing when the service ends.
async fn news(admin: &Admin, followed: &mut Subscription) -> Option<News> {
    let mut news = News::default();
    let mut delivery = followed.next().await;
    sleep(limits::NEWS_TOGETHER).await;
    loop {
        match delivery {
            Delivery::Event(event) => news.events.push(*event),
            Delivery::Lagged { missed } => news.missed += missed,
            Delivery::Closed => return None,
        }
        if news.events.len() >= api::limits::EVENTS_PER_PAGE_MAX {
            break;
        }
        match followed.try_next() {
            Some(next) => delivery = next,
            None => break,
        }
    }
    news.generation = admin.current().ok()?.generation.number;
    Some(news)
}

pub(super) fn bounded(mut query: EventQuery) -> EventQuery {
    query.limit = query
        .limit
        .map(|limit| limit.clamp(1, api::limits::EVENTS_PER_PAGE_MAX));
    query
}
