//! `sanctum branch get`: a content into a file, with where it came from.

use std::fs::{self, File, Metadata, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use api::branch::Figures;
use branch::{Part, ShareUrl, VisitError};
use clap::Args;
use indicatif::ProgressBar;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::way::{Through, Way, of_visit, typed_address};
use crate::cli::Context;
use crate::failure::Failure;
use crate::{limits, output, progress, size};

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// URL of the file (http://, https:// or smb://SERVER/SHARE/PATH)
    #[arg(value_parser = typed_url)]
    url: String,
    /// Output file, or `-` for standard output (default: the file name in the URL)
    #[arg(short, short_alias = 'o', long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    through: Through,
}

/// Removes blanks around a URL and, as curl and wget do, assumes HTTP if it has no scheme.
fn typed_url(text: &str) -> Result<String, String> {
    match typed_address(text).as_str() {
        "" => Err("the URL is empty".to_owned()),
        url if url.contains("://") || url.starts_with('\\') => Ok(url.to_owned()),
        url => Ok(format!("http://{url}")),
    }
}

/// What became of it.
#[derive(Serialize)]
struct Got {
    url: String,
    file: PathBuf,
    bytes: u64,
    from: Figures,
}

/// A file that is being written: its parts stand beside it until it is whole.
struct Target {
    file: PathBuf,
    part: PathBuf,
    /// The part, which nobody else writes meanwhile.
    data: File,
    /// Holds the validator of the state that the part is of.
    state: PathBuf,
}

