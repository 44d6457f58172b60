//! `sanctum site`: all hosts as one system.

mod backup;
mod pool;
mod prepare;

use std::path::PathBuf;

use api::cluster::Removal;
use api::request::EventQuery;
use api::site::{NewSite, NewSiteHosts, SiteService};
use api::view::ServiceRole;
use api::{Client, Secret, problem};
use clap::{Args, Subcommand};
use ipnet::IpNet;

use super::cluster::process;
use super::host::{self, Purpose};
use super::{event, listed, nothing_done};
use crate::cli::Context;
use crate::destination::unit_socket;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::prompt::Consent;
use crate::{limits, progress};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Set up and start this host's services, and print the token that adds it to a site
    ///
    /// Without options, a new host becomes a node with a SAN, and a host that is set up keeps its roles.
    #[command(
        after_help = "Examples:\n  sanctum site prepare\n  sanctum site prepare --witness\n  sanctum site prepare --san --pool-path /srv/pool"
    )]
    Prepare(prepare::Prepare),
    /// Create a site from this host and prepared hosts, or make an existing cluster a site
    ///
    /// After a failure, repeat the command: it does what is missing.
    #[command(
        after_help = "Examples:\n  sanctum site create office --pool-path /srv/pool\n  sanctum site create office --address 10.0.1.100/24 --host - --host -"
    )]
    Create(Create),
    /// List the hosts and their services
    #[command(after_help = "Examples:\n  sanctum site status")]
    Status,
    /// Add prepared hosts
    #[command(after_help = "Examples:\n  sanctum site add -")]
    Add {
        /// Token from `sanctum site prepare` on each host; `-` reads it from standard input
        #[arg(required = true, value_name = "TOKEN", value_parser = host::token)]
        tokens: Vec<Secret>,
    },
    /// Remove a host with all its services; its data is kept
    #[command(
        after_help = "Examples:\n  sanctum site remove node3\n  sanctum site remove node3 --force"
    )]
    Remove {
        /// Host name
        host: String,
        /// Remove a host that is down
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Create a pool for VM disks in a directory, or on a disk, an NFS export or an array's LUN, and add it to the cluster
    #[command(
        after_help = "Examples:\n  sanctum site add-pool main --path /srv/pool\n  sanctum site add-pool fast --disk /dev/nvme1n1 --host node2\n  sanctum site add-pool nas --share nas:/volume1/vms --nfs-sync --host node1\n  sanctum site add-pool array --target iqn.1992-04.com.example:vms --portal 10.0.2.20 --address 10.0.2.60"
    )]
    AddPool(Box<pool::AddPool>),
    /// Create a backup repository for the VMs of all pools
    ///
    /// Repeat the command after you add a pool on another host. Keep a copy of the password away from the site.
    #[command(
        after_help = "Examples:\n  sanctum site add-repository nas --share //nas/backup --user anna\n  sanctum site add-repository nas --share nas:/volume1/backup --existing"
    )]
    AddRepository(Box<backup::AddRepository>),
    /// Back up the configuration of the cluster and all hosts every day
    #[command(subcommand)]
    Backup(backup::Command),
    /// List the latest events of all hosts, newest last
    #[command(after_help = "Examples:\n  sanctum site events --limit 100")]
    Events {
        /// Number of events
        #[arg(long, default_value_t = limits::EVENTS_LISTED)]
        limit: usize,
    },
    /// End the site's management of this host's services, for example after it was removed while offline
    #[command(after_help = "Examples:\n  sanctum site leave")]
    Leave {
        #[command(flatten)]
        consent: Consent,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Site name; on a cluster node, the cluster's name
    name: String,
    /// Floating address of the site and its web console, such as 10.0.1.100/24; repeatable
    #[arg(long = "address", value_name = "ADDRESS/PREFIX", value_parser = user_text::address::with_prefix)]
    addresses: Vec<IpNet>,
    /// Token from `sanctum site prepare` on another host; `-` reads it from standard input; repeatable
    #[arg(long = "host", value_name = "TOKEN", value_parser = host::token)]
    hosts: Vec<Secret>,
    /// Create the pool `main` in this directory: on the first SAN that is not a node, otherwise on this host
    #[arg(long, value_name = "DIR")]
    pool_path: Option<PathBuf>,
    #[command(flatten)]
    networks: prepare::Networks,
}

fn read_tokens(given: &[Secret]) -> Result<Vec<Secret>, Failure> {
    given
        .iter()
        .map(|token| host::read_token(token, &[Purpose::Site, Purpose::Join]))
        .collect()
}

impl Command {
    /// Whether the command works on this host, whatever host is in use.
    pub(crate) const fn is_done_here(&self) -> bool {
        matches!(self, Self::Prepare(_))
    }

