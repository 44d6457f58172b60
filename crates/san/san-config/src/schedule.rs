//! Schedules and retention policies, shared by snapshots and backups.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A job that runs at regular times.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// Name of the schedule: 1 to 40 letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// The job to run.
    #[serde(default)]
    pub job: ScheduleJob,
    /// Devices to snapshot or back up. The snapshots of several devices form a consistency group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
    /// Backup repository. Required for all jobs except `snapshot`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// How often the job runs.
    pub every: Period,
    /// Time of day in the host's time zone, as `"HH:MM"`. An hourly schedule uses only the minutes.
    #[serde(default)]
    #[schemars(with = "String")]
    pub at: TimeOfDay,
    /// Lock each snapshot for this number of days; 0 means no lock.
    #[serde(default)]
    pub lock_days: u16,
    /// Delete the oldest snapshots of this schedule when less than 5 % of the file system is free.
    #[serde(default)]
    pub delete_when_full: bool,
    /// Script to run before and after each snapshot: a file name in `snapshot-scripts` in the data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub script: Option<String>,
    /// A paused schedule neither runs nor deletes anything.
    #[serde(default)]
    pub paused: bool,
    /// Retention policy for the snapshots or backups that this schedule created. Default: keep all.
    #[serde(default, skip_serializing_if = "Retention::keeps_all")]
    pub keep: Retention,
}

/// The job of a schedule.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScheduleJob {
    /// Take a snapshot of the devices.
    #[default]
    Snapshot,
    /// Back up the devices to the repository.
    Backup,
    /// Verify the repository by reading its backups.
    Verify,
}

/// The interval of a schedule.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Period {
    /// Every hour.
    Hour,
    /// Every day.
    Day,
    /// Every Sunday.
    Week,
    /// On the first day of every month.
    Month,
    /// Every January 1.
    Year,
}

impl Period {
    /// The longest time between two runs, without daylight saving time changes.
    pub const fn seconds(self) -> u64 {
        const DAY: u64 = 24 * 3600;
        match self {
            Self::Hour => 3600,
            Self::Day => DAY,
            Self::Week => 7 * DAY,
            Self::Month => 31 * DAY,
            Self::Year => 366 * DAY,
        }
    }
}

/// A time of day, written as `HH:MM`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeOfDay {
    /// 0 to 23.
    pub hour: u8,
    /// 0 to 59.
    pub minute: u8,
}

impl FromStr for TimeOfDay {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.trim().split_once(':');
        let parts = parts.filter(|(_, minute)| minute.len() == 2);
        match parts.map(|(hour, minute)| (hour.parse(), minute.parse())) {
            Some((Ok(hour @ 0..24), Ok(minute @ 0..60))) => Ok(Self { hour, minute }),
            _ => Err(format!(
                "invalid time of day {text:?}: use HH:MM from 00:00 to 23:59"
            )),
        }
    }
}

impl TryFrom<String> for TimeOfDay {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<TimeOfDay> for String {
    fn from(time: TimeOfDay) -> Self {
        time.to_string()
    }
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02}:{:02}", self.hour, self.minute)
    }
}

/// A retention policy. A snapshot or backup is kept if any rule keeps it. A policy without rules keeps all.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retention {
    /// Keep the newest N.
    pub last: u16,
    /// Keep the newest of each hour, for the last N hours that have one.
    pub hourly: u16,
    /// Keep the newest of each day, for the last N days that have one.
    pub daily: u16,
    /// Keep the newest of each week (Monday to Sunday), for the last N weeks that have one.
    pub weekly: u16,
    /// Keep the newest of each month, for the last N months that have one.
    pub monthly: u16,
    /// Keep the newest of each year, for the last N years that have one.
    pub yearly: u16,
}

impl Retention {
    /// Whether the policy has no rules.
    pub fn keeps_all(&self) -> bool {
        *self == Self::default()
    }
}
