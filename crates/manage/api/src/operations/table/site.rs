//! Operations for a site.

use super::{Delete, Operation, Operator, Post, Put, action, get, operations};
use crate::cluster::{ProcessReport, Removal};
use crate::request::EventQuery;
use crate::site::{
    HostEvents, NewArrayPool, NewSite, NewSiteHosts, NewSitePool, NewSiteRepository,
    SiteBackupSettings, SiteBackupView, SiteView,
};
use crate::task::Task;

operations! {
    /// Show the site and its hosts
    site() -> SiteView = get("/site");
    /// Create a site, or make this host's cluster one
    create_site() body(NewSite) -> ProcessReport = action(Post, "/site");
    /// Add hosts to the site
    add_site_hosts() body(NewSiteHosts) -> ProcessReport = action(Post, "/site/hosts");
    /// Remove a host from the site
    remove_site_host(host: &str) query(Removal) -> ProcessReport = action(Delete, "/site/hosts/{host}");
    /// Create a pool on a SAN of the site, and add it to the cluster
    add_site_pool() body(NewSitePool) -> ProcessReport = action(Post, "/site/pools");
    /// Create a pool on a LUN of another vendor's array, and add it to the cluster
    add_array_pool() body(NewArrayPool) -> ProcessReport = action(Post, "/site/array-pools");
    /// Add a backup repository to the SANs of the site's pools, and grant it to these pools
    add_site_repository() body(NewSiteRepository) -> ProcessReport = action(Post, "/site/repositories");
    /// Show the schedule of the site's configuration backups
    site_backup() -> SiteBackupView = get("/site/backup");
    /// Back up the configuration of the site every day, starting now
    set_site_backup() body(SiteBackupSettings) -> Task = action(Put, "/site/backup");
    /// Back up the configuration of the site now
    run_site_backup() -> Task = action(Post, "/site/backup/run").by(Operator);
    /// Stop the daily configuration backups; existing backups are kept
    end_site_backup() -> () = action(Delete, "/site/backup");
    /// List the events of all nodes and managed services
    site_events() query(EventQuery) -> Vec<HostEvents> = get("/site/events");
    /// End the management of this service by its site
    leave_site() -> SiteView = action(Delete, "/host/site");
}
