//! Join tokens, the recovery key, and joining a gateway group with either.

use std::collections::BTreeMap;

use api::gateway::{GatewayToken, JoinGatewayGroup};
use api::view::Applied;
use api::{Code, Problem, Result, Secret, problem};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use changes::shared::{Credentials, Member, Object, Shared, membership, private_key_name};
use changes::{Admin, AuditEntry, By, errors};
use san_config::Ceph;
use san_config::limits::GATEWAYS_MAX;
use serde::{Deserialize, Serialize};

use super::membership::{no_group, refuse_member, set_addresses, wait_until_up};
use crate::ceph_access::{Access, retry};
use crate::{ceph_access, limits};

const TOKEN_PREFIX: &str = "gateway1.";

#[derive(Deserialize, Serialize)]
struct Token {
    group: String,
    pool: String,
    /// The private key for which Ceph holds a wrapped copy of the group secret.
    key: Option<Secret>,
    /// The group secret, in a token from or for release 30bc503b. It works until the next rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<Secret>,
}

impl Token {
    fn parse(text: &str) -> Option<Self> {
        let text: String = user_text::trim(text).split_whitespace().collect();
        let json = URL_SAFE_NO_PAD.decode(text.strip_prefix(TOKEN_PREFIX)?);
        serde_json::from_slice(&json.ok()?).ok()
    }
}

/// Creates a join token for the gateway group.
#[boxed::future]
pub async fn token(admin: Admin, by: By) -> Result<GatewayToken> {
    issue(&admin, &by, false).await
}

/// Replaces the recovery key and the secret of the gateway group.
#[boxed::future]
pub async fn recovery_key(admin: Admin, by: By) -> Result<GatewayToken> {
    issue(&admin, &by, true).await
}

async fn issue(admin: &Admin, by: &By, is_recovery: bool) -> Result<GatewayToken> {
    admin.expected(by)?;
    let Ceph { group, pool, .. } = membership(&admin.current()?.document)
        .ok_or_else(no_group)?
        .clone();
    let (code, what) = match is_recovery {
        true => ("gateway-recovery-key-shown", "a new recovery key"),
        false => ("gateway-token-shown", "a join token"),
    };
    let done = format!("requested {what} for the gateway group");
    let entry = AuditEntry::new(code, &group, done);
    admin.audit(by, &entry, None);
    admin.sync_audit(&entry).await?;
    let key = admin.alone(move |admin| async move { admin.new_group_key(is_recovery).await });
    let Credentials {
        secret,
        private_key,
    } = key.await?;
    let json = serde_json::to_vec(&Token {
        group,
        pool,
        key: private_key,
        secret,
    })
    .map_err(|error| tasks::internal(&error))?;
    let token = Secret::new(format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(json)));
    Ok(GatewayToken { token })
}

/// Joins a gateway group.
#[boxed::future]
pub async fn join(admin: Admin, by: By, request: JoinGatewayGroup) -> Result<Applied> {
    let token = Token::parse(request.token.expose()).ok_or_else(|| {
        problem!(InvalidRequest, "invalid join token")
            .next("copy the whole output of `sanctum gateway token` from a gateway of the group")
    })?;
    let current = admin.current()?;
    refuse_member(&current.document)?;
    if current.document.iscsi.ceph.is_some() {
        return Err(problem!(Refused, "cannot join the group: this host already uses Ceph on its own")
            .next("delete its RBD devices (the images are kept), run `sanctum gateway leave`, join, and add the images again"));
    }
    let mut access = Access::resolve(&admin, &request.ceph, &token.pool)?;
    access.settings.group = token.group;
    access.settings.name = request.name.unwrap_or(access.settings.name);
    set_addresses(&mut access, request.addresses)?;
    let client = access.connect(&admin).await?;
    wait_until_down(&admin, &client, &access.settings).await?;

    let credentials = Credentials {
        secret: token.secret.filter(|_| token.key.is_none()),
        private_key: token.key,
    };
    let joining = Joining {
        client,
        access,
        credentials,
    };
    let member = Member::of(&joining.access.settings.name, &current.document, &|name| {
        admin.secret_of(name)
    });
    let reserved = retry(Code::GenerationConflict, limits::CEPH_CALL_TIME_MAX, || {
        let (joining, member) = (joining.clone(), member.clone());
        ceph_access::call(&admin, move || joining.reserve(&member))
    });
    let Reservation {
        number,
        is_new,
        shared,
        secret,
        private_key,
    } = reserved.await?;
    let (mut access, stored) = (joining.access.clone(), admin.clone());
    (access.settings.number, access.group_secret) = (number, secret);
    let what = format!("join a gateway group as {}", member.name);
    let changed = admin.edit_with_secrets(by, what, move |document| {
        let mut secrets = access.store(document)?;
        let ceph = document.iscsi.ceph.iter();
        secrets.extend(ceph.map(|ceph| (private_key_name(ceph), private_key.expose().into())));
        secrets.extend(shared.merge_into(&mut document.iscsi, &|name| stored.secret_of(name))?);
        Ok(((), secrets))
    });
    let changed = changed.await;
    if changed.is_err() && is_new {
        // If this fails, the next join with this name reuses the entry.
        let release = move || joining.object()?.cancel_join(&member.name);
        let _ = ceph_access::call(&admin, release).await;
    }
    let applied = changed?.applied();
    wait_until_up(&admin).await?;
    Ok(applied)
}