    /// `is_local`: neither `--on` nor `--socket` was given.
    pub(crate) async fn run(self, context: &Context, is_local: bool) -> Result<(), Failure> {
        let (client, is_local) = (&context.client, is_local && !context.client.is_remote());
        let (report, sentence) = match self {
            Self::Prepare(prepare) => return prepare.run(context.output).await,
            Self::Create(create) => return create.run(context, is_local).await,
            Self::Status => return status(context).await,
            Self::Events { limit } => return events(context, limit).await,
            Self::Leave { consent } => return leave(context, is_local, consent).await,
            Self::Add { tokens } => {
                let new = NewSiteHosts {
                    tokens: read_tokens(&tokens)?,
                };
                (
                    progress::waiting("adding the hosts", client.add_site_hosts(&new)).await?,
                    "the site has the new hosts".to_owned(),
                )
            }
            Self::Remove {
                host,
                force,
                consent,
            } => {
                let what = format!(
                    "The site will no longer run roles on {host} or manage it. The data on the host is kept."
                );
                if !consent.given(&what, &format!("Remove {host}?"))? {
                    return nothing_done(context);
                }
                (
                    progress::waiting(
                        "removing the host",
                        client.remove_site_host(&host, &Removal { force }),
                    )
                    .await?,
                    format!("{host} removed"),
                )
            }
            Self::AddPool(pool) => return (*pool).run(context).await,
            Self::AddRepository(repository) => return repository.run(context).await,
            Self::Backup(command) => return command.run(context).await,
        };
        process::tell(context.output, &report, &sentence)
    }
}

impl Create {
    async fn run(self, context: &Context, is_local: bool) -> Result<(), Failure> {
        let new = NewSite {
            name: self.name,
            addresses: self.addresses.iter().map(ToString::to_string).collect(),
            hosts: read_tokens(&self.hosts)?,
            pool_path: self.pool_path,
        };
        let client = match is_local {
            true => prepare::first_host(&context.client, &self.networks).await?,
            false => prepare::running_host(&context.client, &self.networks).await?,
        };
        let mut report = progress::waiting("creating the site", client.create_site(&new)).await?;
        let address = self.addresses.first().map(IpNet::addr);
        report
            .next_steps
            .extend(prepare::sign_in_advice(&client, address).await);
        process::tell(
            context.output,
            &report,
            &format!("site {} is ready", new.name),
        )
    }
}

async fn status(context: &Context) -> Result<(), Failure> {
    let site = context.client.site().await?;
    if context.output.format == Format::Json {
        return context.output.one(&site, Vec::new());
    }
    let name = match (&site.name, &site.managed_by) {
        (Some(name), _) => name,
        (None, Some(name)) => {
            return output::text(&format!(
                "site {name} manages this host; run the command on a node to list all hosts\n"
            ));
        }
        (None, None) => {
            return Err(problem!(NotFound, "this host is not part of a site")
                .next("create one with `sanctum site create`")
                .into());
        }
    };
    let table = output::table(
        &["host", "role", "addresses", "provides", "state"],
        site.services.iter().map(row).collect(),
    );
    output::text(&format!("site {name}\n\n{table}"))
}

fn row(service: &SiteService) -> Vec<String> {
    let pools = service.pools.iter().map(|pool| format!("pool {pool}"));
    let provides = Vec::from_iter(
        service
            .witness
            .then(|| "witness".to_owned())
            .into_iter()
            .chain(pools),
    );
    vec![
        match service.floating {
            true => "any node".to_owned(),
            false => service.host.clone(),
        },
        match service.floating {
            true => "array".to_owned(),
            false => service.role.name().to_owned(),
        },
        listed(
            &Vec::from_iter(
                service
                    .addresses
                    .iter()
                    .map(|address| address.ip().to_string()),
            ),
            "-",
        ),
        listed(&provides, "-"),
        service.error.clone().unwrap_or_else(|| "online".to_owned()),
    ]
}

async fn events(context: &Context, limit: usize) -> Result<(), Failure> {
    let hosts = context
        .client
        .site_events(&EventQuery {
            limit: Some(limit),
            ..EventQuery::default()
        })
        .await?;
    if context.output.format == Format::Json {
        return context.output.one(&hosts, Vec::new());
    }
    for error in hosts.iter().filter_map(|host| host.error.as_ref()) {
        eprintln!("warning: {}", output::plain(error));
    }
    let mut all = Vec::from_iter(
        hosts
            .iter()
            .flat_map(|host| host.events.iter().map(|event| (&host.host, event))),
    );
    all.sort_by_key(|(_, event)| event.time);
    let rows = all
        .iter()
        .skip(all.len().saturating_sub(limit))
        .map(|(host, event)| [std::slice::from_ref(*host), &event::cells(event)[1..]].concat());
    output::text(&output::table(
        &["host", "time", "severity", "code", "subject", "message"],
        rows.collect(),
    ))
}

async fn leave(context: &Context, is_local: bool, consent: Consent) -> Result<(), Failure> {
    let sockets = [ServiceRole::San, ServiceRole::Witness, ServiceRole::Branch].map(unit_socket);
    let mut managed = Vec::new();
    for socket in sockets
        .into_iter()
        .filter(|socket| is_local && socket.exists())
    {
        let client = Client::new(socket)?;
        managed.extend(client.site().await?.managed_by.map(|_| client));
    }
    if managed.is_empty() {
        managed.push(context.client.clone());
    }
    let what = "The site's administrators can no longer manage this host. The cluster keeps its disks, pools and witness here.";
    if !consent.given(what, "Leave the site?")? {
        return nothing_done(context);
    }
    for client in managed {
        client.leave_site().await?;
    }
    context
        .output
        .done(&(), "no site manages this host any more")
}
