//! Connects LUNs as disks of this host.

use std::net::SocketAddr;

use api::initiator::{Connect, Connected, LunSeen, State as Stands, TargetFound, Which};
use api::{Code, Problem, Result, problem};
use attach::ways;
use attach_config::config::{Attachment, free_id};
use changes::{Admin, By};
use settings::Document;

use super::{Checked, accounts, ensure_name, luns_of, named, proven, search, view};
use crate::limits;

/// What is found out before anything is changed.
struct Found {
    target: String,
    portals: Vec<SocketAddr>,
    luns: Vec<LunSeen>,
    /// The accounts of the discovery portal prove it.
    borrowed: attach_config::config::Proof,
}

/// Finds the target, asks it for its LUNs, and makes them attachments; then waits a while until
/// they are online.
pub(crate) async fn connect(admin: Admin, by: By, wish: Connect) -> Result<Connected> {
    admin.expected(&by)?;
    let way = wish.way;
    let chosen = admin.look(move |_| {
        ways::choose(way, &ways::probe()).map_err(|reason| {
            Problem::new(Code::Refused, reason).next(
                "list the available attach methods with `sanctum initiator show`; for VMs, use `--method nbd`",
            )
        })
    });
    chosen.await?;
    let renamed = ensure_name(&admin, &by).await?;
    let chap = wish.chap.clone().map(Checked::new).transpose()?;
    let found = find(&admin, &wish, chap.as_ref()).await?;
    let by = By {
        // Giving a name has made a generation, by this very request.
        expect: by.expect.filter(|_| !renamed),
        ..by
    };
    let numbers: Vec<String> = found
        .luns
        .iter()
        .map(|lun| lun.number.to_string())
        .collect();
    let what = format!("connect LUN {} of {}", numbers.join(", "), found.target);
    let stored = admin.clone();
    let changed = admin.edit_with_secrets(by, what, move |document| {
        named(document)?;
        let (proof, secrets) = match chap {
            Some(chap) => accounts(&stored, document, Some(chap)),
            None => (found.borrowed.clone(), Vec::new()),
        };
        let ids = insert(document, &wish, &found, &proof)?;
        Ok((ids, secrets))
    });
    let changed = changed.await?;
    let mut attachments = Vec::new();
    for id in &changed.value {
        settled(&admin, id).await;
        if let Some(at) = admin.current()?.document.initiator.attachment(id) {
            attachments.push(view(&admin, at));
        }
    }
    Ok(Connected {
        generation: changed.generation,
        attachments,
    })
}

/// Waits until an attachment is online or will not be by itself.
pub(crate) async fn settled(admin: &Admin, id: &str) {
    let done = admin.initiator().supervisor.until(id, |status| {
        !matches!(status.state, Stands::Connecting | Stands::Offline)
    });
    // Past the bound the answer is what there is; it goes on by itself.
    let _ = tokio::time::timeout(limits::ONLINE_TIME_MAX, done).await;
}

async fn find(admin: &Admin, wish: &Connect, chap: Option<&Checked>) -> Result<Found> {
    let target = match (&wish.target, wish.portals.as_slice()) {
        (Some(name), portals @ [_, ..]) => TargetFound {
            name: name.clone(),
            portals: portals.to_vec(),
            luns: Vec::new(),
            problem: None,
        },
        (Some(name), []) => {
            let (found, _) = search(admin, None, chap).await?;
            let mut targets = found.targets.into_iter();
            let same = targets.find(|target| target.name.eq_ignore_ascii_case(name));
            same.ok_or_else(|| {
                problem!(NotFound, "target {name} was not found on any discovery portal").next(
                    "list the targets with `sanctum initiator target list`, or give `--portal ADDRESS`",
                )
            })?
        }
        (None, portals) => only_target(admin, portals, chap).await?,
    };
    let config = admin.current()?.document.initiator.clone();
    let known = |address: &SocketAddr| {
        let mut portals = config.portals.iter();
        let portal = portals.find(|portal| portal.address == *address);
        portal.map(|portal| &portal.proof)
    };
    // Where somebody names portals, a stranger among them would be shown what only the others may see.
    let proofs: Vec<_> = wish.portals.iter().map(known).collect();
    let borrowed = match proofs.as_slice() {
        [] => target.portals.iter().find_map(known),
        [first, others @ ..] => first.filter(|_| others.iter().all(|other| other == first)),
    };
    let borrowed = borrowed.cloned().unwrap_or_default();
    let proves = match chap {
        Some(chap) => chap.proven(),
        None => proven(admin, &config, &borrowed),
    };
    let portals = target.portals.iter().copied().take(attach::PATHS_MAX);
    let portals: Vec<SocketAddr> = portals.collect();
    let seen = luns_of(admin, &target.name, &portals, &proves).await?;
    let luns = wanted(&target.name, seen, wish.lun)?;
    Ok(Found {
        target: target.name,
        portals,
        luns,
        borrowed,
    })
}

/// The one target at some portals.
async fn only_target(
    admin: &Admin,
    portals: &[SocketAddr],
    chap: Option<&Checked>,
) -> Result<TargetFound> {
    let mut targets: Vec<TargetFound> = Vec::new();
    for portal in portals {
        let (found, _) = search(admin, Some(*portal), chap).await?;
        for target in found.targets {
            match targets.iter_mut().find(|other| other.name == target.name) {
                Some(other) => {
                    let new = target.portals.into_iter();
                    let new: Vec<_> = new.filter(|at| !other.portals.contains(at)).collect();
                    other.portals.extend(new);
                }
                None => targets.push(target),
            }
        }
    }
    let names: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
    match targets.len() {
        1 => Ok(targets.remove(0)),
        0 => Err(
            problem!(NotFound, "discovery found no targets").next(
                "allow this host in the target's access rules; `sanctum initiator show` prints its initiator name",
            ),
        ),
        _ => Err(problem!(InvalidRequest, "discovery found {} targets: {}", names.len(), names.join(", "))
        .next("choose one with `sanctum initiator connect TARGET --portal ADDRESS`")),
    }
}

