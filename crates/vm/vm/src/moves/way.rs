//! What both ends of a move are told about the way that its memory takes.

use std::path::Path;

use cluster::guest::Way;
use qmp::migration::{Ability, AddKey, Choice, Choose, Endpoint, QueryMemory, Remove, Tune};

use super::MoveError;
use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::owner::give;

/// The key's name within a QEMU, and in the key's file.
const KEY: &str = "move";

/// The group ffdhe2048 of RFC 7919. A QEMU that finds none in a file beside the key makes up one of its own, which takes seconds.
const GROUP: &str = "\
-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
";

/// Connections that QEMU can use. It finds differences on one alone, and its releases up to 10.0 let guests change over early with
/// one alone, too.
const fn connections(way: &Way) -> u8 {
    if way.differences || way.post_copy {
        1
    } else {
        way.connections
    }
}

/// Bytes of pages that are remembered to find differences in them, of a machine with so many bytes of memory.
fn remembered(memory: u64) -> u64 {
    let part = memory / limits::REMEMBERED_PART;
    let part = part.clamp(limits::REMEMBERED_MIN, limits::REMEMBERED_MAX);
    // QEMU takes powers of two.
    1 << part.ilog2()
}

/// Tells a QEMU how the memory goes. Both ends have it from the cluster, and neither asks the other: so nobody between them can
/// talk them out of encryption.
pub(super) async fn agree(
    monitor: &mut Monitor,
    way: &Way,
    key: Option<&Path>,
    end: Endpoint,
) -> Result<(), MoveError> {
    let key = match way.encrypted {
        true => Some(key.ok_or(MoveError::NoKey)?),
        false => None,
    };
    let connections = connections(way);
    let choices = [
        (Ability::Events, true),
        (Ability::PauseBeforeSwitchover, true),
        (Ability::LateBlockActivate, true),
        (Ability::Multifd, connections > 1),
        (Ability::Xbzrle, way.differences),
        (Ability::AutoConverge, way.slows_down),
        (Ability::PostcopyRam, way.post_copy),
    ];
    let capabilities = choices.map(|(capability, state)| Choice { capability, state });
    monitor
        .ask(&Choose {
            capabilities: capabilities.to_vec(),
        })
        .await?;
    // One of an earlier try may be there.
    forget_key(monitor).await?;
    if let Some(directory) = key {
        let key = AddKey::new(KEY, &directory.to_string_lossy(), KEY, end);
        monitor.ask(&key).await?;
    }
    let remembered = match way.differences && end == Endpoint::Client {
        true => Some(remembered(monitor.ask(&QueryMemory {}).await?.base_memory)),
        false => None,
    };
    let tune = Tune {
        downtime_limit: Some(limits::STANDSTILL_FIRST),
        max_bandwidth: Some(way.rate),
        max_postcopy_bandwidth: way.post_copy.then_some(way.rate),
        multifd_channels: (connections > 1).then_some(connections),
        xbzrle_cache_size: remembered,
        max_cpu_throttle: way.slows_down.then_some(limits::SLOWED_MAX),
        tls_creds: Some(key.map_or("", |_| KEY).to_owned()),
    };
    monitor.ask(&tune).await?;
    Ok(())
}

pub(super) async fn forget_key(monitor: &mut Monitor) -> Result<(), MonitorError> {
    let key = KEY.to_owned();
    match monitor.ask(&Remove { id: key }).await {
        // There is none.
        Ok(_) | Err(MonitorError::Refused { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Writes the file of a move's key, for the owner of the directory alone; that of an earlier move goes.
///
/// # Errors
/// It cannot be written.
pub fn write_key(directory: &Path, key: &str) -> std::io::Result<()> {
    put(directory, "dh-params.pem", GROUP)?;
    put(directory, "keys.psk", &format!("{KEY}:{key}\n"))
}

fn put(directory: &Path, name: &str, text: &str) -> std::io::Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let path = directory.join(name);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    give(&file, directory)?;
    file.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_remembered_fits_the_machine() {
        let mebibytes = |memory: u64| remembered(memory << 20) >> 20;
        assert_eq!([16, 256, 1000, 1 << 20].map(mebibytes), [16, 64, 128, 128]);
    }
}
