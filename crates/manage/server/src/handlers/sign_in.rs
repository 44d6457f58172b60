//! Handlers for directory sign-in and one-time codes.

use api::operations::table::sign_in as op;
use api::sign_in::{
    ClusterFingerprints, DirectoryChange, DirectoryTest, DirectoryTested, DirectoryView,
    DisableTotp, EnableTotp, RecoveryCodes, TotpKey,
};
use api::{Code, Problem, Result, Secret, problem};
use auth::accounts::{Accounts, User};
use auth::directory::Directory;
use auth::totp::{self, Totp};
use auth::{Address, Caller, Credential};
use axum::Extension;
use changes::{AuditEntry, By};
use host_ops::accounts;
use jiff::Timestamp;

use super::login;
use super::users::change_accounts;
use crate::{App, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::directory(), directory)
        .on(op::set_directory(), set_directory)
        .on(op::remove_directory(), remove_directory)
        .on(op::test_directory(), test_directory)
        .on(op::new_totp_key(), new_totp_key)
        .on(op::enable_totp(), enable_totp)
        .on(op::disable_totp(), disable_totp)
        .on(op::reset_totp(), reset_totp)
        .on(op::acknowledge_clashes(), acknowledge_clashes)
        .on(op::cluster_fingerprints(), cluster_fingerprints)
}

async fn directory(app: App) -> Result<DirectoryView> {
    let directory = app.auth().book().directory.clone();
    let settings = directory.map(|directory| directory.settings);
    Ok(DirectoryView { settings })
}

async fn set_directory(app: App, by: By, mut change: DirectoryChange) -> Result<DirectoryView> {
    let old = app.auth().book().directory.clone();
    let new = &mut change.settings;
    if old
        .as_ref()
        .is_some_and(|old| old.settings.domain != new.domain || old.settings.kind != new.kind)
    {
        // Groups have other identifiers in another directory.
        new.groups.iter_mut().for_each(|mapping| mapping.id = None);
    }
    let stored = old.map(|directory| directory.bind_password);
    let password = change
        .bind_password
        .or(stored)
        .unwrap_or_else(|| Secret::new(""));
    let new = Directory::configure(change.settings, password).await?;
    let settings = &new.settings;
    let groups: Vec<String> = settings
        .groups
        .iter()
        .map(|mapping| format!("; a member of {} is {}", mapping.group, mapping.role.name()))
        .collect();
    let servers = settings.servers.join(", ");
    let what = format!(
        "set the directory {} at {}{}",
        settings.domain,
        servers,
        groups.concat()
    );
    let deed = AuditEntry::new("directory-changed", "directory", what);
    change_accounts(&app, by, deed, move |book| book.set_directory(new.clone())).await?;
    directory(app).await
}

async fn remove_directory(app: App, by: By) -> Result<()> {
    let done = "deleted the directory settings";
    let deed = AuditEntry::new("directory-removed", "directory", done);
    change_accounts(&app, by, deed, Accounts::remove_directory).await
}

async fn test_directory(app: App, test: DirectoryTest) -> Result<DirectoryTested> {
    let book = app.auth().book();
    book.configured_directory()?
        .test(test.user.as_deref())
        .await
}

/// A second factor is set up by its user, or on the management socket.
fn check_own(caller: &Caller, name: &str) -> Result<()> {
    if caller.proof == Credential::Here || caller.proof.user() == Some(name) {
        return Ok(());
    }
    let what = format!("only {name} can set up the two-factor authentication of this account");
    Err(Problem::new(Code::Forbidden, what)
        .next("sign in as that user, or run the command on the host"))
}

/// Asks a network caller for the credentials again, so that a stolen session or token cannot change the second factor.
async fn confirm(
    app: &App,
    by: &By,
    from: Address,
    name: &str,
    password: Secret,
    code: Option<Secret>,
) -> Result<()> {
    if by.caller.proof == Credential::Here {
        return Ok(());
    }
    match login::authenticate(app, from, name, password, code).await {
        Ok(User { name: found, .. }) if found == name => Ok(()),
        Ok(_) => Err(problem!(Forbidden, "the account was renamed").next("sign in again")),
        // To a client, `unauthorized` means that its session has ended.
        Err(problem) if problem.code == Code::Unauthorized => Err(Problem {
            code: Code::Forbidden,
            ..problem
        }),
        Err(problem) => Err(problem),
    }
}

async fn new_totp_key(
    app: App,
    name: String,
    Extension(caller): Extension<Caller>,
) -> Result<TotpKey> {
    check_own(&caller, &name)?;
    app.auth().book().can_enable_totp(&name)?;
    let site = accounts::cluster_name(&app).unwrap_or_else(|| app.cluster().options().name);
    totp::generate(&site, &name)
}

async fn enable_totp(
    app: App,
    name: String,
    Extension(from): Extension<Address>,
    by: By,
    request: EnableTotp,
) -> Result<RecoveryCodes> {
    let EnableTotp {
        key,
        code,
        password,
    } = request;
    check_own(&by.caller, &name)?;
    app.auth().book().can_enable_totp(&name)?;
    let (totp, recovery_codes) = Totp::enroll(key, &code, Timestamp::now())?;
    let password = password.unwrap_or_else(|| Secret::new(""));
    confirm(&app, &by, from, &name, password, None).await?;
    let done = format!("enabled two-factor authentication for {name}");
    let deed = AuditEntry::new("totp-enabled", &name, done);
    change_accounts(&app, by, deed, move |book| {
        book.enable_totp(&name, totp.clone())
    })
    .await?;
    Ok(RecoveryCodes { recovery_codes })
}

async fn disable_totp(
    app: App,
    name: String,
    Extension(from): Extension<Address>,
    by: By,
    DisableTotp { password, code }: DisableTotp,
) -> Result<()> {
    check_own(&by.caller, &name)?;
    confirm(&app, &by, from, &name, password, Some(code)).await?;
    reset_totp(app, name, by).await
}

async fn reset_totp(app: App, name: String, by: By) -> Result<()> {
    let done = format!("disabled two-factor authentication for {name}");
    let deed = AuditEntry::new("totp-disabled", &name, done);
    change_accounts(&app, by, deed, move |book| book.disable_totp(&name)).await
}

async fn acknowledge_clashes(app: App, by: By) -> Result<()> {
    let done = "acknowledged the name clashes of users and tokens";
    let deed = AuditEntry::new("clashes-acknowledged", "users", done);
    let clear = |book: &mut Accounts| {
        if book.clashes.is_empty() {
            return Err(problem!(NotFound, "there is no name clash to acknowledge")
                .next("see `sanctum health`"));
        }
        book.clashes.clear();
        Ok(())
    };
    change_accounts(&app, by, deed, clear).await
}

async fn cluster_fingerprints(app: App) -> Result<ClusterFingerprints> {
    let node = app.node()?;
    Ok(node.member().voter().look(|state| ClusterFingerprints {
        addresses: state
            .settings
            .addresses
            .iter()
            .map(|net| net.addr())
            .collect(),
        fingerprints: state
            .nodes
            .values()
            .map(|node| node.host.clone())
            .filter(|host| !host.is_empty())
            .collect(),
    }))
}
