//! `/cluster/creation`: the progress and the report of creating a cluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Problem;
use crate::cluster::ProcessReport;

/// The creation of a cluster on this host, if there is one.
#[derive(Clone, Debug, Deserialize, JsonSchema, Serialize)]
pub struct CreationShown {
    /// The creation that is running, that has just failed, or that made this host's cluster.
    pub creation: Option<Creation>,
}

/// The progress or result of creating a cluster.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, Serialize)]
pub struct Creation {
    /// Name of the cluster.
    pub name: String,
    /// Unique identifier of the cluster. Omitted until the creation has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The step in progress. Omitted once the creation has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_step: Option<String>,
    /// The finished steps.
    pub report: ProcessReport,
    /// Why no cluster was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}
