//! `/initiator`: this host's initiator, its discovery portals and its attachments.

mod connect;

use std::net::SocketAddr;

use api::initiator::{
    AttachmentChange, AttachmentView, Discover, Discovered, DiscoveryPortalView, InitiatorView,
    LunSeen, NewDiscoveryPortal, NewName, State as Stands, TargetFound,
};
use api::view::{Applied, Count};
use api::{Code, Problem, Result, problem};
use attach::wanted::Secrets;
use attach::{Proven, ways};
use attach_config::config::{Account, Config, DiscoveryPortal, Proof};
use changes::{Admin, By, NewSecrets, errors};
pub(super) use connect::{connect, settled};
use secrecy::SecretString;
use services::attachments::{find_trouble, order_trouble};
use settings::{Document, SecretsError};

use super::fresh;
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::initiator(), show)
        .on(op::set_initiator_name(), set_name)
        .on(op::add_discovery_portal(), add_portal)
        .on(op::remove_discovery_portal(), remove_portal)
        .on(op::discover(), discover)
        .on(op::attachments(), list)
        .on(op::connect(), connect)
        .on(op::change_attachment(), change)
        .on(op::disconnect(), disconnect)
}

async fn show(admin: Admin) -> Result<InitiatorView> {
    let ways = admin.look(|_| Ok(ways::probe())).await?;
    let config = &admin.current()?.document.initiator;
    let portals = config.portals.iter().map(|portal| {
        let account = portal.proof.account.as_deref();
        DiscoveryPortalView {
            address: portal.address,
            user: account.and_then(|name| Some(config.account(name)?.user.clone())),
            mutual: portal.proof.mutual.is_some(),
        }
    });
    let online = config.attachments.iter().filter(|at| {
        let status = admin.initiator().supervisor.status(&at.id);
        status.is_some_and(|status| status.state == Stands::Online)
    });
    Ok(InitiatorView {
        name: config.name.clone(),
        portals: portals.collect(),
        ways,
        attachments: Count {
            working: online.count(),
            total: config.attachments.len(),
        },
    })
}

async fn set_name(admin: Admin, by: By, NewName { name }: NewName) -> Result<Applied> {
    let what = format!("set the initiator name to {name}");
    let changed = admin.edit(by, what, move |document| {
        let name = iscsi_name(&name)?;
        let config = &mut document.initiator;
        if config.name.as_ref() == Some(&name) {
            return Ok(());
        }
        if let Some(first) = config.attachments.first() {
            return Err(problem!(InUse, "cannot change the initiator name while LUNs are attached").next(format!(
                "disconnect them first with `sanctum initiator disconnect {}`; access rules and reservations on \
                 targets refer to the name",
                first.id
            )));
        }
        config.name = Some(name);
        Ok(())
    });
    Ok(changed.await?.applied())
}

fn iscsi_name(name: &str) -> Result<String> {
    attach_config::initiator_name(name).map_err(|reason| {
        Problem::new(Code::InvalidRequest, reason)
            .next("use an iSCSI name such as iqn.2026-11.local.sanctum:host1")
    })
}

async fn add_portal(admin: Admin, by: By, request: NewDiscoveryPortal) -> Result<Applied> {
    let NewDiscoveryPortal { address, chap } = request;
    let chap = chap.map(Checked::new).transpose()?;
    let what = format!("add discovery portal {address}");
    let stored = admin.clone();
    let changed = admin.edit_with_secrets(by, what, move |document| {
        let portals = &document.initiator.portals;
        fresh(
            portals.iter().any(|portal| portal.address == address),
            &format!("discovery portal {address}"),
            "to change its CHAP account, first remove it with `sanctum initiator portal remove ADDRESS`",
        )?;
        named(document)?;
        let (proof, secrets) = accounts(&stored, document, chap);
        let portal = DiscoveryPortal { address, proof };
        document.initiator.portals.push(portal);
        Ok(((), secrets))
    });
    Ok(changed.await?.applied())
}

