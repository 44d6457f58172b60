//! `sanctum lun create`.

use std::path::PathBuf;

use api::Place;
use api::config::Provisioning;
use api::lun::{LunChap, LunCreation, LunSetup, NewTarget};
use api::request::{NewBacking, NewImage};
use clap::{ArgGroup, Args};
use ipnet::IpNet;
use serde_json::json;
use user_text::address;

use crate::cli::Context;
use crate::commands::device::Space;
use crate::commands::device::create::{Common, absolute, block_size, block_size_help};
use crate::commands::listed;
use crate::commands::target::names;
use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::{progress, prompt, size};

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("who").required(true).multiple(true))]
pub(crate) struct Create {
    /// Name of the new device and alias of the new target, or the IQN of the new target
    name: String,
    /// Size, such as 100G
    #[arg(long, value_parser = size::positive)]
    size: u64,
    /// Allow this initiator; `*` and `?` are wildcards; repeatable
    #[arg(long = "initiator", value_name = "IQN", group = "who")]
    initiators: Vec<String>,
    /// Allow logins only from this network; without --initiator, allow every initiator in it; repeatable
    #[arg(long = "network", value_name = "CIDR", value_parser = address::network, group = "who")]
    networks: Vec<IpNet>,
    /// Require CHAP with this account (default: NAME); a new account gets a generated secret, which is shown once
    #[arg(long, value_name = "USER")]
    chap: Option<Option<String>>,
    /// Read the secret of the new CHAP account from standard input
    #[arg(long, requires = "chap")]
    secret_stdin: bool,
    /// Add the LUN to this existing target; initiators that are new to the target see only the new LUN
    #[arg(long)]
    target: Option<String>,
    /// Allow several initiators to log in to the new target at once (default: true)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", conflicts_with = "target")]
    allow_multiple: Option<bool>,
    /// Image file to create (default: NAME.img in the service's image directory)
    #[arg(long)]
    path: Option<PathBuf>,
    /// When to allocate disk space (default: thin)
    #[arg(long, value_enum)]
    provisioning: Option<Space>,
    #[arg(long, value_parser = block_size, help = block_size_help())]
    block_size: Option<u32>,
    #[command(flatten, next_help_heading = "Device options")]
    common: Common,
}

impl Create {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let (client, size) = (&context.client, self.size);
        let new = self.request(context).await?;
        let created =
            progress::start(client, client.create_lun(&new), |created| &mut created.task).await?;
        show(context.output, &new, size, &created)
    }

    /// The service refuses these too, but they are usage errors.
    fn check_initiators(&self) -> Result<(), Failure> {
        let initiators = self
            .initiators
            .iter()
            .map(|it| san_config::pattern::parse(it))
            .collect::<Result<Vec<_>, _>>();
        let initiators = initiators.map_err(|why| {
let next = "find the IQN in /etc/iscsi/initiatorname.iscsi on Linux, or with Get-InitiatorPort on Windows";
Failure::usage(format!("invalid --initiator: {why}"), next)
})?.concat();
        if self.allow_multiple == Some(false)
            && initiators
                .iter()
                .any(|it| !it.eq_ignore_ascii_case(&initiators[0]))
        {
            let what = "several initiators were given, but the target allows only one at a time";
            return Err(Failure::usage(
                what,
                "omit --allow-multiple false, or give one initiator",
            ));
        }
        Ok(())
    }

    async fn request(self, context: &Context) -> Result<LunSetup, Failure> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        let device = match self.name.rsplit(':').next().unwrap_or_default() {
            name if name.chars().all(is_plain) => name.to_owned(),
            name => names::slug(name),
        };
        if device.is_empty() {
            let what = format!("cannot name a device after {:?}", self.name);
            return Err(Failure::usage(
                what,
                "use a name with ASCII letters or digits",
            ));
        }
        self.check_initiators()?;
        let is_short = names::is_short(&self.name);
        let target = match &self.target {
            Some(name) => names::resolve(context, name).await?,
            None if is_short => names::generate(&self.name, &context.client.targets().await?)?,
            None => user_text::trim(&self.name).to_lowercase(),
        };
        let secret = self
            .secret_stdin
            .then(prompt::secret_from_stdin)
            .transpose()?;
        let image = NewImage {
            path: self.path.as_deref().map(absolute).transpose()?,
            size: Some(self.size),
            provisioning: self
                .provisioning
                .map(Provisioning::from)
                .unwrap_or_default(),
            block_size: self.block_size,
            ..NewImage::default()
        };
        Ok(LunSetup {
            target,
            new_target: self.target.is_none().then(|| NewTarget {
                alias: is_short.then_some(self.name),
                allow_multiple: self.allow_multiple,
            }),
            initiators: self.initiators,
            networks: self.networks.iter().map(ToString::to_string).collect(),
            chap: self.chap.map(|user| LunChap {
                new: user.is_none(),
                user: user.unwrap_or_else(|| device.clone()),
                secret,
            }),
            host: match context.client.place() {
                Place::Host(address) => Some(
                    address
                        .rsplit_once(':')
                        .map_or(address.as_str(), |(host, _)| host)
                        .to_owned(),
                ),
                Place::Socket(_) => None,
            },
            device: self.common.device(device, NewBacking::Image(image)),
        })
    }
}

fn show(output: Output, new: &LunSetup, size: u64, created: &LunCreation) -> Result<(), Failure> {
    let (connection, device) = (&created.connection, &new.device.name);
    if output.format == Format::Json {
        let result = json!({
            "target": new.target,
            "lun": created.lun,
            "device": device,
            "size": size,
            "portals": connection.portals,
            "initiators": created.initiators,
            "networks": new.networks,
            "chap_user": created.chap_user,
            "chap_secret": created.chap_secret,
            "warnings": created.warnings,
            "commands": { "linux": connection.linux, "windows": connection.windows, "sanctum": connection.sanctum },
        });
        return output.one(&result, Vec::new());
    }
    let mut fields = vec![
        ("target", new.target.clone()),
        ("LUN", created.lun.to_string()),
        ("device", format!("{device} ({})", size::show(size))),
        ("portals", listed(&connection.portals, "none")),
        ("initiators", created.initiators.join("\n")),
        ("networks", listed(&new.networks, "any")),
        ("CHAP user", listed(created.chap_user.as_slice(), "none")),
    ];
    fields.extend(
        created
            .chap_user
            .as_ref()
            .map(|_| match &created.chap_secret {
                Some(secret) => (
                    "CHAP secret",
                    format!("{} (save it now; it is not shown again)", secret.expose()),
                ),
                None => (
                    "CHAP secret",
                    "not shown; put it in place of THE SECRET below".to_owned(),
                ),
            }),
    );
    let mut text = format!("LUN created\n\n{}", output::block(fields));
    for (title, lines) in [
        ("Linux (open-iscsi)", &connection.linux),
        ("Windows (PowerShell)", &connection.windows),
        ("a Sanctum host", &connection.sanctum),
    ] {
        text.push_str(&format!(
            "\nConnect from {title}:\n  {}\n",
            lines.join("\n  ")
        ));
    }
    output::text(&output::plain(&text))?;
    for warning in &created.warnings {
        eprintln!("\nwarning: {}", output::plain(warning));
    }
    Ok(())
}
