//! Requests about this host's place among others, and about the failover cluster.

use std::net::IpAddr;

use reqwest::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Client, ClientError, NOTHING, append_query};
use crate::cluster::{
    Admit, ClusterChange, ClusterEvent, ClusterEventQuery, ClusterQuery, ClusterView, FailResource,
    ForceQuorum, Forget, HostView, KeyText, Listen, LogQuery, LogView, MoveRole, Moves,
    NetworkChange, NewCluster, NewDisk, NewRole, NewToken, NewValidation, NodeChange,
    ProcessReport, Removal, RoleText, TokenMade, ValidationEntry, ValidationQuery,
    ValidationStarted, ValidationView,
};
use crate::machine::{Ask, EndMachine, Guest, Journey, MachineView, NewMachine};
use crate::path::url;

impl Client {
    /// What other machines know this host by.
    pub async fn host(&self) -> Result<HostView, ClientError> {
        self.read(&["host"], NOTHING).await
    }

    /// Sets where other machines reach this host.
    pub async fn set_listen(&self, to: &Listen) -> Result<HostView, ClientError> {
        self.change(Method::PUT, &["host", "listen"], Some(to))
            .await
    }

    /// Makes a token, with which another machine may ask something of this host.
    pub async fn make_token(&self, token: NewToken) -> Result<TokenMade, ClientError> {
        self.change(Method::POST, &["host", "tokens"], Some(&token))
            .await
    }

    /// Makes this host forget the cluster that it was a member of. Others are not told.
    pub async fn forget_cluster(&self, which: &Forget) -> Result<HostView, ClientError> {
        self.remove(&["host", "cluster"], which).await
    }

    /// Makes a cluster of this host and others.
    pub async fn create_cluster(&self, new: &NewCluster) -> Result<ProcessReport, ClientError> {
        self.change(Method::POST, &["cluster"], Some(new)).await
    }

