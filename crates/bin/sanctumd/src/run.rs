//! Serves: start, wait for a signal, stop.
//!
//! Four runtimes, or five, so that nothing that one of them waits for keeps another:
//!
//! | runtime | what it runs |
//! |---|---|
//! | the main thread's | start, signals, stop; what the data path tells becomes events |
//! | `api` | the management socket, people and programs of the network, alerts, figures |
//! | `control` | the data path's control plane, and what is asked of it |
//! | `cluster` | votes, heartbeats and roles, and other machines' requests |
//! | `branch` | the branch cache, where that is the service's role |
//!
//! None of their workers waits for a disk; what does has a thread of its own ([`tasks::blocking`]).

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem};
use auth::socket::Socket;
use auth::socket_access::SocketAccess;
use boxed::JoinSet;
use changes::data_dir::DataDir;
use changes::{Admin, Keys, Parts, StopBounds, errors};
use cluster_ops::{ClusterHost, HostOptions};
use events::Draft;
use iscsi_target::{Driver, Notice, Opener, Options};
use monitoring::{alerts, performance};
use sd_notify::NotifyState;
use server::{App, Listeners};
use services::attachments::Initiator;
use services::branch_cache::{self, BranchCache};
use services::san::{San, notices};
use settings::{Document, Loaded, Secrets, Store};
use tokio::runtime::{Handle, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::cli::{Ring, Run};
use crate::{limits, watchdog};

const ASSETS: console_assets::Assets = include!(concat!(env!("OUT_DIR"), "/console.rs"));

/// Serves until a signal ends it.
///
/// # Errors
/// What kept it from starting.
pub(crate) fn run(flags: &Run) -> Result<(), Problem> {
    crate::reclaim::protect()?;
    let dir = DataDir::open(&flags.data_dir)?;
    let _lock = dir.lock()?;
    changes::host_backup::finish_restore(&dir)?;
    let store = Store::open(dir.path()).map_err(|error| tasks::internal(&error))?;
    let loaded = store
        .load()
        .map_err(|error| errors::load(&error, dir.path()))?;
    let secrets = Secrets::load(dir.path()).map_err(|error| errors::secrets(&error))?;
    usable(&loaded.document, &secrets, dir.path())?;
    let events = events::Store::open(&dir.events(), events::Options::default())
        .map_err(|error| tasks::internal(&error))?;
    know_policy(&store, &events);
    let main = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| tasks::internal(&error))?;
    let (api, control, cluster) = (workers("api")?, workers("control")?, workers("cluster")?);
    let branch = branch_cache::runtime(&loaded.document)?;
    let opened = Opened {
        dir,
        store,
        secrets,
        events,
        branch: branch.as_ref().map(|branch| branch.handle().clone()),
        api: api.handle().clone(),
        control: control.handle().clone(),
        cluster: cluster.handle().clone(),
    };
    let result = main.block_on(Box::pin(serve(flags, opened, &loaded)));
    // A disk that does not answer must not keep the process: what waits for it is left behind, here
    // and (threads of the data path) when the process ends.
    main.shutdown_background();
    api.shutdown_timeout(limits::LEAVE_TIME_MAX);
    control.shutdown_timeout(limits::LEAVE_TIME_MAX);
    cluster.shutdown_timeout(limits::LEAVE_TIME_MAX);
    if let Some(branch) = branch {
        branch.shutdown_background();
    }
    result
}

/// One that cannot be read keeps nothing from being served.
fn know_policy(store: &Store, events: &events::Store) {
    let Err(error) = store.load_policy() else {
        return;
    };
    let message = "This host's policy cannot be loaded, so its settings are not enforced";
    let draft = Draft::error("policy-unusable", "policy", message).cause(&error.to_string());
    events.record(draft.next_step("apply the policy again with `sanctum apply FILE --to HOSTS`"));
}

fn workers(name: &str) -> Result<Runtime, Problem> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|error| tasks::internal(&error))
}

