//! What hours of fuzzing have found of use: inputs that reach what no seed reaches. One file for each target, for there are
//! hundreds of them; the seeds themselves have names, and lie in `fuzz/corpus`.
//!
//! A file has the inputs one after the other, each behind its length (four bytes, big endian).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

/// Bytes of one target's file. What is longer than most goes first.
const BYTES_MAX: usize = 256 * 1024;

/// Longest input that is looked for.
pub(crate) const INPUT_MAX: usize = 8192;

fn file(root: &Path, target: &str) -> PathBuf {
    root.join("fuzz/found").join(target)
}

/// Puts what was found into a directory, where the fuzzer begins with it.
pub(crate) fn unpack(root: &Path, target: &str, directory: &Path) -> Result<()> {
    let path = file(root, target);
    if !path.exists() {
        return Ok(());
    }
    let bytes = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    for (number, input) in inputs(&bytes)?.into_iter().enumerate() {
        let path = directory.join(format!("found-{number:04}"));
        fs::write(&path, input).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// Keeps the inputs of a directory but those that are seeds; gives how many there are.
pub(crate) fn pack(root: &Path, target: &str, directory: &Path, seeds: &Path) -> Result<usize> {
    let seeds = contents(seeds)?;
    let mut found: Vec<Vec<u8>> = contents(directory)?.difference(&seeds).cloned().collect();
    found.sort_by_key(Vec::len);
    let mut bytes = Vec::new();
    let mut kept = 0;
    for input in found {
        if bytes.len() + 4 + input.len() > BYTES_MAX {
            break;
        }
        bytes.extend(u32::try_from(input.len())?.to_be_bytes());
        bytes.extend(input);
        kept += 1;
    }
    let path = file(root, target);
    let fail = || format!("cannot write {}", path.display());
    fs::create_dir_all(root.join("fuzz/found")).with_context(fail)?;
    fs::write(&path, bytes).with_context(fail)?;
    Ok(kept)
}

fn contents(directory: &Path) -> Result<BTreeSet<Vec<u8>>> {
    let fail = || format!("cannot read {}", directory.display());
    let entries = fs::read_dir(directory).with_context(fail)?;
    let read = |entry: std::io::Result<fs::DirEntry>| fs::read(entry?.path());
    entries
        .map(read)
        .collect::<Result<_, _>>()
        .with_context(fail)
}

fn inputs(mut bytes: &[u8]) -> Result<Vec<&[u8]>> {
    let mut found = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*length))?;
        ensure!(length <= rest.len(), "an input is cut off");
        let (input, rest) = rest.split_at(length);
        found.push(input);
        bytes = rest;
    }
    ensure!(bytes.is_empty(), "bytes behind the last input");
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_comes_back_without_the_seeds() {
        let root = std::env::temp_dir().join(format!("xtask-found-{}", std::process::id()));
        let [found, seeds, again] = ["new", "seeds", "again"].map(|name| root.join(name));
        for directory in [&found, &seeds, &again] {
            fs::create_dir_all(directory).unwrap();
        }
        let large = vec![7; BYTES_MAX];
        for (name, input) in [
            ("a", &b"longer"[..]),
            ("b", b""),
            ("c", b"seed"),
            ("d", &large),
        ] {
            fs::write(found.join(name), input).unwrap();
        }
        fs::write(seeds.join("named"), b"seed").unwrap();
        unpack(&root, "pdu", &again).unwrap();
        assert_eq!(contents(&again).unwrap().len(), 0, "nothing was found yet");
        assert_eq!(pack(&root, "pdu", &found, &seeds).unwrap(), 2);
        unpack(&root, "pdu", &again).unwrap();
        let wanted = [b"".to_vec(), b"longer".to_vec()];
        assert_eq!(contents(&again).unwrap(), BTreeSet::from(wanted));
        fs::remove_dir_all(&root).unwrap();
        assert!(inputs(&[0, 0, 0, 2, 1]).is_err() && inputs(&[0]).is_err());
    }
}
