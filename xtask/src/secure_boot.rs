//! The initial UEFI variables of Secure Boot VMs, with Microsoft's 2011 and 2023 certificates from `virt-firmware`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::workspace::target_dir;
use crate::{console, packages, process};

const TOOL: &str = "virt-fw-vars";
const BOUND: Duration = Duration::from_secs(120);

/// Writes `secure-boot-vars.fd` into a directory.
pub(crate) fn write_template(root: &Path, directory: &Path) -> Result<()> {
    packages::install_only(&["ovmf", "python3-venv"])?;
    // The tests have the tool already, and run without network access.
    let mut tool = target_dir(root).join("python/bin").join(TOOL);
    if !tool.exists() {
        let python = console::python_with(root, "python-packaging", "packaging/requirements.txt")?;
        tool = python.with_file_name(TOOL);
    }
    let template = directory.join("secure-boot-vars.fd");
    let mut command = Command::new(tool);
    command.args(["--input", "/usr/share/OVMF/OVMF_VARS_4M.fd"]);
    command.args(["--enroll-microsoft", "--secure-boot", "--output"]);
    let ended = process::run(command.arg(&template), BOUND, |line| println!("{line}"))?;
    ensure!(
        ended.success(),
        "{TOOL} cannot write {}",
        template.display()
    );
    Ok(())
}
