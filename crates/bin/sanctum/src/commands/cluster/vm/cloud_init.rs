//! The cloud-init options of `vm create`, `vm import`, `vm clone` and `vm cloud-init`.

use std::net::IpAddr;
use std::path::PathBuf;

use api::machine::{CLOUD_INIT_BYTES_MAX, CloudInit};
use clap::Args;

use crate::failure::Failure;
use crate::input;

#[derive(Args, Debug, Default, PartialEq)]
pub(crate) struct CloudInitOptions {
    /// Add a cloud-init disk that sets the host name; implied by the other cloud-init options
    #[arg(long, help_heading = HEADING)]
    cloud_init: bool,
    /// Host name (default: the VM's name)
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    hostname: Option<String>,
    /// File with SSH public keys for the image's default user; repeatable
    #[arg(long = "ssh-key", value_name = "FILE", help_heading = HEADING)]
    ssh_keys: Vec<PathBuf>,
    /// Static address of the first NIC, such as 10.0.1.50/24 (default: DHCP)
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING)]
    ip: Option<String>,
    /// Default gateway
    #[arg(long, value_name = "ADDRESS", requires = "ip", value_parser = user_text::address::ip, help_heading = HEADING)]
    gateway: Option<IpAddr>,
    /// DNS server; repeatable
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS", requires = "ip", value_parser = user_text::address::ip, help_heading = HEADING)]
    dns: Vec<IpAddr>,
    /// File with user data, such as a #cloud-config document
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    user_data: Option<PathBuf>,
    /// File with a cloud-init network configuration
    #[arg(long, value_name = "FILE", conflicts_with = "ip", help_heading = HEADING)]
    network_config: Option<PathBuf>,
}

const HEADING: &str = "Cloud-init";

impl CloudInitOptions {
    /// Reads the files. `None` if no option was given.
    pub(super) fn read(&self) -> Result<Option<CloudInit>, Failure> {
        if *self == Self::default() {
            return Ok(None);
        }
        let read = |file: &PathBuf| input::text(file, CLOUD_INIT_BYTES_MAX as u64);
        Ok(Some(CloudInit {
            hostname: self.hostname.clone(),
            ssh_keys: self.ssh_keys.iter().map(read).collect::<Result<_, _>>()?,
            address: self.ip.clone(),
            gateway: self.gateway,
            dns: self.dns.clone(),
            user_data: self
                .user_data
                .as_ref()
                .map(read)
                .transpose()?
                .map(api::Secret::new),
            network_config: self.network_config.as_ref().map(read).transpose()?,
        }))
    }
}
