//! Maintenance commands in the simulated cluster: scripted cases, and random commands under faults.

use std::time::Duration;

use super::{STEP, World};
use crate::agent::Job;
use crate::command::{Cause, Command, Refusal};
use crate::events::Code;
use crate::model::{NodeId, NodeWish, Place, Reached, Wish};

const ROLE: &str = "files1";
const ALL: [&str; 4] = ["address", "disk", "files", "program"];

fn mode(role: Option<&str>, enabled: bool) -> Command {
    let role = role.map(str::to_owned);
    Command::SetMaintenance { role, enabled }
}

fn resource(resource: &str, wish: Wish) -> Command {
    let (name, resource) = (ROLE.to_owned(), resource.to_owned());
    Command::WishResource {
        name,
        resource,
        wish,
    }
}

fn role(name: &str, wish: Wish) -> Command {
    let name = name.to_owned();
    Command::WishRole { name, wish }
}

const STOP: Command = Command::WishCluster {
    wish: Wish::Offline,
};
const START: Command = Command::WishCluster { wish: Wish::Online };

impl World {
    /// Applies a random maintenance command.
    pub(super) fn maintain(&mut self) {
        let enabled = self.dice.roll(3) == 0;
        let wish = if enabled { Wish::Offline } else { Wish::Online };
        let index = usize::try_from(self.dice.roll(4)).unwrap();
        let command = match self.dice.roll(5) {
            0 => mode(None, enabled),
            1 => mode(
                self.state.roles.keys().nth(index).map(String::as_str),
                enabled,
            ),
            2 => Command::WishCluster { wish },
            _ => resource(ALL[index], wish),
        };
        let _ = self.state.apply(self.millis(), &command);
    }

    /// Undoes all maintenance commands.
    pub(super) fn end_maintenance(&mut self) {
        let mut commands = vec![START, mode(None, false)];
        commands.extend(self.state.roles.keys().map(|name| mode(Some(name), false)));
        commands.extend(ALL.map(|name| resource(name, Wish::Online)));
        self.state
            .apply(self.millis(), &Command::Each { commands })
            .unwrap();
    }

    /// A stopped resource never starts.
    pub(super) fn check_job(&self, place: &Place, job: Job) {
        let stopped = self.state.roles[&place.role].stopped_resources();
        assert!(
            job != Job::Start || !stopped.contains(&place.resource),
            "{place} is stopped"
        );
    }

    fn healthy() -> Self {
        let mut world = Self::new(1);
        world.faults = false;
        world.settle();
        assert!(world.is_well());
        world
    }

    /// Runs long enough for any failover, and checks a condition at every step.
    fn watch(&mut self, holds: impl Fn(&Self) -> bool) {
        for _ in 0..15_000 / STEP.as_millis() {
            self.step();
            self.count(0);
            self.check(0);
            assert!(holds(self), "{:#?}", self.state.roles);
        }
    }

    fn settle(&mut self) {
        self.watch(|_| true);
    }

    fn submit(&mut self, command: &Command) {
        self.state.apply(self.millis(), command).unwrap();
        self.settle();
    }

    fn refusal(&mut self, command: &Command) -> Refusal {
        let before = self.state.clone();
        let refusal = self.state.apply(self.millis(), command).unwrap_err();
        assert_eq!(self.state, before);
        refusal
    }

    fn running(&self, role: &str) -> Vec<&str> {
        let places = self.hosts.values().flat_map(|host| host.runs.keys());
        let places = places.filter(|place| place.role == role);
        places.map(|place| place.resource.as_str()).collect()
    }

    fn owner(&self) -> NodeId {
        self.state.roles[ROLE].at.as_ref().unwrap().node
    }

    fn reboot(&mut self, node: NodeId) {
        let host = self.hosts.get_mut(&node).unwrap();
        host.off = Some(self.now + Duration::from_secs(3));
        host.runs.clear();
        host.guests.clear();
    }

    fn restart_service(&mut self, node: NodeId) {
        let host = self.hosts.get_mut(&node).unwrap();
        host.serve(node, self.timing, self.now, host.confirmed);
    }

    fn events(&self, code: Code) -> usize {
        let events = self.state.events.iter();
        events.filter(|event| event.number == code.number()).count()
    }
}

#[test]
fn a_dead_program_is_restarted_only_after_maintenance() {
    for scope in [Some(ROLE), None] {
        let mut world = World::healthy();
        let owner = world.owner();
        world.submit(&mode(scope, true));
        let runs = &mut world.hosts.get_mut(&owner).unwrap().runs;
        runs.retain(|place, _| place.resource != "program");
        world.settle();
        world.restart_service(owner);
        world.watch(|world| world.running(ROLE) == ALL[..3]);
        assert_eq!(world.events(Code::ResourceFailed), 0);
        world.submit(&mode(scope, false));
        assert!(world.is_well());
        assert_eq!(world.owner(), owner);
    }
}

#[test]
fn a_role_that_loses_its_node_in_maintenance_waits_for_an_administrator() {
    for release in [mode(Some(ROLE), false), role(ROLE, Wish::Online)] {
        let mut world = World::healthy();
        world.submit(&mode(Some(ROLE), true));
        world.reboot(world.owner());
        world.watch(|world| world.running(ROLE).is_empty());
        world.submit(&release);
        assert!(world.is_well());
    }
}

