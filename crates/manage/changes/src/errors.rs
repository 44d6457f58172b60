//! Converts errors of the settings store and the data path into API problems, so that a fault reads the same everywhere.

use std::error::Error;
use std::path::Path;

use api::{Code, Problem, problem};
use iscsi_target::provision::{Fault, ProvisionError};
use iscsi_target::snapshot::{ErrorKind, SnapshotError};
use iscsi_target::{Refusal, ServiceError};
use settings::{
    ActivateError, CommitError, Document, ExportError, GenerationError, ImportError, LoadError,
    ProposeError, SecretsError, StageError,
};
use tasks::internal;

use crate::limits;

/// The data path would not have it.
pub fn service(error: &ServiceError) -> Problem {
    let text = error.to_string();
    match error {
        ServiceError::Config(error) => settings_refused(&[format!("iscsi.{error}")]),
        ServiceError::NotFound { what, .. } => Problem::new(Code::NotFound, text)
            .next(format!("check the name with `sanctum {what} list`")),
        ServiceError::Stuck { .. } => Problem::new(Code::TimedOut, text)
            .next("the change was applied; check `sanctum device list` and the system log"),
        ServiceError::Unflushed { .. } => Problem::new(Code::Internal, text)
            .next("the change was applied; check the disk and the system log"),
        ServiceError::NotSwitched { .. } => Problem::new(Code::Busy, text)
            .next("check `sanctum device list` and the system log; nothing was changed"),
        ServiceError::NotUndone { .. } => Problem::new(Code::Internal, text)
            .next("apply the settings again when the disk responds"),
        ServiceError::LoadFailed { device, .. } => Problem::new(Code::Refused, text)
            .next(format!("fix the cause, then run `sanctum device load {device}`")),
        ServiceError::Reserved { device, .. } => Problem::new(Code::Refused, text).next(format!(
            "list the reservation holders with `sanctum device show {device}`; release the reservations on those \
             initiators, or run `sanctum device clear-reservations {device}`"
        )),
ServiceError::Gateway { .. } => Problem::new(Code::Refused, text).next("check `sanctum gateway status`"),
        ServiceError::Gate { device, refusal } => gate(text, device, refusal),
        ServiceError::Listen { portal, .. } => Problem::new(Code::Refused, text)
            .causes(error)
            .next(format!(
                "check that the address of portal {portal} exists on this host and that no other program uses the \
                 port; nothing was changed"
            )),
        ServiceError::Device {
            fault: Fault::NoSpace,
            ..
        } => Problem::new(Code::NoSpace, text)
            .causes(error)
            .next("free some space or choose a smaller size; nothing was changed"),
        ServiceError::Device {
            fault: Fault::Refused,
            ..
        } => Problem::new(Code::Refused, text).next("follow the steps in the message; nothing was changed"),
        ServiceError::Device { device, .. } => Problem::new(Code::Refused, text)
            .causes(error)
            .next(format!(
                "check the path of device {device}, and that the service's user (sanctum-san in the packages) owns it; \
                 nothing was changed"
            )),
        _ => Problem::new(Code::Internal, text)
            .causes(error)
            .next("see the service log on this host"),
    }
}

/// A failed call to Ceph. The last sentence of its message is the next step.
#[expect(clippy::needless_pass_by_value, reason = "an argument of `map_err`")]
pub fn ceph(error: ceph::Error) -> Problem {
    use ceph::Error;
    let code = match error {
        Error::NoPool { .. } | Error::NoImage { .. } => Code::NotFound,
        Error::ImageExists { .. } => Code::AlreadyExists,
        Error::Locked { .. } | Error::InUse { .. } => Code::InUse,
        Error::Unreachable { .. } => Code::TimedOut,
        Error::Fenced => Code::Busy,
        Error::Full { .. } => Code::NoSpace,
        _ => Code::Refused,
    };
    let text = error.to_string();
    let (what, next) = text
        .rsplit_once(". ")
        .unwrap_or((&text, "check `ceph status`"));
    let (first, rest) = next.split_at_checked(1).unwrap_or(("", next));
    Problem::new(code, what).next(first.to_lowercase() + rest)
}