async fn remove_portal(admin: Admin, address: SocketAddr, by: By) -> Result<Applied> {
    let what = format!("remove discovery portal {address}");
    let changed = admin.edit(by, what, move |document| {
        let config = &mut document.initiator;
        let before = config.portals.len();
        config.portals.retain(|portal| portal.address != address);
        if config.portals.len() == before {
            return Err(
                problem!(NotFound, "discovery portal {address} does not exist")
                    .next("check the address with `sanctum initiator portal list`"),
            );
        }
        config.drop_unused_accounts();
        Ok(())
    });
    Ok(changed.await?.applied())
}

/// Looks for targets. A portal that does not answer is named beside what the others tell.
async fn discover(admin: Admin, by: By, wish: Discover) -> Result<Discovered> {
    ensure_name(&admin, &by).await?;
    let luns = wish.luns;
    let chap = wish.chap.map(Checked::new).transpose()?;
    let (mut found, proven) = search(&admin, wish.address, chap.as_ref()).await?;
    if luns {
        for target in &mut found.targets {
            let proven = &proven_for(&proven, &target.portals);
            match luns_of(&admin, &target.name, &target.portals, proven).await {
                Ok(luns) => target.luns = luns,
                Err(problem) => target.problem = Some(problem),
            }
        }
    }
    Ok(found)
}

/// What is proven at which portal.
type ProvenAt = Vec<(SocketAddr, Proven)>;

/// Asks one portal, or all of the settings, for their targets.
async fn search(
    admin: &Admin,
    address: Option<SocketAddr>,
    chap: Option<&Checked>,
) -> Result<(Discovered, ProvenAt)> {
    let document = admin.current()?.document.clone();
    let config = &document.initiator;
    let name = config.name.clone().unwrap_or_default();
    let mut at: ProvenAt = Vec::new();
    match address {
        Some(address) => {
            let known = config
                .portals
                .iter()
                .find(|portal| portal.address == address);
            let proven = match (chap, known) {
                (Some(chap), _) => chap.proven(),
                (None, Some(portal)) => proven(admin, config, &portal.proof),
                (None, None) => Proven::default(),
            };
            at.push((address, proven));
        }
        None => {
            let portals = config.portals.iter();
            at.extend(portals.map(|portal| {
                let own = || proven(admin, config, &portal.proof);
                (portal.address, chap.map_or_else(own, Checked::proven))
            }));
        }
    }
    if at.is_empty() {
        return Err(problem!(Refused, "no discovery portal is configured").next(
            "give a portal address, or add one with `sanctum initiator portal add ADDRESS`",
        ));
    }
    let mut found = Discovered::default();
    for (portal, proven) in &at {
        match admin
            .initiator()
            .finder
            .targets(&name, *portal, proven)
            .await
        {
            Ok(targets) => {
                for target in targets {
                    let portals = target.portals.iter().map(|portal| portal.address);
                    add_target(&mut found, target.target_name, portals, *portal);
                }
            }
            Err(error) => found.problems.push(find_trouble(&error)),
        }
    }
    match (found.targets.is_empty(), found.problems.pop()) {
        (true, Some(problem)) => Err(problem),
        (_, last) => {
            found.problems.extend(last);
            Ok((found, at))
        }
    }
}

/// Adds what a portal told; the same target at several portals is one. One that tells no portal of
/// its own is reached where it was found.
fn add_target(
    found: &mut Discovered,
    name: String,
    portals: impl Iterator<Item = SocketAddr>,
    through: SocketAddr,
) {
    let mut portals: Vec<SocketAddr> = portals.collect();
    if portals.is_empty() {
        portals.push(through);
    }
    match found.targets.iter_mut().find(|target| target.name == name) {
        Some(target) => {
            portals.retain(|portal| !target.portals.contains(portal));
            target.portals.extend(portals);
        }
        None => found.targets.push(TargetFound {
            name,
            portals,
            luns: Vec::new(),
            problem: None,
        }),
    }
}

/// What was proven where a target was found is proven to the target, too.
fn proven_for(at: &ProvenAt, portals: &[SocketAddr]) -> Proven {
    let same = at.iter().find(|(portal, _)| portals.contains(portal));
    let found = same.or_else(|| at.first());
    found.map(|(_, proven)| proven.clone()).unwrap_or_default()
}