/// Refuses the name of a running gateway. A dead gateway keeps its heartbeat record until another gateway evicts it.
/// If all gateways are dead, the records stay, but the group's object does not change.
async fn wait_until_down(admin: &Admin, client: &ceph::Client, settings: &Ceph) -> Result<()> {
    let read = || {
        let (client, name) = (client.clone(), settings.name.clone());
        let Ceph { pool, group, .. } = settings.clone();
        ceph_access::call(admin, move || {
            let pool = client.pool(&pool).map_err(errors::ceph)?;
            let gateways = iscsi_target::gateway_numbers(&pool, &group)
                .map_err(|error| errors::service(&error))?;
            let has_heartbeat = gateways
                .iter()
                .any(|(other, _, heartbeat)| *other == name && *heartbeat);
            let records = has_heartbeat.then(|| pool.read_map(&format!("sanctum.group.{group}")));
            records.transpose().map_err(errors::ceph)
        })
    };
    let first = read().await?;
    let evicted = retry(
        Code::AlreadyExists,
        limits::GATEWAY_EVICTION_WAIT,
        || async {
            match read().await? {
                None => Ok(()),
                Some(_) => Err(problem!(
                    AlreadyExists,
                    "cannot join as {}: a gateway with that name is running",
                    settings.name
                )
                .next("choose another name with --name")),
            }
        },
    );
    match evicted.await {
        Err(problem) if problem.code == Code::AlreadyExists && read().await? == first => Ok(()),
        evicted => evicted,
    }
}

#[derive(Clone)]
struct Joining {
    client: ceph::Client,
    access: Access,
    credentials: Credentials,
}

struct Reservation {
    number: u16,
    /// False if the host replaces a gateway with the same name.
    is_new: bool,
    shared: Shared,
    secret: Secret,
    private_key: Secret,
}

impl Joining {
    fn object(&self) -> Result<Object> {
        let credentials = self.credentials.clone();
        Object::open(&self.client, &self.access.settings, credentials)
    }

    /// Reserves a gateway number and reads the shared settings. Blocks.
    fn reserve(&self, member: &Member) -> Result<Reservation> {
        let Ceph { pool, group, .. } = &self.access.settings;
        let object = self.object()?;
        let seen = object.read()?;
        let mut state = seen.state.clone();
        let shared = state.settings.clone().ok_or_else(|| {
            let what = format!("gateway group {group} does not exist in pool {pool}");
            Problem::new(Code::NotFound, what)
                .next("check that --ceph-conf names the group's Ceph cluster")
        })?;
        let pool = self.client.pool(pool).map_err(errors::ceph)?;
        let gateways =
            iscsi_target::gateway_numbers(&pool, group).map_err(|error| errors::service(&error))?;
        let mut names: BTreeMap<_, _> = gateways
            .into_iter()
            .map(|(name, number, _)| (number, name))
            .collect();
        let members = state.members.iter();
        names.extend(members.map(|(number, member)| (*number, member.name.clone())));
        let find = |name| (1..=GATEWAYS_MAX).find(|number| names.get(number) == name);
        let earlier = find(Some(&member.name));
        let number = earlier.or_else(|| find(None)).ok_or_else(|| {
            problem!(
                Refused,
                "cannot join the group: it has reached the limit of {GATEWAYS_MAX} gateways"
            )
            .next("remove a gateway with `sanctum gateway remove`")
        })?;
        let new = earlier.is_none().then(|| (number, member.clone()));
        let private_key = state.admit(new, jiff::Timestamp::now())?;
        if !object.write(&seen, &state)? {
            return Err(
                problem!(GenerationConflict, "another host is joining the group").next("try again"),
            );
        }
        Ok(Reservation {
            number,
            is_new: earlier.is_none(),
            shared,
            secret: state.secret,
            private_key,
        })
    }
}
