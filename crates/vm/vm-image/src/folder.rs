//! Collects the files of an import on the client. It follows no link, and never leaves the folder of a named file.

use std::fs::{self, FileType};
use std::path::{Path, PathBuf};

use crate::error::{Error, Result};
use crate::files::{Match, chunk_of, decompressed, inside, locate};
use crate::format::{Links, is_named_as_snapshot};
use crate::input::{Input, ends_with, join};
use crate::{descriptor, limits};

/// Large files that are never read. The service gets only their names, for its report.
const UNREAD: &[&str] = &[
    ".vswp", ".vmem", ".vmsn", ".vmss", ".vmrs", ".vmgs", ".vsv", ".sav", ".iso", ".lck", ".nvram",
];
/// Files that are left out.
const LOGS: &[&str] = &[".log", ".scoreboard", "-ctk.vmdk"];

/// Opens all files of a folder, or the named files with everything that they refer to. With `snapshots`, a disk also
/// brings the files beside it that hold its newer data. Also returns warnings. Blocks.
///
/// # Errors
/// A file cannot be read, or the current state of a disk is unclear.
pub fn gather(paths: &[PathBuf], snapshots: bool) -> Result<(Vec<Input>, Vec<String>)> {
    let (mut files, mut roots, mut warnings) = (Vec::<Input>::new(), Vec::new(), Vec::new());
    for path in paths {
        let real = path
            .canonicalize()
            .map_err(|error| Error::unreadable(path, &error))?;
        let root = if real.is_dir() {
            real.clone()
        } else {
            real.with_file_name("")
        };
        let number = roots
            .iter()
            .position(|known| *known == root)
            .unwrap_or(roots.len());
        let mut folder = Folder {
            root: root.clone(),
            paths: Vec::new(),
            files: Vec::new(),
            warnings: Vec::new(),
        };
        roots.push(root);
        folder.collect(path, &real, snapshots)?;
        warnings.append(&mut folder.warnings);
        for mut file in folder.files {
            // Files from different folders can have the same name.
            if paths.len() > 1 {
                file.directory = format!("{number}/{}", file.directory)
                    .trim_end_matches('/')
                    .to_owned();
            }
            match files.iter_mut().find(|known| known.path() == file.path()) {
                Some(known) => known.optional &= file.optional,
                None => files.push(file),
            }
        }
    }
    Ok((files, warnings))
}

struct Folder {
    root: PathBuf,
    /// The regular files that references can name.
    paths: Vec<String>,
    files: Vec<Input>,
    warnings: Vec<String>,
}

impl Folder {
    fn collect(&mut self, named: &Path, real: &Path, snapshots: bool) -> Result<()> {
        if real.is_dir() {
            self.list("")?;
            let descriptors = self
                .paths
                .iter()
                .filter(|path| ends_with(path, &[".ovf", ".vmx"]));
            match &Vec::from_iter(descriptors.cloned())[..] {
                [only] if ends_with(only, &[".ovf"]) => self.add(only)?,
                _ => return self.walk("", 0).and_then(|()| self.add_parts()),
            }
        } else {
            // A link's own name counts if its target's does not show the format.
            self.files
                .push(Input::open(if named.extension() == real.extension() {
                    real
                } else {
                    named
                })?);
            if self.files[0].ends_with(&[".json"]) {
                return self.walk("", 0);
            }
            match self.list("") {
                Err(error) if snapshots => {
                    return Err(Error::new(
                        error.what,
                        "allow listing the folder, or add `--ignore-snapshots`",
                    ));
                }
                _ => {}
            }
        }
        let first = self.files[0].clone();
        self.add_companions(&first)?;
        for reference in descriptor::references(&first) {
            self.follow(&first, &reference)?;
        }
        if snapshots && !first.ends_with(&[".ovf"]) {
            self.add_snapshots()?;
        }
        self.add_parts()?;
        // The service reports the other files of an OVF's folder by their names.
        let others = self.paths.iter().filter(|path| {
            real.is_dir()
                && !ends_with(path, &[".json", ".ovf", ".vmx", ".vmtx"])
                && chunk_of(path).is_none()
        });
        for path in others.take(limits::FILES_MAX - self.files.len()) {
            if self
                .files
                .iter()
                .all(|file| decompressed(&file.path()) != decompressed(path))
            {
                self.files.push(Input::of_bytes("", &[])?.found_at(path));
            }
        }
        Ok(())
    }

