//! `sanctum support-bundle`: diagnostic information in one archive, without secrets.

mod redact;
mod sources;

use std::io;
use std::path::PathBuf;

use api::{Code, Place, Problem};
use atomic_file::AtomicFile;
use clap::Args;
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;

use self::redact::Redactor;
use self::sources::{Content, FILE_BYTES_MAX, Parts};
use crate::cli::Context;
use crate::failure::Failure;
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
        if matches!(context.client.place(), Place::Host(_)) {
            // Only its service can report on a remote host.
            context.client.status().await?;
        }
        let bar = progress::spinner("collecting diagnostic information");
        let mut parts = sources::from_service(&context.client).await;
        if let Place::Socket(socket) = context.client.place() {
            sources::add_local(&mut parts, socket, self.data_dir).await;
        }
        bar.finish_and_clear();
        let has_service = sources::json(&parts, "status.json").is_some();
        let files = render(parts, now);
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
        let result = serde_json::json!({"file": shown.to_string(), "contents": names});
        let sentence = format!(
            "support bundle saved to {shown}\nSecrets are left out, but names and addresses are not. Review the \
             bundle before you share it."
        );
        context.output.done(&result, &sentence)
    }
}

/// The names and redacted texts of the bundle's files.
fn render(parts: Parts, now: Timestamp) -> Vec<(String, String)> {
    let cluster = sources::json(&parts, "cluster.json");
    // Only administrators see the log, and only they see the values of role parameters.
    let is_administrator = matches!(parts.get("service.log"), Some(Ok(_)));
    let is_node =
        sources::json(&parts, "status.json").is_none_or(|status| status["role"] == "node");
    let redactor = Redactor::new(cluster, is_administrator && (cluster.is_some() || !is_node));
    let mut summary = format!(
        "sanctum {}\ncreated {now:.0}\n\n",
        env!("CARGO_PKG_VERSION")
    );
    let mut files = Vec::new();
    for (name, part) in parts {
        let mut text = match part {
            Ok(Content::Json(value)) => format!("{:#}\n", redactor.json(value)),
            Ok(Content::Toml(text)) => redactor.toml(&text),
            Ok(Content::Text(text)) => redactor.text(&text) + "\n",
            Err(reason) => {
                summary += &format!("{name}: not collected: {}\n", redactor.text(&reason));
                continue;
            }
        };
        if text.len() > FILE_BYTES_MAX {
            text.drain(..text.ceil_char_boundary(text.len() - FILE_BYTES_MAX));
            summary += &format!("{name}: only the last {FILE_BYTES_MAX} bytes\n");
        }
        files.push((name, text));
    }
    files.insert(0, ("summary.txt".to_owned(), summary));
    files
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
