//! Tells the service manager that the service is alive, as long as it is.
//!
//! Asked are those who never wait for a disk: the workers of each runtime, the management socket's server, and every
//! shard of the data path. So a dead disk, that of the data directory too, starts nothing anew, and what can be mended
//! by a new start is. Whoever does not answer is named in the log before the manager ends the process.

use std::fs::File;
use std::future::Future;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use boxed::JoinHandle;
use sd_notify::NotifyState;
use server::App;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::limits;

/// Somebody who has to answer, and the question.
type Part = (
    &'static str,
    Box<dyn Fn() -> Pin<Box<dyn Future<Output = bool> + Send>> + Send + Sync>,
);

/// Watches while the service manager asks for it, or a node reads `alive_file`; ends with the runtime that it is called in.
pub(crate) fn start(
    app: &App,
    api: &Handle,
    socket: AbortHandle,
    alive_file: Option<PathBuf>,
) -> Option<JoinHandle<()>> {
    let bound = match alive_file {
        Some(_) => cluster::array_pool::WATCHDOG,
        None => sd_notify::watchdog_enabled()?,
    };
    let (control, service) = (app.control().clone(), app.san().clone());
    let mut parts = vec![
        runtime("the API", api.clone()),
        runtime("the cluster service", app.cluster().runtime().clone()),
        part("the management socket", move || {
            let ended = socket.is_finished();
            async move { !ended }
        }),
        part("the data path", move || {
            let service = service.clone();
            let turn = boxed::spawn_on(&control, async move { service.turn().await });
            async move { turn.await.is_ok() }
        }),
    ];
    if let Ok(branched) = app.branch_cache() {
        parts.push(runtime("the branch cache", branched.runtime().clone()));
    }
    let tell = move || match &alive_file {
        Some(file) => _ = write_time(file),
        None => crate::run::notify(&[NotifyState::Watchdog]),
    };
    Some(boxed::spawn(watch(parts, bound, tell)))
}

/// The file is in memory.
fn write_time(file: &Path) -> std::io::Result<()> {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(file)?;
    file.write_all_at(&now.tv_sec.to_be_bytes(), 0)
}

fn part<F>(name: &'static str, ask: impl Fn() -> F + Send + Sync + 'static) -> Part
where
    F: Future<Output = bool> + Send + 'static,
{
    (name, Box::new(move || Box::pin(ask())))
}

/// A runtime whose workers take work.
fn runtime(name: &'static str, runtime: Handle) -> Part {
    part(name, move || {
        let work = boxed::spawn_on(&runtime, async {});
        async move { work.await.is_ok() }
    })
}

/// Tells it several times within `bound`, so that one slow answer is none too many.
async fn watch(parts: Vec<Part>, bound: Duration, tell: impl Fn()) {
    let pause = bound / limits::WATCHDOG_TELLS;
    loop {
        match silent(&parts, pause).await {
            None => tell(),
            Some(name) => tracing::error!(
                "{name} is not responding; the watchdog restarts the service after {} s without a response",
                bound.as_secs()
            ),
        }
        sleep(pause).await;
    }
}

/// The first that does not answer within `patience`, all of them together.
async fn silent(parts: &[Part], patience: Duration) -> Option<&'static str> {
    let until = tokio::time::Instant::now() + patience;
    for (name, ask) in parts {
        let left = until.saturating_duration_since(tokio::time::Instant::now());
        if timeout(left, ask()).await != Ok(true) {
            return Some(name);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc;

    use super::*;

    const BOUND: Duration = Duration::from_millis(400);

    #[tokio::test]
    async fn workers_that_hang_are_named() {
        let blocked = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let (go, wait) = mpsc::sync_channel::<()>(0);
        let parts = vec![
            runtime("here", Handle::current()),
            runtime("there", blocked.handle().clone()),
        ];
        assert_eq!(silent(&parts, Duration::from_secs(60)).await, None);
        blocked.spawn(async move {
            let _ = wait.recv();
        });
        assert_eq!(silent(&parts, BOUND).await, Some("there"));
        drop(go);
        assert_eq!(silent(&parts, Duration::from_secs(60)).await, None);
        blocked.shutdown_background();
    }

    #[tokio::test(start_paused = true)]
    async fn told_only_while_all_answer() {
        let (told, fine) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(1)));
        let (count, state) = (told.clone(), fine.clone());
        let parts = vec![part("it", move || {
            let fine = state.load(Ordering::Relaxed) == 1;
            async move { fine }
        })];
        let watching = tokio::spawn(watch(parts, BOUND, move || {
            count.fetch_add(1, Ordering::Relaxed);
        }));
        sleep(BOUND).await;
        let before = told.load(Ordering::Relaxed);
        assert!(before >= 3, "{before}");
        fine.store(0, Ordering::Relaxed);
        sleep(BOUND).await;
        assert!(told.load(Ordering::Relaxed) <= before + 1);
        fine.store(1, Ordering::Relaxed);
        sleep(BOUND).await;
        assert!(told.load(Ordering::Relaxed) >= before + 3);
        watching.abort();
    }
}
