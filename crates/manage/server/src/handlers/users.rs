//! `/users` and `/tokens`

use api::people::{
    AccessMade, NewAccess, NewUser, TokenView, UserChange, UserMade, UserRole, UserView,
};
use api::{Code, Problem, Result, Secret};
use auth::accounts::{Accounts, Token, User, check_new_name};
use auth::{Caller, Credential, TOKEN_MARK, password, sessions};
use changes::{AuditEntry, By, errors};
use host_ops::accounts;
use jiff::{SignedDuration, Timestamp};
use secrecy::ExposeSecret;
use tasks::blocking;

use crate::{App, Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::users(), list)
        .on(op::add_user(), add)
        .on(op::change_user(), change)
        .on(op::remove_user(), remove)
        .on(op::tokens(), tokens)
        .on(op::add_token(), add_token)
        .on(op::remove_token(), remove_token)
}

async fn list(app: App) -> Result<Vec<UserView>> {
    let book = app.auth().book();
    let views = book.users.iter().map(|user| UserView {
        name: user.name.clone(),
        role: user.role,
        directory: user.directory.is_some(),
        totp: user.totp.is_some(),
        disabled: user.directory.as_ref().is_some_and(|link| link.disabled),
        sessions: app.auth().sessions_of(&user.name),
        tokens: book
            .tokens_of(&user.name)
            .map(|token| token.name.clone())
            .collect(),
    });
    Ok(views.collect())
}

async fn add(app: App, by: By, request: NewUser) -> Result<UserMade> {
    let NewUser {
        name,
        role,
        password,
    } = request;
    check_new_name("user", &name)?;
    let (password, shown) = match password {
        Some(password) => (password, None),
        None => {
            let made = settings::random_secret().map_err(|error| errors::secrets(&error))?;
            let made = Secret::new(made.expose_secret());
            (made.clone(), Some(made))
        }
    };
    let user = User::local(&name, role, hashed(password).await?);
    let done = format!("created user {name} as {}", role.name());
    let deed = AuditEntry::new("user-added", &name, done);
    change_accounts(&app, by, deed, move |book| book.add_user(user.clone())).await?;
    Ok(UserMade {
        name,
        password: shown,
    })
}

/// On a thread of its own: it takes some time on purpose.
pub(super) async fn hashed(new: Secret) -> Result<Secret> {
    password::check(&new)?;
    blocking(move || password::hash(&new)).await?
}

async fn change(app: App, name: String, by: By, request: UserChange) -> Result<()> {
    let UserChange { role, password } = request;
    let name = app.auth().book().spelling(&name).to_owned();
    let hash = match password {
        Some(new) => Some(hashed(new).await?),
        None => None,
    };
    let what = match (role, &hash) {
        (Some(role), None) => format!("made user {name} {}", role.name()),
        (Some(role), Some(_)) => {
            format!("made user {name} {} and changed the password", role.name())
        }
        (None, Some(_)) => format!("changed the password of user {name}"),
        (None, None) => return Ok(()),
    };
    let deed = AuditEntry::new("user-changed", &name, what);
    change_accounts(&app, by, deed, move |book| {
        if let Some(hash) = hash.clone() {
            book.set_password(&name, hash)?;
        }
        role.map_or(Ok(()), |role| book.set_role(&name, role))
    })
    .await?;
    Ok(())
}

pub(super) async fn set_password(app: &App, by: By, name: String, new: Secret) -> Result<()> {
    let hash = hashed(new).await?;
    let done = format!("changed the password of user {name}");
    let deed = AuditEntry::new("user-changed", &name, done);
    change_accounts(app, by, deed, move |book| {
        book.set_password(&name, hash.clone())
    })
    .await
}

async fn remove(app: App, name: String, by: By) -> Result<()> {
    let name = app.auth().book().spelling(&name).to_owned();
    let deed = AuditEntry::new("user-removed", &name, format!("deleted user {name}"));
    change_accounts(&app, by, deed, move |book| book.remove_user(&name)).await?;
    Ok(())
}

