//! Binds handlers to the rows of the tables of requests between hosts, and checks each row's sender.

use std::sync::Arc;

use api::{Code, Problem};
use axum::body::Bytes;
use axum::extract::{RawPathParams, State};
use axum::http::{HeaderMap, header};
use axum::routing::post;
use axum::{Extension, Router};
use boxed::BoxFuture;
use node::links::NUMBER;
use node::route::{Route, Sender};
use node::trust::Caller;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::senders::{host, is_member, of_node, refused};
use crate::{App, Failed};

/// A request whose sender has passed the check of its row.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) app: App,
    pub(super) caller: Caller,
    /// Empty for an invited sender.
    pub(super) cluster: String,
    pub(super) headers: HeaderMap,
}

type Erased =
    Arc<dyn Fn(Call, Bytes) -> BoxFuture<'static, Result<Vec<u8>, Problem>> + Send + Sync>;

#[derive(Default)]
pub(super) struct Routes(pub(super) Router<App>);

impl Routes {
    /// Serves `route` with `handler`, whose types must be those of the route.
    pub(super) fn on<Q, A, F>(self, route: &Route<Q, A>, handler: fn(Call, Q) -> F) -> Self
    where
        Q: DeserializeOwned + Send + 'static,
        A: Serialize + 'static,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        let erased: Erased = Arc::new(move |call, body| {
            Box::pin(async move {
                let request = parsed(if size_of::<Q>() == 0 { b"null" } else { &body })?;
                serde_json::to_vec(&handler(call, request).await?)
                    .map_err(|error| tasks::internal(&error))
            })
        });
        self.bind(&route.path("{cluster}"), route.sender, erased)
    }

    fn bind(self, path: &str, sender: Sender, handler: Erased) -> Self {
        let serve = move |State(app), Extension(caller), names: RawPathParams, headers, body| async move {
            let cluster = names.iter().map(|(_, name)| name).collect();
            let call = Call {
                app,
                caller,
                cluster,
                headers,
            };
            call.check(sender).await?;
            Ok::<_, Failed>((
                [(header::CONTENT_TYPE, "application/json")],
                handler(call, body).await?,
            ))
        };
        Self(self.0.route(path, post(serve)))
    }
}

impl Call {
    async fn check(&self, sender: Sender) -> Result<(), Problem> {
        let is_certified =
            matches!(&self.caller, Caller::Member { cluster, .. } if *cluster == self.cluster);
        let is_managed = self
            .app
            .cluster()
            .management()
            .site()
            .is_some_and(|(site, _)| site == self.cluster);
        let is_node = || of_node(&self.app, &self.caller, &self.cluster).is_ok();
        let sender = match sender {
            Sender::NodeOrSite if is_managed && !is_node() => Sender::Site,
            Sender::NodeOrSite => Sender::Node,
            Sender::SiteOrMember if is_managed => Sender::Site,
            Sender::SiteOrMember => Sender::Member,
            sender => sender,
        };
        match sender {
            Sender::Invited => Ok(()),
            Sender::Site
                if is_certified && host_ops::site::accepts(&self.app, &self.caller).await =>
            {
                Ok(())
            }
            Sender::Site => Err(super::unmanaged(&self.app)),
            Sender::Certified if is_certified => Ok(()),
            Sender::Member if is_certified && is_member(&self.app, &self.caller) => Ok(()),
            Sender::Node => of_node(&self.app, &self.caller, &self.cluster).map(drop),
            _ => Err(refused("only members of the cluster may send this request")),
        }
    }

    /// Runs `work` once, although a slow request arrives again over each network.
    pub(super) async fn once<A: Serialize + DeserializeOwned + 'static>(
        &self,
        work: BoxFuture<'static, A>,
    ) -> Result<A, Problem> {
        let number = self
            .headers
            .get(NUMBER)
            .and_then(|number| number.to_str().ok()?.parse().ok());
        let number = number.ok_or_else(|| refused("the request has no sequence number"))?;
        let sender = format!("host {}", host(&self.caller)?);
        let work = || async move { serde_json::to_vec(&work.await).unwrap_or_default() };
        let response = self.app.repeats.answer(&sender, number, work).await;
        serde_json::from_slice(&response.unwrap_or_default())
            .map_err(|error| tasks::internal(&error))
    }
}

fn parsed<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(body).map_err(|error| {
        let what = "cannot decode the request; the sender may run another release";
        Problem::new(Code::InvalidRequest, what)
            .detail(error.to_string())
            .next("run the same release on all hosts")
    })
}
