//! The SAN's side of a cluster disk: grants a LUN to a cluster and accepts changes of its owner.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use api::config::{AccessRule, ChapAccount, LunMapping, Target};
use api::{Code, Problem, Result, problem};
use changes::{By, errors};
use iscsi_target::{Enrolment, ServiceError, Signed};
use node::node::{initiator_prefix, machine_names};
use node::trust::Membership;
use node::wire::{DiskGrant, DiskGranted, GatewayInvitation, SanAddresses, Sealed, TargetPortals};
use san_config::access::advertised_address;
use secrecy::{ExposeSecret, SecretString};
use settings::Document;

use crate::SanOps;

/// Checks the sender's token. With `true`, the token is used up.
pub type TokenCheck<'a> = &'a (dyn Fn(bool) -> Result<()> + Sync);

/// Refuses the sender of a request.
#[expect(clippy::needless_pass_by_value, reason = "errors are mapped with it")]
pub fn refused(what: impl ToString) -> Problem {
    Problem::new(Code::Forbidden, what.to_string())
        .next("list the cluster's members with `sanctum cluster status`")
}

/// Grants a LUN to a cluster, with one CHAP account for its nodes and one for VMs that log in themselves.
#[boxed::future]
pub async fn disk(
    ops: &SanOps,
    mut grant: DiskGrant,
    token: TokenCheck<'_>,
) -> Result<DiskGranted> {
    let enrolment = enrolment(&grant.membership, grant.tag, &grant.key)?;
    // A typing error does not use the token up.
    token(false)?;

    if grant.short_names {
        grant.target = full_name(ops, &grant.target)?;
    }
    let device = device(ops, &grant)?;
    crate::pools::check_not_pooled(&ops.current()?.document, &device.name, "grant")?;
    let trust = ops.cluster().trust();
    trust.check(&grant.membership).map_err(|error| {
        Problem::new(Code::Refused, error.to_string()).next("check which host sent the request")
    })?;
    token(true)?;
    let identity = format!("naa.{}", device.naa);
    ops.ask({
        let (service, identity) = (ops.san().clone(), identity.clone());
        async move { service.enrol(&identity, &enrolment).await }
    })
    .await
    .map_err(|error| errors::service(&error))?;
    let [nodes, guests] = let_in(ops, &grant, &identity).await?;
    // A node of the cluster is known by the certificate that it has.
    let node = ops.cluster().node();
    if node.is_none_or(|node| node.cluster() != grant.membership.cluster) {
        trust
            .join(grant.membership.clone())
            .map_err(|error| tasks::internal(&error))?;
    }
    let portals = portals_of(ops, &grant.target)?;
    let told = |secret: &SecretString| Sealed(secret.expose_secret().as_bytes().to_vec().into());
    Ok(DiskGranted {
        target: Some(grant.target.clone()),
        identity,
        portals,
        chap_secret: Some(told(&nodes.1)),
        chap_user: Some(nodes.0),
        guests_secret: Some(told(&guests.1)),
        guests_user: Some(guests.0),
    })
}

/// Joins a cluster that got a disk from another gateway of this host's group.
#[boxed::future]
pub async fn gateway(ops: &SanOps, invitation: GatewayInvitation) -> Result<()> {
    let GatewayInvitation {
        lun,
        membership,
        signature,
    } = invitation;
    let text = GatewayInvitation::to_be_signed(&membership);
    let gate = ops.san().running().and_then(|service| service.gate(&lun));
    let is_signed = gate.is_some_and(|gate| {
        gate.enrolment.cluster.to_string() == membership.cluster
            && node::trust::verify(&gate.enrolment.key.0, text.as_bytes(), &signature.0)
    });
    if !is_signed {
        return Err(refused(
            "the request is not signed by a cluster that has a disk on this gateway",
        ));
    }
    join_as_san(ops, membership).await
}

