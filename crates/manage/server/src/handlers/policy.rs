//! `/settings/policy`: centrally managed settings.

use api::Result;
use api::request::PolicyText;
use api::view::{Difference, PolicyShown, PolicyView, SettingsApplied};
use changes::{Admin, By, errors};
use settings::Policy;

use super::settings::told;
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::policy(), show)
        .on(op::set_policy(), set)
        .on(op::remove_policy(), remove)
        .on(op::diff_policy(), diff)
}

async fn show(admin: Admin) -> Result<PolicyShown> {
    let policy = admin.store().policy().map(|policy| PolicyView {
        name: policy.name.clone(),
        time: policy.when.to_string(),
        who: policy.who.clone(),
        fixes: policy.paths(),
        text: policy.text.clone(),
    });
    Ok(PolicyShown { policy })
}

async fn diff(admin: Admin, by: By, text: PolicyText) -> Result<Difference> {
    let policy = read(&admin, &by, &text)?;
    admin.replaces(&policy)?;
    let foreseen = admin.look(move |admin| {
        let plan = admin.plan_policy(&policy)?;
        admin.foresee(&plan, Vec::new())
    });
    foreseen.await
}

async fn set(admin: Admin, by: By, text: PolicyText) -> Result<SettingsApplied> {
    let policy = read(&admin, &by, &text)?;
    admin.keep_to(by, policy).await.map(told)
}

async fn remove(admin: Admin, by: By) -> Result<()> {
    admin.keep_to_none(by).await
}

fn read(admin: &Admin, by: &By, text: &PolicyText) -> Result<Policy> {
    let read = admin
        .store()
        .read_policy(&text.name, &text.text, &by.caller.name);
    read.map_err(|problems| errors::settings_refused(&errors::places(&problems)))
}
