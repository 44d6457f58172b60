//! Doing what the preview showed.
//!
//! Each step looks again whether the host is still as the preview said; where it is not, it is left.
//! A step that fails keeps back only those that need it: settings and interfaces stand alone, the
//! firewall's steps build on each other. A file gets its new text by rename, after its old text was
//! kept: at every moment one of the two is there whole.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use atomic_file::AtomicFile;
use serde::Serialize;

use crate::collect::{read, run, words};
use crate::fix::plan::merged;
use crate::fix::{Plan, Step};

/// What was done, and what was not.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Applied {
    /// What undoes it, for a shell, the last step first.
    pub undo: Vec<String>,
    /// Steps that were not made.
    pub failures: Vec<Failed>,
}

/// A step that was not made.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub struct Failed {
    /// The step.
    pub what: String,
    /// Why.
    pub why: String,
}

impl Plan {
    /// Makes the steps, in order.
    pub fn apply(&self) -> Applied {
        let mut applied = Applied::default();
        let mut refused = Vec::new();
        let mut broken = false;
        for (number, step) in self.steps.iter().enumerate() {
            let made = if broken {
                Err("skipped because an earlier step that it depends on failed".to_owned())
            } else {
                make(step, &refused)
            };
            match made {
                Ok(true) => applied.undo.insert(0, step.undo()),
                Ok(false) => {}
                Err(why) => {
                    broken |= number >= self.chained;
                    if let Step::Setting { key, .. } = step {
                        refused.push(key.as_str());
                    }
                    let what = step.what();
                    applied.failures.push(Failed { what, why });
                }
            }
        }
        applied
    }
}

/// What programs say that had nothing to do: ufw, firewalld.
const NOTHING_TO_DO: [&str; 2] = ["Skipping adding existing rule", "ALREADY_ENABLED"];

/// Whether something was changed: what was so before is not to be undone.
fn make(step: &Step, refused: &[&str]) -> Result<bool, String> {
    match step {
        Step::Setting {
            path, was, value, ..
        } => set(path, was, value).map(|()| true),
        Step::Write {
            path,
            was,
            text,
            kept,
            settings,
        } => {
            let mut taken = settings.clone();
            taken.retain(|key, _| !refused.contains(&key.as_str()));
            let written = if taken.len() == settings.len() {
                text.clone()
            } else if taken.is_empty() {
                return Ok(false);
            } else {
                merged(was.as_deref(), &taken)
            };
            let replaced = replace(path, was.as_deref(), &written, kept);
            replaced.map_err(|error| failed(path, &error))?;
            Ok(true)
        }
        Step::Run { words, .. } => {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let output = run(&words)?;
            let said = format!("{}{}", output.stdout, output.stderr);
            output.wanted()?;
            Ok(!NOTHING_TO_DO.iter().any(|text| said.contains(text)))
        }
    }
}

fn set(path: &Path, was: &str, value: &str) -> Result<(), String> {
    let now = words(&read(path)?);
    if now != *was {
        return Err(format!(
            "the value changed from `{was}` to `{now}` after the check; run the command again"
        ));
    }
    let line = format!("{value}\n");
    let written = OpenOptions::new().write(true).open(path);
    written
        .and_then(|mut file| file.write_all(line.as_bytes()))
        .map_err(|error| failed(path, &error))?;
    match words(&read(path)?) {
        taken if taken == *value => Ok(()),
        other => Err(format!("the kernel set `{other}` instead of `{value}`")),
    }
}

fn failed(path: &Path, error: &io::Error) -> String {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => " (run as root)",
        io::ErrorKind::ReadOnlyFilesystem => {
            " (read-only file system, which is common in containers)"
        }
        _ => "",
    };
    format!("{}: {error}{hint}", path.display())
}

