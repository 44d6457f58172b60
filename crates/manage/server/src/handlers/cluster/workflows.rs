//! Operations that span several hosts. Each runs a workflow of `cluster_ops` and answers with its report.

use api::cluster::{Admit, ForceQuorum, NewCluster, NewDisk, ProcessReport, Removal};
use api::creation::CreationShown;
use api::operations::table as op;
use api::{Code, Problem, Secret};
use attach::Proven;
use attach::wanted::Secrets;
use axum::Json;
use axum::extract::State;
use changes::By;
use cluster_ops::{Progress, StepError, disks, lifecycle, nodes, witness};
use node::node::{Node, initiator_prefix};
use services::attachments::find_trouble;
use validation::Fencing;

use super::tell;
use crate::app::App;
use crate::creation::step_view;
use crate::extract::{Body, Names, Params};
use crate::response::{Answer, cluster_problem};
use crate::routes::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::create_cluster(), create)
        .on(op::cluster_creation(), creation)
        .on(op::destroy_cluster(), destroy)
        .on(op::add_node(), add_node)
        .on(op::evict_node(), remove_node)
        .on(op::set_witness(), set_witness)
        .on(op::remove_witness(), remove_witness)
        .on(op::add_cluster_disk(), add_disk)
        .on(op::remove_cluster_disk(), remove_disk)
        .on(op::force_quorum(), force)
}

pub(crate) fn progress() -> Progress {
    Progress::new(|step| tracing::debug!(?step, "cluster workflow"))
}

/// Records who ran the workflow, and returns its report.
pub(crate) async fn report(
    app: &App,
    by: &By,
    subject: &str,
    what: &str,
    progress: Progress,
) -> Json<ProcessReport> {
    let report = progress.report();
    let rest = match report.has_failure() {
        true => "; some steps failed",
        false => "",
    };
    tell(app, by, subject, &format!("{what}{rest}"), "").await;
    Json(ProcessReport {
        steps: report.steps.iter().map(step_view).collect(),
        next_steps: report.next_steps.clone(),
    })
}

async fn create(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewCluster>,
) -> Answer<ProcessReport> {
    let cluster = lifecycle::NewCluster {
        name: &new.name,
        addresses: &new.addresses,
        sensitivity: new.sensitivity,
        node_tokens: new.nodes.iter().map(Secret::expose).collect(),
        witness_token: new.witness.as_ref().map(Secret::expose),
    };
    let mut progress = app.creation().begin(&new.name)?;
    let created = lifecycle::create(app.cluster(), cluster, &mut progress).await;
    created.inspect_err(|error| app.creation().fail(&cluster_problem(error)))?;
    let what = format!("created cluster {}", new.name);
    let report = report(&app, &by, &new.name, &what, progress).await;
    app.creation().finish(app.cluster(), &report).await;
    Ok(report)
}

async fn creation(State(app): State<App>) -> Answer<CreationShown> {
    let creation = app.creation().current(app.cluster()).await;
    Ok(Json(CreationShown { creation }))
}

async fn destroy(
    State(app): State<App>,
    by: By,
    Params(Removal { force }): Params<Removal>,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    let name = lifecycle::destroy(app.cluster(), force, &mut progress).await?;
    Ok(report(&app, &by, &name, "destroyed the cluster", progress).await)
}

async fn force(
    State(app): State<App>,
    by: By,
    Body(ForceQuorum { confirm }): Body<ForceQuorum>,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    lifecycle::force_quorum(app.cluster(), &confirm, &mut progress).await?;
    let what = "forced quorum on this node";
    Ok(report(&app, &by, "cluster", what, progress).await)
}

async fn add_node(
    State(app): State<App>,
    by: By,
    Body(Admit { token }): Body<Admit>,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    let name = nodes::add(app.cluster(), token.expose(), &mut progress).await?;
    let what = format!("added node {name}");
    Ok(report(&app, &by, &name, &what, progress).await)
}

async fn remove_node(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
    Params(Removal { force }): Params<Removal>,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    nodes::evict(app.cluster(), &name, force, &mut progress).await?;
    let what = format!("evicted node {name}");
    Ok(report(&app, &by, &name, &what, progress).await)
}

async fn set_witness(
    State(app): State<App>,
    by: By,
    Body(Admit { token }): Body<Admit>,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    let name = witness::set(app.cluster(), token.expose(), &mut progress).await?;
    let what = format!("set {name} as the witness");
    Ok(report(&app, &by, &name, &what, progress).await)
}