/// What the settings name must be there; a secret that was removed by hand is found here.
fn usable(document: &Document, secrets: &Secrets, dir: &Path) -> Result<(), Problem> {
    changes::check(document, &|name| secrets.contains(name)).map_err(|error| {
        Problem::new(
            Code::InvalidSettings,
            format!("cannot start: the settings in {} are invalid", dir.join("settings/current.toml").display()),
        )
        .detail(error.to_string())
        .next(format!(
            "correct the file and run `sanctumd adopt --data-dir {}`; if a secret is missing, add it to {}",
            api::quoted(dir),
            secrets.path().display()
        ))
    })
}

fn options(flags: &Run, dir: &DataDir, document: &Document) -> Options {
    let own = dir.clone();
    let service = &document.service;
    let driver = match (flags.ring, service.ring) {
        (Some(Ring::Uring), _) | (None, settings::Ring::Uring) => Some(Driver::Uring),
        (Some(Ring::Epoll), _) | (None, settings::Ring::Epoll) => Some(Driver::Epoll),
        (Some(Ring::Auto), _) | (None, settings::Ring::Auto) => None,
    };
    Options {
        shards: usize::from(flags.shards.unwrap_or(service.shards)),
        driver,
        spin: Duration::from_micros(service.spin_us.into()),
        opener: Opener::default()
            .checked(move |path, file| own.may_serve(path, file))
            .abandoning(san_ops::lost_images(dir.path(), &document.iscsi)),
        ..Options::new(dir.path())
    }
}

/// What is there before anything serves.
struct Opened {
    dir: DataDir,
    store: Store,
    secrets: Secrets,
    events: events::Store,
    api: Handle,
    control: Handle,
    cluster: Handle,
    branch: Option<Handle>,
}

/// Each connection is a descriptor: takes as many as the system allows this process.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
}

/// Stops the data path, and beside it everything else that takes less time.
async fn stop_services(app: &App) -> Result<(), Problem> {
    let others = async {
        if let Ok(branched) = app.branch_cache() {
            branched.stop().await;
        }
        monitoring::history::close(&app.usage).await;
    };
    tokio::join!(app.stop(StopBounds::default()), others).0
}

/// Serves; an error may be what had not ended at the stop.
async fn serve(flags: &Run, opened: Opened, loaded: &Loaded) -> Result<(), Problem> {
    raise_descriptor_limit();
    let mut signals = Signals::catch()?;
    let (events, api) = (opened.events.clone(), opened.api.clone());
    let (sender, receiver) = mpsc::channel(limits::NOTICES_WAITING);
    let recorder = boxed::spawn(notices::record(receiver, events.clone()));
    let ticker = boxed::spawn_on(&api, tick(events.clone()));
    let opening = Box::pin(open(flags, opened, loaded, sender));
    let (app, listener) = match unless_stopped(&mut signals, opening).await {
        Ok(opened) => opened?,
        Err(cause) => {
            // What waits for a disk is left behind; nothing was served yet.
            tracing::info!(cause, "stopping during startup");
            record_last(&events, last_words(cause, None));
            return Ok(());
        }
    };
    let (stop, stopping) = watch::channel(false);
    let people = api.clone();
    // Bind first: a token names these addresses, and the first health evaluation reports those that cannot be bound.
    let listeners = Listeners::start(app.clone(), people.clone(), ASSETS);
    let serving = boxed::spawn_on(&api, server::serve(app.clone(), listener, stopping));
    let watchdog = watchdog::start(
        &app,
        &people,
        serving.abort_handle(),
        flags.alive_file.clone(),
    );
    let monitors = start_monitoring(&app, &people);
    started(&app, loaded);

    let cause = signals.wait().await;
    tracing::info!(cause, "stopping");
    // A second signal ends the wait.
    let _ = unless_stopped(&mut signals, drain_for_shutdown(app.cluster())).await;
    notify(&[NotifyState::Stopping]);
    // From here on the manager has a bound for the stop.
    if let Some(watchdog) = watchdog {
        watchdog.abort();
    }
    stop.send_replace(true);
    // Who follows the events is answered now, and does not hold up the end.
    events.close();
    // It has a bound of its own; a second one here hears of no excuse.
    match timeout(2 * limits::REQUESTS_END_MAX, serving).await {
        Ok(Ok(Ok(()))) => {}
        left => tracing::error!(?left, "the management socket server did not stop cleanly"),
    }
    drop((listeners, monitors));
    let clustered = app.cluster().clone();
    let left = boxed::spawn_on(
        app.cluster().runtime(),
        async move { clustered.stop().await },
    );
    if timeout(limits::LEAVE_TIME_MAX, left).await.is_err() {
        tracing::warn!("timed out waiting for the cluster database to close");
    }
    let stopped = stop_services(&app).await;
    // The last of it removes the socket, which lies on a disk, too.
    let gone = boxed::spawn_blocking(move || drop(app));
    if timeout(limits::LEAVE_TIME_MAX, gone).await.is_err() {
        tracing::warn!("timed out removing the management socket; the next start replaces it");
    }
    // The data path's notices are all recorded before the last event; it held the sender.
    let recorded = timeout(limits::REQUESTS_END_MAX, recorder);
    if recorded.await.is_err() {
        tracing::warn!(
            "timed out waiting for the data path to stop; its last events are not recorded"
        );
    }
    ticker.abort();
    record_last(&events, last_words(cause, stopped.as_ref().err()));
    stopped
}

