//! This host's initiator: supervises attach processes and discovers targets.

use std::path::PathBuf;

use api::{Code, Problem};
use attach::{Change, FindError, Finder, OrderError, Supervisor};
use attach_config::status::State;
use events::Draft;
use secrecy::ExposeSecret;
use settings::{Document, Secrets};
use tokio::sync::mpsc;

use crate::limits;

/// The supervisor and the finder.
#[derive(Debug)]
pub struct Initiator {
    /// Runs one process for each attachment.
    pub supervisor: Supervisor,
    /// Discovers targets and LUNs.
    pub finder: Finder,
}

impl Initiator {
    /// Begins to keep what a document has; waits for nothing. Within a runtime.
    pub fn start(
        directory: PathBuf,
        document: &Document,
        secrets: &Secrets,
        events: events::Store,
    ) -> Self {
        // Where the program was replaced since, the name leads to the new one.
        let program = std::env::current_exe().unwrap_or_else(|_| "sanctumd".into());
        let options = attach::Options { directory, program };
        let secret_of = |name: &str| exposed(secrets, name);
        let (changes, told) = mpsc::channel(limits::NOTICES_WAITING);
        boxed::spawn(record(told, events));
        Self {
            supervisor: Supervisor::start(options, &document.initiator, &secret_of, changes),
            finder: Finder::default(),
        }
    }

    /// Follows a change that is in force.
    pub fn apply(&self, document: &Document, secrets: &Secrets) {
        let secret_of = |name: &str| exposed(secrets, name);
        self.supervisor.apply(&document.initiator, &secret_of);
    }
}

/// Changes of state become events.
async fn record(mut told: mpsc::Receiver<Change>, events: events::Store) {
    while let Some(change) = told.recv().await {
        if let Some(draft) = event(&change) {
            events.record(draft);
        }
    }
}

fn event(change: &Change) -> Option<Draft> {
    let id = &change.id;
    let message = match change.state {
        State::Failed => format!("Disk {id} has failed"),
        state => format!("Disk {id} is {}", state.words()),
    };
    let draft = match change.state {
        State::Online => Draft::info("disk-online", id, &message),
        State::Offline => Draft::info("disk-offline", id, &message),
        State::WaitingForPaths => Draft::warning("disk-waiting", id, &message),
        State::Fenced => Draft::error("disk-fenced", id, &message),
        State::Failed => Draft::error("disk-failed", id, &message),
        // What it comes to is told.
        State::Connecting => return None,
    };
    let draft = match &change.reason {
        Some(reason) => draft.cause(reason),
        None => draft,
    };
    Some(match &change.next_step {
        Some(next) if !next.is_empty() => draft.next_step(next),
        _ => draft,
    })
}

pub(crate) fn exposed(secrets: &Secrets, name: &str) -> Option<String> {
    secrets
        .get(name)
        .map(|secret| secret.expose_secret().to_owned())
}

/// An attachment was not changed.
pub fn order_trouble(error: &OrderError) -> Problem {
    let text = error.to_string();
    match error {
        OrderError::Unknown(_) => {
            Problem::new(Code::NotFound, text).next("list the attachments with `sanctum initiator list`")
        }
        OrderError::Refused { refused, .. } => {
            let code = match refused.in_use {
                true => Code::InUse,
                false => Code::Refused,
            };
            Problem::new(code, text).next(refused.next_step.clone())
        }
        OrderError::NotOnline { id, .. } => Problem::new(Code::Refused, text).next(format!(
            "bring the disk online with `sanctum disk online {id}`, or check its state with `sanctum initiator list`"
        )),
        _ => Problem::new(Code::Busy, text).next("restart the service"),
    }
}

/// Nothing was found.
pub fn find_trouble(error: &FindError) -> Problem {
    let text = error.to_string();
    match error {
        FindError::Start(_) => Problem::new(Code::Internal, text)
            .next("see the service log on this host"),
        FindError::Secrets(_) => Problem::new(Code::InvalidRequest, text)
            .next("give the CHAP secret with --chap-user and --chap-secret-file"),
        FindError::Discover(_) => Problem::new(Code::Refused, text).next(
            "check that the portal is listening and allows this host; `sanctum initiator show` prints the initiator name",
        ),
        _ => Problem::new(Code::Refused, text)
            .next("check that the target allows this host's initiator name, network and CHAP account"),
    }
}
