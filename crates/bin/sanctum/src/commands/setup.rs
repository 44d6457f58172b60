//! `sanctum setup`: makes a data directory with a usable default.
//!
//! Asks on a terminal, or takes flags; then `sanctumd init` does the work, because only the service
//! knows what a data directory holds. A second run on the same directory changes nothing and prints
//! the same.

mod summary;

use std::ffi::OsString;
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use api::view::ServiceRole as Role;
use api::{Code, Problem};
use clap::Args;

use self::summary::Report;
use crate::commands::{host, portal};
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::unit::Unit;
use crate::{limits, prompt, size};

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  \
    sanctum setup\n  \
    sanctum setup --non-interactive --role san --address 10.0.2.1 --console 10.0.0.1\n  \
    sanctum setup --non-interactive --role node --listen 10.0.1.11 --listen 10.0.2.11")]
pub(crate) struct Setup {
    /// Role of this host: san (iSCSI target), node (cluster node), witness (quorum vote for clusters) or branch
    /// (branch cache)
    #[arg(long, value_name = "ROLE", value_parser = role)]
    role: Option<Role>,
    /// Data directory of the service
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// iSCSI portal, as ADDRESS or ADDRESS:PORT (role san; default: 127.0.0.1:3260)
    #[arg(long, value_name = "ADDRESS", value_parser = portal::address)]
    address: Option<SocketAddr>,
    /// Address for cluster traffic, as ADDRESS or ADDRESS:PORT; repeat for each network
    #[arg(long, value_name = "ADDRESS", value_parser = host::address)]
    listen: Vec<SocketAddr>,
    /// Address of the web console and API, as ADDRESS or ADDRESS:PORT (default: 127.0.0.1:7260, or the next free
    /// port)
    #[arg(long, value_name = "ADDRESS", value_parser = host::address)]
    console: Option<SocketAddr>,
    /// Bind the portal to this network interface (role san; default: any interface)
    #[arg(long, value_name = "NAME", value_parser = interface)]
    interface: Option<String>,
    /// Size of the first LUN, a thin-provisioned image (role san)
    #[arg(long, default_value = "8G", value_parser = size::positive)]
    size: u64,
    /// Use defaults instead of prompting
    #[arg(long)]
    non_interactive: bool,
}

fn role(text: &str) -> Result<Role, String> {
    match text.to_lowercase().as_str() {
        "san" => Ok(Role::San),
        "node" => Ok(Role::Node),
        "witness" => Ok(Role::Witness),
        "branch" => Ok(Role::Branch),
        _ => Err("unknown role: expected san, node, witness or branch".to_owned()),
    }
}

/// The answers.
struct Answers {
    role: Role,
    /// What then starts the service, where it is installed and no other directory is wanted.
    unit: Option<Unit>,
    data_dir: PathBuf,
    address: SocketAddr,
    console: Option<SocketAddr>,
    interface: Option<String>,
    listen: Vec<SocketAddr>,
    /// Size of the first LUN of a SAN. `None` creates no LUN and no portal.
    size: Option<u64>,
}

impl Setup {
    pub(crate) fn run(self, output: Output) -> Result<(), Failure> {
        let answers = if self.non_interactive {
            self.defaults()
        } else {
            self.ask()?
        };
        let mut report = init(&answers)?;
        if let Some(unit) = &answers.unit {
            report.setup.socket.clone_from(&unit.socket);
        }
        if output.format == output::Format::Json {
            return output.one(&report, Vec::new());
        }
        let default_socket = Some(api::default_socket()).filter(|socket| socket.exists());
        let (unit, default_socket) = (answers.unit.as_ref(), default_socket.as_deref());
        output::text(&summary::show(&report, answers.role, unit, default_socket))
    }

    fn defaults(self) -> Answers {
        let role = self.role.unwrap_or(Role::San);
        let unit = unit(role, self.data_dir.as_deref());
        let usual = || {
            unit.as_ref()
                .map_or_else(api::default_data_dir, |unit| unit.data_dir.clone())
        };
        Answers {
            role,
            data_dir: self.data_dir.unwrap_or_else(usual),
            unit,
            address: self.address.unwrap_or_else(default_address),
            console: self.console,
            interface: self.interface,
            listen: self.listen,
            size: Some(self.size),
        }
    }

