//! A cluster's requests for files. It reaches the backups that it may restore, and the snapshots of its own volumes.

use api::files::{FilePart, FileRequest};
use api::{Result, problem};
use node::pool::SignedCall;
use peer_api::Encoded;
use peer_api::files::{Files, Request};

use super::backups::{Access, check_granted};
use crate::files::Source;
use crate::{SanOps, pools, snapshots};

/// Verifies and performs a request of a member of `cluster`.
#[boxed::future]
pub async fn serve(ops: SanOps, cluster: String, call: SignedCall) -> Encoded {
    let (pool, request): (_, Request) = pools::verify(&ops, &cluster, peer_api::FILES.name, &call)?;
    request
        .serve(&Access {
            by: pools::by(&pool),
            ops,
            cluster,
            pool,
        })
        .await
}

impl Access {
    /// A pool loses its sessions when its access to the backups of other clusters changes, or it gets another cluster.
    fn session_owner(&self) -> String {
        format!(
            "{} {} {}",
            self.pool.id, self.cluster, self.pool.other_clusters
        )
    }

    fn open_files(&self, source: Source) -> Result<String> {
        self.ops
            .files
            .open(&self.ops, &self.ops.backups, &self.session_owner(), source)
    }
}

impl Files for Access {
    async fn open_backup(&self, repository: String, ids: Vec<String>) -> Result<String> {
        check_granted(&self.pool, &repository)?;
        let all = self.ops.backups.list(&self.ops, &repository).await?;
        let disks = ids.into_iter().map(|id| {
            let found = all
                .iter()
                .find(|it| it.id == id && it.vm.is_some() && pools::may_read(&self.pool, it));
            found
                .map(|it| (it.id.clone(), it.size))
                .ok_or_else(|| problem!(NotFound, "backup {id} does not exist"))
        });
        self.open_files(Source::Backup(repository, disks.collect::<Result<_>>()?))
    }

    async fn open_snapshot(&self, volumes: Vec<(String, String)>, name: String) -> Result<String> {
        let device =
            |(pool, id): &(String, String)| pools::device_of(&self.ops, &self.own_pool(pool)?, id);
        let devices = volumes.iter().map(device).collect::<Result<Vec<_>>>()?;
        let time =
            snapshots::find(&self.ops, devices.first().map_or("", String::as_str), &name)?.created;
        self.open_files(Source::Snapshot(name, time, devices))
    }

    async fn read(&self, session: String, request: FileRequest) -> Result<FilePart> {
        let session = self.ops.files.find(&self.session_owner(), &session)?;
        if let Source::Backup(repository, _) = session.source() {
            check_granted(&self.pool, repository)?;
        }
        session.read(request).await
    }

    async fn close(&self, session: String) -> Result<()> {
        self.ops
            .files
            .find(&self.session_owner(), &session)?
            .close()
            .await
    }
}
