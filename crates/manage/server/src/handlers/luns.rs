//! `/targets/{name}/luns`

use api::config::{Lun, Target};
use api::request::{LunChange, NewLun};
use api::view::{Applied, LunAdded};
use api::{Code, Problem, Result, problem};
use changes::{Admin, By};

use super::targets::find;
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::add_lun(), add)
        .on(op::change_lun(), change)
        .on(op::remove_lun(), remove)
}

async fn add(admin: Admin, target: String, by: By, lun: NewLun) -> Result<LunAdded> {
    let what = format!("add device {} to target {target}", lun.device);
    let changed = admin.edit(by, what, move |document| {
        let what = format!("device {}", lun.device);
        changes::named(document.iscsi.device(&lun.device), "device", &what)?;
        for other in &document.iscsi.targets {
            if let Some(used) = other.luns.iter().find(|used| used.device == lun.device) {
                let what = format!(
                    "device {} is already LUN {} of {}",
                    lun.device, used.number, other.name
                );
                return Err(Problem::new(Code::InUse, what)
                    .next("a device can back only one LUN; first remove that LUN with `sanctum lun remove`"));
            }
        }
        let device = document.iscsi.device(&lun.device);
        let is_rbd = device.is_some_and(|device| device.backing.is_rbd());
        let target = find(document, &target)?;
        target.shared |= is_rbd && target.luns.is_empty();
        insert(target, lun)
    });
    let changed = changed.await?;
    Ok(LunAdded {
        number: changed.value,
        generation: changed.generation,
    })
}

async fn change(
    admin: Admin,
    (target, number): (String, u16),
    by: By,
    LunChange { read_only }: LunChange,
) -> Result<Applied> {
    let how = if read_only { "read-only" } else { "writable" };
    let what = format!("make LUN {number} of target {target} {how}");
    let changed = admin.edit(by, what, move |document| {
        let target = find(document, &target)?;
        let lun = target.luns.iter_mut().find(|lun| lun.number == number);
        let Some(lun) = lun else {
            return Err(no_lun(&target.name, number));
        };
        lun.read_only = read_only;
        Ok(())
    });
    Ok(changed.await?.applied())
}

fn no_lun(target: &str, number: u16) -> Problem {
    problem!(NotFound, "LUN {number} of target {target} does not exist")
        .next("list the LUNs with `sanctum lun list`")
}

async fn remove(admin: Admin, (target, number): (String, u16), by: By) -> Result<Applied> {
    let what = format!("remove LUN {number} of target {target}");
    let changed = admin.edit(by, what, move |document| {
        let mut luns = find(document, &target)?.luns.iter();
        if let Some(lun) = luns.find(|lun| lun.number == number).cloned() {
            san_ops::check_not_pooled(document, &lun.device, "remove the LUN of")?;
        }
        let target = find(document, &target)?;
        let before = target.luns.len();
        target.luns.retain(|lun| lun.number != number);
        if target.luns.len() == before {
            return Err(no_lun(&target.name, number));
        }
        let mapped = target.access.iter().position(|rule| {
            rule.luns
                .as_ref()
                .is_some_and(|luns| luns.iter().any(|map| map.lun == number))
        });
        match mapped {
            Some(position) => Err(problem!(InUse, "cannot remove LUN {number}: access rule {} of {} maps it", position + 1, target.name)
            .next("first change or remove the rule with `sanctum access set` or `sanctum access remove`")),
            None => Ok(()),
        }
    });
    Ok(changed.await?.applied())
}

/// Adds a LUN under its number, or under the lowest free one.
fn insert(target: &mut Target, lun: NewLun) -> Result<u16> {
    san_ops::luns::check_room(target)?;
    let taken = |number: u16| target.luns.iter().any(|other| other.number == number);
    let number = match lun.number {
        Some(number) if taken(number) => {
            let what = format!("LUN {number} of target {} already exists", target.name);
            return Err(Problem::new(Code::AlreadyExists, what)
                .next("choose another number, or omit the number to use the lowest free one"));
        }
        Some(number) => number,
        // There are more numbers than LUNs.
        None => (0..san_config::limits::LUN_NUMBERS)
            .find(|number| !taken(*number))
            .unwrap_or_default(),
    };
    target.luns.push(Lun {
        number,
        device: lun.device,
        read_only: lun.read_only,
    });
    target.luns.sort_by_key(|lun| lun.number);
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lun(number: Option<u16>) -> NewLun {
        NewLun {
            device: "d".to_owned(),
            number,
            read_only: false,
        }
    }

    #[test]
    fn the_lowest_free_number() {
        let mut target: Target = serde_json::from_str(r#"{"name":"iqn.2026-11.a:b"}"#).unwrap();
        assert_eq!(insert(&mut target, lun(None)), Ok(0));
        assert_eq!(insert(&mut target, lun(Some(2))), Ok(2));
        assert_eq!(insert(&mut target, lun(None)), Ok(1));
        assert_eq!(
            insert(&mut target, lun(Some(1))).unwrap_err().code,
            Code::AlreadyExists
        );
        let numbers: Vec<_> = target.luns.iter().map(|lun| lun.number).collect();
        assert_eq!(numbers, [0, 1, 2]);
    }

    #[test]
    fn a_full_target() {
        let mut target: Target = serde_json::from_str(r#"{"name":"iqn.2026-11.a:b"}"#).unwrap();
        let all =
            (0..san_config::limits::LUN_NUMBERS).take(san_config::limits::LUNS_PER_TARGET_MAX);
        let luns = all.map(|number| Lun {
            number,
            device: "d".to_owned(),
            read_only: false,
        });
        target.luns = luns.collect();
        for number in [None, Some(16_383)] {
            let refused = insert(&mut target, lun(number)).unwrap_err();
            assert_eq!(refused.code, Code::Refused);
        }
        target.luns.pop();
        assert_eq!(insert(&mut target, lun(Some(16_383))), Ok(16_383));
    }
}