    /// The cluster at a glance.
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.read(&["cluster"], NOTHING).await
    }

    /// The same, as it is told at one of the cluster's addresses.
    pub async fn cluster_at(&self, address: IpAddr) -> Result<ClusterView, ClientError> {
        let query = ClusterQuery { at: Some(address) };
        self.read(&["cluster"], Some(&query)).await
    }

    /// Changes what the cluster is as a whole.
    pub async fn change_cluster(&self, to: &ClusterChange) -> Result<ClusterView, ClientError> {
        self.change(Method::PATCH, &["cluster"], Some(to)).await
    }

    /// Ends the cluster on all its members; what is on its disks stays.
    pub async fn destroy_cluster(&self, how: Removal) -> Result<ProcessReport, ClientError> {
        self.remove(&["cluster"], &how).await
    }

    /// Takes a host into the cluster.
    pub async fn add_node(&self, host: &Admit) -> Result<ProcessReport, ClientError> {
        self.change(Method::POST, &["cluster", "nodes"], Some(host))
            .await
    }

    /// Changes whether a node takes roles.
    pub async fn change_node(
        &self,
        name: &str,
        to: NodeChange,
    ) -> Result<ClusterView, ClientError> {
        self.change(Method::PATCH, &["cluster", "nodes", name], Some(&to))
            .await
    }

    /// Takes a node out of the cluster.
    pub async fn evict_node(&self, name: &str, how: Removal) -> Result<ProcessReport, ClientError> {
        self.remove(&["cluster", "nodes", name], &how).await
    }

    /// Makes a host that is no node the witness, in the place of the one there was.
    pub async fn set_witness(&self, host: &Admit) -> Result<ProcessReport, ClientError> {
        self.change(Method::POST, &["cluster", "witness"], Some(host))
            .await
    }

    /// Goes on without a witness.
    pub async fn remove_witness(&self) -> Result<ProcessReport, ClientError> {
        self.change(Method::DELETE, &["cluster", "witness"], NOTHING)
            .await
    }

    /// Sets what a network is for.
    pub async fn change_network(&self, to: &NetworkChange) -> Result<ClusterView, ClientError> {
        self.change(Method::PUT, &["cluster", "networks"], Some(to))
            .await
    }

    /// Sets the rules for moves of virtual machines.
    pub async fn set_moves(&self, to: &Moves) -> Result<ClusterView, ClientError> {
        self.change(Method::PUT, &["cluster", "moves"], Some(to))
            .await
    }

    /// Keeps a key that a DNS server knows roles by, in place of an earlier one of this name.
    pub async fn set_key(&self, name: &str, key: &KeyText) -> Result<ClusterView, ClientError> {
        self.change(Method::PUT, &["cluster", "keys", name], Some(key))
            .await
    }

    /// Forgets a key that no role uses.
    pub async fn remove_key(&self, name: &str) -> Result<ClusterView, ClientError> {
        self.change(Method::DELETE, &["cluster", "keys", name], NOTHING)
            .await
    }

    /// Makes a LUN a cluster disk.
    pub async fn add_cluster_disk(&self, disk: &NewDisk) -> Result<ProcessReport, ClientError> {
        self.change(Method::POST, &["cluster", "disks"], Some(disk))
            .await
    }

    /// Makes a cluster disk an ordinary LUN again; what is on it stays.
    pub async fn remove_cluster_disk(&self, name: &str) -> Result<ProcessReport, ClientError> {
        self.change(Method::DELETE, &["cluster", "disks", name], NOTHING)
            .await
    }

    /// Adds a role.
    pub async fn add_role(&self, role: &NewRole) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "roles"], Some(role))
            .await
    }

    /// Makes a role another one under its old name.
    pub async fn set_role(&self, name: &str, to: &RoleText) -> Result<ClusterView, ClientError> {
        self.change(Method::PUT, &["cluster", "roles", name], Some(to))
            .await
    }

    /// Removes a role that is offline.
    pub async fn remove_role(&self, name: &str) -> Result<ClusterView, ClientError> {
        self.change(Method::DELETE, &["cluster", "roles", name], NOTHING)
            .await
    }

    /// Wants a role online. Answers before it is.
    pub async fn start_role(&self, name: &str) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "roles", name, "start"], NOTHING)
            .await
    }

    /// Wants a role offline. Answers before it is.
    pub async fn stop_role(&self, name: &str) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "roles", name, "stop"], NOTHING)
            .await
    }

    /// Moves a role to another node. Answers before it is there.
    pub async fn move_role(&self, name: &str, to: &MoveRole) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "roles", name, "move"], Some(to))
            .await
    }

    /// Vouches that nothing of a role runs any more on the node that had it.
    pub async fn absolve_role(&self, name: &str) -> Result<ClusterView, ClientError> {
        let place = ["cluster", "roles", name, "absolve"];
        self.change(Method::POST, &place, NOTHING).await
    }

    /// Lets a resource of a role fail, to see what happens.
    pub async fn fail_resource(
        &self,
        role: &str,
        what: &FailResource,
    ) -> Result<ClusterView, ClientError> {
        self.change(
            Method::POST,
            &["cluster", "roles", role, "fail"],
            Some(what),
        )
        .await
    }

    /// Virtual machines.
    pub async fn machines(&self) -> Result<Vec<MachineView>, ClientError> {
        self.read(&["cluster", "machines"], NOTHING).await
    }

    /// A virtual machine, and how it is where it runs.
    pub async fn machine(&self, role: &str) -> Result<MachineView, ClientError> {
        self.read(&["cluster", "machines", role], NOTHING).await
    }

    /// Makes a virtual machine.
    pub async fn add_machine(&self, new: &NewMachine) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "machines"], Some(new))
            .await
    }

    /// Asks something of a virtual machine where it runs.
    pub async fn ask_machine(&self, role: &str, what: &Ask) -> Result<Guest, ClientError> {
        let place = ["cluster", "machines", role, "ask"];
        self.change(Method::POST, &place, Some(what)).await
    }

    /// Ends a virtual machine in a way of one's own. Answers before it has ended.
    pub async fn end_machine(
        &self,
        role: &str,
        how: &EndMachine,
    ) -> Result<ClusterView, ClientError> {
        let place = ["cluster", "machines", role, "end"];
        self.change(Method::POST, &place, Some(how)).await
    }

    /// Calls off the move of a virtual machine, also one that has not begun.
    pub async fn keep_machine(&self, role: &str) -> Result<ClusterView, ClientError> {
        let place = ["cluster", "machines", role, "stay"];
        self.change(Method::POST, &place, NOTHING).await
    }

    /// Moves of virtual machines while they ran, oldest first.
    pub async fn journeys(&self) -> Result<Vec<Journey>, ClientError> {
        self.read(&["cluster", "journeys"], NOTHING).await
    }

    /// Events of the cluster, oldest first.
    pub async fn cluster_events(
        &self,
        query: ClusterEventQuery,
    ) -> Result<Vec<ClusterEvent>, ClientError> {
        self.read(&["cluster", "events"], Some(&query)).await
    }

    /// What all members wrote into their logs lately.
    pub async fn cluster_log(&self, query: LogQuery) -> Result<LogView, ClientError> {
        self.read(&["cluster", "log"], Some(&query)).await
    }

    /// Makes this node go on without the members that it does not reach.
    pub async fn force_quorum(&self, how: &ForceQuorum) -> Result<ProcessReport, ClientError> {
        self.change(Method::POST, &["cluster", "force"], Some(how))
            .await
    }

    /// Lets the cluster use what all its members can do by now.
    pub async fn upgrade_cluster(&self) -> Result<ClusterView, ClientError> {
        self.change(Method::POST, &["cluster", "upgrade"], NOTHING)
            .await
    }

    /// Gives tests up that are under way; there will be no report of them.
    pub async fn give_up_validation(&self, id: u64) -> Result<(), ClientError> {
        self.change(Method::DELETE, &["validation", &id.to_string()], NOTHING)
            .await
    }

    /// Begins to test hosts together; follow it with [`Self::validation`].
    pub async fn start_validation(
        &self,
        what: &NewValidation,
    ) -> Result<ValidationStarted, ClientError> {
        self.change(Method::POST, &["validation"], Some(what)).await
    }

    /// How tests stand, or the report of earlier ones.
    pub async fn validation(
        &self,
        id: u64,
        query: ValidationQuery,
    ) -> Result<ValidationView, ClientError> {
        self.read(&["validation", &id.to_string()], Some(&query))
            .await
    }

    /// Reports that are kept, newest first.
    pub async fn validations(&self) -> Result<Vec<ValidationEntry>, ClientError> {
        self.read(&["validations"], NOTHING).await
    }

    async fn remove<A: DeserializeOwned>(
        &self,
        segments: &[&str],
        how: &impl Serialize,
    ) -> Result<A, ClientError> {
        let mut url = url(segments);
        append_query(&mut url, how);
        self.send(Method::DELETE, self.with_query(url), NOTHING)
            .await
    }
}