    /// Asks for what no flag answers.
    fn ask(self) -> Result<Answers, Failure> {
        let place = match self.role {
            Some(Role::Node | Role::Witness) => !self.listen.is_empty(),
            Some(Role::Branch) => true,
            _ => self.address.is_some(),
        };
        let open = self.role.is_none() || self.data_dir.is_none() || !place;
        if open && !prompt::interactive() {
            return Err(Failure::usage(
                "cannot prompt for the setup options: no terminal",
                "add --non-interactive, and override its defaults as needed with --role, --data-dir, --address \
                 and --listen",
            ));
        }
        let role = match self.role {
            Some(role) => role,
            None => prompt::ask(
                "Role of this host (san, node, witness or branch)",
                "san",
                role,
            )?,
        };
        let mut answers = Answers {
            role,
            unit: unit(role, self.data_dir.as_deref()),
            data_dir: PathBuf::new(),
            address: self.address.unwrap_or_else(default_address),
            console: self.console,
            interface: self.interface,
            listen: self.listen,
            size: Some(self.size),
        };
        match role {
            Role::San if self.address.is_none() => answers.ask_portal()?,
            Role::Node | Role::Witness if answers.listen.is_empty() => answers.ask_listen()?,
            _ => {}
        }
        answers.data_dir = match (self.data_dir, &answers.unit) {
            (Some(dir), _) => dir,
            (None, Some(unit)) => unit.data_dir.clone(),
            (None, None) => {
                let default = api::default_data_dir().display().to_string();
                prompt::ask("Data directory", &default, directory)?
            }
        };
        Ok(answers)
    }
}

impl Answers {
    /// Where initiators connect to.
    fn ask_portal(&mut self) -> Result<(), Failure> {
        if self.interface.is_none() {
            let names = interfaces().join(", ");
            let question = format!("Network interface for the portal ({names}, or any)");
            self.interface = prompt::ask(&question, "any", |text| {
                if text == "any" {
                    Ok(None)
                } else {
                    interface(text).map(Some)
                }
            })?;
        }
        let default = default_address().to_string();
        self.address = prompt::ask(
            "Portal address that initiators connect to",
            &default,
            |text| own(portal::address(text)?),
        )?;
        Ok(())
    }

    /// Where the machines of a cluster reach this one.
    fn ask_listen(&mut self) -> Result<(), Failure> {
        let default = main_address().map_or_else(|| "none".to_owned(), |ip| ip.to_string());
        self.listen = prompt::ask(
            "Addresses for cluster traffic (one per network, separated by commas)",
            &default,
            listen,
        )?;
        Ok(())
    }
}

/// Addresses of this host with commas between them, or `none`.
fn listen(text: &str) -> Result<Vec<SocketAddr>, String> {
    if text == "none" {
        return Ok(Vec::new());
    }
    let each = |text: &str| own(host::address(text.trim())?);
    text.split(',').map(each).collect()
}

/// The address that this host talks to the rest of the world from.
pub(crate) fn main_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind("0.0.0.0:0").ok()?;
    // Nothing is sent: the kernel only chooses a way there. TEST-NET-1 is nobody's.
    socket.connect("192.0.2.1:9").ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

fn default_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], portal::PORT))
}

fn interfaces() -> Vec<String> {
    let Ok(entries) = std::fs::read_dir("/sys/class/net") else {
        return Vec::new();
    };
    let mut names: Vec<String> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    names.sort();
    names
}

fn interface(text: &str) -> Result<String, String> {
    let known = interfaces();
    if known.iter().any(|name| name == text) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "unknown interface `{text}`; available interfaces: {}",
        known.join(", ")
    ))
}

/// The address, where this host holds it: a socket can be bound to it.
pub(crate) fn own(address: SocketAddr) -> Result<SocketAddr, String> {
    match TcpListener::bind((address.ip(), 0)) {
        Ok(_) => Ok(address),
        Err(error) => Err(format!(
            "this host cannot listen on {}: {error}",
            address.ip()
        )),
    }
}

fn directory(text: &str) -> Result<PathBuf, String> {
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    if path.exists() && !path.is_dir() {
        return Err(format!("{} is not a directory", path.display()));
    }
    Ok(path)
}

