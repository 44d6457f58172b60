//! Debian's packages: programs that are built are laid beside `packaging/debian`, and Debian's own tools do the rest.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;

use crate::build::{self, PROGRAMS};
use crate::workspace::target_dir;
use crate::{apt, console, packages, process, secure_boot};

/// What packs, and what the packed programs are built with.
const TOOLS: [&str; 5] = ["debhelper", "dpkg-dev", "help2man", "libssl-dev", "pkgconf"];

/// The largest `sanctumd` that is packaged. A larger one usually contains code twice; see HACKING.md.
const SERVICE_BYTES_MAX: u64 = 60_000_000;

const PACK_BOUND: Duration = Duration::from_secs(600);

/// Options of `package`.
#[derive(Args, Debug)]
pub(crate) struct Package {
    /// For tests: packs the programs in this directory, of any size. Without it, optimized ones are built
    #[arg(long, value_name = "DIRECTORY")]
    bin_dir: Option<PathBuf>,
    /// The packages' version
    #[arg(long, value_name = "VERSION", default_value = env!("CARGO_PKG_VERSION"))]
    package_version: String,
    /// Where the packages go (default: target/packages)
    #[arg(long, value_name = "DIRECTORY")]
    to: Option<PathBuf>,
    /// OpenPGP key that signs the apt repository; created if it is missing (default: ~/.config/sanctum/apt.key)
    #[arg(long, value_name = "FILE")]
    signing_key: Option<PathBuf>,
}

impl Package {
    /// Makes both packages and their apt repository, and prints where the packages are.
    pub(crate) fn run(&self, root: &Path) -> Result<bool> {
        packages::install_only(&[&TOOLS[..], &apt::TOOLS].concat())?;
        console::build(root)?;
        let target = std::path::absolute(target_dir(root))?;
        let to = match &self.to {
            Some(to) => std::path::absolute(to)?,
            None => target.join("packages"),
        };
        let (programs, optimized) = match &self.bin_dir {
            Some(programs) => (std::path::absolute(programs)?, false),
            None => (build(root, &[])?, true),
        };
        let place = to.join(format!(".build-{}", std::process::id()));
        let packed = self.pack(root, &place, &programs, optimized);
        let moved = packed.and_then(|()| take(&place, &to));
        fs::remove_dir_all(&place).with_context(|| format!("cannot remove {}", place.display()))?;
        let moved = moved?;
        let default = || Some(std::env::home_dir()?.join(".config/sanctum/apt.key"));
        let key = self
            .signing_key
            .clone()
            .or_else(default)
            .context("no home directory: give --signing-key")?;
        apt::write_repository(&to, &std::path::absolute(key)?)?;
        for package in moved {
            println!("{}", package.display());
        }
        Ok(true)
    }

    fn pack(&self, root: &Path, place: &Path, programs: &Path, optimized: bool) -> Result<()> {
        let tree = place.join("tree");
        lay_out(root, &tree, programs)?;
        if !optimized {
            // Programs of the dev profile hold no console; they look for it there.
            copy_all(&root.join("console/dist"), &tree.join("share/console"))?;
        }
        fs::write(tree.join("debian/changelog"), self.changelog(root)?)?;
        let mut pack = Command::new("dpkg-buildpackage");
        pack.args(["--build=binary", "--no-sign"])
            .current_dir(&tree);
        if !optimized {
            // For tests, which unpack them at once.
            pack.env("DPKG_DEB_COMPRESSOR_TYPE", "zstd");
            pack.env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
        }
        let mut lines = Vec::new();
        let ended = process::run(&mut pack, PACK_BOUND, |line| lines.push(line.to_owned()))?;
        if !ended.success() {
            bail!("dpkg-buildpackage failed:\n{}", lines.join("\n"));
        }
        if optimized {
            check_size(&tree.join("debian/sanctumd/usr/bin/sanctumd"))?;
        }
        Ok(())
    }

