//! The role that serves a pool on an array, and the order of its starts and stops.

use super::places::{seen, settle};
use crate::model::{Helper, Kind, Resource, Role, Wish};
use crate::planner::plan;
use crate::pool::{Pool, PoolCommand};
use crate::{Command, State, array_pool, testing};

const SERVER: &str = "pool-main";

/// VM `mail` runs, with its disk in the pool.
fn serving() -> State {
    let mut state = testing::cluster(2);
    let (name, disk) = (SERVER.to_owned(), testing::disk(SERVER));
    let (remote, sans) = ("main".to_owned(), vec![name.clone()]);
    let helper = testing::helper(SERVER);
    let commands = [
        Command::AddDisk { name, disk },
        Command::SetHelper { helper },
        PoolCommand::Add("main".to_owned(), Pool { remote, sans }).into(),
    ];
    state.apply(0, &Command::each(commands)).unwrap();
    let role = array_pool::role(SERVER, "10.0.9.60/24".parse().unwrap());
    testing::add(&mut state, SERVER, role);
    let vm = testing::machine(&mut state, "mail", 64);
    state.disks.get_mut("mail").unwrap().gate = Some(SERVER.to_owned());
    testing::add(&mut state, "mail", vm);
    start(&mut state);
    state
}

/// The VM starts only once the pool has reported that it runs.
fn start(state: &mut State) {
    settle(state, &[]);
    assert!(state.roles[SERVER].runs() && state.roles["mail"].at.is_none());
    state.roles.get_mut(SERVER).unwrap().ran = Some(0);
    settle(state, &[]);
    assert!(state.roles["mail"].runs());
}

/// The roles that the next plan starts or stops.
fn planned(state: &State) -> Vec<String> {
    let subject = |command| match command {
        Command::Place { name, .. } | Command::Stop { name, .. } => Some(name),
        _ => None,
    };
    Vec::from_iter(
        plan(state, &seen(state, &[]))
            .into_iter()
            .filter_map(subject),
    )
}

fn wish(name: &str, wish: Wish) -> Command {
    let name = name.to_owned();
    Command::WishRole { name, wish }
}

#[test]
fn the_pool_stops_last_and_starts_first() {
    let cluster = |wish| Command::WishCluster { wish };
    let roles = |to| Command::each([wish("mail", to), wish(SERVER, to)]);
    for command in [&cluster as &dyn Fn(Wish) -> Command, &roles] {
        let mut state = serving();
        state.apply(1, &command(Wish::Offline)).unwrap();
        assert_eq!(planned(&state), ["mail"]);
        settle(&mut state, &[]);
        assert!(state.roles.values().all(|it| it.at.is_none()));
        state.apply(2, &command(Wish::Online)).unwrap();
        start(&mut state);
    }
}

#[test]
fn the_role_cannot_be_taken_from_under_its_pool() {
    let mut state = serving();
    let (name, role) = (SERVER.to_owned(), state.roles[SERVER].role.clone());
    let edit = |change: &dyn Fn(&mut Role)| {
        let mut role = Box::new(role.clone());
        change(&mut role);
        let name = name.clone();
        Command::SetRole { name, role }
    };
    let elsewhere = Resource::new(Kind::PoolServer {
        directory: "/etc".into(),
        address: role.pool_address().unwrap(),
    });
    let helper = Helper {
        voter: Some(consensus_types::VoterId(9)),
        ..testing::helper(SERVER)
    };
    let stop_service = Command::WishResource {
        name: name.clone(),
        resource: "service".to_owned(),
        wish: Wish::Offline,
    };
    for (command, reason) in [
        (wish(SERVER, Wish::Offline), "Stop mail first"),
        (
            Command::RemoveRole { name: name.clone() },
            "pool remove main",
        ),
        (
            edit(&|it| drop(it.resources.remove("service"))),
            "cannot be changed",
        ),
        (
            edit(&|it| drop(it.resources.insert("service".into(), elsewhere.clone()))),
            "cannot be changed",
        ),
        (
            edit(&|it| it.after = ["mail".to_owned()].into()),
            "cannot be changed",
        ),
        (stop_service, "stop together"),
        (Command::SetHelper { helper }, "cannot be the witness"),
    ] {
        let refusal = state.apply(1, &command).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    let prefer = edit(&|it| it.preferred = vec![crate::model::NodeId(2)]);
    state.apply(1, &prefer).unwrap();
}

#[test]
fn a_host_that_shuts_down_waits_only_for_users_that_will_stop() {
    let mut state = serving();
    assert!(!state.pool_must_wait(SERVER));
    let node = state.roles["mail"].at.as_ref().unwrap().node;
    let wish = crate::model::NodeWish::Drained;
    state.apply(1, &Command::WishNode { node, wish }).unwrap();
    assert!(state.pool_must_wait(SERVER) && !state.pool_must_wait("mail"));
}