async fn luns_of(
    admin: &Admin,
    target: &str,
    portals: &[SocketAddr],
    proven: &Proven,
) -> Result<Vec<LunSeen>> {
    let config = admin.current()?.document.initiator.clone();
    let name = config.name.clone().unwrap_or_default();
    let finder = &admin.initiator().finder;
    let luns = finder.luns(&name, target, portals, proven).await;
    let luns = luns.map_err(|error| find_trouble(&error))?;
    let seen = luns.into_iter().filter_map(|lun| {
        let number = lun.number?;
        let mut attachments = config.attachments.iter();
        let same =
            attachments.find(|at| at.lun == number && at.target.eq_ignore_ascii_case(target));
        Some(LunSeen {
            number,
            device_type: lun.device_type,
            model: format!("{} {}", lun.vendor, lun.product),
            serial: lun.serial,
            identity: lun.identity,
            size: lun.size.map(|(size, _)| size),
            attachment: same.map(|at| at.id.clone()),
        })
    });
    Ok(seen.collect())
}

async fn list(admin: Admin) -> Result<Vec<AttachmentView>> {
    let config = &admin.current()?.document.initiator;
    let views = config.attachments.iter().map(|at| view(&admin, at));
    Ok(views.collect())
}

pub(super) fn view(admin: &Admin, at: &attach_config::config::Attachment) -> AttachmentView {
    AttachmentView {
        attachment: at.clone(),
        status: admin.initiator().supervisor.status(&at.id),
    }
}

async fn change(admin: Admin, id: String, by: By, to: AttachmentChange) -> Result<Applied> {
    let what = format!("change attachment {id}");
    let changed = admin.edit(by, what, move |document| {
        let mut attachments = document.initiator.attachments.iter_mut();
        let found = attachments.find(|at| at.id == id);
        let at = found.ok_or_else(|| no_attachment(&id))?;
        at.favourite = to.favourite.unwrap_or(at.favourite);
        at.patience = to.patience.unwrap_or(at.patience);
        Ok(())
    });
    Ok(changed.await?.applied())
}

pub(super) fn no_attachment(id: &str) -> Problem {
    problem!(NotFound, "attachment {id} does not exist")
        .next("list the attachments with `sanctum initiator list`")
}

/// Offline first, which is refused while it is used; then out of the settings.
async fn disconnect(admin: Admin, id: String, by: By) -> Result<Applied> {
    admin.expected(&by)?;
    let config = &admin.current()?.document.initiator;
    config.attachment(&id).ok_or_else(|| no_attachment(&id))?;
    let stopped = admin.initiator().supervisor.offline(&id).await;
    stopped.map_err(|error| order_trouble(&error))?;
    let what = format!("disconnect {id}");
    let changed = admin.edit(by, what, move |document| {
        let config = &mut document.initiator;
        config.attachments.retain(|at| at.id != id);
        config.drop_unused_accounts();
        Ok(())
    });
    Ok(changed.await?.applied())
}

// -- names and accounts --

/// Gives this host an initiator name unless it has one.
fn named(document: &mut Document) -> Result<String> {
    if let Some(name) = &document.initiator.name {
        return Ok(name.clone());
    }
    let name = services::names::initiator_name(&document.service.name);
    let name = iscsi_name(&name)?;
    document.initiator.name = Some(name.clone());
    Ok(name)
}

/// As [`named`], for what changes nothing else. False where there was one.
async fn ensure_name(admin: &Admin, by: &By) -> Result<bool> {
    if admin.current()?.document.initiator.name.is_some() {
        return Ok(false);
    }
    let what = "generate an initiator name".to_owned();
    let by = by.unconditional();
    admin
        .edit(by, what, |document| named(document).map(drop))
        .await?;
    Ok(true)
}

/// Accounts of a request, their secrets checked.
#[derive(Clone)]
struct Checked {
    user: String,
    secret: SecretString,
    mutual: Option<(String, SecretString)>,
}

