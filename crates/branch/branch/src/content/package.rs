//! Blocks in a file, with which a branch begins: carried there, they never cross the slow link.
//!
//! It is a tar archive, with a file for each block as it travels: the vector, then the ciphertext. Its name says whose it
//! is: `v2/IDENTIFIER/SEGMENT BYTES-BLOCK BYTES/INDEX.CRC32C`. There are no keys in it. So whoever finds a package reads
//! nothing, and whoever takes one in need not trust it: clients prove each block.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::rand;
use peerdist::cipher::{Cipher, VECTOR_BYTES};
use peerdist::content::Version;
use peerdist::{Segment, SegmentId};
use tar::{Archive, Builder, Header};
use tempfile::NamedTempFile;

use super::Server;
use super::ahead::{Report, reported};
use super::hashes::Known;
use crate::limits;
use crate::service::Refused;
use crate::status::Progress;
use crate::store::{Sealed, Shape, Store, StoreError};

/// The first file of each package.
const FIRST: &str = "sanctum-branch-package";
/// The last one, with the number of blocks.
const LAST: &str = "complete";

/// Bytes that are done, and whether to go on.
#[derive(Debug)]
struct Told {
    done: AtomicU64,
    go_on: AtomicBool,
}

/// Does something that waits for disks, and reports how far it has come.
async fn on_disks<T: Send + 'static>(
    report: Report<'_>,
    told: &Arc<Told>,
    all: u64,
    work: impl FnOnce(&Told) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let own = Arc::clone(told);
    let mut work = boxed::spawn_blocking(move || work(&own));
    let ended = match reported(report, || told.progress(all), &mut work).await {
        Some(ended) => ended,
        None => {
            told.go_on.store(false, Ordering::Relaxed);
            work.await
        }
    };
    ended.map_err(io::Error::other)?
}

impl Told {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            done: AtomicU64::new(0),
            go_on: AtomicBool::new(true),
        })
    }

    fn progress(&self, all: u64) -> Progress {
        let done = self.done.load(Ordering::Relaxed).min(all);
        Progress { done, all }
    }

    /// Counts, and ends what nobody wants any more.
    fn more(&self, bytes: u64) -> io::Result<()> {
        self.done.fetch_add(bytes, Ordering::Relaxed);
        match self.go_on.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(io::Error::new(
                io::ErrorKind::Interrupted,
                "the operation was canceled",
            )),
        }
    }
}

/// A package that is being written, beside its place until it is whole.
struct Writing {
    archive: Builder<BufWriter<File>>,
    blocks: u64,
    seen: HashSet<SegmentId>,
}

impl Writing {
    fn begin(file: File) -> io::Result<Self> {
        let mut writing = Self {
            archive: Builder::new(BufWriter::new(file)),
            blocks: 0,
            seen: HashSet::new(),
        };
        writing.add(FIRST, b"1\n")?;
        Ok(writing)
    }

    fn add(&mut self, name: &str, data: &[u8]) -> io::Result<()> {
        let mut header = Header::new_gnu();
        header.set_size(data.len() as u64);
        header.set_mode(0o644);
        self.archive.append_data(&mut header, name, data)
    }

    /// Adds the blocks of a file, as long as they are those that the hashes are of.
    fn add_file(&mut self, file: &File, known: &Known, told: &Told) -> io::Result<()> {
        let information = &known.information;
        for segment in information.segments() {
            told.more(segment.length.into())?;
            let id = segment.id(information.algorithm());
            let full = self.seen.len() >= limits::PACKAGED_REMEMBERED;
            if self.seen.contains(&id) || !full && !self.seen.insert(id) {
                continue;
            }
            for index in 0..segment.blocks() {
                let block = segment.block(index);
                let mut data = vec![0; block.len()];
                file.read_exact_at(&mut data, segment.offset + u64::from(block.start))?;
                if !segment.proves(information.algorithm(), index, &data) {
                    return Err(io::Error::other("the file changed while it was being read"));
                }
                let name = name_of(information.version(), &id, segment, index);
                self.add_block(&name, segment, data)?;
            }
        }
        Ok(())
    }

