//! `/setup` and `/session`: who comes over the network says here who they are.

use api::people::{
    AccessMade, Begin, Beginning, COOKIE, OwnAccess, OwnPassword, Session, SignIn, UserRole,
};
use api::{Code, Problem, Secret};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{AppendHeaders, IntoResponse};
use axum::{Extension, Json};

use super::extract::Body;
use super::users::{self, NewToken};
use super::{Answer, Failed};
use crate::admin::{Admin, By, Deed};
use crate::limits;
use crate::peer::Caller;
use crate::people::book::{User, check_name};
use crate::people::{self, Address, Proof, sessions};

/// Whether a first administrator is to be made.
pub(super) async fn beginning(State(admin): State<Admin>) -> Answer<Beginning> {
    Ok(Json(Beginning {
        needed: admin.people().book().users.is_empty(),
        host: admin.current()?.document.service.name.clone(),
    }))
}

/// Makes the first administrator, who is signed in then.
pub(super) async fn begin(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    Body(Begin {
        secret,
        user: name,
        password,
    }): Body<Begin>,
) -> Result<impl IntoResponse, Failed> {
    admin.people().may_begin(&secret)?;
    check_name(&name)?;
    let user = User {
        role: UserRole::Administrator,
        password: users::hashed(password.clone()).await?,
        name: name.clone(),
    };
    let by = on_own_behalf(&name, Proof::Here, UserRole::Administrator);
    let deed = Deed {
        code: "user-added",
        subject: name.clone(),
        what: format!("became the first administrator, from {}", from.0),
    };
    let deciding = admin.clone();
    people::change(&admin, by, deed, move |book| {
        // Of two at once the second finds that it is done.
        deciding.people().may_begin(&secret)?;
        book.add_user(user)
    })
    .await?;
    opened(&admin, from, &name, password).await
}

/// Who changes something of their own, without being signed in.
fn on_own_behalf(name: &str, proof: Proof, role: UserRole) -> By {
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
pub(super) async fn sign_in(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    headers: HeaderMap,
    Body(SignIn { user, password }): Body<SignIn>,
) -> Result<impl IntoResponse, Failed> {
    let answer = opened(&admin, from, &user, password).await?;
    // Whoever had this browser before is signed out.
    admin.people().close(&headers);
    Ok(answer)
}

async fn opened(
    admin: &Admin,
    from: Address,
    user: &str,
    password: Secret,
) -> Result<impl IntoResponse + use<>, Failed> {
    let user = admin.people().prove(admin, from, user, password).await?;
    let opened = admin.people().open(&user)?;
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
pub(super) async fn show(Extension(caller): Extension<Caller>) -> Answer<Session> {
    Ok(Json(Session {
        role: caller.role.unwrap_or(UserRole::Viewer),
        name: caller.name,
        guard: None,
    }))
}

/// Signs out. A token that belongs to a user is given up.
pub(super) async fn sign_out(
    State(admin): State<Admin>,
    headers: HeaderMap,
    by: By,
) -> Result<impl IntoResponse, Failed> {
    admin.people().close(&headers);
    if let Proof::Token(name, _) = by.caller.proof.clone() {
        let book = admin.people().book();
        if book.token(&name).is_some_and(|token| token.user.is_some()) {
            users::end_token(&admin, by, name).await?;
        }
    }
    let gone = format!("{COOKIE}=; Path=/; Secure; HttpOnly; SameSite=Strict; Max-Age=0");
    Ok((AppendHeaders([(header::SET_COOKIE, gone)]), Json(())))
}

/// Gives oneself another password. One is signed out everywhere.
pub(super) async fn set_password(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    by: By,
    Body(OwnPassword { old, new }): Body<OwnPassword>,
) -> Answer<()> {
    let Proof::User(name, _) = by.caller.proof.clone() else {
        let what = "only who has signed in with a password has one to change";
        let next = "at the command line: sanctum user set-password NAME";
        return Err(Problem::new(Code::Refused, what).next(next).into());
    };
    admin.people().prove(&admin, from, &name, old).await?;
    users::set_password(&admin, by, name, new).await?;
    Ok(Json(()))
}

/// A token of one's own, for a program that is given one's password once.
pub(super) async fn own_token(
    State(admin): State<Admin>,
    Extension(from): Extension<Address>,
    Body(OwnAccess {
        user,
        password,
        name,
    }): Body<OwnAccess>,
) -> Answer<AccessMade> {
    let user = admin.people().prove(&admin, from, &user, password).await?;
    let by = on_own_behalf(&user.name, Proof::of(&user), user.role);
    // The same name on another machine is another token.
    let chance = sessions::chance().map_err(|error| crate::trouble::internal(&error))?;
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
