//! `sanctum gateway`: the group of SAN hosts that serve the same RBD devices.

mod status;

use std::net::SocketAddr;
use std::path::PathBuf;

use api::Secret;
use api::gateway::{
    CephAccess, DeviceOwner, GATEWAY_PORT, GatewayChange, GatewayToken, JoinGatewayGroup,
    LeaveGatewayGroup, NewGatewayGroup,
};
use clap::{Args, Subcommand};

use super::nothing_done;
use crate::cli::Context;
use crate::failure::Failure;
use crate::output::Format;
use crate::prompt::{self, Consent};
use crate::{input, limits};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Show the gateways and the owner of each RBD device
    #[command(alias = "list", after_help = "Examples:\n  sanctum gateway status")]
    Status,
    /// Create a gateway group with this host as its first gateway
    #[command(after_help = "Examples:\n  \
        sanctum gateway create --address 10.0.0.11 --pool rbd --keyring /etc/ceph/ceph.client.sanctum.keyring")]
    Create {
        /// Pool for the group's membership and shared settings (default: the pool of the first RBD device, or rbd)
        #[arg(long)]
        pool: Option<String>,
        #[command(flatten)]
        member: Member,
    },
    /// Create a token that lets other hosts join the group for one hour
    #[command(after_help = "Examples:\n  sanctum gateway token")]
    Token,
    /// Create the key that rebuilds the group after all gateways are lost; earlier keys and tokens stop working
    #[command(after_help = "Examples:\n  sanctum gateway recovery-key")]
    RecoveryKey,
    /// Join a gateway group, or replace a lost gateway by using its name
    #[command(after_help = "Examples:\n  \
        sanctum gateway join - --address 10.0.0.12 --keyring /etc/ceph/ceph.client.sanctum.keyring")]
    Join {
        /// Output of `sanctum gateway token`, or the recovery key; - reads it from standard input, which keeps it out of the shell history
        #[arg(value_name = "TOKEN")]
        join_token: String,
        #[command(flatten)]
        member: Member,
    },
    /// Change this gateway's addresses or Ceph credentials
    #[command(arg_required_else_help = true)]
    #[command(
        after_help = "Examples:\n  sanctum gateway set --keyring /etc/ceph/ceph.client.sanctum.keyring"
    )]
    Set {
        /// Address where this host listens for the other gateways; repeat for each network (default port: 3262)
        #[arg(long = "address", value_name = "IP[:PORT]", value_parser = address, value_delimiter = ',')]
        addresses: Vec<SocketAddr>,
        #[command(flatten)]
        ceph: CephFlags,
    },
    /// Move all LUNs away from a gateway before maintenance
    #[command(after_help = "Examples:\n  sanctum gateway drain san1")]
    Drain {
        /// Gateway name
        name: String,
    },
    /// Let a drained gateway own LUNs again
    #[command(after_help = "Examples:\n  sanctum gateway resume san1")]
    Resume {
        /// Gateway name
        name: String,
    },
    /// Choose the gateway that owns an RBD device
    #[command(
        after_help = "Examples:\n  sanctum gateway move disk1 san2\n  sanctum gateway move disk1 --auto"
    )]
    Move {
        /// Device name
        device: String,
        /// Gateway that owns the device whenever that gateway is up
        #[arg(required_unless_present = "auto")]
        gateway: Option<String>,
        /// Let the group choose the owner
        #[arg(long, conflicts_with = "gateway")]
        auto: bool,
    },
    /// Remove a gateway that is down from the group
    #[command(after_help = "Examples:\n  sanctum gateway remove san3")]
    Remove {
        /// Gateway name
        name: String,
    },
    /// Take this host out of the group and delete its Ceph settings; the RBD images are kept
    #[command(after_help = "Examples:\n  sanctum gateway leave")]
    Leave {
        /// Leave even if Ceph is unreachable, or no other gateway can serve the RBD devices
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// This host as a member of the group.
#[derive(Args, Debug)]
pub(crate) struct Member {
    /// Address where this host listens for the other gateways; repeat for each network (default port: 3262)
    #[arg(long = "address", value_name = "IP[:PORT]", value_parser = address, value_delimiter = ',', required = true)]
    addresses: Vec<SocketAddr>,
    /// Name of this gateway (default: the host name)
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    ceph: CephFlags,
}

/// How the service connects to Ceph.
#[derive(Args, Debug)]
pub(crate) struct CephFlags {
    /// Ceph configuration file, readable by the service (default: the host's setting, or /etc/ceph/ceph.conf)
    #[arg(long, value_name = "FILE")]
    ceph_conf: Option<PathBuf>,
    /// Ceph user (default: the only user in the keyring, the host's setting, or admin)
    #[arg(long, value_name = "USER")]
    ceph_user: Option<String>,
    /// Keyring or key file; the service stores the key (default: the stored key, or the keyring that ceph.conf names)
    #[arg(long, value_name = "FILE")]
    keyring: Option<PathBuf>,
}

impl CephFlags {
    pub(super) fn read(self) -> Result<CephAccess, Failure> {
        let keyring = self
            .keyring
            .map(|file| input::text(&file, limits::KEYRING_BYTES_MAX));
        let conf = self.ceph_conf.map(std::path::absolute).transpose();
        Ok(CephAccess {
            conf: conf.map_err(|error| {
                Failure::local("cannot resolve the path of --ceph-conf", &error)
            })?,
            user: self.ceph_user,
            keyring: keyring.transpose()?.map(Secret::new),
        })
    }
}

fn address(text: &str) -> Result<SocketAddr, String> {
    user_text::address::socket(text, GATEWAY_PORT)
}

impl Command {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, output) = (&context.client, context.output);
        match self {
            Self::Status => status::show(context).await,
            Self::Create { pool, member } => create(context, pool, member).await,
            Self::Token => {
                let note = "The token expires in one hour. A host with an older release must be upgraded first, unless a gateway still runs that release; the token then lasts until that gateway is upgraded. To rebuild the whole group later, save the output of `sanctum gateway recovery-key`.";
                show_token(context, &client.gateway_token().await?, note)
            }
            Self::RecoveryKey => {
                let note = "Keep the key like a password, and not on a gateway. It replaces the previous key.";
                show_token(context, &client.gateway_recovery_key().await?, note)
            }
            Self::Join { join_token, member } => join(context, join_token, member).await,
            Self::Set { addresses, ceph } => {
                let ceph = ceph.read()?;
                let applied = client
                    .change_gateway(&GatewayChange { addresses, ceph })
                    .await?;
                output.done(&applied, "gateway updated")
            }
            Self::Drain { name } => {
                client.drain_gateway(&name).await?;
                output.done(&(), &format!("gateway {name} drained"))
            }
            Self::Resume { name } => {
                client.resume_gateway(&name).await?;
                output.done(&(), &format!("gateway {name} resumed"))
            }
            Self::Move {
                device, gateway, ..
            } => {
                let done = match &gateway {
                    Some(gateway) => format!("device {device} moved to gateway {gateway}"),
                    None => format!("the group now chooses the owner of device {device}"),
                };
                client
                    .set_device_owner(&device, &DeviceOwner { gateway })
                    .await?;
                output.done(&(), &done)
            }
            Self::Remove { name } => {
                client.remove_gateway(&name).await?;
                output.done(&(), &format!("gateway {name} removed"))
            }
            Self::Leave { force, consent } => {
                let what = "This host will stop serving all RBD devices and shared targets.";
                if !consent.unless_declined(what, "Leave the group?")? {
                    return nothing_done(context);
                }
                let applied = client
                    .leave_gateway_group(&LeaveGatewayGroup { force })
                    .await?;
                output.done(&applied, "this host left the gateway group")
            }
        }
    }
}

