//! `sanctum support-bundle`: diagnostic information in one archive, without secrets.

mod sources;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use api::{Code, Place, Problem};
use atomic_file::AtomicFile;
use clap::Args;
use doctor::support::bundle::{SUMMARY, render};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use serde_json::json;
use tokio::time::timeout;

use crate::cli::Context;
use crate::failure::Failure;
use crate::limits::SUPPORT_BUNDLE_TIME;
use crate::progress;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  sanctum support-bundle\n  sanctum support-bundle san1.tar.gz --on san1"
)]
pub(crate) struct SupportBundle {
    /// Archive to create; it must not exist (default: sanctum-support-TIME.tar.gz)
    file: Option<PathBuf>,
    /// Data directory to read if the service is down (default: found automatically)
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl SupportBundle {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let now = Timestamp::now();
        let stem = format!("sanctum-support-{}", now.strftime("%Y%m%dT%H%M%SZ"));
        let file = self.file.unwrap_or_else(|| format!("{stem}.tar.gz").into());
        let shown = file.display();
        if file.exists() {
            let problem = Problem::new(Code::AlreadyExists, format!("{shown} already exists"));
            return Err(problem.next("choose another file name").into());
        }
        let bar = progress::spinner("collecting diagnostic information");
        let collected = collect(&context.client, self.data_dir).await;
        bar.finish_and_clear();
        let mut files = collected?;
        let has_service = files.contains_key("status.json");
        let summary = format!(
            "sanctum {}\ncreated {now:.0}\n\n{}",
            env!("CARGO_PKG_VERSION"),
            files.remove(SUMMARY).unwrap_or_default()
        );
        let files = Vec::from_iter([(SUMMARY.to_owned(), summary)].into_iter().chain(files));
        let write = || {
            let archive = pack(&stem, now, &files)?;
            AtomicFile::new(&file)
                .unique_temporary()
                .write(&archive)
                .map_err(|error| error.source)
        };
        write()
            .map_err(|error: io::Error| Failure::local(format!("cannot write {shown}"), &error))?;
        if !has_service {
            eprintln!(
                "warning: the service did not answer; summary.txt in the bundle lists what is missing"
            );
        }
        let names: Vec<_> = files.iter().map(|(name, _)| name).collect();
        let result = json!({"file": shown.to_string(), "contents": names});
        let sentence = format!(
            "support bundle saved to {shown}\nSecrets are left out, but names and addresses are not. Review the \
             bundle before you share it."
        );
        context.output.done(&result, &sentence)
    }
}

/// The files of the service, and on its own host also those that need no service.
async fn collect(
    client: &api::Client,
    data_dir: Option<PathBuf>,
) -> Result<BTreeMap<String, String>, Failure> {
    let (Place::Socket(socket), false) = (client.place(), client.is_remote()) else {
        return Ok(client.support_bundle().await?);
    };
    let (files, cluster) = tokio::join!(
        timeout(SUPPORT_BUNDLE_TIME, client.support_bundle()),
        timeout(SUPPORT_BUNDLE_TIME, client.cluster())
    );
    let late = Failure::from(Problem::new(Code::TimedOut, "timed out"));
    let files = files.map_or(Err(late), |files| files.map_err(Failure::from));
    let status = files
        .as_ref()
        .ok()
        .and_then(|files| files.get("status.json")?.parse().ok())
        .unwrap_or_default();
    let mut parts = sources::collect(&status, socket, data_dir).await;
    let mut files = files.unwrap_or_else(|failure| {
        parts.insert("status.json".to_owned(), Err(failure.problem.what));
        BTreeMap::new()
    });
    // Only administrators see the log.
    let has_log = files.contains_key("service.log");
    let cluster = cluster.ok().and_then(Result::ok).map(|view| json!(view));
    render(parts, &status, cluster.as_ref(), has_log, &mut files);
    Ok(files)
}

fn pack(directory: &str, now: Timestamp, files: &[(String, String)]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (name, text) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{directory}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish()
}
