//! The content server: publishes directories, and what other servers have. Who takes hashes gets them in place of the
//! content, as soon as they are there. [`smb`] publishes the same directories as file shares.
//!
//! # Life of a GET
//!
//! 1. The deepest content whose path fits answers ([`site`]): networks and accounts first.
//! 2. A file is opened below its directory ([`tree`]) and looked at until its [`state`] has a name, which is its ETag.
//!    Conditions and ranges are answered as by any web server ([`conditions`]).
//! 3. A client that takes hashes gets those of just this state ([`negotiation`]). They are found ([`hashes`]), or made
//!    ([`workshop`], [`hashing`]): the client waits for a moment, then gets the content, and a word that it may come back
//!    for the hashes.
//! 4. Whatever is sent of the file is checked against the state, piece by piece ([`sending`]).
//!
//! # What never happens
//!
//! - Nobody gets hashes who would not get the content at this moment.
//! - Nobody comes through one content to what another one has for some people only.
//! - Two versions of a file never go into one answer, and never share an ETag. What changes while it is sent ends the
//!   connection; so a file that is written to all the time is not for here.

mod acl;
mod ahead;
pub(crate) mod conditions;
mod files;
mod hashes;
mod hashing;
mod inline;
mod listing;
mod missing;
mod multipart;
mod negotiation;
mod package;
mod proxied;
mod resource;
mod sending;
mod site;
mod smb;
mod state;
mod survey;
mod tally;
mod tree;
mod upload;
mod workshop;

use std::path::PathBuf;
use std::sync::Arc;

use futures_util::future::join_all;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, StatusCode, Uri};
use parking_lot::RwLock;
use peerdist::ServerKey;
use tokio::sync::Semaphore;
use tokio::time::timeout;

pub(crate) use self::files::is_short_range;
use self::hashes::{Hashes, Secrets};
use self::inline::Deliveries;
pub(crate) use self::package::import_package;
use self::proxied::Ways;
use self::site::{Site, Source};
use self::survey::Survey;
use self::tally::Tally;
use self::workshop::{Making, Workshop};
use crate::config::Config;
use crate::limits;
use crate::mapping;
use crate::origin::Origins;
use crate::service::SecretOf;
use crate::status::{Status, Trouble};
use crate::store::Clock;
use crate::web::{Answer, Caller, Handler, text};

/// Where hashes lie in the service's directory.
const HASHES: &str = "hashes";

/// What a content server has before any settings.
pub(crate) struct Setup {
    /// The service's own directory: hashes lie there unless the settings say otherwise, and it is never published.
    pub(crate) directory: PathBuf,
    /// What all identifiers and keys are made of.
    pub(crate) key: ServerKey,
    /// How servers are asked before which this one stands.
    pub(crate) origins: Origins,
    pub(crate) clock: Clock,
}

/// What is published. Cheap to clone; answers wherever it is listened.
#[derive(Clone)]
pub(crate) struct Server(Arc<Shared>);

/// What all contents have in common.
struct Shared {
    directory: PathBuf,
    workshop: Workshop,
    secrets: RwLock<Arc<Secrets>>,
    tally: Arc<Tally>,
    deliveries: Deliveries,
    ways: Ways,
    clock: Clock,
    /// The deepest first.
    sites: RwLock<Arc<[Site]>>,
    troubles: RwLock<Vec<Trouble>>,
    surveys: RwLock<Vec<Arc<Survey>>>,
    smb: smb::Shares,
}

impl Shared {
    fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.secrets.read())
    }

    fn sites(&self) -> Arc<[Site]> {
        Arc::clone(&self.sites.read())
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Server").field(&self.0.directory).finish()
    }
}