fn show_token(context: &Context, made: &GatewayToken, note: &str) -> Result<(), Failure> {
    if context.output.format != Format::Json {
        eprintln!("{note}");
    }
    context.output.done(made, made.token.expose())
}

async fn create(context: &Context, pool: Option<String>, member: Member) -> Result<(), Failure> {
    let new = NewGatewayGroup {
        addresses: member.addresses,
        name: member.name,
        pool,
        ceph: member.ceph.read()?,
    };
    let applied = context.client.create_gateway_group(&new).await?;
    let done = "gateway group created\nnext: run `sanctum gateway token` here, and `sanctum gateway join` on each other host";
    context.output.done(&applied, done)
}

async fn join(context: &Context, token: String, member: Member) -> Result<(), Failure> {
    let token = match token.as_str() {
        "-" if prompt::interactive() => prompt::hidden_once("Join token")?,
        "-" => prompt::first_line("-".as_ref())?,
        _ => Secret::new(token),
    };
    let join = JoinGatewayGroup {
        token,
        addresses: member.addresses,
        name: member.name,
        ceph: member.ceph.read()?,
    };
    let applied = context.client.join_gateway_group(&join).await?;
    let done =
        "this host joined the gateway group\nnext: check the group with `sanctum gateway status`";
    context.output.done(&applied, done)
}