/// Stores this host's certificate as a SAN of a cluster.
pub(super) async fn join_as_san(ops: &SanOps, membership: Membership) -> Result<()> {
    let (host, cluster) = (ops.cluster(), &membership.cluster);
    // A node or witness keeps its voter's certificate.
    if host.node().is_none_or(|node| node.cluster() != cluster)
        && host.witness().member(cluster).is_none()
    {
        let trust = host.trust();
        tasks::blocking(move || trust.join(membership))
            .await?
            .map_err(refused)?;
    }
    Ok(())
}

/// Tells a cluster's node the current addresses of this SAN.
pub fn portals(ops: &SanOps, known: &[TargetPortals]) -> Result<SanAddresses> {
    let known = known.iter().take(cluster::limits::DISKS_MAX);
    let current = ops.current()?;
    let all = current.document.iscsi.targets.iter();
    let all = BTreeMap::from_iter(all.map(|it| (it.name.to_ascii_lowercase(), it)));
    let find = |name: &String| all.get(&name.to_ascii_lowercase()).copied();
    let is_shared = |name: &String| find(name).is_some_and(|target| target.shared);
    let targets = known.clone().map(|one| one.target.clone());
    let shared = targets.filter(is_shared).collect();
    let portals = known.map(|one| addresses(ops, find(&one.target), &one.portals));
    Ok(SanAddresses {
        listen: ops.cluster().options().listen,
        portals: portals.collect::<Result<_, _>>()?,
        shared,
        gateways: ops.cluster().gateways(),
    })
}

/// The addresses at which nodes reach a target.
pub(super) fn portals_of(ops: &SanOps, name: &str) -> Result<Vec<SocketAddr>> {
    let current = ops.current()?;
    let mut all = current.document.iscsi.targets.iter();
    addresses(ops, all.find(|it| it.name.eq_ignore_ascii_case(name)), &[])
}

/// A portal that is down for now stays in the list if it is `known`.
fn addresses(
    ops: &SanOps,
    target: Option<&Target>,
    known: &[SocketAddr],
) -> Result<Vec<SocketAddr>> {
    let current = ops.current()?;
    let (iscsi, listen) = (&current.document.iscsi, &current.document.service.listen);
    let live = ops.san().portals();
    let portals = iscsi
        .portals
        .iter()
        .filter(|portal| target.is_some_and(|target| target.answers_on(&portal.name)));
    let (mut reachable, mut local) = (Vec::new(), Vec::new());
    for portal in portals {
        let listens = live
            .iter()
            .any(|live| live.name == portal.name && live.listening);
        // The advertised address is for initiators behind NAT, and nodes may not reach it.
        let portal = &api::config::Portal {
            advertise: None,
            ..portal.clone()
        };
        // A portal on all addresses is reached at those that other hosts use for this one.
        for address in listen
            .iter()
            .filter_map(|own| advertised_address(portal, own.ip()))
        {
            if (listens || known.contains(&address)) && !reachable.contains(&address) {
                reachable.push(address);
            }
        }
        local.extend(listens.then(|| portal.socket_address()));
    }
    // Loopback portals serve a cluster whose only node is this host.
    Ok(if reachable.is_empty() && known.is_empty() {
        local
    } else {
        reachable
    })
}

pub(super) fn enrolment(membership: &Membership, tag: u16, key: &str) -> Result<Enrolment> {
    let senseless = || {
        problem!(InvalidRequest, "invalid cluster identity in the request")
            .next("run the same release on all hosts")
    };
    let key = node::wire::bytes(key).and_then(|key| key.try_into().ok());
    Ok(Enrolment {
        cluster: membership.cluster.parse().map_err(|_| senseless())?,
        tag: tag.try_into().map_err(|_| senseless())?,
        key: iscsi_target::Hex(key.ok_or_else(senseless)?),
    })
}

