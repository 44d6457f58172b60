//! `sanctum lun create`: checks the request and plans the changes that make a LUN ready for its initiators.

use std::path::PathBuf;

use api::config::{AccessRule, Action, Lun, Provisioning, Target};
use api::request::{NewAccount, NewBacking, NewImage};
use api::{Code, Problem, Secret};
use clap::{ArgGroup, Args};
use ipnet::IpNet;
use user_text::address;

use super::connect::Route;
use super::steps::{self, Step};
use super::{connect, existing};
use crate::cli::Context;
use crate::commands::device::Space;
use crate::commands::device::create::{Common, absolute, block_size, block_size_help};
use crate::commands::target::names;
use crate::failure::Failure;
use crate::{limits, prompt, size};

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

/// The changes to make, and their result.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The new target, or the existing one before the changes.
    pub(super) target: Target,
    pub(super) lun: u16,
    pub(super) device: String,
    pub(super) size: u64,
    pub(super) initiators: Vec<String>,
    pub(super) networks: Vec<IpNet>,
    /// The CHAP user that the initiators log in as.
    pub(super) user: Option<String>,
    /// The user's secret, if this command generated it.
    pub(super) secret: Option<Secret>,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    pub(super) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }
}

impl Create {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let mut plan = Box::pin(self.plan(context)).await?;
        // No request follows the changes: a failure then would lose the generated secret.
        let route = Route::find(context, &mut plan).await?;
        let warning = steps::apply(context, &plan.steps).await?;
        plan.warnings.extend(warning);
        connect::show(context.output, &plan, &route)
    }

    async fn plan(self, context: &Context) -> Result<Plan, Failure> {
        let mut plan = Plan {
            steps: Vec::new(),
            initiators: self.patterns()?,
            device: self.device_name(context).await?,
            target: self.target(context).await?,
            lun: 0,
            size: self.size,
            networks: self.networks.clone(),
            user: None,
            secret: None,
            warnings: Vec::new(),
        };
        self.check_sharing(&mut plan)?;
        self.plan_account(context, &mut plan).await?;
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
        let device = self
            .common
            .device(plan.device.clone(), NewBacking::Image(image));
        plan.steps.push(Step::Device(Box::new(device)));
        let rules = rules(&plan);
        if self.target.is_some() {
            existing::plan(&mut plan, &rules)?;
            return Ok(plan);
        }
        plan.target.access = rules;
        plan.target
            .authentication
            .accounts
            .extend(plan.user.clone());
        plan.target.luns.push(Lun {
            number: plan.lun,
            device: plan.device.clone(),
            read_only: false,
        });
        plan.steps.push(Step::Target(Box::new(plan.target.clone())));
        Ok(plan)
    }

    /// The initiator names as the service stores them, each once.
    fn patterns(&self) -> Result<Vec<String>, Failure> {
        if self.initiators.is_empty() {
            return Ok(vec!["*".to_owned()]);
        }
        let given = san_config::pattern::parse(&self.initiators.join(",")).map_err(|reason| {
            Failure::usage(
                format!("invalid --initiator: {reason}"),
                "find the IQN in /etc/iscsi/initiatorname.iscsi on Linux, or with Get-InitiatorPort on Windows",
            )
        })?;
        let mut patterns: Vec<String> = Vec::new();
        for pattern in given {
            if !patterns
                .iter()
                .any(|other| other.eq_ignore_ascii_case(&pattern))
            {
                patterns.push(pattern);
            }
        }
        Ok(patterns)
    }

    async fn device_name(&self, context: &Context) -> Result<String, Failure> {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        let name = match self.name.rsplit(':').next().unwrap_or_default() {
            name if name.chars().all(is_plain) => name.to_owned(),
            name => names::slug(name),
        };
        if name.is_empty() {
            let what = format!("cannot name a device after {:?}", self.name);
            return Err(Failure::usage(
                what,
                "use a name with ASCII letters or digits",
            ));
        }
        if context
            .client
            .devices()
            .await?
            .iter()
            .any(|view| view.device.name == name)
        {
            let next = format!(
                "choose another name, or expose that device with `sanctum lun add TARGET {name}`"
            );
            return Err(exists(&format!("device {name}"), &next));
        }
        Ok(name)
    }

    /// The existing target, or a new one without LUNs and rules.
    async fn target(&self, context: &Context) -> Result<Target, Failure> {
        if let Some(name) = &self.target {
            let name = names::resolve(context, name).await?;
            return Ok(context.client.target(&name).await?.target);
        }
        let targets = context.client.targets().await?;
        let is_short = names::is_short(&self.name);
        let name = match is_short {
            true => names::generate(&self.name, &targets)?,
            false => user_text::trim(&self.name).to_lowercase(),
        };
        if targets.iter().any(|view| view.target.name == name) {
            return Err(exists(
                &format!("target {name}"),
                "choose another name, or add a LUN to it with --target",
            ));
        }
        let mut target = Target::new(name);
        target.alias = is_short.then(|| self.name.clone());
        target.allow_multiple = self.allow_multiple.unwrap_or(target.allow_multiple);
        Ok(target)
    }

    fn check_sharing(&self, plan: &mut Plan) -> Result<(), Failure> {
        let (several, name) = (plan.initiators.len() > 1, &plan.target.name);
        if several && !plan.target.allow_multiple {
            let what = format!(
                "several initiators were given, but target {name} allows only one at a time"
            );
            return Err(match self.target {
                None => Failure::usage(what, "omit --allow-multiple false, or give one initiator"),
                Some(_) => {
                    let next =
                        format!("run `sanctum target set {name} --allow-multiple true` first");
                    Problem::new(Code::Refused, what).next(next).into()
                }
            });
        }
        let has_wildcard = plan
            .initiators
            .iter()
            .any(|pattern| pattern.contains(['*', '?']));
        if plan.target.allow_multiple && (several || has_wildcard) {
            plan.warn(
                "several initiators can use this LUN at once. Only cluster-aware software (a failover cluster, VMFS, \
                 GFS2) may share a LUN; mounting ext4, XFS or NTFS on two hosts corrupts it"
                    .to_owned(),
            );
        }
        Ok(())
    }

    async fn plan_account(&self, context: &Context, plan: &mut Plan) -> Result<(), Failure> {
        let Some(given) = &self.chap else {
            return Ok(());
        };
        let user = given.clone().unwrap_or_else(|| plan.device.clone());
        plan.user = Some(user.clone());
        if context
            .client
            .accounts()
            .await?
            .iter()
            .any(|account| account.user == user)
        {
            if given.is_some() && !self.secret_stdin {
                return Ok(());
            }
            let next = format!(
                "use it and its secret with `--chap {user}` alone, or give --chap another user name"
            );
            return Err(exists(&format!("CHAP account {user}"), &next));
        }
        let secret = match self.secret_stdin {
            true => prompt::secret_from_stdin()?,
            false => plan.secret.insert(random_secret()?).clone(),
        };
        if secret.expose().len() > limits::CHAP_SECRET_CHARS {
            plan.warn(
                "Windows initiators accept only CHAP secrets of 12 to 16 characters".to_owned(),
            );
        }
        let secret = Some(secret);
        plan.steps.push(Step::Account(NewAccount { user, secret }));
        Ok(())
    }
}

