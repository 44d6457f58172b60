//! `/setup` and `/session`: the first administrator, sign-in and sign-out.

use api::operations::table as op;
use api::people::{
    AccessMade, Begin, Beginning, COOKIE, OwnAccess, OwnPassword, Session, SignIn, UserRole,
};
use api::{Code, Problem, Secret};
use auth::accounts::{User, check_new_name};
use auth::{Address, Caller, Credential, sessions};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{AppendHeaders, IntoResponse};
use axum::{Extension, Json};
use changes::{Admin, AuditEntry, By};

use super::users;
use super::users::NewToken;
use crate::extract::Body;
use crate::limits;
use crate::response::{Answer, Failed};
use crate::routes::Routes;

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
async fn beginning(State(admin): State<Admin>) -> Answer<Beginning> {
    Ok(Json(Beginning {
        needed: admin.auth().book().users.is_empty(),
        host: admin.current()?.document.service.name.clone(),
    }))
}

/// Makes the first administrator, who is signed in then.
async fn begin(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    Body(Begin {
        secret,
        user: name,
        password,
    }): Body<Begin>,
) -> Result<impl IntoResponse, Failed> {
    admin.auth().may_begin(&secret)?;
    check_new_name("user", &name)?;
    let user = User {
        role: UserRole::Administrator,
        password: users::hashed(password.clone()).await?,
        name: name.clone(),
    };
    let by = on_own_behalf(&name, Credential::Here, UserRole::Administrator);
    let deed = AuditEntry {
        code: "user-added",
        subject: name.clone(),
        what: format!("was created as the first administrator, from {}", from.0),
    };
    let deciding = admin.clone();
    users::change_accounts(&admin, by, deed, move |book| {
        // Of two at once the second finds that it is done.
        deciding.auth().may_begin(&secret)?;
        book.add_user(user)
    })
    .await?;
    opened(&admin, from, &name, password).await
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
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    headers: HeaderMap,
    Body(SignIn { user, password }): Body<SignIn>,
) -> Result<impl IntoResponse, Failed> {
    let answer = opened(&admin, from, &user, password).await?;
    // Whoever had this browser before is signed out.
    admin.auth().close(&headers);
    Ok(answer)
}

async fn opened(
    admin: &Admin,
    from: Address,
    user: &str,
    password: Secret,
) -> Result<impl IntoResponse + use<>, Failed> {
    let user = admin
        .auth()
        .prove(admin.events(), from, user, password)
        .await?;
    let opened = admin.auth().open(&user)?;
    let message = format!("{} signed in from {}", user.name, from.0);
    let draft = events::Draft::info("signed-in", &user.name, &message);
    admin.events().record(draft.by(&user.name).provoked());
    let session = Session {
        name: user.name,
        role: user.role,
        guard: Some(opened.guard),
    };
    let cookie = format!(
        "{COOKIE}={}; Path=/; Secure; HttpOnly; SameSite=Strict",
        opened.id
    );
    Ok((AppendHeaders([(header::SET_COOKIE, cookie)]), Json(session)))
}

/// Who asks.
async fn show(Extension(caller): Extension<Caller>) -> Answer<Session> {
    Ok(Json(Session {
        role: caller.role.unwrap_or(UserRole::Viewer),
        name: caller.name,
        guard: None,
    }))
}

/// Signs out. A token that belongs to a user is given up.
async fn sign_out(
    State(admin): State<Admin>,
    headers: HeaderMap,
    by: By,
) -> Result<impl IntoResponse, Failed> {
    admin.auth().close(&headers);
    if let Credential::Token(name, _) = by.caller.proof.clone() {
        let book = admin.auth().book();
        if book.token(&name).is_some_and(|token| token.user.is_some()) {
            users::end_token(&admin, by, name).await?;
        }
    }
    let gone = format!("{COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Strict; Max-Age=0");
    Ok((AppendHeaders([(header::SET_COOKIE, gone)]), Json(())))
}

/// Gives oneself another password. One is signed out everywhere.
async fn set_password(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    by: By,
    Body(OwnPassword { old, new }): Body<OwnPassword>,
) -> Answer<()> {
    let Credential::User(name, _) = by.caller.proof.clone() else {
        let what = "only a user who signed in with a password can change that password";
        let next = "use `sanctum user set-password NAME`";
        return Err(Problem::new(Code::Refused, what).next(next).into());
    };
    admin.auth().prove(admin.events(), from, &name, old).await?;
    users::set_password(&admin, by, name, new).await?;
    Ok(Json(()))
}

/// A token of one's own, for a program that is given one's password once.
async fn own_token(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    Body(OwnAccess {
        user,
        password,
        name,
    }): Body<OwnAccess>,
) -> Answer<AccessMade> {
    let user = admin
        .auth()
        .prove(admin.events(), from, &user, password)
        .await?;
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
    Ok(Json(users::make_token(&admin, by, new).await?))
}