fn replace(path: &Path, was: Option<&str>, text: &str, kept: &Path) -> io::Result<()> {
    // The plan has followed links. What is here now may be a device, which a rename would replace.
    let now = match fs::symlink_metadata(path) {
        Ok(found) if found.is_file() => Some(fs::read_to_string(path)?),
        Ok(_) => {
            return Err(io::Error::other(
                "not a regular file; run the command again",
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => return Err(error),
    };
    if now.as_deref() != was {
        return Err(io::Error::other(
            "the file changed after the check; run the command again",
        ));
    }
    let directory = path
        .parent()
        .ok_or_else(|| io::Error::other("not a file path"))?;
    fs::create_dir_all(directory)?;
    let mode = match fs::metadata(path) {
        Ok(found) => found.permissions().mode() & 0o7777,
        Err(_) => 0o644,
    };
    if let Some(was) = was {
        whole(kept, was, mode)?;
    }
    let file = AtomicFile::new(path).temporary(draft_name(path));
    Ok(file.mode(mode).write(text.as_bytes())?)
}

fn draft_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    // A draft that a kill left behind must not stand in the way of the next.
    name.push(format!(".sanctum-draft.{}", std::process::id()));
    PathBuf::from(name)
}

/// A new file with a text, on disk.
fn whole(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path)?;
    file.set_permissions(fs::Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_file_is_replaced_whole_and_its_old_text_kept() {
        let place = tempfile::tempdir().unwrap();
        let (path, kept) = (
            place.path().join("a.conf"),
            place.path().join("a.conf.sanctum-undo.1"),
        );
        fs::write(&path, "old\n").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        replace(&path, Some("old\n"), "new\n", &kept).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "new\n");
        assert_eq!(fs::read_to_string(&kept).unwrap(), "old\n");
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert_eq!(
            fs::read_dir(place.path()).unwrap().count(),
            2,
            "no draft is left"
        );
    }

    #[test]
    fn what_changed_meanwhile_is_left_alone() {
        let place = tempfile::tempdir().unwrap();
        let (path, kept) = (place.path().join("a"), place.path().join("b"));
        fs::write(&path, "theirs\n").unwrap();
        assert!(replace(&path, Some("old\n"), "new\n", &kept).is_err());
        assert!(replace(&path, None, "new\n", &kept).is_err());
        assert_eq!(fs::read_to_string(&path).unwrap(), "theirs\n");
        assert!(!kept.exists());
    }

    #[test]
    fn what_is_no_file_is_left_alone() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("masked");
        std::os::unix::fs::symlink("/dev/null", &path).unwrap();
        for was in [None, Some("")] {
            assert!(replace(&path, was, "new\n", &place.path().join("kept")).is_err());
        }
        assert!(fs::symlink_metadata(&path).unwrap().is_symlink());
    }

    fn command(words: &[&str]) -> Step {
        Step::Run {
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            undo: format!("undo {}", words[0]),
        }
    }

    #[test]
    fn a_failure_keeps_back_only_what_needs_it() {
        let [good, bad] = [command(&["true"]), command(&["false"])];
        let mut plan = Plan {
            steps: vec![bad.clone(), good.clone(), bad, good],
            chained: 4,
            remarks: Vec::new(),
        };
        let alone = plan.apply();
        assert_eq!((alone.undo.len(), alone.failures.len()), (2, 2));
        plan.chained = 1;
        let chained = plan.apply();
        assert_eq!(chained.undo, ["undo true"]);
        assert_eq!(chained.failures.len(), 3);
        assert!(
            chained.failures[2].why.contains("an earlier step"),
            "{chained:?}"
        );
    }

    #[test]
    fn what_was_so_before_is_not_undone() {
        let words = ["echo", "Skipping adding existing rule"];
        let plan = Plan {
            steps: vec![command(&words)],
            ..Plan::default()
        };
        assert_eq!(plan.apply(), Applied::default());
    }

    #[test]
    fn a_setting_that_the_kernel_refuses_is_not_kept() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        let setting = |name: &str, was: &str| Step::Setting {
            key: name.to_owned(),
            path: at(name),
            was: was.to_owned(),
            value: "1".to_owned(),
        };
        for name in ["a", "b"] {
            fs::write(at(name), "0\n").unwrap();
        }
        let settings = ["a", "b"].map(|name| (name.to_owned(), "1".to_owned()));
        let file = Step::Write {
            path: at("kept.conf"),
            was: None,
            text: "a = 1\nb = 1\n".to_owned(),
            kept: at("old"),
            settings: BTreeMap::from(settings),
        };
        let plan = Plan {
            steps: vec![setting("a", "7"), setting("b", "0"), file],
            chained: 3,
            remarks: Vec::new(),
        };
        let applied = plan.apply();
        assert_eq!((applied.undo.len(), applied.failures.len()), (2, 1));
        let text = fs::read_to_string(at("kept.conf")).unwrap();
        assert!(text.contains("b = 1") && !text.contains("a = 1"), "{text}");
    }
}