/// The host has no Ceph settings.
pub fn no_ceph() -> Problem {
    problem!(NotFound, "this host does not use Ceph")
        .next("run `sanctum device create rbd`, `sanctum gateway create` or `sanctum gateway join`")
}

/// As [`service`], but names the portal of the `active` settings that holds the port of another portal.
pub(crate) fn prepare(error: &ServiceError, active: &Document) -> Problem {
    if let ServiceError::Listen {
        portal,
        address,
        source,
    } = error
        && source.kind() == std::io::ErrorKind::AddrInUse
        && let Some(holder) = active.iscsi.portals.iter().find(|other| {
            let overlaps = other.address == address.ip()
                || other.address.is_unspecified()
                || address.ip().is_unspecified();
            other.enabled && other.port == address.port() && overlaps
        })
    {
        let (name, held) = (&holder.name, holder.socket_address());
        let what = format!(
            "portal {portal} cannot listen on {address}: portal {name} uses this port on {held}"
        );
        return Problem::new(Code::Refused, what).next(format!(
            "choose another port, or run `sanctum portal disable {name}` and try again; nothing was changed"
        ));
    }
    service(error)
}

/// A disk stays with its cluster, or out of one.
fn gate(text: String, device: &str, refusal: &Refusal) -> Problem {
    let (code, next_step) = match refusal {
        Refusal::NotEnrolled => (
            Code::Refused,
            "add the disk to the cluster first with `sanctum cluster disk add`".to_owned(),
        ),
        Refusal::Taken { .. } => (
            Code::InUse,
            format!(
                "remove the disk from that cluster; if the cluster no longer exists, run `sanctum device release {device}`"
            ),
        ),
        Refusal::Forged => (
            Code::Forbidden,
            "check whether the cluster was re-created after the disk was added to it".to_owned(),
        ),
        Refusal::Late { .. } => (
            Code::Refused,
            "no action is needed: another node now owns the disk".to_owned(),
        ),
        Refusal::NotWritable => (Code::Refused, "choose a writable device".to_owned()),
        Refusal::Senseless => (
            Code::InvalidRequest,
            "run the same release on all hosts".to_owned(),
        ),
        Refusal::Full => (
            Code::Refused,
            "stop the VMs that use the disk, remove the disk from the cluster, and add it again"
                .to_owned(),
        ),
        Refusal::Reserved => (
            Code::Refused,
            format!(
                "list the reservation holders with `sanctum device show {device}`; when the device is unused, run \
                 `sanctum device clear-reservations {device}`"
            ),
        ),
    };
    Problem::new(code, text).next(next_step)
}

/// The service stopped, but not all of it ended.
pub(crate) fn unfinished(left: &iscsi_target::Unfinished) -> Problem {
    Problem::new(Code::TimedOut, left.to_string())
        .next("check these disks and the system log before you restart the service")
}

/// What backs a device could not be made, looked at or removed.
pub fn provision(error: &ProvisionError) -> Problem {
    let (code, next_step) = match error.fault() {
        Fault::Exists => (
            Code::AlreadyExists,
            "choose another --path, or use the file with `sanctum device create image --existing`",
        ),
        Fault::Leftover => (
            Code::AlreadyExists,
            "restore the image that the sidecar file belongs to, delete the sidecar file if that image no longer \
             exists, or choose another --path",
        ),
        Fault::NoSpace => (
            Code::NoSpace,
            "free some space, choose a smaller size, or use `--provisioning thin`",
        ),
        Fault::Missing => (
            Code::NotFound,
            "check the path; to create a new file, omit --existing",
        ),
        Fault::Cancelled => (Code::Cancelled, ""),
        Fault::Invalid => (Code::InvalidRequest, "choose another size"),
        _ => (Code::Refused, "fix the error, or choose another --path"),
    };
    Problem::new(code, error.to_string())
        .causes(error)
        .next(next_step)
}