impl Get {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let way = self.through.find(&self.url).await?;
        let got = match self.file.as_deref() {
            Some(file) if is_standard_output(file) => {
                let printed = self.stream(&way, file, || Ok(io::stdout())).await;
                printed.map(|_| None)
            }
            _ => self.save(&way).await.map(Some),
        };
        let shared = way.is_shared();
        way.end().await;
        let Some(got) = got? else {
            return Ok(());
        };
        let sources = sources(&got.from);
        let sentence = format!(
            "downloaded {}: {} ({sources})",
            got.file.display(),
            size::show(got.bytes)
        );
        context.output.done(&got, &sentence)?;
        if !shared && output::color() {
            eprintln!(
                "This download is not shared: no branch cache service runs on this host. Set one up with `sanctum setup --role branch`."
            );
        }
        Ok(())
    }

    /// Writes the content as it arrives, so it cannot be resumed. `open` is called once the server has answered.
    async fn stream<W: Write>(
        &self,
        way: &Way,
        file: &Path,
        open: impl FnOnce() -> io::Result<W>,
    ) -> Result<Got, Failure> {
        let visit = way.visitor.get(&self.url, &Part::default(), None).await;
        let mut visit = visit.map_err(|error| of_visit(&error))?;
        let mut output = open().map_err(|error| cannot_write(file, &error))?;
        let mut bytes = 0;
        while let Some(data) = visit.next().await.map_err(|error| of_visit(&error))? {
            match output.write_all(&data) {
                // The reader has closed the pipe, as `head` does.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                written => written.map_err(|error| cannot_write(file, &error))?,
            }
            bytes += data.len() as u64;
        }
        let name = visit.name.clone();
        Ok(Got {
            url: self.url.clone(),
            file: file.to_owned(),
            bytes,
            from: way.visitor.figures(&name).await.unwrap_or_default(),
        })
    }

    async fn save(&self, way: &Way) -> Result<Got, Failure> {
        let file = self.file.clone().map_or_else(|| named(&self.url), Ok)?;
        let file = match file.is_symlink() && file.is_file() {
            true => file
                .canonicalize()
                .map_err(|error| cannot_write(&file, &error))?,
            false => file,
        };
        // Renaming over a device, a pipe or a link without a target would destroy it.
        if fs::symlink_metadata(&file).is_ok_and(|it| !it.is_file()) {
            let got = self.stream(way, &file, || File::create(&file)).await?;
            if fs::metadata(&file).is_ok_and(|it| it.file_type().is_block_device()) {
                let synced = File::open(&file).and_then(|disk| disk.sync_all());
                synced.map_err(|error| cannot_write(&file, &error))?;
            }
            return Ok(got);
        }
        let mut target = Target::of(file)?;
        let bar = progress::bytes(&target.file.display().to_string());
        let mut total = Figures::default();
        let (mut tries, mut furthest) = (0, 0);
        let received = loop {
            let attempt = self.receive(way, &mut target, &bar, &mut total).await;
            // Only failures without progress count, so a long download survives any number of interruptions.
            if bar.position() > furthest {
                (tries, furthest) = (0, bar.position());
            }
            match attempt {
                Ok(true) => break Ok(()),
                // Servers may send less than was asked for.
                Ok(false) => {}
                Err(Fault::Visit(VisitError::Changed)) if tries < limits::GET_TRIES => {
                    tries += 1;
                    target.begin_anew()?;
                }
                // A file server that has not sent anything is more likely mistyped than restarting.
                Err(Fault::Visit(error @ VisitError::Share(status, _)))
                    if status.as_u16() == 502 && bar.position() == 0 =>
                {
                    break Err(of_visit(&error));
                }
                Err(Fault::Visit(error)) if error.may_pass() && tries < limits::GET_TRIES => {
                    tries += 1;
                    bar.set_message(format!("{error}; retrying"));
                    sleep(limits::GET_PAUSE * tries).await;
                }
                Err(Fault::Visit(error)) => break Err(of_visit(&error)),
                Err(Fault::Failure(failure)) => break Err(*failure),
            }
        };
        bar.finish_and_clear();
        if let Err(failure) = received {
            target.leave();
            return Err(failure);
        }
        let bytes = target.finish()?;
        Ok(Got {
            url: self.url.clone(),
            file: target.file,
            bytes,
            from: total,
        })
    }

    /// Takes what is missing from the file, as far as the server sends it; whether that was all.
    async fn receive(
        &self,
        way: &Way,
        target: &mut Target,
        bar: &ProgressBar,
        total: &mut Figures,
    ) -> Result<bool, Fault> {
        let (begun, validator) = target.begun()?;
        let part = Part {
            // With its last byte: so the server also says of a part that is whole whether it is.
            from: begun.saturating_sub(1),
            until: None,
            validator,
        };
        let visit = match way.visitor.get(&self.url, &part, None).await {
            // It is shorter than the part.
            Err(VisitError::Refused(status, _)) if begun > 0 && status.as_u16() == 416 => {
                return Err(Fault::Visit(VisitError::Changed));
            }
            visit => visit,
        };
        let mut visit = visit.map_err(Fault::Visit)?;
        if visit.from > 0 && visit.whole.is_none() {
            // Nobody could tell when it has all.
            return Err(Fault::Visit(VisitError::Changed));
        }
        target.go_on(visit.from, visit.validator.as_deref())?;
        if let Some(whole) = visit.whole {
            bar.set_length(whole);
        }
        bar.set_position(visit.from);
        if visit.from == 0 {
            // Of what came before, nothing is left.
            *total = Figures::default();
        }
        let mut at = visit.from;
        let name = visit.name.clone();
        let mut looked = Instant::now();
        let before = *total;
        let ended = loop {
            match visit.next().await {
                Ok(Some(data)) => {
                    let written = target.data.write_all(&data);
                    written.map_err(|error| target.failed(&error))?;
                    at += data.len() as u64;
                    bar.set_position(at);
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(Fault::Visit(error)),
            }
            if looked.elapsed() > limits::GET_LOOK {
                looked = Instant::now();
                if let Some(figures) = way.visitor.figures(&name).await {
                    *total = sum(&before, &figures);
                    bar.set_message(sources(total));
                }
            }
        };
        if let Some(figures) = way.visitor.figures(&name).await {
            *total = sum(&before, &figures);
        }
        ended?;
        match visit.whole.is_none_or(|whole| at == whole) {
            false if at <= begun => Err(Fault::Visit(VisitError::BrokenOff)),
            all => Ok(all),
        }
    }
}

/// What ends a try.
enum Fault {
    Visit(VisitError),
    Failure(Box<Failure>),
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        Self::Failure(Box::new(failure))
    }
}

impl Target {
    /// Goes on with what an earlier run has left.
    fn of(file: PathBuf) -> Result<Self, Failure> {
        let part = file.with_added_extension("part");
        let data = own(&part)?;
        let state = file.with_added_extension("part-of");
        let target = Self {
            file,
            part,
            data,
            state,
        };
        let failed = |error| target.failed(&error);
        let taken = match target.data.try_lock() {
            Err(TryLockError::WouldBlock) => true,
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Ok(()) => {
                // Whoever had it may have finished just now.
                let here = fs::symlink_metadata(&target.part).ok();
                let had = target.data.metadata().map_err(failed)?;
                here.is_none_or(|here| (here.dev(), here.ino()) != (had.dev(), had.ino()))
            }
        };
        if taken {
            return Err(Failure::usage(
                format!(
                    "another process is downloading to {}",
                    target.file.display()
                ),
                "wait for it to finish, or choose another file with --file",
            ));
        }
        target.inherit(0o600)?;
        Ok(target)
    }