#[test]
fn a_lost_lease_stops_a_role_in_maintenance_and_a_new_lease_does_not_start_it() {
    // The lease returns during the stop, or after it.
    for steps in [185, 500] {
        let mut world = World::healthy();
        let owner = world.owner();
        world.submit(&mode(Some(ROLE), true));
        // Without a leader, nobody takes the role from its node.
        world.hosts.get_mut(&owner).unwrap().connected = false;
        for _ in 0..steps {
            world.now += STEP;
            (1..=super::NODES).for_each(|node| world.host(NodeId(node)));
        }
        world.hosts.get_mut(&owner).unwrap().connected = true;
        world.settle();
        assert!(world.running(ROLE).is_empty());
        let at = world.state.roles[ROLE].at.as_ref().unwrap();
        assert!(at.reached.values().all(|one| *one == Reached::Stopped));
        world.submit(&role(ROLE, Wish::Online));
        assert_eq!((world.running(ROLE), world.owner()), (ALL.to_vec(), owner));
    }
}

#[test]
fn a_drain_waits_for_maintenance_and_a_shutdown_stops_the_role() {
    let mut world = World::healthy();
    let (node, wish) = (world.owner(), NodeWish::Drained);
    let epoch = world.state.roles[ROLE].at.as_ref().unwrap().epoch;
    let stop = Command::Stop {
        name: ROLE.to_owned(),
        epoch,
        cause: Cause::Moves,
    };
    world.submit(&mode(Some(ROLE), true));
    assert!(matches!(world.refusal(&stop), Refusal::Stale { .. }));
    let moved = Command::Move {
        name: ROLE.to_owned(),
        to: None,
        post_copy: false,
    };
    assert!(
        world
            .refusal(&moved)
            .to_string()
            .contains("maintenance off files1")
    );
    world.submit(&Command::WishNode { node, wish });
    assert_eq!((world.owner(), world.events(Code::DrainWaits)), (node, 1));
    world.submit(&stop);
    assert!(world.running(ROLE).is_empty());
    world.submit(&mode(Some(ROLE), false));
    assert!(world.is_well() && world.owner() != node);
}

#[test]
fn a_resource_stops_gently_with_its_dependents() {
    for enabled in [false, true] {
        let mut world = World::healthy();
        world.submit(&mode(Some(ROLE), enabled));
        world
            .state
            .apply(0, &resource("files", Wish::Offline))
            .unwrap();
        world.watch(|world| {
            let mut jobs = world.hosts.values().flat_map(|host| host.jobs.values());
            jobs.all(|(job, _)| *job != Job::Kill)
        });
        world.restart_service(world.owner());
        world.watch(|world| world.running(ROLE) == ALL[..2] && world.state.roles[ROLE].runs());
        let refusal = world.refusal(&resource("program", Wish::Online));
        assert!(refusal.to_string().contains("depends on files"));
        world.submit(&resource("files", Wish::Online));
        assert!(world.is_well());
    }
}

#[test]
fn a_resource_stays_stopped_after_a_failover() {
    let mut world = World::healthy();
    world.submit(&resource("program", Wish::Offline));
    world.reboot(world.owner());
    world.settle();
    assert_eq!(world.running(ROLE), ALL[..3]);
}

#[test]
fn the_cluster_stops_and_starts_in_order_across_power_cycles() {
    let mut world = World::healthy();
    world.state.settings.quarantine_after = 1;
    world.state.roles.get_mut(ROLE).unwrap().role.after = ["files2".to_owned()].into();
    world.submit(&role("loose", Wish::Offline));
    let in_order = |world: &World| world.running(ROLE).is_empty() || world.running("files2") == ALL;
    for _ in 0..2 {
        world.state.apply(0, &STOP).unwrap();
        world.watch(in_order);
    }
    assert!(
        world
            .refusal(&role(ROLE, Wish::Online))
            .to_string()
            .contains("cluster start")
    );
    (1..=super::NODES).for_each(|node| world.reboot(NodeId(node)));
    world.watch(|world| world.hosts.values().all(|host| host.runs.is_empty()));
    // The start arrives while the nodes are still drained from their shutdown.
    world.state.apply(0, &START).unwrap();
    for wish in [NodeWish::Drained, NodeWish::Active] {
        world
            .state
            .nodes
            .values_mut()
            .for_each(|node| node.wish = wish);
        world.watch(in_order);
    }
    assert_eq!(world.running(ROLE), ALL);
    assert!(world.running("loose").is_empty() && world.state.roles["guest"].runs());
    let codes = [Code::ClusterStopped, Code::NodeLost, Code::NodeQuarantined];
    assert_eq!(codes.map(|code| world.events(code)), [1, 0, 0]);
}

#[test]
fn maintenance_requires_feature_level_5() {
    let mut world = World::healthy();
    world.state.settings.feature_level = crate::OUTAGES;
    for command in [STOP, mode(None, true), resource("files", Wish::Offline)] {
        assert!(
            world
                .refusal(&command)
                .to_string()
                .contains("cluster upgrade")
        );
    }
    world.submit(&role(ROLE, Wish::Online));
    let stored = serde_json::to_string(&world.state).unwrap();
    for field in ["maintenance", "stopped", "suspended", "starts"] {
        assert!(!stored.contains(&format!("\"{field}\":")), "{field}");
    }
}

#[test]
fn confirmed_fencing_does_not_restart_a_role_in_maintenance() {
    let mut world = World::healthy();
    world.submit(&mode(Some(ROLE), true));
    let at = world
        .state
        .roles
        .get_mut(ROLE)
        .unwrap()
        .at
        .as_mut()
        .unwrap();
    at.reached
        .insert("program".to_owned(), Reached::Stuck { why: String::new() });
    world.submit(&Command::Absolve {
        name: ROLE.to_owned(),
    });
    assert!(world.running(ROLE).is_empty());
}