/// Settings that would be wrong; each line is a place and a reason.
pub fn settings_refused(lines: &[String]) -> Problem {
    let mut problem = problem!(InvalidSettings, "invalid settings; nothing was changed")
        .next("correct the listed settings and try again");
    problem.details.extend_from_slice(lines);
    problem
}

/// The API error for a failed snapshot operation.
pub fn snapshot(error: &SnapshotError) -> Problem {
    let code = match error.kind {
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::Exists => Code::AlreadyExists,
        ErrorKind::Invalid => Code::InvalidRequest,
        ErrorKind::Unsupported | ErrorKind::Locked => Code::Refused,
        ErrorKind::InUse => Code::InUse,
        ErrorKind::Busy => Code::Busy,
        ErrorKind::LowSpace => Code::NoSpace,
        ErrorKind::Cancelled => Code::Cancelled,
        ErrorKind::Failed => Code::Internal,
    };
    Problem::new(code, error.to_string()).next(match code {
        Code::NotFound => "check the names with `sanctum device list` and `sanctum snapshot list`",
        Code::AlreadyExists => "choose another name",
        Code::Busy => "try again later",
        Code::NoSpace => "delete unneeded snapshots or free other space, then try again",
        _ => "",
    })
}

/// A change of what a policy has fixed.
pub(crate) fn locked(policy: &str, lines: &[String]) -> Problem {
    let what = format!("policy `{policy}` does not allow this change; nothing was changed");
    let mut problem = Problem::new(Code::Refused, what).next(
        "change the policy with `sanctum apply FILE --to HOSTS`, or remove it with `sanctum apply --remove --to HOSTS`",
    );
    problem.details.extend_from_slice(lines);
    problem
}

/// As [`settings_refused`], for a plan whose accounts of these users have no secret.
pub(crate) fn plan_refused(lines: &[String], users: &[&str]) -> Problem {
    let problem = settings_refused(lines);
    if users.is_empty() {
        return problem;
    }
    let mut add: Vec<String> = users
        .iter()
        .take(limits::ACCOUNTS_NAMED_MAX)
        .map(|user| format!("`sanctum chap create {}`", api::quoted(Path::new(user))))
        .collect();
    if users.len() > add.len() {
        add.push(format!("and {} more", users.len() - add.len()));
    }
    problem.next(format!(
        "a CHAP account has no secret on this host: create the account first ({}), or use a secret that `sanctum \
         chap list` shows",
        add.join("; ")
    ))
}

/// One line for each problem in a settings document.
pub fn places(problems: &settings::Problems) -> Vec<String> {
    problems.to_string().lines().map(str::to_owned).collect()
}

/// No plan could be made.
pub fn propose(error: &ProposeError) -> Problem {
    match error {
        ProposeError::Invalid(problems) => settings_refused(&places(problems)),
        ProposeError::Write(error) => settings_refused(&[error.to_string()]),
        ProposeError::Generation(error) => generation(error),
        ProposeError::Read(_) => internal(error),
    }
}

/// A generation cannot be had.
pub fn generation(error: &GenerationError) -> Problem {
    match error {
        GenerationError::Unknown { .. } => Problem::new(Code::NotFound, error.to_string())
            .next("list the revisions with `sanctum settings history`"),
        GenerationError::Unusable { number, problems } => {
            let mut problem = problem!(Refused, "revision {number} is damaged")
                .next("choose another revision from `sanctum settings history`");
            problem.details = places(problems);
            problem
        }
        GenerationError::Read { .. } => internal(error),
    }
}

/// Settings cannot be taken away.
pub fn export(error: &ExportError) -> Problem {
    match error {
        ExportError::WeakPassphrase => {
            Problem::new(Code::InvalidRequest, error.to_string()).next("choose a longer passphrase")
        }
        ExportError::Crypto | ExportError::Write(_) => internal(error),
    }
}

