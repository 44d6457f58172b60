//! Creates a LUN with its device, target, access rules and CHAP account, in one change of the settings.

mod connect;
mod existing;
mod plan;

use api::config::{AccessRule, Lun, Target};
use api::lun::{Connection, ConnectionQuery, LunChap, LunCreation, LunSetup};
use api::request::NewBacking;
use api::{Code, Problem, Result, Secret, problem};
use changes::{Admin, By, errors, named};
use secrecy::{ExposeSecret, SecretString};
use settings::{Document, SecretsError};

use self::plan::Plan;
use crate::devices::exposure::Exposure;
use crate::{SanOps, devices, limits};

/// Checks the request, and starts the task that creates the LUN.
#[boxed::future]
pub async fn create(ops: SanOps, by: By, new: LunSetup) -> Result<LunCreation> {
    let document = &ops.current()?.document;
    let (initiators, device) = (patterns(&new)?, &new.device.name);
    if document.iscsi.device(device).is_some() {
        let next = format!(
            "choose another name, or expose that device with `sanctum lun add TARGET {device}`"
        );
        return Err(exists(&format!("device {device}"), &next));
    }
    let (before, mut plan) = target(document, &new)?;
    check_room(&plan.target)?;
    check_sharing(&mut plan, &initiators)?;
    let account = match &new.chap {
        Some(chap) => account(document, chap, &mut plan)?,
        None => None,
    };
    let rules = rules(&initiators, &new.networks)?;
    let is_rbd = matches!(new.device.backing, NewBacking::Rbd(_));
    let (device, exists, start) = (device.clone(), before.is_some(), plan.clone());
    let add_lun = move |target: &Target| {
        let mut plan = start.clone();
        plan.target.clone_from(target);
        plan.target.shared |= is_rbd && target.luns.is_empty();
        add_to(plan, device.clone(), &rules, exists)
    };
    let plan = add_lun(&plan.target)?;
    let promised = plan.clone();
    let extend = std::sync::Arc::new(move |target: &Target| {
        let plan = add_lun(target).ok()?;
        (plan.response() == promised.response()).then_some(plan.target)
    });
    let generated = account
        .as_ref()
        .filter(|_| new.chap.as_ref().is_some_and(|chap| chap.secret.is_none()));
    let chap_secret = generated.map(|(_, secret)| Secret::new(secret.expose_secret()));
    let query = ConnectionQuery {
        lun: plan.lun,
        user: plan.user.clone(),
        host: new.host,
    };
    let connection = connect::commands(&ops, &plan.target, &query, chap_secret.as_ref())?;
    let exposure = Exposure {
        before,
        after: plan.target,
        extend,
        account,
    };
    let started = devices::create(ops.clone(), by, new.device, Some(exposure)).await?;
    let mut warnings = [plan.warnings, connection.warnings.clone()].concat();
    warnings.extend(started.warning);
    Ok(LunCreation {
        task: started.task,
        lun: plan.lun,
        initiators,
        chap_user: plan.user,
        chap_secret,
        warnings,
        connection,
    })
}

/// Adds the LUN and its access rules to the plan's target.
fn add_to(mut plan: Plan, device: String, rules: &[AccessRule], exists: bool) -> Result<Plan> {
    if exists {
        existing::plan(&mut plan, rules)?;
    } else {
        plan.target.access = rules.to_vec();
        plan.target.authentication.accounts = Vec::from_iter(plan.user.clone());
    }
    plan.target.luns.push(Lun {
        number: plan.lun,
        device,
        read_only: false,
    });
    plan.target.luns.sort_by_key(|lun| lun.number);
    Ok(plan)
}

/// The commands that connect an initiator to a target.
#[boxed::future]
pub async fn connection(
    admin: Admin,
    target: String,
    query: ConnectionQuery,
) -> Result<Connection> {
    let found = find(&admin.current()?.document, &target);
    let target = named(found, "target", &format!("target {target}"))?;
    connect::commands(&admin, &target, &query, None)
}

/// Refuses another LUN on a full target.
pub fn check_room(target: &Target) -> Result<()> {
    let (name, most) = (&target.name, san_config::limits::LUNS_PER_TARGET_MAX);
    let full = problem!(
        Refused,
        "target {name} has reached the limit of {most} LUNs"
    );
    match target.luns.len() < most {
        true => Ok(()),
        false => Err(full.next("create another target with `sanctum target create`")),
    }
}

fn find(document: &Document, name: &str) -> Option<Target> {
    let name = user_text::trim(name).to_lowercase();
    let mut targets = document.iscsi.targets.iter();
    targets.find(|target| target.name == name).cloned()
}

