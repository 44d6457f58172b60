//! Everything that the API does, in one table: how it is asked for, who may, what goes in and what comes out.
//!
//! The service lets nothing through that does not stand here, and asks it who may do what. The OpenAPI document
//! is made of it ([`openapi`](crate::openapi)).

mod define;
pub mod table;

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::people::UserRole;
use crate::request::{Change, Page};

/// How something is asked for.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Method {
    /// Looks.
    Get,
    /// Makes something, or does something.
    Post,
    /// Puts something in the place of another.
    Put,
    /// Changes a part.
    Patch,
    /// Takes away.
    Delete,
}

impl Method {
    /// As it stands in a request.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// Gives the schema of a type.
type Shape = fn(&mut SchemaGenerator) -> Schema;

/// What an answer is.
#[derive(Clone, Copy, Debug)]
pub enum Answer {
    /// JSON of this shape.
    Json(Shape),
    /// Server-sent events, whose data is JSON of this shape.
    Stream(Shape),
    /// Text for another program.
    Text,
    /// A WebSocket, whose messages are bytes.
    Socket,
}

/// One thing that the API does.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// How it is asked for.
    pub method: Method,
    /// Its path below [`PREFIX`](crate::PREFIX); names stand in braces.
    pub path: &'static str,
    /// The least that somebody has to be; nobody in particular where absent.
    pub least: Option<UserRole>,
    /// What it does, in a sentence.
    pub about: &'static str,
    /// The request's body.
    pub body: Option<Shape>,
    /// Whether the body is raw bytes instead of JSON.
    pub binary_body: bool,
    /// Query parameters that it shares with other operations: [`Change`] or [`Page`].
    pub shared_query: Option<Shape>,
    /// Its own query parameters.
    pub query: Option<Shape>,
    /// Whether it changes nothing. The client sends a [`Change`] with all other operations.
    pub read_only: bool,
    /// It can rest on what somebody has seen (`If-Match`).
    pub conditional: bool,
    /// Its answer.
    pub answer: Answer,
}

/// An operation with the types of its path parameters (as `fn(..)`), query, body and response (each as `(T,)` or `()`).
#[derive(Debug)]
pub struct Row<Path, Query, Body, Response> {
    /// The operation.
    pub operation: Operation,
    types: std::marker::PhantomData<(Path, Query, Body, Response)>,
}

fn shape<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

impl Operation {
    const fn new(method: Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            least: Some(UserRole::Administrator),
            about: "",
            body: None,
            binary_body: false,
            shared_query: None,
            query: None,
            read_only: matches!(method, Method::Get),
            conditional: false,
            answer: Answer::Json(shape::<()>),
        }
    }

    const fn about(self, doc_comment: &'static str) -> Self {
        Self {
            about: doc_comment.trim_ascii_start(),
            ..self
        }
    }

    const fn on_condition(self) -> Self {
        Self {
            shared_query: Some(shape::<Change>),
            conditional: true,
            ..self
        }
    }

    /// Leaves the parameters of [`Change`] out of the OpenAPI document.
    const fn without_change_query(self) -> Self {
        Self {
            shared_query: None,
            ..self
        }
    }

    /// Reports what a change would do, without making it.
    const fn dry_run(self) -> Self {
        Self {
            read_only: true,
            ..self.without_change_query()
        }
    }

    const fn by(self, least: UserRole) -> Self {
        Self {
            least: Some(least),
            ..self
        }
    }

    const fn by_anybody(self) -> Self {
        Self {
            least: None,
            ..self
        }
    }

    const fn takes<T: JsonSchema>(self) -> Self {
        Self {
            body: Some(shape::<T>),
            ..self
        }
    }

    const fn takes_bytes(self) -> Self {
        Self {
            binary_body: true,
            ..self
        }
    }

    /// A list that can be asked for in parts.
    const fn paged(self) -> Self {
        Self {
            shared_query: Some(shape::<Page>),
            ..self
        }
    }

    const fn asks<T: JsonSchema>(self) -> Self {
        Self {
            query: Some(shape::<T>),
            ..self
        }
    }

    const fn answers<T: JsonSchema>(self) -> Self {
        Self {
            answer: Answer::Json(shape::<T>),
            ..self
        }
    }

    const fn answers_text(self) -> Self {
        Self {
            answer: Answer::Text,
            ..self
        }
    }

    const fn becomes_socket(self) -> Self {
        Self {
            answer: Answer::Socket,
            ..self
        }
    }

    const fn streams<T: JsonSchema>(self) -> Self {
        Self {
            answer: Answer::Stream(shape::<T>),
            ..self
        }
    }

    /// The number of `{names}` in the path.
    const fn parameter_count(&self) -> usize {
        let (mut rest, mut count) = (self.path.as_bytes(), 0);
        while let [first, tail @ ..] = rest {
            count += (*first == b'{') as usize;
            rest = tail;
        }
        count
    }

    /// Whether a path leads here. Names in it may hold anything but a slash.
    fn is_at(&self, path: &str) -> bool {
        let (mut own, mut asked) = (self.path.split('/'), path.split('/'));
        loop {
            match (own.next(), asked.next()) {
                (None, None) => return true,
                (Some(own), Some(asked)) if own == asked && !own.starts_with('{') => {}
                (Some(own), Some(asked)) if own.starts_with('{') && !asked.is_empty() => {}
                _ => return false,
            }
        }
    }
}

