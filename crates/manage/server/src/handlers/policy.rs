//! `/settings/policy`: centrally managed settings.

use api::Problem;
use api::operations::table as op;
use api::request::PolicyText;
use api::view::{Difference, PolicyShown, PolicyView, SettingsApplied};
use axum::Json;
use axum::extract::State;
use changes::{Admin, By, errors};
use settings::Policy;

use super::settings::told;
use crate::extract::Body;
use crate::response::Answer;
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::policy(), show)
        .on(op::set_policy(), set)
        .on(op::remove_policy(), remove)
        .on(op::diff_policy(), diff)
}

async fn show(State(admin): State<Admin>) -> Answer<PolicyShown> {
    let policy = admin.store().policy().map(|policy| PolicyView {
        name: policy.name.clone(),
        time: policy.when.to_string(),
        who: policy.who.clone(),
        fixes: policy.paths(),
        text: policy.text.clone(),
    });
    Ok(Json(PolicyShown { policy }))
}

async fn diff(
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

async fn set(
    State(admin): State<Admin>,
    by: By,
    Body(text): Body<PolicyText>,
) -> Answer<SettingsApplied> {
    let policy = read(&admin, &by, &text)?;
    told(admin.keep_to(by, policy).await?)
}

async fn remove(State(admin): State<Admin>, by: By) -> Answer<()> {
    Ok(Json(admin.keep_to_none(by).await?))
}

fn read(admin: &Admin, by: &By, text: &PolicyText) -> Result<Policy, Problem> {
    let read = admin
        .store()
        .read_policy(&text.name, &text.text, &by.caller.name);
    read.map_err(|problems| errors::settings_refused(&errors::places(&problems)))
}