/// Which of the LUNs that are there are meant.
fn wanted(target: &str, seen: Vec<LunSeen>, which: Which) -> Result<Vec<LunSeen>> {
    let numbers: Vec<String> = seen.iter().map(|lun| lun.number.to_string()).collect();
    let there = match numbers.as_slice() {
        [] => "no LUNs are presented to this host".to_owned(),
        numbers => format!("available LUNs: {}", numbers.join(", ")),
    };
    let is_disk = |lun: &LunSeen| lun.device_type == 0;
    let luns: Vec<LunSeen> = match which {
        Which::Number(number) => seen
            .into_iter()
            .filter(|lun| lun.number == number)
            .collect(),
        Which::Only | Which::All => seen.into_iter().filter(is_disk).collect(),
    };
    if let Some(lun) = luns.iter().find(|lun| !is_disk(lun)) {
        let what = format!(
            "LUN {} of {target} is not a disk (SCSI device type {})",
            lun.number, lun.device_type
        );
        return Err(Problem::new(Code::Refused, what).next("choose a LUN that is a disk"));
    }
    match (luns.len(), which) {
        (0, Which::Number(number)) => Err(problem!(
            NotFound,
            "LUN {number} of {target} does not exist; {there}"
        )
        .next("choose an available LUN with `--lun N`")),
        (0, _) => Err(
            problem!(NotFound, "target {target} presents no disk; {there}")
                .next("check the LUNs of the target and its access rules for this host"),
        ),
        (2.., Which::Only) => Err(problem!(
            InvalidRequest,
            "target {target} has several disks; {there}"
        )
        .next("choose with `--lun N` or `--lun all`")),
        _ => Ok(luns),
    }
}

/// Puts them into the document; their ids.
fn insert(
    document: &mut Document,
    wish: &Connect,
    found: &Found,
    proof: &attach_config::config::Proof,
) -> Result<Vec<String>> {
    let config = &mut document.initiator;
    let mut ids = Vec::new();
    for lun in &found.luns {
        let mut there = config.attachments.iter();
        let same = |at: &&Attachment| {
            at.lun == lun.number && at.target.eq_ignore_ascii_case(&found.target)
        };
        if let Some(at) = there.find(same) {
            if wish.lun == Which::All {
                continue;
            }
            let what = format!("LUN {} of {} is already attached", lun.number, found.target);
            let next = format!("use attachment {}; see `sanctum initiator list`", at.id);
            return Err(Problem::new(Code::AlreadyExists, what).next(next));
        }
        let mut there = config.attachments.iter();
        let twin = |at: &&Attachment| {
            at.identity.as_ref() == Some(&lun.identity) && is_unique(&lun.identity)
        };
        if let Some(at) = there.find(twin) {
            let what = format!(
                "LUN {} of {} is the same disk as attachment {}; attaching it twice would corrupt its data",
                lun.number, found.target, at.id
            );
            return Err(Problem::new(Code::AlreadyExists, what).next(
                "for multipath, disconnect the attachment and connect again with one --portal for each path",
            ));
        }
        let id = free_id(config, &found.target, lun.number);
        let mut at = Attachment::new(&id, &found.target, lun.number);
        at.portals.clone_from(&found.portals);
        at.proof = proof.clone();
        at.header_digest = wish.header_digest;
        at.data_digest = wish.data_digest;
        at.way = wish.way;
        at.favourite = wish.favourite;
        at.patience = wish.patience.unwrap_or(at.patience);
        at.identity = Some(lun.identity.clone()).filter(|identity| !identity.is_empty());
        config.attachments.push(at);
        ids.push(id);
    }
    Ok(ids)
}

/// Whether no two units can have the identity: others are made up by targets, and seen twice.
fn is_unique(identity: &str) -> bool {
    ["naa.", "eui."]
        .iter()
        .any(|kind| identity.starts_with(kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lun(number: u16, device_type: u8) -> LunSeen {
        LunSeen {
            number,
            device_type,
            model: String::new(),
            serial: String::new(),
            identity: String::new(),
            size: None,
            attachment: None,
        }
    }

    #[test]
    fn which_luns_are_meant() {
        let numbers = |seen: Vec<LunSeen>, which| {
            let luns = wanted("t", seen, which).map_err(|problem| problem.what);
            luns.map(|luns| luns.iter().map(|lun| lun.number).collect::<Vec<_>>())
        };
        let several = || vec![lun(0, 0), lun(1, 5), lun(2, 0)];
        assert_eq!(numbers(several(), Which::All), Ok(vec![0, 2]));
        assert_eq!(numbers(several(), Which::Number(2)), Ok(vec![2]));
        assert_eq!(
            numbers(vec![lun(7, 0), lun(1, 5)], Which::Only),
            Ok(vec![7])
        );
        let refused = numbers(several(), Which::Only).unwrap_err();
        assert_eq!(
            refused,
            "target t has several disks; available LUNs: 0, 1, 2"
        );
        let refused = numbers(several(), Which::Number(9)).unwrap_err();
        assert_eq!(
            refused,
            "LUN 9 of t does not exist; available LUNs: 0, 1, 2"
        );
        let refused = numbers(several(), Which::Number(1)).unwrap_err();
        assert_eq!(refused, "LUN 1 of t is not a disk (SCSI device type 5)");
        let refused = numbers(vec![], Which::All).unwrap_err();
        assert_eq!(
            refused,
            "target t presents no disk; no LUNs are presented to this host"
        );
    }
}