    /// Gives the part the permissions of the file that it will replace, plus `extra`.
    fn inherit(&self, extra: u32) -> Result<Option<Metadata>, Failure> {
        let Some(old) = fs::symlink_metadata(&self.file)
            .ok()
            .filter(Metadata::is_file)
        else {
            return Ok(None);
        };
        let mode = Permissions::from_mode(old.mode() & 0o777 | extra);
        match self.data.set_permissions(mode) {
            // File systems such as FAT have no permissions.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                Err(self.failed(&error))
            }
            _ => Ok(Some(old)),
        }
    }

    fn failed(&self, error: &io::Error) -> Failure {
        cannot_write(&self.part, error)
    }

    /// What an earlier run has left: its bytes and their state.
    fn begun(&self) -> Result<(u64, Option<String>), Failure> {
        let about = self.data.metadata();
        let bytes = about.map_err(|error| self.failed(&error))?.len();
        if bytes == 0 {
            return Ok((0, None));
        }
        let mut state = String::new();
        let read = own(&self.state)?.read_to_string(&mut state);
        Ok(match read {
            Ok(_) if !state.is_empty() => (bytes, Some(state)),
            // Nobody knows of what it is.
            _ => (0, None),
        })
    }

    fn begin_anew(&self) -> Result<(), Failure> {
        self.data.set_len(0).map_err(|error| self.failed(&error))
    }

    /// What comes belongs to this place, and is of this state.
    fn go_on(&mut self, from: u64, validator: Option<&str>) -> Result<(), Failure> {
        let mut state = own(&self.state)?;
        // Truncate first: an interruption must not leave old data beside a new validator.
        let placed = self.data.set_len(from);
        let placed = placed.and_then(|()| self.data.seek(SeekFrom::Start(from)));
        placed.map_err(|error| self.failed(&error))?;
        let noted = state.set_len(0);
        let noted = noted.and_then(|()| state.write_all(validator.unwrap_or_default().as_bytes()));
        noted.map_err(|error| cannot_write(&self.state, &error))
    }

    /// Leaves nothing behind where nothing has come.
    fn leave(&self) {
        if self.data.metadata().is_ok_and(|about| about.len() == 0) {
            let _ = fs::remove_file(&self.state);
            let _ = fs::remove_file(&self.part);
        }
    }

    /// The part becomes the file.
    fn finish(&self) -> Result<u64, Failure> {
        let failed = |error| self.failed(&error);
        if let Some(old) = self.inherit(0)? {
            // Only root can keep another user's ownership.
            let _ = fchown(&self.data, None, Some(old.gid()));
            let _ = fchown(&self.data, Some(old.uid()), None);
        }
        self.data.sync_all().map_err(failed)?;
        let bytes = self.data.metadata().map_err(failed)?.len();
        let _ = fs::remove_file(&self.state);
        if fs::symlink_metadata(&self.file).is_ok_and(|old| old.is_file() && old.nlink() > 1) {
            // A rename would leave the file's other names with the old content.
            let copied =
                fs::copy(&self.part, &self.file).and_then(|_| File::open(&self.file)?.sync_all());
            copied.map_err(|error| cannot_write(&self.file, &error))?;
            fs::remove_file(&self.part).map_err(failed)?;
        } else {
            fs::rename(&self.part, &self.file).map_err(failed)?;
        }
        Ok(bytes)
    }
}

/// Whether `file` is `-`, or another name of the standard output, such as `/dev/stdout`.
fn is_standard_output(file: &Path) -> bool {
    let both = rustix::fs::stat(file)
        .ok()
        .zip(rustix::fs::fstat(io::stdout()).ok());
    file == Path::new("-")
        || both.is_some_and(|(one, other)| (one.st_dev, one.st_ino) == (other.st_dev, other.st_ino))
}

fn cannot_write(file: &Path, error: &io::Error) -> Failure {
    Failure::local(format!("cannot write {}", file.display()), error)
}