fn exists(object: &str, next: &str) -> Problem {
    let what = format!("cannot create the LUN: {object} already exists");
    Problem::new(Code::AlreadyExists, what).next(next)
}

/// The initiator names as they are stored, each once.
fn patterns(new: &LunSetup) -> Result<Vec<String>> {
    let invalid = |why: &str| problem!(InvalidRequest, "invalid initiator: {why}");
    if new.initiators.is_empty() {
        return match new.networks.is_empty() {
            true => Err(invalid("give an initiator or a network")),
            false => Ok(vec!["*".to_owned()]),
        };
    }
    let mut patterns =
        san_config::pattern::parse(&new.initiators.join(",")).map_err(|why| invalid(&why))?;
    let mut seen = std::collections::BTreeSet::new();
    patterns.retain(|pattern| seen.insert(pattern.to_lowercase()));
    Ok(patterns)
}

/// The target if it exists, and a plan that starts from it or from an empty one.
fn target(document: &Document, new: &LunSetup) -> Result<(Option<Target>, Plan)> {
    let before = find(document, &new.target);
    let what = format!("target {}", new.target);
    let target = match &new.new_target {
        None => named(before.clone(), "target", &what)?,
        Some(_) if before.is_some() => {
            let next = "choose another name, or add a LUN to it with --target";
            return Err(exists(&what, next));
        }
        Some(wanted) => {
            let empty = Target::new(user_text::trim(&new.target).to_lowercase());
            let allow_multiple = wanted.allow_multiple.unwrap_or(empty.allow_multiple);
            Target {
                alias: wanted.alias.clone(),
                allow_multiple,
                ..empty
            }
        }
    };
    let plan = Plan {
        target,
        lun: 0,
        user: None,
        warnings: Vec::new(),
    };
    Ok((before, plan))
}

fn check_sharing(plan: &mut Plan, initiators: &[String]) -> Result<()> {
    let (several, name) = (initiators.len() > 1, &plan.target.name);
    if several && !plan.target.allow_multiple {
        let what =
            format!("several initiators were given, but target {name} allows only one at a time");
        return Err(Problem::new(Code::Refused, what).next(format!(
            "run `sanctum target set {name} --allow-multiple true` first"
        )));
    }
    let has_wildcard = initiators
        .iter()
        .any(|pattern| pattern.contains(['*', '?']));
    if plan.target.allow_multiple && (several || has_wildcard) {
        plan.warn("several initiators can use this LUN at once. Only cluster-aware software (a failover cluster, VMFS, \
                   GFS2) may share a LUN; mounting ext4, XFS or NTFS on two hosts corrupts it".to_owned());
    }
    Ok(())
}

/// The account to create, if any.
fn account(
    document: &Document,
    chap: &LunChap,
    plan: &mut Plan,
) -> Result<Option<(String, SecretString)>> {
    let user = plan.user.insert(chap.user.clone()).clone();
    let mut accounts = document.iscsi.accounts.iter();
    if accounts.any(|account| account.user == user) {
        let next = format!(
            "use it and its secret with `--chap {user}` alone, or give --chap another user name"
        );
        return match chap.new || chap.secret.is_some() {
            true => Err(exists(&format!("CHAP account {user}"), &next)),
            false => Ok(None),
        };
    }
    let secret = match &chap.secret {
        Some(secret) => SecretString::from(secret.expose()),
        None => settings::random_secret().map_err(|error| errors::secrets(&error))?,
    };
    settings::check_secret(&secret).map_err(|fault| {
        errors::secrets(&SecretsError::Value {
            name: user.clone(),
            fault,
        })
    })?;
    if secret.expose_secret().len() > limits::WINDOWS_SECRET_CHARS {
        plan.warn("Windows initiators accept only CHAP secrets of 12 to 16 characters".to_owned());
    }
    Ok(Some((user, secret)))
}

/// One rule for each initiator in each network.
fn rules(initiators: &[String], networks: &[String]) -> Result<Vec<AccessRule>> {
    let parse = |text: &String| {
        let invalid = |why| problem!(InvalidRequest, "invalid network {text:?}: {why}");
        user_text::address::network(text).map(Some).map_err(invalid)
    };
    let mut networks = networks.iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    networks.resize(networks.len().max(1), None);
    let rules = initiators.iter().flat_map(|initiator| {
        networks.iter().map(move |network| AccessRule {
            network: *network,
            ..AccessRule::allow(initiator.clone(), None, None)
        })
    });
    Ok(rules.collect())
}
