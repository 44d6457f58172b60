//! Units of systemd.

use std::path::Path;
use std::time::Duration;

use cluster::Place;

use crate::family::Process;
use crate::host::Shared;
use crate::tool::Tool;
use crate::{Trouble, limits};

/// A unit of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unit<'a> {
    pub(crate) place: &'a Place,
    pub(crate) unit: &'a str,
    pub(crate) patience: Duration,
}

impl Unit<'_> {
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let state = self.state().await?;
        if !state.is_there() {
            return Err(state.trouble(self.unit));
        }
        let started = self.systemctl(&["start"])?.run(self.patience).await;
        // Its state says more than the tool.
        self.look(host).await?;
        started.map(drop)
    }

    pub(crate) async fn stop(self, bound: Duration) -> Result<(), Trouble> {
        if !self.can_be().await? {
            return Ok(());
        }
        self.systemctl(&["stop"])?.run(bound).await.map(drop)
    }

    /// Ends all its processes at once.
    pub(crate) async fn kill(self) -> Result<(), Trouble> {
        if !self.can_be().await? {
            return Ok(());
        }
        // First, or systemd would start them again.
        self.systemctl(&["stop", "--no-block"])?
            .run(limits::KILL_TIME)
            .await?;
        // There may be none any more.
        let kill = self.systemctl(&["kill", "--signal=SIGKILL"])?;
        let _ = kill.run(limits::KILL_TIME).await;
        self.stop(limits::KILL_TIME).await
    }

    /// Whether it runs. When it ends, that is told from now on.
    pub(crate) async fn look(self, host: &Shared) -> Result<(), Trouble> {
        let state = self.state().await?;
        // At a shutdown systemd stops the unit itself. A failure would have it killed meanwhile.
        if !state.runs() && !is_host_stopping().await {
            return Err(state.trouble(self.unit));
        }
        if let Some(main) = state.main.and_then(Process::of) {
            host.ended.watch(self.place, main, host.log(self.place));
        }
        Ok(())
    }

    /// Whether there is such a unit, and a systemd to run it.
    async fn can_be(self) -> Result<bool, Trouble> {
        match self.state().await {
            Err(trouble) if trouble.lasting() => Ok(false),
            state => Ok(state?.is_there()),
        }
    }

    async fn state(self) -> Result<State, Trouble> {
        let show = self.systemctl(&["show", "--property=LoadState,ActiveState,MainPID"])?;
        Ok(State::parse(&show.run(limits::LOOK_TIME).await?.out))
    }

    fn systemctl(self, verb: &[&str]) -> Result<Tool, Trouble> {
        if !Path::new("/run/systemd/system").is_dir() {
            return Err(Trouble::NoSystemd);
        }
        // Patterns would mean several.
        let plain = |c: char| c.is_ascii_alphanumeric() || ":-_.\\@".contains(c);
        if self.unit.is_empty() || !self.unit.chars().all(plain) {
            return Err(Trouble::Senseless(format!(
                "invalid systemd unit name {:?}",
                self.unit
            )));
        }
        let systemctl = Tool::new("systemctl", "systemd")?;
        Ok(systemctl.args(verb).args(["--", self.unit]))
    }
}

/// Whether systemd is shutting the host down or restarting it.
#[boxed::future]
pub async fn is_host_stopping() -> bool {
    let Ok(systemctl) = Tool::new("systemctl", "systemd") else {
        return false;
    };
    let said = systemctl
        .arg("is-system-running")
        .status(limits::LOOK_TIME)
        .await;
    said.is_ok_and(|said| said.out.trim() == "stopping")
}

/// What systemd says of a unit.
#[derive(Debug)]
struct State {
    load: String,
    active: String,
    /// Its main process.
    main: Option<i32>,
}

impl State {
    fn parse(text: &str) -> Self {
        let value = |name: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            lines
                .find(|(key, _)| *key == name)
                .map_or("", |(_, value)| value)
        };
        Self {
            load: value("LoadState").to_owned(),
            active: value("ActiveState").to_owned(),
            main: value("MainPID").parse().ok().filter(|pid| *pid != 0),
        }
    }

    fn is_there(&self) -> bool {
        self.load == "loaded"
    }

    fn runs(&self) -> bool {
        ["active", "reloading", "refreshing"].contains(&self.active.as_str())
    }

    fn trouble(&self, unit: &str) -> Trouble {
        let state = if self.is_there() {
            &self.active
        } else {
            &self.load
        };
        Trouble::Unit {
            unit: unit.to_owned(),
            state: state.clone(),
            lasting: !self.is_there(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_read() {
        let state = State::parse("MainPID=712\nLoadState=loaded\nActiveState=active\n");
        assert!(state.is_there() && state.runs());
        assert_eq!(state.main, Some(712));
        let state = State::parse("MainPID=0\nLoadState=not-found\nActiveState=inactive\n");
        assert_eq!((state.main, state.runs()), (None, false));
        let trouble = state.trouble("x.service");
        assert!(trouble.lasting() && trouble.to_string().contains("x.service is not-found"));
    }
}
