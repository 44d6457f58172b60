//! Runs a branch cache by itself: `branch-demo SETTINGS.toml DIRECTORY`, where the settings are what a host's document
//! has below `[branch]`. Lines on the standard input are commands; each is answered with one line of JSON.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use branch::{Config, NewKey, Options, Service};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let (Some(settings), Some(directory)) = (arguments.next(), arguments.next()) else {
        bail!("usage: branch-demo SETTINGS.toml DIRECTORY");
    };
    let read = || -> Result<Config> {
        let text = std::fs::read_to_string(&settings)?;
        toml::from_str(&text).with_context(|| settings.display().to_string())
    };
    let (notices, mut told) = mpsc::channel::<branch::status::Notice>(64);
    tokio::spawn(async move {
        while let Some(notice) = told.recv().await {
            eprintln!("{}: {}", notice.message, notice.cause.unwrap_or_default());
        }
    });
    // A secret is what its name says.
    let secret_of = |name: &str| Some(name.to_owned());
    let options = Options {
        directory,
        one_user: false,
    };
    let service = Service::start(options, &read()?, &secret_of, notices).await?;
    println!("\"ready\"");
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let (command, rest) = line.split_once(' ').unwrap_or((&line, ""));
        let answer = match command {
            "status" => serde_json::to_string(&service.status())?,
            "fetched" => serde_json::to_string(&service.fetched().await)?,
            "flush" => done(service.flush().await)?,
            "apply" => {
                service.apply(&read()?, &secret_of).await;
                "true".to_owned()
            }
            "key" => done(service.set_key(NewKey::Passphrase(rest.to_owned())).await)?,
            "certificate" => serde_json::to_string(&service.certificate().await?)?,
            "publish" => {
                let path = (!rest.is_empty()).then_some(rest);
                let published = service.publish(path, &|_| true).await;
                done(published.map(drop))?
            }
            "export" => done(
                service
                    .export_package(None, rest.into(), &|_| true)
                    .await
                    .map(drop),
            )?,
            "import" => done(
                service
                    .import_package(rest.into(), &|_| true)
                    .await
                    .map(drop),
            )?,
            other => bail!(
                "unknown command {other}: use status, fetched, flush, apply, key, certificate, publish, export or import"
            ),
        };
        println!("{answer}");
    }
    service.stop().await;
    Ok(())
}

/// `true`, or what was refused and why.
fn done(result: Result<(), branch::Refused>) -> Result<String> {
    let told = match result {
        Ok(()) => serde_json::Value::Bool(true),
        Err(refused) => format!("{:#}", anyhow::Error::new(refused)).into(),
    };
    Ok(serde_json::to_string(&told)?)
}
