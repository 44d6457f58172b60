//! The common kinds of roles from flags: addresses, a disk with its file system, and one service.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use api::cluster::{Kind, Resource, RoleText};
use clap::Args;
use ipnet::IpNet;

use super::super::super::address;
use crate::failure::Failure;

/// What it is made of.
#[derive(Args, Debug)]
#[command(next_help_heading = "Resources (for other combinations, use --file)")]
pub(super) struct Parts {
    /// Floating address for clients, such as 10.0.0.50/24; repeatable
    #[arg(long = "ip", value_name = "ADDRESS/PREFIX", value_parser = address)]
    addresses: Vec<IpNet>,
    /// Cluster disk for this role
    #[arg(long, value_name = "DISK")]
    disk: Option<String>,
    /// Mount point for the file system on that disk
    #[arg(long, value_name = "DIRECTORY", requires = "disk")]
    mount: Option<PathBuf>,
    /// Run this systemd unit, such as postgresql@15-db.service
    #[arg(long, group = "service")]
    unit: Option<String>,
    /// Run this OCF resource agent, such as heartbeat:nginx
    #[arg(long, value_name = "PROVIDER:NAME", value_parser = agent, group = "service")]
    agent: Option<Agent>,
    /// Parameter for the resource agent; repeatable
    #[arg(long = "param", alias = "set", value_name = "NAME=VALUE", value_parser = parameter, requires = "agent")]
    parameters: Vec<(String, String)>,
    /// Run this program; put its arguments after `--`, where `{disk:DISK}` stands for the disk's block device
    #[arg(long, group = "service")]
    program: Option<PathBuf>,
    /// Export the mount point as an SMB share with this name
    #[arg(long, value_name = "NAME", requires = "mount", group = "service")]
    share: Option<String>,
    /// Arguments for --program
    #[arg(last = true, value_name = "ARGUMENT", requires = "program")]
    arguments: Vec<String>,
}

/// Provider and name.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Agent(String, String);

fn agent(text: &str) -> Result<Agent, String> {
    // As Pacemaker writes them: `ocf:heartbeat:nginx`.
    let short = text.strip_prefix("ocf:").unwrap_or(text);
    match short.split_once(':') {
        Some((provider, name)) if !provider.is_empty() && !name.is_empty() => {
            Ok(Agent(provider.to_owned(), name.to_owned()))
        }
        _ => Err("expected PROVIDER:NAME, such as heartbeat:nginx".to_owned()),
    }
}

fn parameter(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE".to_owned()),
    }
}

/// Resources under names of their own.
#[derive(Default)]
struct Named(BTreeMap<String, Resource>);

impl Named {
    /// Adds one; its name says which it is, with a number where the name is taken.
    fn add(&mut self, name: &str, resource: Resource) -> String {
        let numbered = (2..).map(|number| format!("{name}-{number}"));
        let mut names = std::iter::once(name.to_owned()).chain(numbered);
        let free = names.find(|name| !self.0.contains_key(name));
        let name = free.unwrap_or_default();
        self.0.insert(name.clone(), resource);
        name
    }
}

impl Parts {
    /// The role that these flags describe.
    pub(super) fn role(self) -> Result<RoleText, Failure> {
        let mut named = Named::default();
        let mut before = Vec::new();
        // First, so that it has its own name: arguments of a program name it.
        let disk = self.disk.as_ref().map(|disk| {
            let kind = Kind::Disk { disk: disk.clone() };
            named.add(disk, Resource::new(kind))
        });
        match (disk, &self.mount) {
            (Some(on), Some(mount)) => {
                let files = Kind::FileSystem {
                    on,
                    mount: mount.clone(),
                    format: None,
                    options: String::new(),
                };
                before.push(named.add("files", Resource::new(files)));
            }
            (disk, _) => before.extend(disk),
        }
        for address in &self.addresses {
            let kind = Kind::Address {
                address: address.addr(),
                prefix: address.prefix_len(),
            };
            before.push(named.add("address", Resource::new(kind)));
        }
        if let Some((name, kind)) = self.service() {
            let before: Vec<&str> = before.iter().map(String::as_str).collect();
            named.add(&name, Resource::new(kind).after(&before));
        }
        if named.0.is_empty() {
            return Err(Failure::usage(
                "cannot create a role without resources",
                "add --ip, --disk or a service such as --unit, or use --file",
            ));
        }
        Ok(RoleText {
            resources: named.0,
            ..RoleText::default()
        })
    }