    /// Debian wants one of its own form; what has changed stands in `CHANGELOG.md`.
    fn changelog(&self, root: &Path) -> Result<String> {
        let mut date = Command::new("git");
        date.args(["log", "-1", "--format=%cD"]).current_dir(root);
        let date = match date.output() {
            Ok(git) if git.status.success() => {
                String::from_utf8_lossy(&git.stdout).trim().to_owned()
            }
            // A source archive has no commits.
            _ => {
                let modified = fs::metadata(root.join("CHANGELOG.md"))?.modified()?;
                jiff::Timestamp::try_from(modified)?
                    .strftime("%a, %d %b %Y %T +0000")
                    .to_string()
            }
        };
        Ok(format!(
            "sanctum ({}) unstable; urgency=medium\n\n  * See CHANGELOG.md in the sanctumd package.\n\n -- The Sanctum developers \
             <sanctum@example.invalid>  {date}\n",
            self.package_version
        ))
    }
}

/// Builds optimized programs, with the console in them; gives their directory. `more` are further arguments for Cargo.
pub(crate) fn build(root: &Path, more: &[&str]) -> Result<PathBuf> {
    // Debian has its own OpenSSL on every host.
    let mut arguments = vec!["--features", "sanctumd/openssl"];
    let optimize = build::optimize_for_packages(root)?;
    arguments.extend(optimize.iter().map(String::as_str));
    arguments.extend(more);
    build::release(root, &arguments)
}

fn check_size(service: &Path) -> Result<()> {
    let bytes = service
        .metadata()
        .with_context(|| format!("cannot read {}", service.display()))?
        .len();
    let size = format!("the packaged sanctumd has {bytes} bytes; the limit is {SERVICE_BYTES_MAX}");
    ensure!(
        bytes <= SERVICE_BYTES_MAX,
        "{size}. See \"Build time\" in HACKING.md"
    );
    println!("{size}");
    Ok(())
}

/// What `packaging/debian` takes: programs, units, pages, and what shells and `man` know of the command line.
fn lay_out(root: &Path, tree: &Path, programs: &Path) -> Result<()> {
    copy_all(&root.join("packaging"), tree)?;
    for folder in ["bin", "share", "completions"] {
        fs::create_dir_all(tree.join(folder))?;
    }
    for name in PROGRAMS {
        copy(&programs.join(name), &tree.join("bin").join(name))?;
    }
    copy(&root.join("CHANGELOG.md"), &tree.join("CHANGELOG.md"))?;
    for name in ["grafana.json", "prometheus-rules.yml"] {
        copy(
            &root.join("docs").join(name),
            &tree.join("share").join(name),
        )?;
    }
    secure_boot::write_template(root, &tree.join("share"))?;
    copy_all(&root.join("docs"), &tree.join("docs"))?;
    let client = tree.join("bin/sanctum");
    for (shell, name) in [
        ("bash", "sanctum"),
        ("zsh", "_sanctum"),
        ("fish", "sanctum.fish"),
    ] {
        let folder = tree.join("completions").join(shell);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(name), said(&client, &["completions", shell])?)?;
    }
    said(&client, &["manual", &tree.join("man").to_string_lossy()])?;
    Ok(())
}

/// What a program prints.
fn said(program: &Path, words: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(program).args(words).output();
    let output = output.with_context(|| format!("cannot run {}", program.display()))?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        bail!("{} {}: {error}", program.display(), words.join(" "));
    }
    Ok(output.stdout)
}

/// Puts what was packed to its place.
fn take(place: &Path, to: &Path) -> Result<Vec<PathBuf>> {
    let mut taken = Vec::new();
    for entry in fs::read_dir(place)? {
        let path = entry?.path();
        if let Some(name) = path
            .file_name()
            .filter(|_| path.extension().is_some_and(|kind| kind == "deb"))
        {
            let new = to.join(name);
            fs::rename(&path, &new).with_context(|| format!("cannot write {}", new.display()))?;
            taken.push(new);
        }
    }
    taken.sort();
    Ok(taken)
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to)
        .with_context(|| format!("cannot copy {} to {}", from.display(), to.display()))?;
    Ok(())
}

/// Copies a directory with all that is in it.
fn copy_all(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot make {}", to.display()))?;
    let entries = fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))?;
    for entry in entries {
        let entry = entry?;
        let new = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_all(&entry.path(), &new)?;
        } else {
            copy(&entry.path(), &new)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_is_too_large_or_missing_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(SERVICE_BYTES_MAX).unwrap();
        check_size(file.path()).unwrap();
        file.as_file().set_len(SERVICE_BYTES_MAX + 1).unwrap();
        let error = check_size(file.path()).unwrap_err().to_string();
        assert!(error.contains("60000001 bytes"), "{error}");
        assert!(check_size(&file.path().with_extension("missing")).is_err());
    }
}