/// Moves the roles away if the host shuts down. A restart of the service alone leaves them running.
async fn drain_for_shutdown(host: &ClusterHost) {
    let Some(node) = host.node_to_drain().await else {
        return;
    };
    tracing::info!("the host is shutting down: draining this node");
    let time = cluster_ops::SHUTDOWN_TIME_MAX + limits::LEAVE_TIME_MAX;
    let mut drain = boxed::spawn_on(
        host.runtime(),
        async move { node.drain_for_shutdown().await },
    );
    loop {
        notify(&[
            NotifyState::Status("Moving roles to other nodes"),
            NotifyState::ExtendTimeoutUsec(u32::try_from(time.as_micros()).unwrap_or(u32::MAX)),
        ]);
        if timeout(time / 2, &mut drain).await.is_ok() {
            return;
        }
    }
}

/// Does `work` unless a signal ends the service before; gives the signal then.
async fn unless_stopped<T>(
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Result<T, &'static str> {
    tokio::select! {
        done = work => Ok(done),
        cause = signals.wait() => Err(cause),
    }
}

/// Records the last event. A data directory on a stuck disk must not keep the process.
fn record_last(events: &events::Store, last: Draft) {
    events.record(last);
    if let Err(error) = events.sync(limits::EVENTS_SYNC_MAX) {
        tracing::warn!(%error, "cannot write the last events to disk");
    }
}

fn last_words(cause: &str, left: Option<&Problem>) -> Draft {
    let message = format!("The service stopped: {cause}");
    match left {
        None => Draft::info("service-stopped", "sanctumd", &message),
        Some(left) => Draft::new(
            events::Severity::Error,
            "service-stopped",
            "sanctumd",
            &message,
        )
        .cause(&left.what)
        .next_step(&left.next_step),
    }
}