impl Checked {
    fn new(chap: api::initiator::Chap) -> Result<Self> {
        let secret = |user: &str, secret: &api::Secret| {
            let value = SecretString::from(secret.expose());
            settings::check_secret(&value).map_err(|fault| {
                let name = user.to_owned();
                errors::secrets(&SecretsError::Value { name, fault })
            })?;
            Ok::<_, Problem>(value)
        };
        let mutual = match (chap.mutual_user, chap.mutual_secret) {
            (Some(user), Some(value)) => {
                let value = secret(&user, &value)?;
                Some((user, value))
            }
            (None, None) => None,
            _ => {
                let what = "mutual CHAP needs both the target's user name and its secret";
                return Err(Problem::new(Code::InvalidRequest, what)
                    .next("give both --mutual-user and --mutual-secret-file"));
            }
        };
        Ok(Self {
            secret: secret(&chap.user, &chap.secret)?,
            user: chap.user,
            mutual,
        })
    }

    fn proven(&self) -> Proven {
        use secrecy::ExposeSecret as _;
        let mutual = self.mutual.as_ref();
        Proven {
            user: Some(self.user.clone()),
            mutual_user: mutual.map(|(user, _)| user.clone()),
            secrets: Secrets {
                secret: Some(self.secret.expose_secret().to_owned()),
                mutual: mutual.map(|(_, secret)| secret.expose_secret().to_owned()),
            },
        }
    }
}

/// What the accounts of a proof prove.
fn proven(admin: &Admin, config: &Config, proof: &Proof) -> Proven {
    let account = |name: &Option<String>| config.account(name.as_deref()?).cloned();
    let (own, mutual) = (account(&proof.account), account(&proof.mutual));
    let secret = |account: &Option<Account>| admin.secret_of(&account.as_ref()?.secret);
    let secrets = Secrets {
        secret: secret(&own),
        mutual: secret(&mutual),
    };
    Proven {
        user: own.map(|account| account.user),
        mutual_user: mutual.map(|account| account.user),
        secrets,
    }
}

/// Adds accounts to a document; those that are there with the same user and secret are used again.
fn accounts(admin: &Admin, document: &mut Document, chap: Option<Checked>) -> (Proof, NewSecrets) {
    let mut secrets = NewSecrets::new();
    let Some(chap) = chap else {
        return (Proof::default(), secrets);
    };
    let mut add =
        |user: String, secret: SecretString| account(admin, document, &mut secrets, user, secret);
    let own = add(chap.user, chap.secret);
    let mutual = chap.mutual.map(|(user, secret)| add(user, secret));
    let proof = Proof {
        account: Some(own),
        mutual,
    };
    (proof, secrets)
}

fn account(
    admin: &Admin,
    document: &mut Document,
    secrets: &mut NewSecrets,
    user: String,
    secret: SecretString,
) -> String {
    use secrecy::ExposeSecret as _;
    let same = |account: &&Account| {
        let staged = secrets.iter().find(|(name, _)| *name == account.secret);
        let stored = match staged {
            Some((_, staged)) => Some(staged.expose_secret().to_owned()),
            None => admin.secret_of(&account.secret),
        };
        account.user == user && stored.as_deref() == Some(secret.expose_secret())
    };
    if let Some(found) = document.initiator.accounts.iter().find(same) {
        return found.name.clone();
    }
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@".contains(c);
    let base: String = user.chars().filter(|c| plain(*c)).take(40).collect();
    let base = base.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    let base = if base.is_empty() { "account" } else { base };
    let free = |name: &String| {
        document.initiator.account(name).is_none()
            && !admin.has_secret(&format!("initiator:{name}"))
    };
    let numbered = (2..).map(|n: u32| format!("{base}-{n}"));
    let mut names = std::iter::once(base.to_owned()).chain(numbered);
    let name = names.find(free).unwrap_or_else(|| base.to_owned());
    let stored = format!("initiator:{name}");
    document.initiator.accounts.push(Account {
        name: name.clone(),
        user,
        secret: stored.clone(),
    });
    secrets.push((stored, secret));
    name
}