/// Opens a file that is new, or one's own alone: in a directory for all, others may have put one there.
fn own(path: &Path) -> Result<File, Failure> {
    let failed = |error| cannot_write(path, &error);
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    match options.clone().create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        made => return made.map_err(failed),
    }
    let ours = |about: &Metadata| {
        about.is_file() && about.nlink() == 1 && about.uid() == rustix::process::geteuid().as_raw()
    };
    let plain = fs::symlink_metadata(path).map_err(failed)?;
    if ours(&plain) {
        let file = options.open(path).map_err(failed)?;
        let opened = file.metadata().map_err(failed)?;
        if ours(&opened) && (opened.dev(), opened.ino()) == (plain.dev(), plain.ino()) {
            return Ok(file);
        }
    }
    Err(Failure::usage(
        format!(
            "cannot use the temporary file {}: it exists and is a link, a special file or owned by another user",
            path.display()
        ),
        "remove it, or choose another file with --file",
    ))
}

/// The file that a content is named after.
fn named(url: &str) -> Result<PathBuf, Failure> {
    // In an SMB URL, `?` and `#` belong to the name.
    let url = ShareUrl::parse(url).map_or_else(|_| url.to_owned(), |url| url.to_string());
    let path = url.split(['?', '#']).next().unwrap_or_default();
    let path = path.split_once("://").map_or(path, |(_, path)| path);
    let name = path.rsplit_once('/').map_or("", |(_, name)| name);
    let name = percent_encoding::percent_decode_str(name).decode_utf8_lossy();
    if name.is_empty() || name.contains(['/', '\0']) || matches!(&*name, "." | "..") {
        let next = "name the output file with --file";
        return Err(Failure::usage(
            "the URL does not end in a usable file name",
            next,
        ));
    }
    Ok(PathBuf::from(name.into_owned()))
}

fn sum(one: &Figures, other: &Figures) -> Figures {
    Figures {
        from_cache: one.from_cache + other.from_cache,
        from_peers: one.from_peers + other.from_peers,
        from_hosted_cache: one.from_hosted_cache + other.from_hosted_cache,
        from_server: one.from_server + other.from_server,
        not_shared: one.not_shared + other.not_shared,
        hashes: one.hashes + other.hashes,
        bad_blocks: one.bad_blocks + other.bad_blocks,
        ..*one
    }
}

/// Where bytes came from, in words.
fn sources(from: &Figures) -> String {
    let parts = [
        (from.from_cache, "the local cache"),
        (from.from_peers, "peers"),
        (from.from_hosted_cache, "the hosted cache"),
        (from.from_server + from.not_shared, "the server"),
    ];
    let parts = parts.iter().filter(|(bytes, _)| *bytes > 0);
    let parts: Vec<String> = parts
        .map(|(bytes, from)| format!("{} from {from}", size::show(*bytes)))
        .collect();
    crate::commands::listed(&parts, "no data transferred")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_others_have_put_there_is_not_gone_on_with() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        let victim = directory.path().join("victim");
        fs::write(&victim, "mine").unwrap();
        for hard in [true, false] {
            for planted in ["file.part", "file.part-of"] {
                let planted = directory.path().join(planted);
                match hard {
                    true => fs::hard_link(&victim, &planted).unwrap(),
                    false => std::os::unix::fs::symlink(&victim, &planted).unwrap(),
                }
                let refused = Target::of(file.clone()).and_then(|mut target| target.go_on(0, None));
                assert!(refused.is_err());
                assert_eq!(fs::read(&victim).unwrap(), b"mine");
                for one in fs::read_dir(directory.path()).unwrap() {
                    let one = one.unwrap().path();
                    if one != victim {
                        fs::remove_file(one).unwrap();
                    }
                }
            }
        }
        let mut first = Target::of(file.clone()).unwrap();
        assert!(Target::of(file.clone()).is_err(), "two write one part");
        first.go_on(0, Some("\"one\"")).unwrap();
        first.data.write_all(b"abc").unwrap();
        drop(first);
        let second = Target::of(file.clone()).unwrap();
        assert_eq!(second.begun().unwrap(), (3, Some("\"one\"".to_owned())));
        assert_eq!(second.finish().unwrap(), 3);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }

    #[test]
    fn files_are_named_as_their_contents() {
        let name = |url| named(url).ok().map(|name| name.display().to_string());
        assert_eq!(
            name("http://a.example/b/c%20d.iso?x=/y").as_deref(),
            Some("c d.iso")
        );
        for none in [
            "http://a.example",
            "http://a.example/",
            "http://a.example/%2e%2e",
            "x:///a%2Fb",
        ] {
            assert_eq!(name(none), None, "{none}");
        }
    }
}