    fn add_block(&mut self, name: &str, segment: &Segment, mut data: Vec<u8>) -> io::Result<()> {
        let mut vector = [0; VECTOR_BYTES];
        rand::fill(&mut vector).map_err(io::Error::other)?;
        Cipher::Aes128
            .seal(&segment.secret, vector, &mut data)
            .map_err(io::Error::other)?;
        data.splice(..0, vector);
        self.blocks += 1;
        self.add(&format!("{name}.{:08x}", checksum(&data)), &data)
    }

    fn end(mut self) -> io::Result<()> {
        let blocks = format!("{}\n", self.blocks);
        self.add(LAST, blocks.as_bytes())?;
        let mut file = self.archive.into_inner()?;
        file.flush()?;
        file.into_inner().map_err(io::Error::other)?.sync_all()
    }
}

fn checksum(data: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, data)
}

fn name_of(version: Version, id: &SegmentId, segment: &Segment, index: u32) -> String {
    let version = match version {
        Version::V1 => 1,
        Version::V2 => 2,
    };
    let (length, block) = (segment.length, segment.block_bytes());
    format!("v{version}/{id}/{length}-{block}/{index}")
}

/// Whose block it is, by its name, and its checksum.
fn named(name: &str) -> Option<(SegmentId, Shape, u32, u64)> {
    let mut parts = name.split('/');
    let algorithm = match parts.next()? {
        "v1" => Version::V1.algorithm(),
        "v2" => Version::V2.algorithm(),
        _ => return None,
    };
    let id = SegmentId::from_hex(parts.next()?)?;
    let (length, block_bytes) = parts.next()?.split_once('-')?;
    let (index, sum) = parts.next()?.split_once('.')?;
    let shape = Shape {
        algorithm,
        length: length.parse().ok()?,
        block_bytes: block_bytes.parse().ok()?,
    };
    let sum = u64::from_str_radix(sum, 16).ok()?;
    let possible = algorithm.cuts(shape.length, shape.block_bytes);
    (possible && parts.next().is_none()).then_some(())?;
    Some((id, shape, index.parse().ok()?, sum))
}

impl Server {
    /// Writes the blocks of what is published, of all or of what lies under a path, into a file. Only clients that are
    /// given content information of this version find them.
    ///
    /// # Errors
    /// Nothing is published there, or a file cannot be read or written.
    pub(crate) async fn export_package(
        &self,
        path: Option<&str>,
        version: Version,
        to: PathBuf,
        report: Report<'_>,
    ) -> Result<Progress, Refused> {
        let items = self.items(path).await?;
        let all = items.iter().map(|item| item.size).sum();
        let told = Told::new();
        let unwritten = |error: io::Error| {
            Refused {
            what: format!("cannot write package {}", to.display()),
            next_step: "check that the file does not exist yet, that the disk has free space and that the service can write \
             to the directory"
                .to_owned(),
            source: Some(error.into()),
        }
        };
        let place = to.clone();
        let begin = move |_: &Told| {
            let (file, beside) = beside(&place)?.into_parts();
            Ok((Writing::begin(file)?, beside))
        };
        let (mut writing, beside) = on_disks(report, &told, all, begin)
            .await
            .map_err(unwritten)?;
        for item in &items {
            let failed = |source| {
                Refused {
                what: format!("cannot add {} to the package", item.path.display()),
                next_step:
                    "check that the service can read the file and that no program is writing to it, then export again"
                        .to_owned(),
                source: Some(source),
            }
            };
            let hashed = AtomicU64::new(0);
            let known = self.known(item, version, &hashed);
            let known = reported(report, || told.progress(all), known).await;
            let known = known.ok_or_else(|| failed(ended_early().into()))?;
            let (file, known) = known.map_err(|error| failed(error.into()))?;
            let add = move |told: &Told| {
                writing.add_file(&file, &known, told)?;
                Ok(writing)
            };
            let added = on_disks(report, &told, all, add).await;
            writing = added.map_err(|error| failed(error.into()))?;
        }
        let place = to.clone();
        let end = move |_: &Told| {
            writing.end()?;
            // Whatever lies there by now stays.
            beside.persist_noclobber(place).map_err(|error| error.error)
        };
        on_disks(report, &told, all, end).await.map_err(unwritten)?;
        Ok(Progress { done: all, all })
    }
}

