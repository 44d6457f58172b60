//! Commands and queries of the site.

use std::net::SocketAddr;

use super::{State, unknown};
use crate::check;
use crate::command::Refusal;
use crate::events::Code;
use crate::model::Millis;
use crate::site::{Service, ServiceRole, Site, SiteCommand};

impl State {
    pub(super) fn change_site(&mut self, at: Millis, change: &SiteCommand) -> Result<(), Refusal> {
        match change {
            SiteCommand::Create if self.site.is_some() => {}
            SiteCommand::Create => {
                self.site = Some(Site::default());
                let name = self.settings.name.clone();
                self.note(at, Code::Changed, &name, "site created");
            }
            SiteCommand::Add(name, service) => self.add_service(name, service)?,
            SiteCommand::Remove(name) => self.remove_service(at, name)?,
        }
        Ok(())
    }

    fn add_service(&mut self, name: &str, service: &Service) -> Result<(), Refusal> {
        check::name(&service.host)?;
        if !self.helpers.contains_key(name) {
            return Err(unknown("witness or SAN", name));
        }
        let site = self
            .site
            .as_mut()
            .ok_or_else(|| unknown("site", &self.settings.name))?;
        if site
            .services
            .iter()
            .any(|(other, known)| other != name && known == service)
        {
            let what = format!("{} service of host", service.role.name());
            return Err(Refusal::Exists {
                what,
                name: service.host.clone(),
            });
        }
        site.services.insert(name.to_owned(), service.clone());
        Ok(())
    }

    fn remove_service(&mut self, at: Millis, name: &str) -> Result<(), Refusal> {
        if self.witness().is_some_and(|(witness, _)| witness == name) {
            let by = "the quorum: first run `sanctum cluster witness set` or `sanctum cluster witness remove`".to_owned();
            return Err(Refusal::Needed {
                name: name.to_owned(),
                by,
            });
        }
        let mut next = self.clone();
        let service = self
            .service(name)
            .ok_or_else(|| unknown("site host", name))?;
        let mut hosts = self.storage.iter().flat_map(|it| &it.layout.hosts);
        if service.role != ServiceRole::Branch && hosts.any(|host| host.name == service.host) {
            next.lose_storage_host(at, &service.host)?;
            next.drop_gateway(name);
        }
        next.site.get_or_insert_default().services.remove(name);
        next.remove_helper(at, name)?;
        *self = next;
        Ok(())
    }

    /// The managed service with this helper name.
    #[must_use]
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.site.as_ref()?.services.get(name)
    }

    /// The host name of a member that has one of these IP addresses and is not `fingerprint` itself.
    #[must_use]
    pub fn host_at(&self, fingerprint: &str, addresses: &[SocketAddr]) -> Option<&str> {
        let nodes = self
            .nodes
            .values()
            .map(|node| (&node.name, &node.host, &node.addresses));
        let services = self.helpers.values().filter_map(|helper| {
            Some((
                &self.service(&helper.name)?.host,
                &helper.host,
                &helper.addresses,
            ))
        });
        let mut others = nodes
            .chain(services)
            .filter(|(_, host, _)| *host != fingerprint);
        let is_shared = |one: &SocketAddr| addresses.iter().any(|other| other.ip() == one.ip());
        others
            .find(|(_, _, known)| known.iter().any(is_shared))
            .map(|(name, ..)| name.as_str())
    }

    /// The helper name for a service that calls itself `name`: `HOST-ROLE` if another service on its host has that name.
    #[must_use]
    pub fn helper_name(
        &self,
        name: &str,
        role: ServiceRole,
        fingerprint: &str,
        addresses: &[SocketAddr],
    ) -> String {
        let suffixed = format!("{name}-{}", role.name());
        let known = self.helpers.values().find(|helper| {
            helper.host == fingerprint
                && (helper.name == suffixed || self.service(&helper.name).is_some())
        });
        match known {
            Some(helper) => helper.name.clone(),
            None if self.host_at(fingerprint, addresses) == Some(name) => suffixed,
            None => name.to_owned(),
        }
    }
}