/// Everything, by what it is about.
pub fn all() -> impl Iterator<Item = &'static Operation> {
    table::PARTS.iter().copied().flatten()
}

/// What was asked for.
#[derive(Clone, Debug)]
pub enum Found {
    /// This.
    Operation(&'static Operation),
    /// Something that can only be asked for in other ways: these.
    Otherwise(Vec<Method>),
    /// Nothing.
    Nothing,
}

/// Looks up a request. `path` is that below [`PREFIX`](crate::PREFIX) as it was sent: one that is written
/// otherwise leads nowhere.
pub fn find(method: &str, path: &str) -> Found {
    // What is answered without its body is the same question.
    let method = if method == "HEAD" { "GET" } else { method };
    let here: Vec<&Operation> = all().filter(|each| each.is_at(path)).collect();
    // A name can be written as a word of the API is: `/targets/luns`. The more exact path is meant.
    let words = |each: &&'static Operation| {
        each.path
            .split('/')
            .filter(|part| !part.starts_with('{'))
            .count()
    };
    let asked = here.iter().filter(|each| each.method.name() == method);
    match asked.copied().max_by_key(words) {
        Some(operation) => Found::Operation(operation),
        None if here.is_empty() => Found::Nothing,
        None => Found::Otherwise(here.iter().map(|each| each.method).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn least(method: &str, path: &str) -> Option<UserRole> {
        match find(method, path) {
            Found::Operation(operation) => operation.least,
            other => panic!("{method} {path}: {other:?}"),
        }
    }

    #[test]
    fn who_may_do_what() {
        use UserRole::{Administrator, Operator, Viewer};
        for (method, path, needed) in [
            ("GET", "/setup", None),
            ("POST", "/session", None),
            ("DELETE", "/session", Some(Viewer)),
            ("PUT", "/session/password", Some(Viewer)),
            ("GET", "/targets", Some(Viewer)),
            ("HEAD", "/targets", Some(Viewer)),
            ("POST", "/targets", Some(Operator)),
            ("GET", "/users", Some(Administrator)),
            ("POST", "/cluster/roles/web/move", Some(Operator)),
            ("POST", "/cluster/machines", Some(Administrator)),
            ("POST", "/cluster/machines/mail/ask", Some(Operator)),
            ("POST", "/cluster/machines/mail/end", Some(Operator)),
            ("POST", "/cluster/machines/mail/stay", Some(Operator)),
            ("GET", "/cluster/machines/mail", Some(Viewer)),
            ("GET", "/cluster/machines/mail/screen", Some(Operator)),
            ("GET", "/cluster/machines/mail/serial", Some(Operator)),
            ("PUT", "/cluster/roles/web", Some(Administrator)),
            ("PUT", "/devices/disk0/cluster", Some(Administrator)),
            ("PATCH", "/devices/disk0", Some(Operator)),
            ("GET", "/snapshots", Some(Viewer)),
            ("POST", "/snapshots", Some(Operator)),
            ("PUT", "/devices/a/snapshots/b/lock", Some(Administrator)),
            ("PUT", "/schedules/daily", Some(Administrator)),
            ("POST", "/schedules/daily/run", Some(Operator)),
            ("POST", "/disks/sdb/wipe", Some(Administrator)),
            ("POST", "/settings/export", Some(Administrator)),
            ("GET", "/branch", Some(Viewer)),
            ("GET", "/branch/fetched", Some(Operator)),
            ("GET", "/branch/certificate", Some(Administrator)),
            ("POST", "/branch/flush", Some(Operator)),
            ("DELETE", "/branch/contents/%2Fimages", Some(Administrator)),
        ] {
            assert_eq!(least(method, path), needed, "{method} {path}");
        }
    }

    #[test]
    fn what_is_no_path_leads_nowhere() {
        for path in [
            "",
            "/",
            "/target",
            "/targets/",
            "/targets//luns",
            "/targets/a/b",
            "targets",
            "/{target}",
        ] {
            assert!(matches!(find("GET", path), Found::Nothing), "{path}");
        }
        let Found::Otherwise(methods) = find("PUT", "/targets") else {
            panic!("targets are asked for in other ways");
        };
        assert_eq!(methods, [Method::Get, Method::Post]);
    }

    #[test]
    fn each_stands_there_once() {
        let mut seen: Vec<_> = all().map(|each| (each.path, each.method)).collect();
        let count = seen.len();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), count);
    }
}