async fn remove_witness(State(app): State<App>, by: By) -> Answer<ProcessReport> {
    let mut progress = progress();
    let name = witness::remove(app.cluster(), &mut progress).await?;
    let what = format!("removed witness {name}");
    Ok(report(&app, &by, &name, &what, progress).await)
}

async fn add_disk(
    State(app): State<App>,
    by: By,
    Body(new): Body<NewDisk>,
) -> Answer<ProcessReport> {
    let disk = disks::NewDisk {
        name: &new.name,
        target: &new.target,
        lun: new.lun,
        format: new.format.as_deref(),
    };
    let (host, mut progress) = (app.cluster(), progress());
    if let Some(token) = &new.san {
        disks::add(host, disk, token.expose(), &mut progress).await?;
    } else {
        let node = app.node()?;
        let secret = new.chap_secret.as_ref().map(Secret::expose);
        let chap = new.chap_user.as_deref().zip(secret);
        let mut untested = None;
        let identity = async {
            let failed = |problem: Problem| StepError::new(problem.what, problem.next_step);
            let identity = identify(&app, &node, &new).await.map_err(failed)?;
            untested = check_fencing(&app, &node, &new, &identity)
                .await
                .map_err(failed)?;
            Ok(identity)
        };
        let added = disks::add_third_party(host, disk, &new.portals, chap, identity, &mut progress);
        Box::pin(added).await?;
        if let Some(why) = untested {
            progress.advise(format!(
                "fencing was not tested: {why}. Fix that, then run `sanctum cluster validate`"
            ));
        }
    }
    let what = format!("added cluster disk {}", new.name);
    Ok(report(&app, &by, &new.name, &what, progress).await)
}

/// Refuses a LUN that its array cannot fence. Returns the reason if that could not be tested.
async fn check_fencing(
    app: &App,
    node: &Node,
    new: &NewDisk,
    identity: &str,
) -> Result<Option<String>, Problem> {
    if node
        .member()
        .voter()
        .look(|state| state.disks.values().any(|disk| disk.identity == identity))
    {
        // A role may be using the disk.
        return Ok(None);
    }
    let account = new.chap_user.clone().zip(new.chap_secret.as_ref());
    let disk = validation::DiskAt {
        target: new.target.clone(),
        lun: new.lun,
        portals: new.portals.clone(),
        identity: identity.to_owned(),
        account: account.map(|(user, secret)| validation::Account {
            user,
            secret: validation::Secret::new(secret.expose()),
            mutual: None,
        }),
    };
    match crate::validator::check_fencing(app.validator(), node, disk).await? {
        Fencing::Works | Fencing::Reserved => Ok(None),
        Fencing::Untested(why) => Ok(Some(why)),
        Fencing::Fails(why) => Err(Problem::new(
            Code::Refused,
            format!("the array cannot fence the disk: {why}"),
        )
        .next("use an array with SCSI-3 persistent reservations, or a Sanctum SAN with `--san`")),
    }
}

/// Logs in to a third-party array and reads the identity of the LUN.
async fn identify(app: &App, node: &Node, new: &NewDisk) -> Result<String, Problem> {
    let name = node.initiator();
    let proven = Proven {
        user: new.chap_user.clone(),
        mutual_user: None,
        secrets: Secrets {
            secret: new
                .chap_secret
                .as_ref()
                .map(|secret| secret.expose().to_owned()),
            mutual: None,
        },
    };
    let finder = &app.initiator().finder;
    let luns = finder.luns(&name, &new.target, &new.portals, &proven).await;
    let luns = luns.map_err(|error| find_trouble(&error))?;
    let found = luns.into_iter().find(|found| found.number == Some(new.lun));
    found.map(|found| found.identity).ok_or_else(|| {
        let what = format!(
            "target {} does not present LUN {} to this node",
            new.target, new.lun
        );
        Problem::new(Code::NotFound, what).next(format!(
            "on the SAN, allow access for initiator names that start with {}",
            initiator_prefix(node.cluster())
        ))
    })
}

async fn remove_disk(
    State(app): State<App>,
    Names(name): Names<String>,
    by: By,
) -> Answer<ProcessReport> {
    let mut progress = progress();
    disks::remove(app.cluster(), &name, &mut progress).await?;
    let what = format!("removed cluster disk {name}");
    Ok(report(&app, &by, &name, &what, progress).await)
}