/// The name of the one target with this alias or suffix. Any other name is returned unchanged.
fn full_name(ops: &SanOps, name: &str) -> Result<String> {
    let current = ops.current()?;
    let targets = current.document.iscsi.targets.iter();
    let mut matching = targets.filter(|target| target.has_short_name(name));
    match (matching.next(), matching.next()) {
        (Some(first), Some(second)) => {
            let what = format!(
                "the target name {name} is ambiguous: it matches {} and {}",
                first.name, second.name
            );
            Err(Problem::new(Code::InvalidRequest, what).next("use the full IQN"))
        }
        (only, _) => Ok(only.map_or(name, |target| &target.name).to_owned()),
    }
}

fn device(ops: &SanOps, grant: &DiskGrant) -> Result<san_config::info::DeviceInfo> {
    let missing = || {
        let what = format!(
            "LUN {} of target {} does not exist on this SAN",
            grant.lun, grant.target
        );
        Problem::new(Code::NotFound, what)
            .next("run `sanctum lun list` on the SAN to list its LUNs")
    };
    let current = ops.current()?;
    let mut targets = current.document.iscsi.targets.iter();
    let target = targets.find(|target| target.name == grant.target.to_lowercase());
    let mut luns = target.ok_or_else(missing)?.luns.iter();
    let lun = luns
        .find(|lun| lun.number == grant.lun)
        .ok_or_else(missing)?;
    ops.san().device(&lun.device).ok_or_else(missing)
}

/// The account of a cluster's nodes.
fn account(cluster: &str) -> String {
    format!("cluster.{cluster}")
}

/// The account of the virtual machines that log in to one of its disks themselves: it opens this disk alone. Its secret stays
/// with the nodes, who make one of it for each machine (`iscsi::chap`): who takes the QEMU of one over has that.
fn guests_account(cluster: &str, identity: &str) -> String {
    format!("{}.{identity}", account(cluster))
}

/// An account with the secret that it has, or with a new one.
fn with_secret(ops: &SanOps, user: String) -> Result<(String, SecretString)> {
    let current = ops.current()?;
    let mut accounts = current.document.iscsi.accounts.iter();
    let known = accounts.find(|account| account.user == user);
    let secret = match known.and_then(|account| ops.secret_of(&account.secret)) {
        Some(secret) => SecretString::from(secret),
        None => settings::random_secret().map_err(|error| errors::secrets(&error))?,
    };
    Ok((user, secret))
}

/// One rule and one account for all nodes, those to come included: their initiator names begin alike. And one of each for
/// the virtual machines that log in to this LUN themselves. The accounts, in this order, with their secrets.
async fn let_in(
    ops: &SanOps,
    grant: &DiskGrant,
    identity: &str,
) -> Result<[(String, SecretString); 2]> {
    let cluster = &grant.membership.cluster;
    let nodes = with_secret(ops, account(cluster))?;
    let guests = with_secret(ops, guests_account(cluster, identity))?;
    let both = [nodes, guests];
    let by = By::local(format!("cluster {}", grant.name));
    let what = format!(
        "assign LUN {} of {} to cluster {}",
        grant.lun, grant.target, grant.name
    );
    let (grant, new) = (grant.clone(), both.clone());
    let edit = move |document: &mut Document| {
        let users = new.each_ref().map(|(user, _)| user.as_str());
        admit(document, &grant, users);
        let accounts = &mut document.iscsi.accounts;
        let mut secrets = Vec::new();
        for (user, secret) in new {
            if !accounts.iter().any(|account| account.user == user) {
                accounts.push(ChapAccount {
                    user: user.clone(),
                    secret: user.clone(),
                });
                secrets.push((user, secret));
            }
        }
        Ok(((), secrets))
    };
    ops.edit_with_secrets(by, what, edit).await?;
    Ok(both)
}

/// Shows a LUN to the nodes, by the first of two accounts, and to virtual machines by the other one. Their rules come before
/// all others: the first that matches decides.
fn admit(document: &mut Document, grant: &DiskGrant, [nodes, guests]: [&str; 2]) {
    let name = grant.target.to_lowercase();
    let mut targets = document.iscsi.targets.iter_mut();
    let Some(target) = targets.find(|target| target.name == name) else {
        return;
    };
    target.allow_multiple = true;
    let cluster = &grant.membership.cluster;
    let lun = LunMapping::same(grant.lun);
    admit_nodes(&mut target.access, cluster, lun, nodes);
    admit_guests(&mut target.access, cluster, lun, guests);
}