/// Starts the data path, then opens the socket: who can connect finds everything there.
async fn open(
    flags: &Run,
    opened: Opened,
    loaded: &Loaded,
    notices: mpsc::Sender<Notice>,
) -> Result<(App, UnixListener), Problem> {
    let Opened {
        dir,
        store,
        secrets,
        events,
        api,
        control,
        cluster,
        branch,
    } = opened;
    let keys = Keys::default();
    let mut options = options(flags, &dir, &loaded.document);
    options.renewal = keys.renewal();
    let handed = changes::handed_over(secrets.iter());
    let document = loaded.document.clone();
    let service = boxed::spawn_on(&control, async move {
        San::open(options, &document, handed, notices).await
    });
    let service = service.await.map_err(|error| tasks::internal(&error))?;
    let service = service.map_err(|error| errors::service(&error))?;
    let document = loaded.document.clone();
    let path = flags.socket.clone().unwrap_or_else(|| dir.socket());
    let (at, heard) = (dir.clone(), events.clone());
    let door = tasks::blocking(move || open_door(&path, &at, &document, &heard));
    let (door, listener) = match door.await.and_then(|opened| opened) {
        Ok(opened) => opened,
        Err(problem) => {
            let stopped = boxed::spawn_on(&control, async move { service.shutdown().await });
            if let Ok(Err(left)) = stopped.await {
                tracing::error!(%left, "the iSCSI service did not stop cleanly");
            }
            return Err(problem);
        }
    };
    let attached = {
        // Its keepers run there.
        let _within = api.enter();
        Initiator::start(
            dir.attachments(),
            &loaded.document,
            &secrets,
            events.clone(),
        )
    };
    let clustered = open_cluster(flags, &dir, &loaded.document, cluster).await?;
    let branched = open_branch_cache(&dir, &loaded.document, &secrets, &events, branch).await?;
    let parts = Parts {
        attached,
        branched,
        data_dir: dir,
        service,
        store,
        events,
        door,
        control,
    };
    let admin = Admin::new(parts, secrets);
    keys.kept_by(&admin);
    know_people(&admin).await;
    Ok((App::new(admin, clustered, Arc::default()), listener))
}

async fn open_cluster(
    flags: &Run,
    dir: &DataDir,
    document: &Document,
    runtime: Handle,
) -> Result<ClusterHost, Problem> {
    let options = HostOptions {
        data_dir: dir.path().to_owned(),
        run_dir: flags.run_dir.clone(),
        name: document.service.name.clone(),
        listen: document.service.listen.clone(),
    };
    let opened = boxed::spawn_on(&runtime, ClusterHost::open(options, runtime.clone()));
    let opened = opened.await.map_err(|error| tasks::internal(&error))?;
    opened.map_err(server::cluster_problem)
}

/// Starts the branch cache. Only a host with the role `branch` has a runtime for it.
async fn open_branch_cache(
    dir: &DataDir,
    document: &Document,
    secrets: &Secrets,
    events: &events::Store,
    runtime: Option<Handle>,
) -> Result<Option<Arc<BranchCache>>, Problem> {
    let Some(runtime) = runtime else {
        return Ok(None);
    };
    let started = BranchCache::start(dir.branch()?, document, secrets, events.clone(), runtime);
    Ok(Some(Arc::new(started.await?)))
}

/// Starts the performance history, the alerts and the check of image files. They end when the set is dropped.
fn start_monitoring(app: &App, runtime: &Handle) -> JoinSet<()> {
    let mut monitors = JoinSet::new();
    let (usage, cluster) = (Arc::clone(&app.usage), app.cluster().clone());
    let sampling = monitoring::history::follow(usage, Admin::clone(app), cluster);
    monitors.spawn_on(sampling, runtime);
    monitors.spawn_on(server::refuse_former_nodes(app.clone()), runtime);
    monitors.spawn_on(server::follow_health(app.clone()), runtime);
    monitors.spawn_on(app.clone().follow_operations(), runtime);
    let history = Arc::clone(&app.history);
    monitors.spawn_on(performance::follow(history, Admin::clone(app)), runtime);
    let alerts = alerts::follow(
        Admin::clone(app),
        app.cluster().clone(),
        Arc::clone(app.health()),
    );
    monitors.spawn_on(alerts, runtime);
    monitors.spawn_on(changes::warnings::watch_images(Admin::clone(app)), runtime);
    monitors
}

/// Where nobody can be known, LUNs are served all the same.
async fn know_people(admin: &Admin) {
    let people = admin.clone();
    let known = tasks::blocking(move || people.auth().load()).await;
    if let Err(problem) = known.and_then(|known| known) {
        let message = "Users cannot sign in to the web console or API";
        let draft = Draft::error("people-unusable", "people", message).cause(&problem.what);
        admin.events().record(draft.next_step(&problem.next_step));
    }
}

