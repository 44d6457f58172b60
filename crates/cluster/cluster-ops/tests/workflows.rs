//! The workflows on a one-node cluster on loopback, without the management API.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::mpsc::sync_channel;

use cluster_ops::disks::{self, NewDisk};
use cluster_ops::lifecycle::{self, NewCluster};
use cluster_ops::members::look;
use cluster_ops::{ClusterHost, Error, HostOptions, Progress, nodes, witness};
use node::trust::Purpose;
use tokio::runtime::Handle;

const DISK: NewDisk<'static> = NewDisk {
    name: "data",
    target: "iqn.2026-11.example:array",
    lun: 3,
    format: None,
};

async fn open_host(directory: &Path) -> ClusterHost {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let options = HostOptions {
        data_dir: directory.to_owned(),
        run_dir: directory.join("run"),
        name: "node1".to_owned(),
        listen: vec![socket.local_addr().unwrap()],
    };
    ClusterHost::open(options, Handle::current()).await.unwrap()
}

fn blue(node_tokens: Vec<&str>) -> NewCluster<'_> {
    NewCluster {
        name: "blue",
        addresses: &[],
        sensitivity: cluster::model::Sensitivity::default(),
        node_tokens,
        witness_token: None,
    }
}

fn progress() -> Progress {
    Progress::new(|_| {})
}

async fn add_disk(host: &ClusterHost, identity: &str) -> Progress {
    // Never contacted: no role uses the disk.
    let portals: [SocketAddr; 1] = ["127.0.0.1:9".parse().unwrap()];
    let identify = async { Ok(identity.to_owned()) };
    let chap = Some(("nodes", "a-test-secret"));
    let mut progress = progress();
    let added = disks::add_third_party(host, DISK, &portals, chap, identify, &mut progress);
    added.await.unwrap();
    progress
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_created_gets_a_disk_and_is_destroyed() {
    let directory = tempfile::tempdir().unwrap();
    let host = open_host(directory.path()).await;
    let (sender, observed) = sync_channel(8);
    let mut creating = Progress::new(move |step| sender.send(step.what.clone()).unwrap());
    lifecycle::create(&host, blue(Vec::new()), &mut creating)
        .await
        .unwrap();
    assert_eq!(
        Vec::from_iter(observed.try_iter()),
        ["create cluster blue on node1"]
    );
    assert!(!creating.report().has_failure(), "{creating:?}");

    let counts = || {
        look(&host.needed().unwrap(), |state| {
            (state.disks.len(), state.secrets.len())
        })
    };
    let added = add_disk(&host, "naa.6001405000000001").await;
    assert!(!added.report().has_failure(), "{added:?}");
    assert_eq!(counts(), (1, 1));
    // Another LUN under the same name.
    let duplicate = add_disk(&host, "naa.6001405000000002").await;
    assert!(duplicate.report().has_failure());
    assert_eq!(duplicate.report().next_steps, ["choose another name"]);
    disks::remove(&host, DISK.name, &mut progress())
        .await
        .unwrap();
    assert_eq!(counts(), (0, 0), "the secret is removed with its disk");

    let evicted = nodes::evict(&host, "node2", true, &mut progress()).await;
    assert!(matches!(evicted, Err(Error::UnknownNode(_))), "{evicted:?}");
    let removed = witness::remove(&host, &mut progress()).await;
    assert!(matches!(removed, Err(Error::NoWitness)), "{removed:?}");
    let forced = lifecycle::force_quorum(&host, "green", &mut progress()).await;
    assert!(matches!(forced, Err(Error::NotConfirmed(_))), "{forced:?}");

    let mut destroying = progress();
    let name = lifecycle::destroy(&host, false, &mut destroying).await;
    assert_eq!(name.unwrap(), "blue");
    assert!(!destroying.report().has_failure(), "{destroying:?}");
    assert!(matches!(host.needed(), Err(Error::NotANode)));
}

#[tokio::test]
async fn nothing_is_created_with_an_unusable_token() {
    let directory = tempfile::tempdir().unwrap();
    let host = open_host(directory.path()).await;
    let mut progress = progress();
    let created = lifecycle::create(&host, blue(vec!["nonsense"]), &mut progress).await;
    assert!(
        matches!(created, Err(Error::InvalidToken(..))),
        "{created:?}"
    );
    let token = host.make_token(Purpose::Disk).unwrap().to_string();
    let created = lifecycle::create(&host, blue(vec![&token]), &mut progress).await;
    let error = created.unwrap_err();
    assert!(matches!(error, Error::WrongPurpose { .. }), "{error:?}");
    assert!(
        error
            .next_step()
            .contains("`sanctum host token --for join`"),
        "{}",
        error.next_step()
    );
    assert!(progress.report().steps.is_empty() && host.node().is_none());
}
