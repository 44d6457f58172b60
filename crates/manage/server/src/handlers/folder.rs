//! `/host/folder`: directory listings for the file picker.

use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use api::request::FolderQuery;
use api::view::{Folder, FolderEntry};
use api::{Result, problem};
use changes::{Admin, By};

use crate::{Routes, limits, op};

pub(super) fn routes() -> Routes {
    Routes::default().on(op::folder(), show)
}

async fn show(admin: Admin, by: By, FolderQuery { folder }: FolderQuery) -> Result<Folder> {
    if folder.is_some() {
        let next = "omit the directory to list the service's image directory";
        by.needs_admin("browse directories on this host", next)?;
    }
    let looked = admin.look(move |admin| {
        let path = match folder {
            Some(path) => path,
            None => admin.data_dir().images()?,
        };
        admin.paths().look(&path, entries)?
    });
    looked.await
}

fn entries(path: &Path) -> Result<Folder> {
    let failed = |error: std::io::Error| {
        problem!(Refused, "cannot read directory {}", path.display())
            .detail(error.to_string())
            .next("choose another directory")
    };
    if !path.is_absolute() {
        return Err(
            problem!(InvalidRequest, "{} is not an absolute path", path.display())
                .next("give a path that starts with \"/\""),
        );
    }
    let listed = std::fs::read_dir(path).map_err(failed)?;
    let mut entries: Vec<FolderEntry> = listed
        .filter_map(|entry| useful(&entry.ok()?.path()))
        .take(limits::FOLDER_ENTRIES_MAX + 1)
        .collect();
    let more = entries.len() > limits::FOLDER_ENTRIES_MAX;
    entries.truncate(limits::FOLDER_ENTRIES_MAX);
    entries.sort_by(|a, b| (!a.folder, &a.name).cmp(&(!b.folder, &b.name)));
    Ok(Folder {
        path: path.to_owned(),
        entries,
        more,
    })
}

/// Directories, files and disks; what a link leads to counts.
fn useful(path: &Path) -> Option<FolderEntry> {
    let about = path.metadata().ok()?;
    let kind = about.file_type();
    if !kind.is_dir() && !kind.is_file() && !kind.is_block_device() {
        return None;
    }
    Some(FolderEntry {
        name: path.file_name()?.to_str()?.to_owned(),
        folder: kind.is_dir(),
        size: kind.is_file().then_some(about.len()),
    })
}

#[cfg(test)]
mod tests {
    use api::Code;

    use super::*;

    #[test]
    fn directories_come_first_and_odd_things_are_left_out() {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        std::fs::write(at.join("a.img"), [0; 7]).unwrap();
        std::fs::create_dir(at.join("z")).unwrap();
        std::os::unix::net::UnixListener::bind(at.join("socket")).unwrap();
        std::os::unix::fs::symlink("nowhere", at.join("broken")).unwrap();
        let folder = entries(at).unwrap();
        let names: Vec<_> = folder
            .entries
            .iter()
            .map(|each| (each.name.as_str(), each.size))
            .collect();
        assert_eq!(names, [("z", None), ("a.img", Some(7))]);
        assert_eq!(
            entries(Path::new("etc")).unwrap_err().code,
            Code::InvalidRequest
        );
        assert_eq!(entries(&at.join("none")).unwrap_err().code, Code::Refused);
    }
}