/// Waits for the disk that the socket lies on.
fn open_door(
    path: &Path,
    dir: &DataDir,
    document: &Document,
    events: &events::Store,
) -> Result<(SocketAccess, UnixListener), Problem> {
    let group = document.service.api_group.as_deref();
    let mut socket = Socket::listen(path)?;
    if group.is_some() && socket.path().starts_with(dir.path()) {
        tracing::warn!(
            socket = %socket.path().display(),
            "members of service.api_group cannot access a socket inside the data directory; start the service \
             with --socket {}",
            api::SHARED_SOCKET
        );
    }
    let listener = socket.take_listener().ok_or_else(|| {
        Problem::new(
            Code::Internal,
            "the management socket's listener is already in use",
        )
    })?;
    let door = SocketAccess::new(socket);
    // A group that went must not keep the disks from being served: root and this user come in.
    if let Err(problem) = door.open_to(group) {
        let message = "Members of service.api_group cannot access the management socket";
        let draft = Draft::warning("group-not-admitted", "service.api_group", message);
        let causes = [std::slice::from_ref(&problem.what), &problem.details].concat();
        events.record(
            draft
                .cause(&causes.join(": "))
                .next_step(&problem.next_step),
        );
    }
    Ok((door, listener))
}

/// Says on every way that the service is up: events, service manager, standard output.
fn started(admin: &Admin, loaded: &Loaded) {
    let socket = admin.socket_access().socket().path();
    let status = admin.san().status();
    let mut portals = Vec::new();
    for portal in admin.san().portals() {
        if portal.listening {
            portals.push(portal.address);
        } else if portal.enabled {
            tracing::warn!(
                "portal {} cannot listen on {}; the service keeps retrying. Show the cause with \
                 `sanctum event list --code portal-failed`",
                portal.name,
                portal.address
            );
        }
    }
    let data_path = match status.shards {
        0 => "iSCSI target not running".to_owned(),
        shards => format!("I/O threads: {shards} ({})", status.ring),
    };
    let generation = loaded.generation.number;
    let message = format!("The service started with settings revision {generation}; {data_path}");
    admin
        .events()
        .record(Draft::info("service-started", "sanctumd", &message));
    let (events, document) = (admin.events().clone(), loaded.document.clone());
    // Not on the runtime: a disk that hangs must delay neither the start nor the stop.
    std::thread::spawn(move || {
        for warning in changes::warnings::find(&document) {
            events.record(warning);
        }
    });
    tracing::info!(?portals, socket = %socket.display(), generation = loaded.generation.number, "ready");
    notify(&[NotifyState::Ready]);
    let mut out = std::io::stdout().lock();
    // Whoever started us may have closed our output; the service serves all the same.
    let _ = writeln!(out, "{}", ready_line(&portals, socket)).and_then(|()| out.flush());
}

fn ready_line(portals: &[SocketAddr], socket: &Path) -> String {
    let portals: Vec<String> = portals.iter().map(ToString::to_string).collect();
    format!(
        "ready portal={} socket={}",
        portals.join(","),
        socket.display()
    )
}

/// Tells the service manager, where there is one.
pub(crate) fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::debug!(%error, "cannot notify the service manager");
    }
}

async fn tick(events: events::Store) {
    let mut interval = tasks::ticks(limits::EVENT_TICK);
    loop {
        interval.tick().await;
        events.tick();
    }
}

