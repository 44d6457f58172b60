//! `/setup` and `/session`: the first administrator, sign-in and sign-out.

use api::people::{
    AccessMade, Begin, Beginning, COOKIE, OwnAccess, OwnPassword, Session, SignIn, UserRole,
};
use api::sign_in::TOTP_REQUIRED;
use api::{Code, Problem, Result, Secret, problem};
use auth::accounts::{User, check_new_name};
use auth::{Address, Caller, Credential, Verified, sessions};
use axum::Extension;
use axum::http::{HeaderMap, header};
use axum::response::AppendHeaders;
use changes::{AuditEntry, By};
use host_ops::accounts;

use super::users;
use super::users::NewToken;
use crate::{App, Routes, limits, op};

type WithCookie<T> = (AppendHeaders<[(header::HeaderName, String); 2]>, T);

/// Sets the session cookie. A browser sends a cookie to all ports of a host, so each service, or each cluster, also sets
/// it under a name of its own.
fn with_cookie<T>(app: &App, value: &str, attributes: &str, body: T) -> WithCookie<T> {
    let host = app.cluster();
    let own = host.node().map_or_else(
        || host.trust().fingerprint().to_string(),
        |node| node.cluster().to_owned(),
    );
    let cookie = |name: String| {
        (
            header::SET_COOKIE,
            format!("{name}={value}; Path=/; Secure; HttpOnly; SameSite=Strict{attributes}"),
        )
    };
    (
        AppendHeaders([COOKIE.to_owned(), format!("{COOKIE}-{own:.8}")].map(cookie)),
        body,
    )
}

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::setup_status(), beginning)
        .on(op::set_up(), begin)
        .on(op::session(), show)
        .on(op::sign_in(), sign_in)
        .on(op::sign_out(), sign_out)
        .on(op::set_own_password(), set_password)
        .on(op::own_token(), own_token)
}

/// Whether a first administrator is to be made.
async fn beginning(app: App) -> Result<Beginning> {
    Ok(Beginning {
        cluster: accounts::cluster_name(&app),
        needed: app.auth().book().users.is_empty(),
        host: app.current()?.document.service.name.clone(),
    })
}

/// Makes the first administrator, who is signed in then.
async fn begin(
    app: App,
    Extension(from): Extension<Address>,
    request: Begin,
) -> Result<WithCookie<Session>> {
    let Begin {
        secret,
        user: name,
        password,
    } = request;
    app.auth().may_begin(&app.auth().book(), &secret)?;
    check_new_name("user", &name)?;
    let hash = users::hashed(password).await?;
    let user = User::local(&name, UserRole::Administrator, hash);
    let created = user.clone();
    let by = on_own_behalf(&name, Credential::Here, UserRole::Administrator);
    let done = format!("was created as the first administrator, from {}", from.0);
    let deed = AuditEntry::new("user-added", &name, done);
    let deciding = app.clone();
    users::change_accounts(&app, by, deed, move |book| {
        // Of two at once the second finds that it is done.
        deciding.auth().may_begin(book, &secret)?;
        book.add_user(user.clone())
    })
    .await?;
    opened(&app, from, created)
}

/// Who changes something of their own, without being signed in.
fn on_own_behalf(name: &str, proof: Credential, role: UserRole) -> By {
    By {
        caller: Caller {
            name: name.to_owned(),
            role: Some(role),
            proof,
        },
        expect: None,
        why: None,
    }
}

/// Signs somebody in.
async fn sign_in(
    app: App,
    Extension(from): Extension<Address>,
    headers: HeaderMap,
    request: SignIn,
) -> Result<WithCookie<Session>> {
    let SignIn {
        user,
        password,
        code,
    } = request;
    let user = authenticate(&app, from, &user, password, code).await?;
    let answer = opened(&app, from, user)?;
    // Whoever had this browser before is signed out.
    app.auth().close(&headers);
    accounts::sessions::share(&app).await;
    Ok(answer)
}