async fn tokens(app: App) -> Result<Vec<TokenView>> {
    let book = app.auth().book();
    let views = book.tokens.iter().map(|token| TokenView {
        name: token.name.clone(),
        role: token.role,
        user: token.user.clone(),
        made_by: token.made_by.clone(),
        expires: token.expires.map(|end| end.to_string()),
        expired: token.expired(),
    });
    Ok(views.collect())
}

/// A token to be, and whose.
pub(super) struct NewToken {
    pub(super) name: String,
    pub(super) role: UserRole,
    pub(super) days: Option<u32>,
    pub(super) user: Option<String>,
}

async fn add_token(app: App, by: By, request: NewAccess) -> Result<AccessMade> {
    let NewAccess { name, role, days } = request;
    let new = NewToken {
        name,
        role,
        days,
        user: None,
    };
    make_token(&app, by, new).await
}

pub(super) async fn make_token(app: &App, by: By, new: NewToken) -> Result<AccessMade> {
    let NewToken {
        name,
        role,
        days,
        user,
    } = new;
    check_new_name("token", &name)?;
    let chance = sessions::chance().map_err(|error| tasks::internal(&error))?;
    let shown = format!("{TOKEN_MARK}{chance}");
    let token = Token {
        name: name.clone(),
        role,
        sum: Secret::new(sessions::sum(&shown)),
        user,
        made_by: maker(app, &by.caller),
        expires: days.map(end_of).transpose()?,
    };
    let done = format!(
        "created API token {name} with the rights of {}",
        role.name()
    );
    let deed = AuditEntry::new("token-added", &name, done);
    change_accounts(app, by, deed, move |book| book.add_token(token.clone())).await?;
    Ok(AccessMade {
        name,
        token: Secret::new(shown),
        role,
    })
}

/// The person behind a token to be, however many tokens are between.
fn maker(app: &App, caller: &Caller) -> String {
    match &caller.proof {
        Credential::Here | Credential::Forwarded(_) => caller.name.clone(),
        Credential::User(user, _) | Credential::Token(_, Some(user)) => user.clone(),
        Credential::Token(token, None) => {
            let book = app.auth().book();
            let token = book.token(token);
            token.map_or_else(String::new, |token| token.made_by.clone())
        }
    }
}

/// So many days from now.
fn end_of(days: u32) -> Result<Timestamp> {
    let length = SignedDuration::from_hours(24 * i64::from(days));
    let end = Timestamp::now().checked_add(length);
    end.map_err(|_| {
        let what = format!("a token lifetime of {days} days is too long");
        Problem::new(Code::InvalidRequest, what)
            .next("omit --days to create a token that never expires")
    })
}

async fn remove_token(app: App, name: String, by: By) -> Result<()> {
    end_token(&app, by, name).await?;
    Ok(())
}

pub(super) async fn end_token(app: &App, by: By, name: String) -> Result<()> {
    let deed = AuditEntry::new("token-removed", &name, format!("deleted API token {name}"));
    change_accounts(app, by, deed, move |book| book.remove_token(&name)).await
}

/// Changes users and tokens and records the audit event.
pub(super) async fn change_accounts<T: Send + 'static>(
    app: &App,
    by: By,
    deed: AuditEntry,
    edit: impl Fn(&mut Accounts) -> Result<T> + Send + Sync + 'static,
) -> Result<T> {
    if by.expect.is_some() {
        let what = "changes to users and tokens do not support a precondition";
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("send the request without `If-Match` or `expect`"));
    }
    let app = app.clone();
    let changed = boxed::spawn(async move {
        let changed = accounts::change(&app, by.caller.clone(), edit).await?;
        app.audit(&by, &deed, None);
        Ok(changed)
    });
    changed.await.map_err(|error| tasks::internal(&error))?
}
