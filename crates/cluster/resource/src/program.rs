//! Programs that run as long as their resource does.

use std::path::Path;
use std::time::Duration;

use cluster::Place;

use crate::host::Shared;
use crate::tool::Tool;
use crate::{Trouble, log, trusted};

/// A program of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Program<'a> {
    pub(crate) place: &'a Place,
    pub(crate) program: &'a Path,
    pub(crate) arguments: &'a [String],
    pub(crate) check: &'a [String],
    pub(crate) patience: Duration,
}

impl Program<'_> {
    /// Starts it, and leaves it to itself.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let family = host.family(self.place);
        if !family.is_alive() {
            // A part of it may have outlived its first process.
            family.kill().await?;
            trusted::program(self.program)?;
            let mut command = family.command(self.program);
            command.args(filled(host, self.place, self.arguments)?);
            family.start(command, &host.log(self.place))?;
        }
        host.watch(self.place);
        Ok(())
    }

    /// Whether it lives, and says that it does its work where there is something to ask.
    pub(crate) async fn look(self, host: &Shared) -> Result<(), Trouble> {
        alive(host, self.place)?;
        let words = filled(host, self.place, self.check)?;
        let Some((program, arguments)) = words.split_first() else {
            return Ok(());
        };
        let program = Path::new(program);
        trusted::program(program)?;
        let check = Tool::at(program).args(arguments);
        check.run(self.patience).await.map(drop)
    }
}

/// Whether the first process of a place lives. Its end is told from now on.
pub(crate) fn alive(host: &Shared, place: &Place) -> Result<(), Trouble> {
    let log = host.log(place);
    log::trim(&log);
    if host.family(place).is_alive() {
        host.watch(place);
        return Ok(());
    }
    Err(Trouble::Gone {
        said: log::words(&log::tail(&log, 0)),
    })
}

/// Arguments with block devices in place of `{disk:NAME}`.
fn filled(host: &Shared, place: &Place, arguments: &[String]) -> Result<Vec<String>, Trouble> {
    let fill = |argument: &String| {
        let mut filled = String::new();
        let mut rest = argument.as_str();
        while let Some((before, after)) = rest.split_once("{disk:") {
            let (name, after) = after.split_once('}').ok_or_else(|| {
                Trouble::Senseless(format!(
                    "invalid argument {argument}: the closing brace is missing"
                ))
            })?;
            filled += before;
            filled += &host.records.device(place, name)?.to_string_lossy();
            rest = after;
        }
        Ok(filled + rest)
    };
    arguments.iter().map(fill).collect()
}
