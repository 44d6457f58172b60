//! Disks that have grown at their SAN: QEMU is told, and tells its guest.

use std::collections::BTreeMap;
use std::path::Path;

use qmp::command::{QueryNodes, Resize};
use tokio::time::timeout;

use crate::disk::Disk;
use crate::hotplug::{ignore_refusal, is_node_of, nodes_of};
use crate::limits;
use crate::monitor::{Monitor, MonitorError};
use crate::setup::Served;

/// Tries to show the guest a disk's new size now. Returns true if the drive already has at least that size.
#[boxed::future]
pub async fn grow(monitor: &mut Monitor, number: u8, size: u64) -> Result<bool, MonitorError> {
    let nodes = nodes_of(monitor, number).await?;
    let Some(node) = nodes
        .into_iter()
        .find(|node| node.image.virtual_size < size)
    else {
        return Ok(true);
    };
    // QEMU learns the size when it reconnects, which takes a request. An idle guest sends none.
    let command_line = format!("qemu-io {} \"read -q 0 512\"", node.node_name);
    monitor.ask(&qmp::device::Human { command_line }).await?;
    ignore_refusal(
        monitor
            .ask(&Resize {
                node_name: node.node_name,
                size,
            })
            .await,
    )?;
    Ok(false)
}

/// Tells a QEMU of those of its disks that are larger than it knows. It refuses that until it has connected to them anew, with the
/// next thing that its guest asks of them: so they are told again with the next call.
///
/// # Errors
/// See [`MonitorError`].
#[boxed::future]
pub async fn tell(
    monitor: &mut Monitor,
    directory: &Path,
    disks: &BTreeMap<u8, Served>,
) -> Result<(), MonitorError> {
    let tells = async {
        let nodes = monitor.ask(&QueryNodes { flat: true }).await?;
        for (number, served) in disks {
            let mut known = nodes.iter().filter(|node| is_node_of(node, *number));
            let socket = directory.join(&served.socket);
            let (Some(known), Ok(disk)) =
                (known.next(), Disk::connect(&socket, &served.export).await)
            else {
                continue;
            };
            let (node_name, size) = (known.node_name.clone(), disk.size);
            if size > known.image.virtual_size {
                match monitor.ask(&Resize { node_name, size }).await {
                    Ok(_) | Err(MonitorError::Refused { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(())
    };
    timeout(limits::GROWTH_TIME, tells).await.unwrap_or(Ok(()))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use export::nbd::wire::{NO_ZEROES, OPTION_MAGIC, SERVER_MAGIC};
    use serde_json::{Value, json};
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{UnixListener, UnixStream};

    use super::*;

    /// Says to one client that the export `e` has so many bytes.
    fn serve(socket: PathBuf, size: u64) {
        let listener = UnixListener::bind(socket).unwrap();
        tokio::spawn(async move {
            let mut client = listener.accept().await.unwrap().0;
            let mut words = Vec::new();
            words.extend(SERVER_MAGIC.to_be_bytes());
            words.extend(OPTION_MAGIC.to_be_bytes());
            words.extend((1 | NO_ZEROES).to_be_bytes());
            client.write_all(&words).await.unwrap();
            // Flags, a magic number, the option, the name's length and the name.
            client
                .read_exact(&mut [0; 4 + 8 + 4 + 4 + 1])
                .await
                .unwrap();
            client.write_u64(size).await.unwrap();
            client.write_u16(1).await.unwrap();
        });
    }

    #[tokio::test]
    async fn a_disk_that_has_grown() {
        let directory = tempfile::tempdir().unwrap();
        let mut disks = BTreeMap::new();
        for (number, size) in [(0, 1_u64 << 20), (1, 1 << 21)] {
            let socket = format!("disk{number}.sock");
            serve(directory.path().join(&socket), size);
            let export = "e".to_owned();
            disks.insert(number, Served { socket, export });
        }
        let (ours, theirs) = UnixStream::pair().unwrap();
        let told = tokio::spawn(async move {
            let (from, mut to) = theirs.into_split();
            let mut lines = BufReader::new(from).lines();
            let greeting = "{\"QMP\": {\"version\": {}, \"capabilities\": []}}\n";
            to.write_all(greeting.as_bytes()).await.unwrap();
            let mut told = Vec::new();
            while let Ok(Some(line)) = lines.next_line().await {
                let command: Value = serde_json::from_str(&line).unwrap();
                let node = |number: u8| json!({"node-name": crate::setup::node_name(number), "image": {"virtual-size": 1 << 20}});
                let answer = match command["execute"].as_str().unwrap() {
                    "query-named-block-nodes" => json!([node(0), node(1)]),
                    "block_resize" => {
                        told.push(command["arguments"].clone());
                        json!({})
                    }
                    _ => json!({}),
                };
                let answer = json!({"return": answer, "id": command["id"]});
                to.write_all(format!("{answer}\n").as_bytes())
                    .await
                    .unwrap();
            }
            told
        });
        let mut monitor = Monitor::meet(ours).await.unwrap();
        tell(&mut monitor, directory.path(), &disks).await.unwrap();
        drop(monitor);
        let resize = json!({"node-name": "disk1", "size": 1 << 21});
        assert_eq!(told.await.unwrap(), [resize]);
    }
}