fn exists(object: &str, next: &str) -> Failure {
    let what = format!("cannot create the LUN: {object} already exists");
    Problem::new(Code::AlreadyExists, what).next(next).into()
}

/// One rule for each initiator in each network.
fn rules(plan: &Plan) -> Vec<AccessRule> {
    let mut networks: Vec<Option<IpNet>> = plan.networks.iter().copied().map(Some).collect();
    if networks.is_empty() {
        networks.push(None);
    }
    let rules = plan.initiators.iter().flat_map(|initiator| {
        networks.iter().map(move |network| AccessRule {
            initiator: initiator.clone(),
            network: *network,
            portal: None,
            action: Action::Allow,
            luns: None,
            authentication: None,
        })
    });
    rules.collect()
}

/// Generated here because the service never returns a secret. Letters and digits are safe in every shell.
fn random_secret() -> Result<Secret, Failure> {
    let mut secret = String::with_capacity(limits::CHAP_SECRET_CHARS);
    while secret.len() < limits::CHAP_SECRET_CHARS {
        let mut byte = [0_u8];
        let filled = rustix::rand::getrandom(&mut byte, rustix::rand::GetRandomFlags::empty());
        filled.map_err(|error| Failure::local("cannot generate a random secret", &error.into()))?;
        secret.extend(Some(char::from(byte[0])).filter(char::is_ascii_alphanumeric));
    }
    Ok(Secret::new(secret))
}