impl Server {
    /// Publishes nothing yet.
    pub(crate) fn new(setup: Setup) -> Self {
        let hashes = setup.directory.join(HASHES);
        let hashes = Hashes::new(&hashes, Arc::clone(&setup.clock));
        // Each host has another, so that several may stand behind each other.
        let name = format!("1.1 sanctum-content-{:08x}", rand::random::<u32>());
        Self(Arc::new(Shared {
            ways: Ways {
                origins: setup.origins,
                sockets: Arc::new(Semaphore::new(limits::TUNNELS_MAX)),
                name: HeaderValue::from_str(&name)
                    .unwrap_or(HeaderValue::from_static("1.1 sanctum")),
            },
            directory: setup.directory,
            workshop: Workshop::new(hashes),
            secrets: RwLock::new(Arc::new(Secrets::new(&setup.key))),
            tally: Arc::default(),
            deliveries: Deliveries::new(),
            smb: smb::Shares::new(&setup.clock),
            clock: setup.clock,
            sites: RwLock::new(Arc::new([])),
            troubles: RwLock::default(),
            surveys: RwLock::default(),
        }))
    }

    /// Follows the settings. What is being sent goes on.
    pub(crate) async fn apply(&self, config: &Config, secret_of: SecretOf<'_>) {
        let shared = &self.0;
        let own = || shared.directory.join(HASHES);
        let directory = config.hashes.directory.clone().unwrap_or_else(own);
        if shared.workshop.hashes().directory() != directory {
            let hashes = Hashes::new(&directory, Arc::clone(&shared.clock));
            shared.workshop.move_to(hashes);
        }
        let hashes = shared.workshop.hashes();
        hashes.set_quota(config.hashes.bytes, config.hashes.percent);
        let mut troubles = Vec::new();
        let contents = config.contents.iter();
        let sites = contents
            .filter_map(|content| Some((Site::new(content, secret_of, &mut troubles)?, content)));
        let mut sites: Vec<_> = sites.collect();
        sites.sort_by_key(|(site, _)| std::cmp::Reverse(site.depth()));
        // Hashes have to have a directory before it is known what must not be published.
        self.tidy().await;
        let exposed = join_all(sites.iter().map(|(site, _)| self.exposes(site))).await;
        let mut published = Vec::new();
        for (site, exposed) in sites.into_iter().zip(exposed) {
            match exposed {
                Some(trouble) => troubles.push(trouble),
                None => published.push(site),
            }
        }
        let sites: Arc<[Site]> = published.iter().map(|(site, _)| site.clone()).collect();
        guard(&sites).await;
        *shared.sites.write() = sites;
        troubles.extend(shared.smb.apply(&config.smb, &published, secret_of));
        *shared.troubles.write() = troubles;
        let surveys = published
            .iter()
            .filter_map(|(site, content)| Survey::of(site, content, &shared.surveys.read()));
        let surveys = Vec::from_iter(surveys);
        shared.surveys.write().clone_from(&surveys);
        join_all(surveys.iter().map(Survey::start)).await;
    }

    /// Starts the background checks of the published directories. The status shows the results.
    pub(crate) fn probe(&self) {
        self.probe_shares();
        self.0.surveys.read().iter().for_each(Survey::refresh);
    }

    /// Why a directory must not be published: the service's own files lie in it, the key among them.
    async fn exposes(&self, site: &Site) -> Option<Trouble> {
        let Source::Directory(tree) = &site.source else {
            return None;
        };
        let hashes = self.0.workshop.hashes();
        let own = [self.0.directory.clone(), hashes.directory().to_owned()];
        let exposed = tree.run(move |root| {
            let root = root.canonicalize()?;
            let mut own = own.iter().filter_map(|own| own.canonicalize().ok());
            Ok(own.any(|own| own.starts_with(&root) || root.starts_with(&own)))
        });
        // Where its disk does not answer, its files will be looked at one by one.
        let exposed = timeout(limits::LOOK_TIME_MAX, exposed).await;
        matches!(exposed, Ok(Ok(true))).then(|| Trouble {
            what: format!("content {} is unavailable", site.path()),
            cause: format!(
                "{} contains the service's private files",
                tree.root().display()
            ),
            next_step:
                "publish a directory that is separate from the service's data and cache directories"
                    .to_owned(),
        })
    }

    /// Looks after the hashes: to be called every minute or so.
    pub(crate) async fn tidy(&self) {
        let hashes = self.0.workshop.hashes();
        let _ = boxed::spawn_blocking(move || hashes.tidy()).await;
        guard(&self.0.sites()).await;
    }