fn admit_nodes(access: &mut Vec<AccessRule>, cluster: &str, lun: LunMapping, user: &str) {
    let initiator = format!("{}*", initiator_prefix(cluster));
    let known = access.iter_mut().find(|rule| rule.initiator == initiator);
    if let Some(luns) = known.and_then(|rule| rule.luns.as_mut()) {
        if !luns.contains(&lun) {
            luns.push(lun);
        }
        return;
    }
    access.insert(0, rule(initiator, lun, user));
}

/// The names of machines begin like those of nodes, so their rule comes first: they log in by their own account alone, and
/// see this LUN and no other.
fn admit_guests(access: &mut Vec<AccessRule>, cluster: &str, lun: LunMapping, user: &str) {
    let initiator = machine_names(cluster, lun.seen);
    let known = access.iter().position(|rule| rule.initiator == initiator);
    let new = rule(initiator, lun, user);
    let rule = match known {
        // The number may have been that of another disk, which has another account. From where machines come stays as
        // somebody has set it.
        Some(place) => AccessRule {
            luns: new.luns,
            authentication: new.authentication,
            ..access.remove(place)
        },
        None => new,
    };
    access.insert(0, rule);
}

/// Gives initiators access to one LUN, with one account.
fn rule(initiator: String, lun: LunMapping, user: &str) -> AccessRule {
    AccessRule::allow(initiator, Some(vec![lun]), Some(user.to_owned()))
}

/// Takes back what [`admit`] has given: the cluster's nodes and machines do not see the device any more, and keep no account
/// that opens nothing.
pub(crate) fn dismiss(document: &mut Document, cluster: &str, device: &str) {
    let prefix = initiator_prefix(cluster);
    for target in &mut document.iscsi.targets {
        let (luns, access) = (&target.luns, &mut target.access);
        let is_gone = |seen: &LunMapping| {
            let mut luns = luns.iter();
            luns.any(|lun| lun.number == seen.lun && lun.device == device)
        };
        let sees = |rule: &mut AccessRule| match &mut rule.luns {
            Some(luns) if rule.initiator.starts_with(&prefix) => {
                luns.retain(|seen| !is_gone(seen));
                !luns.is_empty()
            }
            _ => true,
        };
        access.retain_mut(sees);
    }
    let iscsi = &mut document.iscsi;
    let rules = iscsi.targets.iter().flat_map(|target| &target.access);
    let proofs = rules.filter_map(|rule| rule.authentication.as_ref());
    let needed: BTreeSet<&String> = proofs.flat_map(|proof| &proof.accounts).collect();
    let (nodes, guests) = (account(cluster), guests_account(cluster, ""));
    let is_theirs = |user: &String| *user == nodes || user.starts_with(&guests);
    iscsi
        .accounts
        .retain(|one| !is_theirs(&one.user) || needed.contains(&one.user));
}

/// Gives a LUN a new owner, if the cluster has signed the request.
#[boxed::future]
pub async fn advance(ops: &SanOps, signed: Signed) -> Result<()> {
    crate::pools::nfs::check_lun_not_stopped(ops, &signed.call.lun)?;
    let service = ops.san().clone();
    let done = ops.ask(async move { service.advance(&signed).await });
    let is_gateway = ops.san().config().ceph.is_some();
    done.await.map_err(|error| {
        let mut problem = errors::service(&error);
        // Only the gate's refusal is final. After other errors, a retry or another gateway may succeed.
        if is_gateway && !matches!(error, ServiceError::Gate { .. }) {
            problem.code = Code::Busy;
        }
        problem
    })?;
    Ok(())
}

#[cfg(test)]
mod unit {
    use node::node::{initiator_name, machine_name};

    use super::*;

