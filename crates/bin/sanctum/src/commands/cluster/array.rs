//! The options that lead to a LUN of another vendor's array.

use std::net::SocketAddr;
use std::path::PathBuf;

use api::cluster::ArrayLun;
use clap::Args;

use crate::commands::portal;
use crate::failure::Failure;
use crate::prompt;

#[derive(Args, Debug)]
pub(crate) struct LunOptions {
    /// LUN number
    #[arg(long, value_name = "N", default_value_t = 0)]
    lun: u16,
    /// Portal of the target; repeat for multipath
    #[arg(long = "portal", value_name = "ADDRESS", value_parser = portal::address)]
    portals: Vec<SocketAddr>,
    /// CHAP user name of the nodes; prompts for the secret unless --chap-secret-file is given
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
    /// Read the CHAP secret from the first line of this file; `-` is standard input
    #[arg(long, value_name = "FILE", requires = "chap_user")]
    chap_secret_file: Option<PathBuf>,
}

impl LunOptions {
    /// The LUN of this target. Reads or prompts for the CHAP secret.
    pub(crate) fn of(self, target: String) -> Result<ArrayLun, Failure> {
        let chap_secret = self.chap_user.as_deref().map(|user| {
            prompt::chap_secret(user, self.chap_secret_file.as_deref(), "--chap-secret-file")
        });
        Ok(ArrayLun {
            target,
            lun: self.lun,
            portals: self.portals,
            chap_secret: chap_secret.transpose()?,
            chap_user: self.chap_user,
        })
    }
}