    /// Forgets the hashes if a web server is published: unlike those of files, they cannot be verified.
    pub(crate) async fn flush(&self) {
        let is_server = |site: &Site| matches!(site.source, Source::Server(_));
        if self.0.sites().iter().any(is_server) {
            let hashes = self.0.workshop.hashes();
            let _ = boxed::spawn_blocking(move || hashes.clear()).await;
        }
    }

    /// Makes everything with another key from now on.
    pub(crate) fn set_key(&self, key: &ServerKey) {
        *self.0.secrets.write() = Arc::new(Secrets::new(key));
    }

    /// Adds what there is to tell of this server. Answers at once.
    pub(crate) fn status(&self, status: &mut Status) {
        let shared = &self.0;
        status.hashes = shared.workshop.hashes().status();
        status.figures.published = shared.tally.published();
        status.figures.spared = shared.tally.spared();
        status.figures.hashed = shared.workshop.made();
        status
            .problems
            .extend(shared.troubles.read().iter().cloned());
        shared.smb.status(status);
        for survey in &*shared.surveys.read() {
            survey.status(status);
        }
    }
}

/// Tells all directories which others are for some people only: nobody comes there by way of a content that is for more.
async fn guard(sites: &[Site]) {
    let trees = |site: &Site| match &site.source {
        Source::Directory(tree) => Some(tree.clone()),
        Source::Server(_) => None,
    };
    let guarded = sites.iter().filter(|site| site.is_guarded());
    let places = guarded.filter_map(trees).map(async |tree| {
        let place = timeout(limits::LOOK_TIME_MAX, tree.place()).await;
        // Where its disk does not answer, it is called as the settings do.
        place
            .ok()
            .and_then(Result::ok)
            .unwrap_or_else(|| tree.root().to_owned())
    });
    let places = join_all(places).await;
    for tree in sites.iter().filter_map(trees) {
        tree.leave(places.clone());
    }
}

/// Removes repeated slashes and `.` segments, if the result is in a published directory. apt sends both. A published web
/// server gets its paths as the client wrote them.
fn tidied(uri: &Uri, sites: &[Site]) -> Option<Uri> {
    let is_name = |segment: &&str| !matches!(*segment, "" | ".");
    let segments = uri.path().split('/');
    let mut path: String = segments
        .clone()
        .filter(is_name)
        .flat_map(|name| ["/", name])
        .collect();
    if !is_name(&segments.clone().next_back()?) {
        path.push('/');
    }
    let site = sites.iter().find(|site| site.rest(&path).is_some())?;
    let query = uri
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let tidied = format!("{path}{query}").parse().ok();
    tidied.filter(|_| matches!(site.source, Source::Directory(_)))
}

impl Handler for Server {
    async fn answer(&self, mut request: Request<Incoming>, caller: Caller) -> Answer {
        let sites = self.0.sites();
        if let Some(uri) = tidied(request.uri(), &sites) {
            *request.uri_mut() = uri;
        }
        let path = request.uri().path();
        let found = sites
            .iter()
            .find_map(|site| Some((site, site.rest(path)?.to_owned())));
        let Some((site, rest)) = found else {
            return text(
                StatusCode::NOT_FOUND,
                "not found: nothing is published at this URL",
            );
        };
        if let Source::Server(_) = &site.source {
            // Nobody comes by a detour to what lies deeper, and is not for him.
            let deeper = sites
                .iter()
                .take_while(|other| other.depth() > site.depth());
            let destination = mapping::destination(request.headers());
            let paths = [Some(path), destination.as_ref().map(Uri::path)];
            let is_meant = |other: &Site| paths.iter().flatten().any(|path| other.could_mean(path));
            if deeper.into_iter().any(is_meant) {
                return text(
                    StatusCode::BAD_REQUEST,
                    "invalid path: it could resolve outside the published path",
                );
            }
        }
        if let Err(answer) = site.admits(&caller, request.headers()).await {
            return answer;
        }
        match &site.source {
            Source::Directory(tree) => {
                let (request, _) = request.into_parts();
                files::answer(&self.0, tree, &site.policy, &request, &caller, &rest).await
            }
            Source::Server(remote) => {
                proxied::answer(&self.0, remote, &site.policy, request, &caller, &rest).await
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
