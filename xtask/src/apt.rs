//! Makes a directory of packages a signed apt repository.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

/// `sqop` signs with a key file, and needs no agent or keyring.
pub(crate) const TOOLS: [&str; 2] = ["apt-utils", "sqop"];

const OTHER_KEY: &str =
    "Give the key of this repository, or delete its sanctum.asc and give each host the new one";

/// Lists all packages in `directory`, and signs the list. Creates `key` if it does not exist.
pub(crate) fn write_repository(directory: &Path, key: &Path) -> Result<()> {
    ensure!(
        !key.starts_with(directory),
        "the signing key must be outside the repository, which is public"
    );
    let sqop = || Command::new("sqop");
    let published = fs::read(directory.join("sanctum.asc")).ok();
    if !key.exists() {
        ensure!(
            published.is_none(),
            "{} does not exist. {OTHER_KEY}",
            key.display()
        );
        fs::create_dir_all(key.parent().unwrap_or(key))?;
        let new = output(sqop().args(["generate-key", "Sanctum packages"]), None)?;
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(key);
        file.and_then(|mut file| file.write_all(&new))
            .with_context(|| format!("cannot write {}", key.display()))?;
        println!(
            "created the signing key {}; keep it for later packages",
            key.display()
        );
    }
    // A key that cannot be used must not leave a new list with the old signature.
    let public = output(sqop().arg("extract-cert"), Some(key))?;
    ensure!(
        published.is_none_or(|it| it == public),
        "{} is another key. {OTHER_KEY}",
        key.display()
    );
    output(sqop().arg("sign").arg(key), None)?;

    let write = |name: &str, content: Vec<u8>| {
        fs::write(directory.join(name), content)
            .with_context(|| format!("cannot write {name} in {}", directory.display()))
    };
    let list = |what| {
        output(
            Command::new("apt-ftparchive")
                .args([what, "."])
                .current_dir(directory),
            None,
        )
    };
    write("sanctum.asc", public)?;
    write("Packages", list("packages")?)?;
    write("Release", list("release")?)?;
    write(
        "Release.gpg",
        output(
            sqop().arg("sign").arg(key),
            Some(&directory.join("Release")),
        )?,
    )
}

fn output(command: &mut Command, input: Option<&Path>) -> Result<Vec<u8>> {
    let input = input
        .map(|path| File::open(path).with_context(|| format!("cannot read {}", path.display())));
    let output = command
        .stdin(input.transpose()?.map_or_else(Stdio::null, Stdio::from))
        .output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?} failed: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(output.stdout)
}
