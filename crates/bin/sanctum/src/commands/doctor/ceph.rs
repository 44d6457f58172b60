//! Tests a gateway's access to Ceph in a child process, which runs as the service's user.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use ::doctor::facts::{CephAccess, Fact};
use api::Secret;
use san_config::Ceph;

/// Starts the child process and returns its result.
pub(super) fn collect(data_dir: &Path) -> Fact<CephAccess> {
    let program = std::env::current_exe().unwrap_or_else(|_| "sanctum".into());
    let (program, directory) = (
        program.to_string_lossy(),
        format!("--data-dir={}", data_dir.display()),
    );
    ::doctor::collect::ceph_access(data_dir, &[&program, "doctor", "--probe-ceph", &directory])
}

/// The work of the child process.
pub(super) fn probe(data_dir: &Path, settings: Option<Ceph>) -> CephAccess {
    let secrets = data_dir.join("secrets/secrets.toml");
    let result = ::doctor::within(::doctor::limits::CEPH_TIME, move || {
        let settings = settings.ok_or("the service's user cannot read the settings")?;
        let key = settings
            .key
            .as_ref()
            .map(|name| stored_key(&secrets, name))
            .transpose()?;
        let key = key.as_ref().map(|key| key.expose().as_bytes());
        ::doctor::ceph_probe::connect(
            &settings.conf,
            settings.user,
            key,
            settings.pool,
            &settings.group,
        )
        .map_err(|error| error.to_string())
    });
    result.unwrap_or_else(|error| CephAccess::Failed { error })
}

/// Reads the file directly, because `Secrets::load` would complete or discard a change of the running service.
fn stored_key(path: &Path, name: &str) -> Result<Secret, String> {
    // A parse error is not shown, because it would quote a secret.
    let secrets: Option<BTreeMap<String, Secret>> = fs::read_to_string(path)
        .ok()
        .and_then(|text| toml::from_str(&text).ok());
    let key = secrets.and_then(|mut secrets| secrets.remove(name));
    key.ok_or_else(|| format!("cannot read the secret {name} from {}", path.display()))
}