/// A file of a new name that stands for another one until that is whole, and goes if it never is.
fn beside(path: &Path) -> io::Result<NamedTempFile> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let mut package = tempfile::Builder::new();
    package.prefix(".package-").suffix(".part");
    package.tempfile_in(directory)
}

fn ended_early() -> io::Error {
    io::Error::new(io::ErrorKind::Interrupted, "the operation was canceled")
}

/// Why a package ends early.
#[derive(Debug, thiserror::Error)]
enum PackageError {
    #[error("cannot read the file")]
    Read(#[from] io::Error),
    #[error("the file is not a Sanctum branch cache package")]
    Other,
    #[error("block {0} is corrupt")]
    Damaged(String),
    #[error("the package is truncated")]
    Truncated,
    #[error("the cache is too small for the package, and has already dropped some of its blocks")]
    Evicted,
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Takes the blocks of a package into a store.
///
/// # Errors
/// The file is none, or is damaged, or there is no room; what was read before stays.
pub(crate) async fn import_package(
    store: &Store,
    from: PathBuf,
    report: Report<'_>,
) -> Result<Progress, Refused> {
    let told = Told::new();
    let (store, path) = (store.clone(), from.clone());
    let file = from.clone();
    let all = boxed::spawn_blocking(move || fs::metadata(file).map_or(0, |file| file.len()));
    let all = all.await.unwrap_or_default();
    let taken = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&taken);
    let take = move |told: &Told| Ok(take(&store, &path, &count, told));
    let outcome = on_disks(report, &told, all, take).await;
    let error = match outcome {
        Ok(Ok(())) => return Ok(Progress { done: all, all }),
        Ok(Err(error)) => error,
        Err(error) => error.into(),
    };
    let taken = taken.load(Ordering::Relaxed);
    Err(Refused {
        what: format!(
            "import of package {} stopped after {taken} blocks",
            from.display()
        ),
        next_step: match error {
            PackageError::Store(_) | PackageError::Evicted => "check the cache's disk, or enlarge the cache with `sanctum branch set --cache-size SIZE`, then import again".to_owned(),
            _ => "check that the service can read the file, or copy it again from the content server; imported blocks \
             stay in the cache".to_owned(),
        },
        source: Some(error.into()),
    })
}

fn take(store: &Store, from: &Path, taken: &AtomicU64, told: &Told) -> Result<(), PackageError> {
    let mut archive = Archive::new(BufReader::new(File::open(from)?));
    let mut entries = archive.entries()?;
    let first = entries.next().and_then(Result::ok);
    let first = first.and_then(|first| Some(first.path().ok()?.to_str()? == FIRST));
    if first != Some(true) {
        return Err(PackageError::Other);
    }
    let (mut whole, mut segments) = (false, Vec::new());
    for entry in entries {
        let mut entry = entry?;
        let name = entry.path()?.to_string_lossy().into_owned();
        if name == LAST {
            whole = true;
            break;
        }
        let damaged = || PackageError::Damaged(name.clone());
        let (id, shape, index, sum) = named(&name).ok_or_else(damaged)?;
        let most = Cipher::Aes128.sealed_bytes(shape.block_bytes as usize) + VECTOR_BYTES;
        let size = usize::try_from(entry.size()).unwrap_or(usize::MAX);
        if size > most {
            return Err(damaged());
        }
        let mut data = vec![0; size];
        entry.read_exact(&mut data)?;
        if checksum(&data) != sum || data.len() < VECTOR_BYTES {
            return Err(damaged());
        }
        let sealed = Sealed {
            cipher: Cipher::Aes128,
            vector: data[..VECTOR_BYTES].to_vec(),
            data: hyper::body::Bytes::from(data).slice(VECTOR_BYTES..),
        };
        store.put(&id, &shape, index, &sealed)?;
        if index == 0 && segments.len() < limits::PACKAGED_REMEMBERED {
            segments.push(id);
        }
        taken.fetch_add(1, Ordering::Relaxed);
        told.more(size as u64)?;
    }
    store.sync()?;
    match whole {
        true if !segments.iter().all(|id| store.has(id, 0)) => Err(PackageError::Evicted),
        true => Ok(()),
        false => Err(PackageError::Truncated),
    }
}