/// What starts a role's service, unless it is to have a directory of its own.
fn unit(role: Role, data_dir: Option<&Path>) -> Option<Unit> {
    match data_dir {
        Some(_) => None,
        None => Unit::of(role.name()),
    }
}

/// Creates the data directory of a unit, without addresses or LUNs. An existing one stays as it is.
pub(crate) fn init_unit(role: Role, unit: Unit) -> Result<(), Failure> {
    let data_dir = unit.data_dir.clone();
    let answers = Answers {
        role,
        unit: Some(unit),
        data_dir,
        address: default_address(),
        console: None,
        interface: None,
        listen: Vec::new(),
        size: None,
    };
    init(&answers).map(drop)
}

/// Runs `sanctumd init` and reads its report.
fn init(answers: &Answers) -> Result<Report, Failure> {
    let program = service_program();
    let mut command = Command::new(&program);
    command
        .args(["init", "--output", "json", "--data-dir"])
        .arg(&answers.data_dir);
    command.args(["--role", answers.role.name()]);
    match (answers.role, answers.size) {
        (Role::San, Some(size)) => {
            _ = command.args([
                "--portal",
                &answers.address.to_string(),
                "--size",
                &size.to_string(),
            ])
        }
        (Role::San, None) => _ = command.arg("--no-lun"),
        _ => {}
    }
    if let Some(unit) = &answers.unit {
        unit.run_by(&mut command);
    }
    if let Some(console) = answers.console {
        command.args(["--console", &console.to_string()]);
    }
    if let Some(interface) = &answers.interface {
        command.args(["--interface", interface]);
    }
    for address in &answers.listen {
        command.args(["--listen", &address.to_string()]);
    }
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| not_started(&program, &error))?;
    let read = read_output(&mut child);
    let status = child.wait();
    let text =
        read.map_err(|error| Failure::local("cannot read the output of `sanctumd init`", &error))?;
    let status =
        status.map_err(|error| Failure::local("cannot wait for `sanctumd init`", &error))?;
    if status.success()
        && let Ok(report) = serde_json::from_str(&text)
    {
        return Ok(report);
    }
    Err(serde_json::from_str::<Problem>(&text)
        .unwrap_or_else(|_| {
            Problem::new(
                Code::Internal,
                format!("`sanctumd init` did not return a report ({status})"),
            )
        })
        .into())
}

fn read_output(child: &mut Child) -> io::Result<String> {
    let mut text = String::new();
    if let Some(stdout) = child.stdout.take() {
        stdout
            .take(limits::INIT_OUTPUT_BYTES_MAX)
            .read_to_string(&mut text)?;
    }
    Ok(text)
}

/// The service binary: beside this one where it is, else wherever the search path has it.
pub(crate) fn service_program() -> OsString {
    let beside = std::env::current_exe()
        .ok()
        .map(|own| own.with_file_name("sanctumd"));
    match beside {
        Some(path) if path.is_file() => path.into_os_string(),
        _ => OsString::from("sanctumd"),
    }
}

fn not_started(program: &OsString, error: &io::Error) -> Failure {
    let mut failure = Failure::local(
        format!("cannot run {}", Path::new(program).display()),
        error,
    );
    failure.problem.next_step =
        "install sanctumd in the same directory as sanctum, or add its directory to PATH"
            .to_owned();
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_are_named() {
        assert_eq!(role("SAN"), Ok(Role::San));
        assert_eq!(role("node"), Ok(Role::Node));
        assert_eq!(role("witness"), Ok(Role::Witness));
        assert_eq!(role("branch"), Ok(Role::Branch));
        assert!(role("nas").unwrap_err().contains("unknown role"));
    }

    #[test]
    fn answers_are_checked() {
        assert!(interface("lo").is_ok());
        assert!(interface("no-such-interface").unwrap_err().contains("lo"));
        assert_eq!(
            listen("127.0.0.1, 127.0.0.2:99"),
            Ok(vec![
                ([127, 0, 0, 1], 7260).into(),
                ([127, 0, 0, 2], 99).into()
            ])
        );
        assert_eq!(listen("none"), Ok(Vec::new()));
        // TEST-NET-1 belongs to no host.
        assert!(listen("127.0.0.1,192.0.2.1").is_err());
        assert!(directory("/proc/version").is_err());
    }
}