    /// Adds the extents and parents of the files so far.
    fn add_parts(&mut self) -> Result<()> {
        let mut index = 0;
        while let Some(file) = self.files.get(index).cloned() {
            let links = Links::of(&file).unwrap_or_default();
            links
                .extents
                .iter()
                .chain(&links.parent)
                .try_for_each(|name| self.follow(&file, name))?;
            index += 1;
        }
        Ok(())
    }

    /// The paths and types of a directory's entries, without hidden ones.
    fn entries(&self, directory: &str) -> Result<Vec<(String, FileType)>> {
        let path = self.root.join(directory);
        let (mut entries, failed) = (Vec::new(), |error| Error::unreadable(&path, &error));
        for entry in fs::read_dir(&path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if !name.starts_with('.') && name != "lost+found" {
                entries.push((join(directory, &name), entry.file_type().map_err(failed)?));
            }
        }
        // disk2 comes before disk10.
        entries.sort_by_cached_key(|(path, _)| {
            (
                path.replace(|c: char| c.is_ascii_digit(), ""),
                path.len(),
                path.clone(),
            )
        });
        Ok(entries)
    }

    /// Lets references name the files of a directory, if it exists and no link leads to it.
    fn list(&mut self, directory: &str) -> Result<()> {
        let path = self.root.join(directory);
        if path
            .canonicalize()
            .is_ok_and(|real| real == path && real.is_dir())
        {
            let files = self
                .entries(directory)?
                .into_iter()
                .filter(|(_, kind)| kind.is_file());
            self.paths.extend(files.map(|(path, _)| path));
            self.paths.sort();
            self.paths.dedup();
        }
        Ok(())
    }

    fn add(&mut self, path: &str) -> Result<()> {
        if self.files.iter().any(|file| file.path() == path) {
            return Ok(());
        }
        if self.files.len() == limits::FILES_MAX {
            let what = format!(
                "{} has more than {} files",
                self.root.display(),
                limits::FILES_MAX
            );
            return Err(Error::new(
                what,
                "name the descriptor or disks of one VM, and consolidate any snapshots of split disks",
            ));
        }
        let file = match ends_with(path, UNREAD) {
            true => Input::of_bytes("", &[])?,
            false => Input::open(&self.root.join(path))?,
        };
        self.files.push(file.found_at(path));
        Ok(())
    }

    fn add_matching(&mut self, matches: &dyn Fn(&str) -> bool) -> Result<()> {
        let paths = Vec::from_iter(self.paths.iter().filter(|path| matches(path)).cloned());
        paths.iter().try_for_each(|path| self.add(path))
    }

    fn walk(&mut self, directory: &str, depth: usize) -> Result<()> {
        for (path, kind) in self
            .entries(directory)?
            .into_iter()
            .filter(|(path, _)| !ends_with(path, LOGS))
        {
            if kind.is_file() || ends_with(&path, UNREAD) {
                self.add(&path)?;
            } else if kind.is_dir() && depth < limits::NESTING_MAX {
                self.walk(&path, depth + 1)?;
            } else {
                let what = if kind.is_dir() {
                    "is nested too deeply"
                } else {
                    "is a link or a special file, which is not followed"
                };
                return Err(Error::new(
                    format!("{} {what}", self.root.join(path).display()),
                    "move it out of the folder, or name the VM's descriptor or disks",
                ));
            }
        }
        Ok(())
    }

    /// Adds the other chunks of a file, the manifest of an OVF, or the state files of a `.vmx`.
    fn add_companions(&mut self, file: &Input) -> Result<()> {
        let (stem, _) = file.name.rsplit_once('.').unwrap_or_default();
        self.add_matching(&|path| {
            let rest = path.strip_prefix(stem).unwrap_or_default();
            (chunk_of(&file.name).is_some()
                && chunk_of(rest).is_some_and(|(more, _)| more.is_empty()))
                || (file.ends_with(&[".ovf"]) && rest.eq_ignore_ascii_case(".mf"))
                || (file.ends_with(&[".vmx"]) && ends_with(rest, UNREAD))
        })
    }