    fn grant(lun: u16) -> DiskGrant {
        let membership = node::trust::Membership {
            cluster: "0123456789abcdef0123456789abcdef".to_owned(),
            authority: Vec::new(),
            certificate: Vec::new(),
        };
        DiskGrant {
            short_names: false,
            name: "blue".to_owned(),
            membership,
            tag: 1,
            key: String::new(),
            target: "iqn.2026-11.a:b".to_owned(),
            lun,
        }
    }

    fn guests_of(lun: u16) -> String {
        guests_account(&grant(lun).membership.cluster, &format!("naa.{lun}"))
    }

    /// A SAN with two LUNs that a cluster has been given.
    fn given() -> Document {
        let target = serde_json::json!({
            "name": "iqn.2026-11.a:b",
            "lun": [{"number": 0, "device": "one"}, {"number": 1, "device": "two"}],
        });
        let mut document = Document::default();
        let target = serde_json::from_value(target).unwrap();
        document.iscsi.targets.push(target);
        let nodes = account(&grant(0).membership.cluster);
        for lun in 0..2 {
            admit(&mut document, &grant(lun), [&nodes, &guests_of(lun)]);
        }
        let accounts = [nodes, guests_of(0), guests_of(1), "backup".to_owned()];
        document.iscsi.accounts = accounts
            .map(|user| ChapAccount {
                secret: user.clone(),
                user,
            })
            .into();
        document
    }

    #[test]
    fn what_was_given_is_taken_back() {
        let mut document = given();
        let cluster = grant(0).membership.cluster;
        let left = |document: &Document| {
            let access = document.iscsi.targets[0].access.iter();
            let luns = access.map(|rule| rule.luns.as_ref().unwrap().len());
            (luns.collect::<Vec<_>>(), document.iscsi.accounts.len())
        };
        assert_eq!(left(&document), (vec![1, 1, 2], 4));
        dismiss(&mut document, &cluster, "one");
        assert_eq!(left(&document), (vec![1, 1], 3));
        dismiss(&mut document, &cluster, "two");
        assert_eq!(left(&document), (vec![], 1));
        assert_eq!(document.iscsi.accounts[0].user, "backup");
    }

    /// What a program finds that has taken a machine's QEMU over opens that machine's disk, and not in a node's name.
    #[test]
    fn machines_see_their_disk_alone_by_an_account_of_their_own() {
        let document = given();
        let portal = serde_json::json!({"name": "p", "address": "192.0.2.1"});
        let portals: [san_config::Portal; 1] = [serde_json::from_value(portal).unwrap()];
        let decided = |initiator: &str| {
            let target = &document.iscsi.targets[0];
            let from = [192, 0, 2, 7].into();
            let decision = san_config::decide(target, &portals, initiator, from).remove(0);
            let luns = decision.luns.iter().map(|lun| lun.seen);
            (decision.accounts, luns.collect::<Vec<_>>())
        };
        let cluster = grant(0).membership.cluster;
        let node = initiator_name(
            &cluster,
            "Node.1",
            Some(node::consensus::VoterId(7).into()),
            None,
        );
        assert_eq!(decided(&node), (vec![account(&cluster)], vec![0, 1]));
        for lun in 0..2 {
            let machine = machine_name(&node, "5F0C1E9A-7a3e-4b5b-9d0e-3c1f2a4b5c6d", lun);
            assert_eq!(decided(&machine), (vec![guests_of(lun)], vec![lun]));
        }
    }

    #[test]
    fn a_number_that_is_another_disk_now_has_its_account() {
        let mut document = given();
        let nodes = account(&grant(0).membership.cluster);
        document.iscsi.targets[0].access[1].network = Some("192.0.2.0/24".parse().unwrap());
        admit(&mut document, &grant(0), [&nodes, "another"]);
        let access = &document.iscsi.targets[0].access;
        assert_eq!(access.len(), 3);
        let proof = access[0].authentication.as_ref().unwrap();
        assert_eq!(proof.accounts, ["another"]);
        assert!(access[0].network.is_some(), "that was somebody's wish");
    }
}