/// An export cannot be read.
pub fn import(error: &ImportError) -> Problem {
    match error {
        ImportError::Invalid(problems) => settings_refused(&places(problems)),
        ImportError::PassphraseNeeded | ImportError::WrongPassphrase => {
            Problem::new(Code::InvalidRequest, error.to_string())
                .next("enter the passphrase that was used for the export; nothing was changed")
        }
        ImportError::Secrets(error) => secrets(error),
        ImportError::Sealed { .. } | ImportError::Write(_) => {
            settings_refused(&[error.to_string()])
        }
    }
}

/// A plan was not staged.
pub(crate) fn stage(error: &StageError) -> Problem {
    match error {
        StageError::Refused(problems) => settings_refused(&places(problems)),
        StageError::Conflict { .. } => Problem::new(Code::GenerationConflict, error.to_string())
            .next("review the current settings with `sanctum settings show`, then try again"),
        StageError::ChangedOutside => Problem::new(Code::Refused, error.to_string())
            .next("do not edit that file; use `sanctum settings apply FILE`. Restart the service to see how to adopt or \
             restore the file"),
        StageError::Busy => Problem::new(Code::Busy, error.to_string()).next("try again"),
        StageError::Write(source) => full(source, unwritten(error)),
    }
}

/// A plan was not carried out.
pub(crate) fn activate(error: &ActivateError) -> Problem {
    let problem = unwritten(error);
    match error {
        ActivateError::NotActivated(source) | ActivateError::NotConfirmed { source, .. } => {
            full(source, problem)
        }
    }
}

/// A plan was not committed.
pub fn commit(error: &CommitError) -> Problem {
    match error {
        CommitError::Stage(error) => stage(error),
        CommitError::Activate(error) => activate(error),
    }
}

/// The data directory's disk did not take what was written.
fn unwritten(error: &dyn Error) -> Problem {
    Problem::new(Code::Internal, error.to_string())
        .causes(error)
        .next("check the disk of the data directory, then try again")
}

/// A full disk is something that a person can do something about.
fn full(source: &std::io::Error, mut problem: Problem) -> Problem {
    if matches!(
        source.kind(),
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded
    ) {
        problem.code = Code::NoSpace;
        problem.next_step = "free some space on the file system of the data directory".to_owned();
    }
    problem
}

/// A secret cannot be kept or used.
pub fn secrets(error: &SecretsError) -> Problem {
    let code = match error {
        SecretsError::Name { .. } | SecretsError::Value { .. } => Code::InvalidRequest,
        SecretsError::Unknown { .. } => Code::NotFound,
        SecretsError::TooMany | SecretsError::TooOpen { .. } | SecretsError::NotOurs { .. } => {
            Code::Refused
        }
        SecretsError::Damaged { .. } => Code::InvalidSettings,
        SecretsError::Write { source, .. } => {
            return full(source, unwritten(error));
        }
        _ => Code::Internal,
    };
    let next_step = match error {
        SecretsError::Value { .. } => {
            "use 12 to 16 letters and digits, which every initiator accepts, or use --generate"
        }
        SecretsError::Damaged { .. } => "correct that line of the file, then start the service",
        SecretsError::Name { .. } => "choose another name",
        SecretsError::Unknown { .. } => {
            "check which accounts use the secret with `sanctum chap list`"
        }
        SecretsError::TooMany => "delete unused accounts with `sanctum chap delete USER`",
        SecretsError::TooOpen { .. } | SecretsError::NotOurs { .. } => {
            "correct the owner and mode of the file, then try again"
        }
        _ => "check the disk of the data directory and the service log",
    };
    Problem::new(code, error.to_string())
        .causes(error)
        .next(next_step)
}

