//! Checks and descriptions that many requests share.

use api::people::UserRole;

use api::task::{TaskKind, TaskObject};
use api::{Code, Problem, problem};
use auth::{Caller, Credential};
use tasks::NewTask;

use crate::admin::By;

/// Refuses a missing object. `noun` is the command that lists its kind.
pub fn named<T>(found: Option<T>, noun: &str, what: &str) -> Result<T, Problem> {
    found.ok_or_else(|| {
        Problem::new(Code::NotFound, format!("{what} does not exist"))
            .next(format!("check the name with `sanctum {noun} list`"))
    })
}

/// The fields that a request sets, for the history: `cache = "none", size = 4096`. Not for requests with secrets.
pub fn fields(request: &impl serde::Serialize) -> String {
    let request = serde_json::to_value(request).unwrap_or_default();
    let fields = request.as_object().into_iter().flatten();
    let set = fields.filter(|(_, value)| !value.is_null());
    Vec::from_iter(set.map(|(key, value)| format!("{key} = {value}"))).join(", ")
}

/// Refuses a name that is taken.
pub fn fresh(taken: bool, what: &str, next_step: &str) -> Result<(), Problem> {
    if taken {
        return Err(problem!(AlreadyExists, "{what} already exists").next(next_step));
    }
    Ok(())
}

/// Like [`fresh`], if the only remedy is another name.
pub fn unused(taken: bool, noun: &str, name: &str) -> Result<(), Problem> {
    fresh(taken, &format!("{noun} {name}"), "choose another name")
}

impl By {
    /// An administrator that the service has identified itself, such as a cluster.
    pub const fn local(name: String) -> Self {
        let (role, proof) = (Some(UserRole::Administrator), Credential::Here);
        Self {
            caller: Caller { name, role, proof },
            expect: None,
            why: None,
        }
    }

    /// The same caller for a later change, when the precondition has been checked.
    #[must_use]
    pub fn unconditional(&self) -> Self {
        Self {
            expect: None,
            ..self.clone()
        }
    }

    /// Refuses a caller with a lower role than `least`.
    pub fn needs(&self, least: UserRole, what: &str, next: &str) -> Result<(), Problem> {
        if self.caller.role >= Some(least) {
            return Ok(());
        }
        let (name, least) = (&self.caller.name, least.name());
        let what = format!("{name} is not allowed to {what}: only {least} can do that");
        Err(Problem::new(Code::Forbidden, what).next(next))
    }

    /// Refuses a caller who is not an administrator.
    pub fn needs_admin(&self, what: &str, next: &str) -> Result<(), Problem> {
        self.needs(UserRole::Administrator, what, next)
    }

    /// A task of this caller.
    pub fn task(
        &self,
        kind: TaskKind,
        objects: impl Into<Vec<TaskObject>>,
        what: String,
    ) -> NewTask {
        NewTask::new(&self.caller.name, kind, objects, what)
    }
}

/// The two names in the path of a request, such as a device and its snapshot.
pub type Names = (String, String);
