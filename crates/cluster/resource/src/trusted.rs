//! What may run as root: programs that nobody but root can put there or change.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use crate::{Trouble, limits};

const ROOT: u32 = 0;
/// Writable by a group or by everybody.
const OTHERS_WRITE: u32 = 0o022;
const EXECUTABLE: u32 = 0o111;

/// Whether a path leads to a program that is fit to be run. It is to be run by that path: some programs do
/// what they are called.
///
/// # Errors
/// It is not there, is no program, or somebody other than root could replace it.
pub(crate) fn program(path: &Path) -> Result<(), Trouble> {
    if let Err(source) = fs::metadata(path)
        && source.kind() == std::io::ErrorKind::NotFound
    {
        return Err(Trouble::NoProgram {
            path: path.to_owned(),
            source,
        });
    }
    match fs::metadata(resolve(path)?) {
        Ok(data) if data.is_file() && data.mode() & EXECUTABLE != 0 => Ok(()),
        _ => Err(refused(path, "it is not an executable file")),
    }
}

/// A folder that only root can replace, by its path without links.
///
/// # Errors
/// As for a program.
pub(crate) fn folder(path: &Path) -> Result<PathBuf, Trouble> {
    let found = resolve(path)?;
    if !found.is_dir() {
        return Err(refused(path, "it is not a directory"));
    }
    Ok(found)
}

/// Goes a path step by step, for each folder and link on the way decides where the next step leads.
fn resolve(path: &Path) -> Result<PathBuf, Trouble> {
    let mut ahead: VecDeque<OsString> = steps(path);
    let mut at = PathBuf::from("/");
    let mut links = 0;
    loop {
        let data = fs::symlink_metadata(&at);
        let data = data.map_err(|error| refused(path, &format!("{}: {error}", at.display())))?;
        if data.is_symlink() {
            links += 1;
            let to = fs::read_link(&at)
                .ok()
                .filter(|_| links <= limits::LINKS_MAX);
            let to = to.ok_or_else(|| refused(path, "too many levels of symbolic links"))?;
            at.pop();
            if to.is_absolute() {
                at = PathBuf::from("/");
            }
            steps(&to)
                .into_iter()
                .rev()
                .for_each(|step| ahead.push_front(step));
        } else if data.uid() != ROOT || data.mode() & OTHERS_WRITE != 0 {
            let why = format!("{} is writable by users other than root", at.display());
            return Err(refused(path, &why));
        }
        match ahead.pop_front() {
            Some(step) if step == ".." => drop(at.pop()),
            Some(step) => at.push(step),
            None => return Ok(at),
        }
    }
}

fn steps(path: &Path) -> VecDeque<OsString> {
    let steps = path.components().filter_map(|step| match step {
        Component::Normal(name) => Some(name.to_owned()),
        Component::ParentDir => Some("..".into()),
        _ => None,
    });
    steps.collect()
}

fn refused(path: &Path, why: &str) -> Trouble {
    Trouble::Untrusted {
        path: path.to_owned(),
        why: why.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_what_root_alone_can_change() {
        assert!(program(Path::new("/bin/sh")).is_ok());
        assert!(program(Path::new("/usr/bin/../bin/env")).is_ok());
        assert!(folder(Path::new("/usr/lib")).is_ok());
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("sh");
        symlink("/bin/sh", &link).unwrap();
        // The folder of temporary files is everybody's.
        for (path, why) in [
            (link.as_path(), "users other than root"),
            (Path::new("/etc/passwd"), "not an executable file"),
            (Path::new("/usr/bin"), "not an executable file"),
            (Path::new("/usr/bin/no-such-program"), "No such file"),
        ] {
            let refused = program(path).unwrap_err().to_string();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