    /// Adds the file that a reference names, also if it is compressed or in chunks. The service reports a missing one.
    fn follow(&mut self, from: &Input, reference: &str) -> Result<()> {
        let decoded = percent_encoding::percent_decode_str(reference).decode_utf8_lossy();
        if let Some(path) = inside(&from.directory, &decoded)
            && let Some((directory, _)) = path.rsplit_once('/')
            && !directory.split('/').any(|part| part.starts_with('.'))
        {
            self.list(directory)?;
        }
        let names = ["", ".000000000", ".gz", ".xz", ".zst", ".bz2"]
            .map(|ending| format!("{reference}{ending}"));
        let Some(index) = names
            .iter()
            .find_map(|name| locate(&self.paths, from, name, Match::Name))
        else {
            return Ok(());
        };
        let whole = |path: &str| chunk_of(path).map_or(path, |(stem, _)| stem).to_owned();
        let found = self.paths[index].clone();
        let literal = self
            .root
            .join(&from.directory)
            .join(reference)
            .canonicalize();
        if literal.is_ok_and(|real| !real.starts_with(&self.root)) && Links::of(from)?.is_qcow2 {
            return Err(from.refuse(
                format!(
                    "refers to {reference}, which is outside its folder and may differ from {found}"
                ),
                "if they are the same, correct the reference with `qemu-img rebase -u`",
            ));
        }
        self.add_matching(&|path| {
            path == found || (chunk_of(&found).is_some() && whole(path) == whole(&found))
        })
    }

    /// Adds the descriptors and snapshots that depend on the files so far.
    fn add_snapshots(&mut self) -> Result<()> {
        // VirtualBox has a folder for them.
        self.list("Snapshots")?;
        // So may Hyper-V, under any name.
        for (directory, _) in self
            .entries("")?
            .iter()
            .filter(|(_, kind)| kind.is_dir())
            .take(limits::FILES_MAX)
        {
            let files = self.entries(directory).unwrap_or_default().into_iter();
            self.paths.extend(
                files
                    .filter(|(path, kind)| kind.is_file() && ends_with(path, &[".avhdx", ".avhd"]))
                    .map(|(path, _)| path),
            );
        }
        self.paths.sort();
        self.paths.dedup();
        // A file that cannot be read is still recognized by its name.
        let header = |path: &String| Links::of(&Input::open(&self.root.join(path)).ok()?).ok();
        let others = Vec::from_iter(
            self.paths
                .iter()
                .map(|path| (path.clone(), header(path).unwrap_or_default())),
        );
        let mut index = 0;
        while let Some(mut base) = self.files.get(index).cloned() {
            base.name = decompressed(&base.name).to_owned();
            let (own, path) = (Links::of(&base).unwrap_or_default(), [base.path()]);
            for (other, links) in &others {
                let from = base.clone().found_at(other);
                let names = |name: &String, how| locate(&path, &from, name, how).is_some();
                let is_plain = self.files[index].name == base.name;
                let is_child = is_plain
                    && links
                        .parent
                        .as_ref()
                        .is_some_and(|name| names(name, Match::Name));
                // An overlay may be a snapshot of this VM, or another VM that was made from it.
                let is_linked_clone = ends_with(other, &[".vmdk"]) && !other.contains("-0000");
                if is_child && (links.is_qcow2 || is_linked_clone) {
                    if !is_snapshot_name(&base.name, other) {
                        self.warnings.push(format!("{other} is based on {}, and its changes are not imported; if it is a snapshot of this VM, import that file instead", base.name));
                        continue;
                    }
                    return Err(base.refuse(
                        format!("is the backing file of {other}, which holds newer data"),
                        format!(
                            "import {other} for the current state, or add `--ignore-snapshots`"
                        ),
                    ));
                }
                let is_descriptor =
                    is_plain && links.extents.iter().any(|name| names(name, Match::Path));
                if is_child
                    || is_descriptor
                    || links.follows(&own)
                    || is_named_as_snapshot(&base, decompressed(other))
                {
                    self.add(other)?;
                }
            }
            index += 1;
        }
        Ok(())
    }
}

/// Whether an overlay is named like a snapshot of its base. libvirt replaces the extension with the snapshot's name.
fn is_snapshot_name(base: &str, overlay: &str) -> bool {
    let stem = base.split('.').next().unwrap_or(base).to_lowercase();
    let overlay = overlay.to_lowercase();
    overlay.starts_with(&stem) || overlay.contains("snap") || overlay.contains("overlay")
}
