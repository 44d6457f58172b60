//! Checksums from an OVF manifest or from the user.

use aws_lc_rs::digest;

use crate::error::{COPY_AGAIN, Error, Result};
use crate::files::Files;
use crate::input::Input;
use crate::limits;

/// The expected digest of a file.
#[derive(Debug)]
pub struct Checksum {
    algorithm: &'static digest::Algorithm,
    expected: String,
    is_from_manifest: bool,
}

/// Reads lines such as `SHA256(disk.vmdk)= 0123…`. Files that were left out, such as NVRAM, need no checksum.
pub(crate) fn read_manifest(manifest: &Input, files: &Files) -> Result<Vec<(Checksum, Input)>> {
    let mut found = Vec::new();
    for (line, number) in manifest
        .text()?
        .split(['\n', '\r'])
        .map(user_text::trim)
        .filter(|line| !line.is_empty())
        .zip(1..)
    {
        let invalid = || {
            manifest.damaged(format!(
                "entry {number} is not a SHA-1, SHA-256 or SHA-512 checksum"
            ))
        };
        let (algorithm, rest) = line.split_once('(').ok_or_else(invalid)?;
        let (name, expected) = rest.rsplit_once(')').ok_or_else(invalid)?;
        let algorithm = match algorithm.trim().to_uppercase().as_str() {
            _ if number > limits::FILES_MAX => {
                return Err(manifest.damaged("it lists too many files"));
            }
            "SHA1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
            "SHA256" | "SHA2-256" => &digest::SHA256,
            "SHA512" | "SHA2-512" => &digest::SHA512,
            _ => return Err(invalid()),
        };
        let expected = expected.replace('=', "").trim().to_lowercase();
        let file = files.stored(manifest, name).filter(|file| file.len > 0);
        found.extend(file.map(|file| {
            (
                Checksum {
                    algorithm,
                    expected,
                    is_from_manifest: true,
                },
                file.clone(),
            )
        }));
    }
    Ok(found)
}

impl Checksum {
    /// Finds the digest in text such as `sha256:0123abcd`, or in a line of `sha256sum`. Its length gives the algorithm.
    ///
    /// # Errors
    /// The text has no such digest.
    pub fn parse(text: &str) -> Result<Self> {
        let algorithms = [
            &digest::SHA512,
            &digest::SHA256,
            &digest::SHA1_FOR_LEGACY_USE_ONLY,
        ];
        let found = text
            .split(|c: char| !c.is_ascii_hexdigit())
            .find_map(|word| {
                let algorithm = algorithms
                    .into_iter()
                    .find(|algorithm| 2 * algorithm.output_len() == word.len())?;
                Some(Self {
                    algorithm,
                    expected: word.to_lowercase(),
                    is_from_manifest: false,
                })
            });
        found.ok_or_else(|| {
            Error::new(
                format!("invalid checksum {text:?}"),
                "give the hexadecimal digits of a SHA-256, SHA-512 or SHA-1 checksum",
            )
        })
    }

    /// Reads the whole file. Dropping the future stops that.
    ///
    /// # Errors
    /// The checksum differs, or the file cannot be read.
    #[boxed::future]
    pub async fn verify(self, input: Input) -> Result<()> {
        let (sender, result) = tokio::sync::oneshot::channel();
        boxed::spawn_blocking(move || {
            let result = self.compare(&input, || sender.is_closed());
            sender.send(result)
        });
        result
            .await
            .map_err(|_| Error::new("the checksum was not computed", "try again"))?
    }

    /// Like [`Self::verify`], but blocks.
    ///
    /// # Errors
    /// The checksum differs, or the file cannot be read.
    pub fn compare(&self, input: &Input, is_canceled: impl Fn() -> bool) -> Result<()> {
        let mut context = digest::Context::new(self.algorithm);
        for offset in (0..input.len)
            .step_by(1 << 18)
            .take_while(|_| !is_canceled())
        {
            context.update(&input.read(offset, (input.len - offset).min(1 << 18))?);
        }
        let actual = String::from_iter(
            context
                .finish()
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}")),
        );
        if actual == self.expected {
            return Ok(());
        }
        if !self.is_from_manifest {
            return Err(input.refuse(
                format!("does not match the given checksum: it has {actual}"),
                "check that the checksum is for this file, and download the file again",
            ));
        }
        let next_step =
            format!("{COPY_AGAIN}; if you changed the file on purpose, delete the .mf file");
        Err(input.refuse("does not match its checksum in the manifest", next_step))
    }
}
