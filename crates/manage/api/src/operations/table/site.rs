//! Operations for a site.

use super::{Delete, Operation, Post, action, get, operations};
use crate::cluster::{ProcessReport, Removal};
use crate::request::EventQuery;
use crate::site::{HostEvents, NewSite, NewSiteHosts, NewSitePool, SiteView};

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
    /// List the events of all nodes and managed services
    site_events() query(EventQuery) -> Vec<HostEvents> = get("/site/events");
    /// End the management of this service by its site
    leave_site() -> SiteView = action(Delete, "/host/site");
}