/// Signals that end the service. SIGHUP does nothing: settings come through the socket.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn catch() -> Result<Self, Problem> {
        let catch = |kind| signal(kind).map_err(|error| tasks::internal(&error));
        Ok(Self {
            terminate: catch(SignalKind::terminate())?,
            interrupt: catch(SignalKind::interrupt())?,
            hangup: catch(SignalKind::hangup())?,
        })
    }

    async fn wait(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                _ = self.interrupt.recv() => return "SIGINT",
                _ = self.hangup.recv() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_start_that_is_stuck_can_be_stopped() {
        use rustix::process::{Signal, getpid, kill_process};
        let mut signals = Signals::catch().unwrap();
        kill_process(getpid(), Signal::TERM).unwrap();
        let stopped = unless_stopped(&mut signals, std::future::pending::<()>());
        let stopped = tokio::time::timeout(Duration::from_secs(60), stopped).await;
        assert_eq!(stopped, Ok(Err("SIGTERM")));
        let done = unless_stopped(&mut signals, std::future::ready(7)).await;
        assert_eq!(done, Ok(7));
    }

    #[derive(clap::Parser)]
    struct Line {
        #[command(flatten)]
        run: Run,
    }

    fn image(path: &Path, size: u64) -> san_config::Device {
        use san_config::{Backing, Device, Provisioning};
        let backing = Backing::Image {
            path: path.into(),
            size,
            provisioning: Provisioning::Thin,
            block_size: 512,
            read_only: false,
        };
        Device::new("a", backing)
    }

    /// Put there while the service was down.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn secrets_in_the_place_of_an_image_are_not_served() {
        use iscsi_target::Service;
        use san_config::info::DeviceState;
        const SIZE: u64 = 1 << 20;
        let temporary = tempfile::tempdir().unwrap();
        let dir = DataDir::make(&temporary.path().join("data")).unwrap();
        let secrets = dir.path().join("secrets/secrets.toml");
        std::fs::create_dir(secrets.parent().unwrap()).unwrap();
        // As long as the image was, so that nothing else keeps it from being opened.
        std::fs::write(&secrets, vec![b'x'; 1 << 20]).unwrap();
        let path = temporary.path().join("a.img");
        let mut document = Document::default();
        document.iscsi.devices.push(image(&path, SIZE));
        let line = ["run", "--data-dir", "/d", "--shards", "1"];
        let flags = <Line as clap::Parser>::parse_from(line).run;
        let link: fn(&Path, &Path) -> std::io::Result<()> =
            |own, name| std::os::unix::fs::symlink(own, name);
        for plant in [link, |own, name| std::fs::hard_link(own, name)] {
            plant(&secrets, &path).unwrap();
            let (sender, _notices) = mpsc::channel(16);
            let options = options(&flags, &dir, &document);
            let config = document.iscsi.clone();
            let started = Service::start(options, config, iscsi_target::Secrets::new(), sender);
            let service = Box::pin(started).await.unwrap();
            let DeviceState::NotReady { reason } = service.devices().remove(0).state else {
                panic!("it is served");
            };
            assert!(reason.contains(secrets.to_str().unwrap()), "{reason}");
            let again = service.load_device("a").await.unwrap_err().to_string();
            assert!(again.contains(path.to_str().unwrap()), "{again}");
            std::fs::remove_file(&path).unwrap();
            let file = std::fs::File::create(&path).unwrap();
            file.set_len(SIZE).unwrap();
            service.load_device("a").await.unwrap();
            service.shutdown().await.unwrap();
            std::fs::remove_file(&path).unwrap();
        }
    }

    #[test]
    fn the_console_has_no_files_outside_its_directory() {
        for path in [
            "/../Cargo.toml",
            "/assets/../../package.json",
            "//etc/passwd",
            "/none",
        ] {
            assert!(ASSETS.file(path).is_none(), "{path}");
        }
        assert_eq!(ASSETS.file("/").is_some(), ASSETS.is_built());
    }

    #[test]
    fn the_console_script_is_served_with_and_without_gzip() {
        let Some(page) = ASSETS.file("/") else {
            println!("skipped: the console is not built");
            return;
        };
        let mut words = str::from_utf8(&page.content).unwrap().split('"');
        // The bundler's runtime comes first.
        let path = &words.rfind(|word| word.ends_with(".js")).unwrap()[1..];
        let (plain, packed) = (ASSETS.file(path).unwrap(), ASSETS.packed(path).unwrap());
        assert!(str::from_utf8(&plain.content).unwrap().contains("import"));
        assert!(packed.content.starts_with(b"\x1f\x8b"));
        assert_eq!([plain.kind, packed.kind], ["text/javascript"; 2]);
    }

    #[test]
    fn the_line_that_scripts_wait_for() {
        let portals = [
            "127.0.0.1:3260".parse().unwrap(),
            "[::1]:3260".parse().unwrap(),
        ];
        assert_eq!(
            ready_line(&portals, Path::new("/d/api.sock")),
            "ready portal=127.0.0.1:3260,[::1]:3260 socket=/d/api.sock"
        );
    }
}
