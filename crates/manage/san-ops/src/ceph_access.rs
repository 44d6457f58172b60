//! Turns the Ceph options of a request into this host's Ceph settings and a connection.

mod keyring;

use std::time::Duration;

use api::gateway::CephAccess;
use api::{Code, Problem, Result, Secret};
use changes::{Admin, NewSecrets, errors, free_secret_name};
use san_config::Ceph;
use san_config::info::hex;
use settings::Document;

use crate::limits;

/// The Ceph settings that a request results in, with the values of their secrets.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    pub(crate) settings: Ceph,
    pub(crate) group_secret: Secret,
    /// The host's settings when the request arrived.
    pub(crate) previous: Option<Ceph>,
    key: Option<Secret>,
    /// Whether the gateway's own connection already uses this configuration file, user and key.
    pub(crate) is_current: bool,
}

impl Access {
    /// Applies `request` to the host's settings. A host without any gets a new group of one in `pool`.
    pub(crate) fn resolve(admin: &Admin, request: &CephAccess, pool: &str) -> Result<Self> {
        let document = &admin.current()?.document;
        let previous = document.iscsi.ceph.clone();
        let free = |base| free_secret_name(base, |name| admin.has_secret(name));
        let mut settings = match previous.clone() {
            Some(settings) => settings,
            None => Ceph {
                conf: "/etc/ceph/ceph.conf".into(),
                user: "admin".to_owned(),
                key: None,
                pool: pool.to_owned(),
                group: random_hex::<8>()?,
                secret: free("gateway-group"),
                name: document.service.name.clone(),
                number: 1,
                addresses: Vec::new(),
            },
        };
        let group_secret = admin
            .secret_of(&settings.secret)
            .map_or_else(random_hex::<32>, Ok)?;
        let key_name = settings.key.as_deref();
        let stored_key = key_name
            .and_then(|name| admin.secret_of(name))
            .map(Secret::new);
        let user = request.user.as_deref().map(user_text::trim);
        let user = user.map(|user| user.strip_prefix("client.").unwrap_or(user));
        let (user, key) = match (&request.keyring, user) {
            (Some(text), _) => {
                let (user, key) = keyring::find(text.expose(), user, &settings.user)?;
                (user, Some(key))
            }
            (None, Some(user)) if user != settings.user => (user.to_owned(), None),
            (None, _) => (settings.user.clone(), stored_key.clone()),
        };
        if key != stored_key {
            settings.key = key.as_ref().map(|_| free("ceph-key"));
        }
        settings.user = user;
        settings.conf = request.conf.clone().unwrap_or(settings.conf);
        Ok(Self {
            is_current: previous.as_ref() == Some(&settings),
            settings,
            group_secret: Secret::new(group_secret),
            previous,
            key,
        })
    }

    /// Puts the settings into a document, and returns their secrets.
    pub(crate) fn store(&self, document: &mut Document) -> Result<NewSecrets> {
        if document.iscsi.ceph != self.previous {
            let what = "the Ceph settings were changed by another request";
            return Err(Problem::new(Code::GenerationConflict, what).next("try again"));
        }
        document.iscsi.ceph = Some(self.settings.clone());
        let key = self.settings.key.as_ref().zip(self.key.as_ref());
        let secrets = key
            .into_iter()
            .chain([(&self.settings.secret, &self.group_secret)]);
        Ok(secrets
            .map(|(name, value)| (name.clone(), value.expose().into()))
            .collect())
    }

    /// Connects to Ceph. New credentials must allow fencing, and access to the group's pool.
    pub(crate) async fn connect(&self, admin: &Admin) -> Result<ceph::Client> {
        if self.is_current {
            return admin.ceph_client().await;
        }
        let (ceph, key) = (self.settings.clone(), self.key.clone());
        let connect = move || {
            let (user, key) = (&ceph.user, key.as_ref().map(|key| key.expose().as_bytes()));
            let client = ceph::Client::connect(&ceph.conf, user, key).map_err(errors::ceph)?;
            if !client.may_blocklist().map_err(errors::ceph)? {
                let what = format!(
                    "Ceph user client.{user} is not allowed to blocklist clients, which a takeover requires"
                );
                return Err(Problem::new(Code::Refused, what).next(
                    "give the user the capability `mon 'profile rbd'` with `ceph auth caps`",
                ));
            }
            let pool = client.pool(&ceph.pool).map_err(errors::ceph)?;
            pool.read_map("sanctum.access-check")
                .map_err(errors::ceph)?;
            Ok(client)
        };
        call(admin, connect).await
    }
}

fn random_hex<const BYTES: usize>() -> Result<String> {
    let mut bytes = [0; BYTES];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|error| tasks::internal(&error))?;
    Ok(hex(&bytes))
}

/// Repeats `attempt` while it fails with `code`, for at most `limit`.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(
    code: Code,
    limit: Duration,
    mut attempt: impl FnMut() -> F,
) -> Result<T> {
    let deadline = tasks::now() + limit;
    let mut ticks = tasks::ticks(changes::limits::CEPH_RETRY_INTERVAL);
    loop {
        ticks.tick().await;
        match attempt().await {
            Err(problem) if problem.code == code && tasks::now() < deadline => {}
            result => return result,
        }
    }
}

/// Makes a blocking call to Ceph that needs little time.
pub(crate) async fn call<T: Send + 'static>(
    admin: &Admin,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    admin.step("call Ceph").await?;
    admin.call_ceph(limits::CEPH_CALL_TIME_MAX, work).await
}