/// Checks the password of a local or directory user, then the second factor.
pub(super) async fn authenticate(
    app: &App,
    from: Address,
    name: &str,
    password: Secret,
    code: Option<Secret>,
) -> Result<User> {
    let (auth, events) = (app.auth(), app.events());
    let user = match auth.verify_password(events, from, name, password).await? {
        Verified::Local(user) => user,
        Verified::Directory(person) => {
            let user = match auth.book().linked(&person.id) {
                Some(user) if user.name == person.name && user.agrees_with(Some(&person)) => {
                    user.clone()
                }
                _ => {
                    accounts::change(app, accounts::service(), move |book| book.admit(&person))
                        .await?
                }
            };
            auth.suspended.write().remove(&user.name);
            user
        }
    };
    if user.totp.is_some() {
        let code = code
            .filter(|code| !code.expose().is_empty())
            .ok_or_else(|| {
                problem!(Unauthorized, "a one-time code is required")
                    .detail(TOTP_REQUIRED)
                    .next("enter the code from your authenticator app, or a recovery code")
            })?;
        let spend = Box::pin(accounts::spend_code(app, &user.name, &code));
        auth.verify_code(events, from, &user.name, spend).await?;
    }
    Ok(user)
}

fn opened(app: &App, from: Address, user: User) -> Result<WithCookie<Session>> {
    let opened = app.auth().open(&user)?;
    let message = format!("{} signed in from {}", user.name, from.0);
    let draft = events::Draft::info("signed-in", &user.name, &message);
    app.events().record(draft.by(&user.name).provoked());
    let session = Session {
        name: user.name,
        role: user.role,
        guard: Some(opened.guard),
        directory: user.directory.is_some(),
        totp: user.totp.is_some(),
    };
    Ok(with_cookie(app, &opened.id, "", session))
}

/// Who asks.
async fn show(app: App, Extension(caller): Extension<Caller>) -> Result<Session> {
    let book = app.auth().book();
    let user = caller.proof.user().and_then(|name| book.user(name));
    Ok(Session {
        role: caller.role.unwrap_or(UserRole::Viewer),
        name: caller.name,
        guard: None,
        directory: user.is_some_and(|user| user.directory.is_some()),
        totp: user.is_some_and(|user| user.totp.is_some()),
    })
}

/// Signs out. A token that belongs to a user is given up.
async fn sign_out(app: App, headers: HeaderMap, by: By) -> Result<WithCookie<()>> {
    app.auth().close(&headers);
    accounts::sessions::share(&app).await;
    if let Credential::Token(name, _) = by.caller.proof.clone() {
        let book = app.auth().book();
        if book.token(&name).is_some_and(|token| token.user.is_some()) {
            users::end_token(&app, by, name).await?;
        }
    }
    Ok(with_cookie(&app, "", "; Max-Age=0", ()))
}

/// Gives oneself another password. One is signed out everywhere.
async fn set_password(
    app: App,
    Extension(from): Extension<Address>,
    by: By,
    OwnPassword { old, new }: OwnPassword,
) -> Result<()> {
    let Credential::User(name, _) = by.caller.proof.clone() else {
        let next = "use `sanctum user set-password NAME`";
        let what = "only a user who signed in with a password can change that password";
        return Err(Problem::new(Code::Refused, what).next(next));
    };
    app.auth()
        .verify_password(app.events(), from, &name, old)
        .await?;
    users::set_password(&app, by, name, new).await?;
    Ok(())
}

/// A token of one's own, for a program that is given one's password once.
async fn own_token(
    app: App,
    Extension(from): Extension<Address>,
    request: OwnAccess,
) -> Result<AccessMade> {
    let OwnAccess {
        user,
        password,
        code,
        name,
    } = request;
    let user = authenticate(&app, from, &user, password, code).await?;
    let by = on_own_behalf(&user.name, Credential::of(&user), user.role);
    // The same name on another machine is another token.
    let chance = sessions::chance().map_err(|error| tasks::internal(&error))?;
    let kept = name
        .get(..name.len().min(limits::USER_NAME_BYTES - 7))
        .unwrap_or_default();
    let new = NewToken {
        name: format!("{kept}-{chance:.6}"),
        role: user.role,
        days: Some(limits::OWN_TOKEN_DAYS),
        user: Some(user.name),
    };
    users::make_token(&app, by, new).await
}