/// There are no settings to start with.
pub fn load(error: &LoadError, data_dir: &Path) -> Problem {
    let dir = api::quoted(data_dir);
    let back = |restorable: Option<&settings::Generation>| match restorable {
        Some(generation) => format!(
            "restore revision {} ({}) with `sanctumd restore --data-dir {dir}`",
            generation.number, generation.why
        ),
        None => "re-create the file from an export (no intact revision is available)".to_owned(),
    };
    match error {
        LoadError::Absent { .. } => Problem::new(Code::NotFound, error.to_string()).next(format!(
            "create the settings with `sanctum setup --data-dir {dir}`"
        )),
        LoadError::Missing { path, restorable } => {
            problem!(InvalidSettings, "{} is missing", path.display())
                .next(back(restorable.as_deref()))
        }
        LoadError::Unusable {
            path,
            problems,
            restorable,
        } => {
            let mut problem =
                problem!(InvalidSettings, "{} is invalid", path.display()).next(format!(
                    "correct the file and run `sanctumd adopt --data-dir {dir}`, or {}",
                    back(restorable.as_deref())
                ));
            problem.details = places(problems);
            problem
        }
        LoadError::Changed {
            path,
            problem,
            restorable,
        } => Problem::new(
            Code::InvalidSettings,
            format!("{} was modified outside the service", path.display()),
        )
        .detail(problem.to_string())
        .next(format!(
            "if you edited the file, run `sanctumd adopt --data-dir {dir}`; otherwise {}",
            back(restorable.as_deref())
        )),
        LoadError::Read { .. } => internal(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_told_as_such() {
        let source = || std::io::Error::from(std::io::ErrorKind::StorageFull);
        assert_eq!(stage(&StageError::Write(source())).code, Code::NoSpace);
        assert_eq!(
            activate(&ActivateError::NotActivated(source())).code,
            Code::NoSpace
        );
        let other = std::io::Error::from(std::io::ErrorKind::PermissionDenied);
        assert_eq!(stage(&StageError::Write(other)).code, Code::Internal);
    }

    #[test]
    fn a_device_that_finds_no_space_is_told_as_such() {
        let failed = |fault| {
            service(&ServiceError::Device {
                device: "d".to_owned(),
                reason: "why".to_owned(),
                fault,
            })
        };
        assert_eq!(failed(Fault::NoSpace).code, Code::NoSpace);
        assert_eq!(failed(Fault::Other).code, Code::Refused);
    }

    #[test]
    fn a_port_that_another_portal_holds_names_that_portal() {
        let text = b"version = 1\n[[iscsi.portal]]\nname = 'all'\naddress = '0.0.0.0'";
        let active = settings::parse(text).unwrap();
        let refused = |port| {
            let error = ServiceError::Listen {
                portal: "new".to_owned(),
                address: ([192, 0, 2, 1], port).into(),
                source: std::io::ErrorKind::AddrInUse.into(),
            };
            prepare(&error, &active)
        };
        let own = refused(3260);
        assert_eq!(
            own.what,
            "portal new cannot listen on 192.0.2.1:3260: portal all uses this port on 0.0.0.0:3260"
        );
        assert!(own.next_step.contains("`sanctum portal disable all`"));
        assert!(refused(3261).next_step.contains("no other program"));
    }

    #[test]
    fn what_was_changed_is_not_told_as_unchanged() {
        let problem = service(&ServiceError::LoadFailed {
            device: "d0".to_owned(),
            reason: "it is gone".to_owned(),
        });
        let told = format!("{} {}", problem.what, problem.next_step);
        assert!(!told.contains("nothing was changed"), "{told}");
        assert!(told.contains("sanctum device load d0"), "{told}");
    }

    #[test]
    fn damaged_settings_name_line_and_ways_out() {
        let problems = settings::parse(b"version = 1\n[service]\nnmae = \"x\"\n").unwrap_err();
        let error = LoadError::Unusable {
            path: "/d/settings/current.toml".into(),
            problems,
            restorable: None,
        };
        let problem = load(&error, Path::new("/d"));
        assert!(
            problem.details[0].starts_with("line 3"),
            "{:?}",
            problem.details
        );
        assert!(problem.next_step.contains("sanctumd adopt --data-dir /d"));
    }
}