    /// The one service, with a name for it.
    fn service(&self) -> Option<(String, Kind)> {
        if let Some(unit) = &self.unit {
            let name = unit.split(['.', '@']).next().unwrap_or(unit);
            let unit = unit.clone();
            return Some((name.to_owned(), Kind::Unit { unit }));
        }
        if let Some(Agent(provider, agent)) = &self.agent {
            let kind = Kind::Agent {
                provider: provider.clone(),
                agent: agent.clone(),
                parameters: self.parameters.iter().cloned().collect(),
            };
            return Some((agent.clone(), kind));
        }
        if let Some(program) = &self.program {
            let name = program.file_stem().unwrap_or(program.as_os_str());
            let kind = Kind::Program {
                program: program.clone(),
                arguments: self.arguments.clone(),
                check: Vec::new(),
            };
            return Some((name.to_string_lossy().into_owned(), kind));
        }
        let name = self.share.clone()?;
        let path = self
            .mount
            .as_deref()
            .unwrap_or_else(|| Path::new("/"))
            .to_owned();
        let users = Vec::new();
        Some(("share".to_owned(), Kind::Share { name, path, users }))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::super::super::file::{Definition, role_file};
    use super::super::place::Place;
    use super::super::told_needs;
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        parts: Parts,
        #[command(flatten)]
        place: Place,
    }

    fn read_role(text: &str) -> Result<RoleText, Failure> {
        Definition::new("role.toml", text.to_owned()).role(None)
    }

    fn role(line: &str) -> Result<RoleText, Failure> {
        let words = std::iter::once("add").chain(line.split_whitespace());
        let line = Line::parse_from(words);
        let mut role = line.parts.role()?;
        line.place.put(&mut role);
        Ok(role)
    }

    #[test]
    fn a_database_from_flags_is_a_file_that_reads_the_same() {
        let role = role(
            "--ip 10.0.0.50/24 --disk data --mount /srv/data --unit postgresql.service \
             --prefer a --failback 22-6 --priority high",
        );
        let role = role.unwrap();
        let text = role_file(&role).unwrap();
        insta::assert_snapshot!(text, @r#"
        preferred-owners = ["a"]
        priority = "high"
        failback = "22-6"
        max-failovers = { count = 2, seconds = 21600 }

        [resources.address]
        type = "address"
        address = "10.0.0.50/24"

        [resources.data]
        type = "disk"
        disk = "data"

        [resources.files]
        type = "file-system"
        on = "data"
        mount = "/srv/data"

        [resources.postgresql]
        type = "unit"
        unit = "postgresql.service"
        depends-on = ["files", "address"]
        "#);
        assert_eq!(read_role(&text).unwrap(), role);
    }

    #[test]
    fn a_program_gets_the_disk_under_its_own_name() {
        let role =
            role("--disk address --ip 10.0.0.50/24 --program /opt/w.py -- {disk:address} -v");
        let resources = role.unwrap().resources;
        let names: Vec<&str> = resources.keys().map(String::as_str).collect();
        assert_eq!(names, ["address", "address-2", "w"]);
        assert_eq!(told_needs(&resources["w"].needs), "address, address-2");
        let Kind::Program { arguments, .. } = &resources["w"].kind else {
            panic!("{resources:?}");
        };
        assert_eq!(arguments, &["{disk:address}", "-v"]);
    }

    #[test]
    fn agents_shares_and_nothing() {
        let resources = role("--agent ocf:heartbeat:nginx --set port=80").unwrap();
        let Kind::Agent { parameters, .. } = &resources.resources["nginx"].kind else {
            panic!("{resources:?}");
        };
        assert_eq!(parameters["port"], "80");
        let resources = role("--disk d --mount /srv/d --share files")
            .unwrap()
            .resources;
        assert!(
            matches!(&resources["share"].kind, Kind::Share { path, .. } if path == Path::new("/srv/d"))
        );
        let nothing = role("--prefer a").unwrap_err();
        assert!(nothing.problem.what.contains("without resources"));
    }

    #[test]
    fn names_and_values_of_any_kind_come_back() {
        let mut role = role("--program /opt/w -- a\"b c\\\\d {disk:x}").unwrap();
        let odd = role.resources["w"].clone().after(&["w"]);
        role.resources.insert("a.b \"c\"".to_owned(), odd);
        assert_eq!(read_role(&role_file(&role).unwrap()).unwrap(), role);
    }

    #[test]
    fn what_is_no_role_says_where() {
        let problem = read_role("priority = \"huge\"\n").unwrap_err();
        assert!(problem.problem.what.contains("line 1"), "{problem:?}");
    }
}
