//! Users from the directory. A user is stored at the first sign-in, to own sessions, tokens and a second factor.

use api::people::UserRole;
use api::{Code, Problem, Secret};
use serde::{Deserialize, Serialize};

use super::{Accounts, User};
use crate::directory::{Directory, Person};
use crate::sessions::chance;

/// The directory entry that a user stands for.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Link {
    /// `objectGUID` in hexadecimal digits, or `entryUUID`.
    pub id: String,
    /// The directory denies access. The user is kept only for the second factor.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// See [`Person::password_changed`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    password_changed: String,
}

impl User {
    /// Whether this user reflects the directory's answer. `None`: the directory denies access.
    pub fn agrees_with(&self, person: Option<&Person>) -> bool {
        self.directory.as_ref().is_some_and(|link| match person {
            None => link.disabled,
            Some(person) => {
                !link.disabled
                    && self.role == person.role
                    && link.password_changed >= person.password_changed
            }
        })
    }
}

/// Takes the place of the password hash, to which sessions are bound. No password matches it.
fn session_stamp() -> Result<Secret, Problem> {
    let random = chance().map_err(|error| tasks::internal(&error))?;
    Ok(Secret::new(format!("!{random:.16}")))
}

impl Accounts {
    /// Finds a user by the identifier of a directory entry.
    pub fn linked(&self, id: &str) -> Option<&User> {
        self.users
            .iter()
            .find(|user| user.directory.as_ref().is_some_and(|link| link.id == id))
    }

    /// Sets the directory. A local administrator must exist.
    pub fn set_directory(&mut self, directory: Directory) -> Result<(), Problem> {
        self.keeps_an_administrator().map_err(|_| {
            Problem::new(Code::Refused, "directory sign-in needs a local administrator, who can sign in while the directory is down")
                .next("create one with `sanctum user create NAME --role administrator`")
        })?;
        self.directory = Some(directory);
        Ok(())
    }

    /// Removes the directory and its users.
    pub fn remove_directory(&mut self) -> Result<(), Problem> {
        self.configured_directory()?;
        self.directory = None;
        let linked = self.users.iter().filter(|user| user.directory.is_some());
        let names: Vec<String> = linked.map(|user| user.name.clone()).collect();
        names.iter().try_for_each(|name| self.remove_user(name))
    }

    /// The directory, for requests that need one.
    pub fn configured_directory(&self) -> Result<&Directory, Problem> {
        self.directory.as_ref().ok_or_else(|| {
            Problem::new(Code::NotFound, "no directory is configured")
                .next("configure one with `sanctum directory set`")
        })
    }

    /// Creates or updates the user of a directory entry that has access.
    pub fn admit(&mut self, person: &Person) -> Result<User, Problem> {
        self.configured_directory()?;
        let holder = self
            .user(&person.name)
            .and_then(|user| user.directory.as_ref());
        if holder.is_some_and(|link| link.id != person.id) {
            // The name belonged to another entry, from which this user inherits nothing.
            let former = super::unused(&format!("{}-former", person.name), |name| {
                self.user(name).is_some()
            });
            self.rename(&person.name, &former)?;
        }
        let mut link = Link {
            id: person.id.clone(),
            disabled: false,
            password_changed: person.password_changed.clone(),
        };
        let Some(User {
            name,
            directory: Some(known),
            ..
        }) = self.linked(&person.id).cloned()
        else {
            let user = User {
                directory: Some(link),
                ..User::local(&person.name, person.role, session_stamp()?)
            };
            self.add_user(user.clone())?;
            return Ok(user);
        };
        match known.password_changed < link.password_changed {
            true => self.replace_password(&name, session_stamp()?)?,
            // A replica of the directory may be behind.
            false => link.password_changed = known.password_changed,
        }
        let user = self.rename(&name, &person.name)?;
        (user.role, user.directory) = (person.role, Some(link));
        Ok(user.clone())
    }

    fn rename(&mut self, old: &str, new: &str) -> Result<&mut User, Problem> {
        for token in self.tokens.iter_mut().filter(|token| token.is_of(old)) {
            token.user = Some(new.to_owned());
        }
        let user = self.find(old)?;
        new.clone_into(&mut user.name);
        Ok(user)
    }

    /// Ends the sessions and personal tokens of a directory entry that has lost access.
    pub fn revoke(&mut self, id: &str) -> Result<(), Problem> {
        let Some(User { name, totp, .. }) = self.linked(id).cloned() else {
            return Ok(());
        };
        if totp.is_none() {
            return self.remove_user(&name);
        }
        self.replace_password(&name, session_stamp()?)?;
        let user = self.find(&name)?;
        user.role = UserRole::Viewer;
        if let Some(link) = &mut user.directory {
            link.disabled = true;
        }
        Ok(())
    }
}
