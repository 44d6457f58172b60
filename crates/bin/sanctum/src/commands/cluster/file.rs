//! Role files and VM files (`docs/reference/role-files.md`), translated to and from the API's [`RoleText`].
//!
//! The translation is lossless: reading what was written gives the same role, so an edit that changes nothing
//! restarts nothing.

mod keys;
mod role;
mod section;
#[cfg(test)]
mod tests;
mod vm;
mod write;

use std::path::Path;

use api::cluster::RoleText;

use crate::failure::Failure;
use crate::{input, limits};
pub(super) use keys::failback;
use section::{Invalid, Section};
pub(super) use write::{role_file, shortest};

/// The text of a role file or VM file.
pub(super) struct Definition {
    /// What errors call the text.
    source: String,
    text: String,
}

impl Definition {
    pub(super) fn new(source: &str, text: String) -> Self {
        let source = source.to_owned();
        Self { source, text }
    }

    /// Loads a file; `-` is standard input.
    pub(super) fn load(file: &Path) -> Result<Self, Failure> {
        let text = input::text(file, limits::ROLE_BYTES_MAX)?;
        Ok(match file == Path::new("-") {
            true => Self::new("standard input", text),
            false => Self::new(&file.display().to_string(), text),
        })
    }

    /// Whether this is a VM file, whose meaning depends on the VM that it replaces.
    pub(super) fn is_vm(&self) -> bool {
        Section::parse(&self.text).is_ok_and(|root| vm::is_vm(&root))
    }

    /// The role that the text defines. A VM keeps the identity of `present` where the text does not give one.
    pub(super) fn role(&self, present: Option<&RoleText>) -> Result<RoleText, Failure> {
        let uuid = random_uuid()?;
        let read = || {
            let mut root = Section::parse(&self.text)?;
            let mut role = role::read(&mut root)?;
            if vm::is_vm(&root) {
                vm::read(&mut root, &mut role, present, uuid)?;
            } else if root.has(keys::same("cpus")) || root.has(keys::same("memory")) {
                let message = "this looks like a VM file, but it has no [[disks]] table";
                return Err(Invalid::new(0..0, message));
            }
            root.finish().map(|()| role)
        };
        read().map_err(|invalid| self.failure(&invalid))
    }

    fn failure(&self, invalid: &Invalid) -> Failure {
        let before = self.text.bytes().take(invalid.span.start);
        let index = before.filter(|byte| *byte == b'\n').count();
        let line = self.text.lines().nth(index).unwrap_or_default();
        // One line can be the whole file.
        let short = |text: &str| String::from_iter(text.chars().take(limits::ROLE_ERROR_CHARS_MAX));
        let (number, message) = (index + 1, short(&invalid.message));
        let mut failure = Failure::usage(
            format!(
                "invalid definition in {}, line {number}: {message}",
                self.source
            ),
            "see docs/reference/role-files.md; `sanctum cluster role show ROLE --definition` and \
             `sanctum vm show VM --definition` print examples",
        );
        let details = &mut failure.problem.details;
        details.push(format!("{number} | {}", short(line)));
        details.extend(user_text::lookalike(line));
        failure
    }
}

/// A version 4 UUID (RFC 9562, section 5.4).
pub(crate) fn random_uuid() -> Result<String, Failure> {
    let mut bytes = [0_u8; 16];
    let filled = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty());
    filled.map_err(|error| Failure::local("cannot generate a UUID", &error.into()))?;
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let mut uuid = format!("{:032x}", u128::from_be_bytes(bytes));
    for position in [20, 16, 12, 8] {
        uuid.insert(position, '-');
    }
    Ok(uuid)
}
