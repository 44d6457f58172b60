//! `/settings/policy`: what is fixed from elsewhere.

use api::Problem;
use api::request::PolicyText;
use api::view::{Difference, PolicyShown, PolicyView, SettingsApplied};
use axum::Json;
use axum::extract::State;
use settings::Policy;

use super::Answer;
use super::document::told;
use super::extract::Body;
use crate::admin::{Admin, By};
use crate::trouble;

pub(super) async fn show(State(admin): State<Admin>) -> Answer<PolicyShown> {
    let policy = admin.store().policy().map(|policy| PolicyView {
        name: policy.name.clone(),
        time: policy.when.to_string(),
        who: policy.who.clone(),
        fixes: policy.paths(),
        text: policy.text.clone(),
    });
    Ok(Json(PolicyShown { policy }))
}

pub(super) async fn diff(
    State(admin): State<Admin>,
    by: By,
    Body(text): Body<PolicyText>,
) -> Answer<Difference> {
    let policy = read(&admin, &by, &text)?;
    admin.replaces(&policy)?;
    let foreseen = admin.look(move |admin| {
        let plan = admin.plan_policy(&policy)?;
        admin.foresee(&plan, Vec::new())
    });
    Ok(Json(foreseen.await?))
}

pub(super) async fn set(
    State(admin): State<Admin>,
    by: By,
    Body(text): Body<PolicyText>,
) -> Answer<SettingsApplied> {
    let policy = read(&admin, &by, &text)?;
    told(admin.keep_to(by, policy).await?)
}

pub(super) async fn remove(State(admin): State<Admin>, by: By) -> Answer<()> {
    Ok(Json(admin.keep_to_none(by).await?))
}

fn read(admin: &Admin, by: &By, text: &PolicyText) -> Result<Policy, Problem> {
    let read = admin
        .store()
        .read_policy(&text.name, &text.text, &by.caller.name);
    read.map_err(|problems| trouble::settings_refused(&trouble::places(&problems)))
}
