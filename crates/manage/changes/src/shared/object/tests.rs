//! Tokens, rotation and shared schedules on an object in memory.

use jiff::SignedDuration;
use settings::Document;

use super::*;
use crate::shared::{LocalJobs, View};

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn credentials(secret: Option<&str>, private_key: Option<&str>) -> Credentials {
    let [secret, private_key] =
        [secret, private_key].map(|it| it.map(|it| Secret::new(it.to_owned())));
    Credentials {
        secret,
        private_key,
    }
}

fn public(name: &str) -> String {
    cipher::public_key(&Secret::new(name.to_owned())).unwrap()
}

/// Gateways `a`, `b` and `c`. Each private key is the name of its holder.
struct Group(Records);

impl Group {
    fn new() -> Self {
        let mut group = Self(Records::new());
        group.edit(|state| {
            for (number, name) in (1..).zip(["a", "b", "c"]) {
                let member = state.members.entry(number).or_default();
                (member.name, member.public_key) = (name.to_owned(), Some(public(name)));
            }
            state.keyring.add_token(public("token"), NOW.as_second());
            state.keyring.recovery = Some(public("recovery"));
        });
        group
    }

    fn read(&self, secret: Option<&str>, key: Option<&str>) -> Result<Contents, Problem> {
        Contents::decode("object", self.0.clone(), &credentials(secret, key), NOW)
    }

    fn edit(&mut self, edit: impl FnOnce(&mut State)) -> View {
        let seen = self.read(Some("first"), Some("a")).unwrap();
        let mut state = seen.state.clone();
        edit(&mut state);
        state.observe(NOW);
        state.rotate().unwrap();
        self.0.extend(seen.changes(&state).unwrap());
        self.0.retain(|_, value| !value.is_empty());
        View {
            gateway: "a".to_owned(),
            group: String::new(),
            state,
        }
    }

    fn pull(&mut self, gateway: &str, document: &mut Document) -> View {
        let local = jobs(document);
        let view = self.edit(|state| {
            state.settings = Some(Shared::of(&document.iscsi, &|_| None));
            state.jobs.absorb(gateway, &local, NOW);
        });
        view.state.jobs.merge_into(gateway, &local, document);
        document.check().unwrap();
        view
    }

    fn change(
        &mut self,
        gateway: &str,
        document: &mut Document,
        change: fn(&mut Document),
    ) -> View {
        let old = jobs(document);
        change(document);
        self.edit(|state| {
            state
                .jobs
                .edit(gateway, &old, &jobs(document), NOW)
                .unwrap()
        });
        self.pull(gateway, document)
    }
}

fn jobs(document: &Document) -> LocalJobs {
    LocalJobs::of(document, &|_| Some("password".to_owned()))
}

fn document(location: &str, keep: u16) -> Document {
    let text = format!(
        r#"version = 1
        iscsi.device = [{{ name = "disk", kind = "rbd", pool = "rbd", image = "disk", size = 1048576 }}]
        repository = [{{ name = "nas", location = "{location}" }}]
        schedule = [
            {{ name = "daily", job = "backup", devices = ["disk"], repository = "nas", every = "day", keep.last = {keep} }},
            {{ name = "verify", job = "verify", repository = "nas", every = "week" }},
        ]"#
    );
    settings::parse(text.as_bytes()).unwrap()
}

fn clear(document: &mut Document) {
    document.schedules.clear();
    document.repositories.clear();
}

#[test]
fn a_join_token_expires_and_the_recovery_key_does_not() {
    let mut group = Group::new();
    let later = NOW + SignedDuration::from_secs(limits::JOIN_TOKEN_SECONDS);
    let opens = |key, now| {
        Contents::decode(
            "object",
            group.0.clone(),
            &credentials(None, Some(key)),
            now,
        )
        .is_ok()
    };
    assert!(opens("token", NOW) && !opens("token", later) && opens("recovery", later));
    group.edit(|state| state.observe(later));
    assert!(!group.0.contains_key(&secret_key(&public("token"))));
}

#[test]
fn a_removal_shuts_out_the_gateway_and_its_tokens_but_not_a_gateway_that_is_down() {
    let mut group = Group::new();
    group.edit(|state| drop(state.members.remove(&3)));
    assert!(group.read(Some("first"), Some("c")).is_err());
    assert!(group.read(Some("first"), None).is_err());
    assert!(group.read(None, Some("token")).is_err());
    let newest = group.edit(|state| state.keyring.revoke()).state;
    assert_eq!(group.read(Some("first"), Some("b")).unwrap().state, newest);
    assert_eq!(group.read(None, Some("recovery")).unwrap().state, newest);
    assert!(group.read(Some("of another group"), Some("b")).is_err());
}

#[test]
fn a_rebuild_shuts_out_the_former_host() {
    let mut group = Group::new();
    group.edit(|state| state.members.get_mut(&2).unwrap().public_key = Some(public("new")));
    assert!(group.read(Some("first"), Some("b")).is_err());
    assert!(
        group.read(Some("first"), Some("new")).is_ok() && group.read(None, Some("token")).is_ok()
    );
}

#[test]
fn a_rotation_waits_for_an_older_release_and_is_reported() {
    let mut group = Group::new();
    let view = group.edit(|state| {
        state.members.get_mut(&2).unwrap().public_key = None;
        state.members.remove(&3);
    });
    assert_eq!(view.checks()[0].name, "gateway-secret");
    assert!(group.read(Some("first"), None).is_ok());
    let view =
        group.edit(|state| state.members.get_mut(&2).unwrap().public_key = Some(public("b")));
    assert!(view.checks().is_empty() && group.read(Some("first"), None).is_err());
}

#[test]
fn schedules_reach_all_gateways_and_restored_settings_bring_none_back() {
    let (mut group, [mut a, mut b, mut c]) =
        (Group::new(), [1; 3].map(|keep| document("/nas", keep)));
    clear(&mut c);
    group.pull("a", &mut a);
    group.pull("b", &mut b);
    assert!(group.pull("c", &mut c).checks().is_empty());
    assert_eq!(a, c);
    group.change("c", &mut c, |it| it.schedules[0].keep.last = 9);
    group.pull("b", &mut b);
    assert_eq!(b, document("/nas", 9));
    group.change("b", &mut b, clear);
    let mut restored = a.clone();
    for _ in 0..2 {
        group.pull("a", &mut a);
        assert_eq!(a, b);
    }
    assert!(
        group
            .pull("a", &mut restored)
            .state
            .jobs
            .schedules
            .is_empty()
    );
    assert!(restored.schedules.iter().all(|it| it.devices.is_empty()));
}

#[test]
fn a_different_schedule_of_the_same_name_stays_local_and_contests_the_name() {
    for own in [document("/nas", 9), document("/usb", 1)] {
        let (mut group, mut a, mut b) = (Group::new(), document("/nas", 1), own.clone());
        assert_eq!(
            group.pull("a", &mut a).contested_until(&a.schedules[0]),
            None
        );
        let view = group.pull("b", &mut b);
        assert_eq!(b, own);
        assert_eq!(view.checks()[0].name, "gateway-schedule");
        assert_eq!(view.contested_until(&a.schedules[0]), Some(Timestamp::MAX));
        let view = group.edit(|state| drop(state.members.remove(&2)));
        assert_eq!(view.contested_until(&a.schedules[0]), Some(NOW));
    }
}

#[test]
fn a_new_group_with_a_repository_password_needs_a_recovery_key() {
    let mut group = Group::new();
    assert!(
        group
            .edit(|state| state.keyring.recovery = None)
            .checks()
            .is_empty()
    );
    let view = group.pull("a", &mut document("/nas", 1));
    assert_eq!(view.checks()[0].name, "gateway-recovery-key");
}

#[test]
fn a_schedule_whose_repository_no_other_gateway_has_is_reported() {
    for (location, reported) in [("/nas", 0), ("/usb", 1)] {
        let (mut group, mut a) = (Group::new(), document("/nas", 1));
        group.pull("a", &mut a);
        let view = group.pull("b", &mut document(location, 1));
        assert_eq!(view.state.jobs.dependent_devices("a").len(), reported);
        let view = group.edit(|state| state.members.get_mut(&3).unwrap().public_key = None);
        assert_eq!(
            view.checks()
                .iter()
                .filter(|it| it.subject == "daily")
                .count(),
            reported
        );
    }
}

#[test]
fn a_joining_host_follows_a_rotation_until_it_is_removed() {
    let joining = Member::of("d", &document("/nas", 1), &|_| None);
    for new in [Some((4, joining)), None] {
        let (mut group, mut key) = (Group::new(), String::new());
        let number = if new.is_some() { 4 } else { 3 };
        group.edit(|state| key.push_str(state.admit(new, NOW).unwrap().expose()));
        group.edit(|state| state.keyring.rotation_due = true);
        assert!(group.read(Some("first"), Some(&key)).is_ok());
        group.edit(|state| drop(state.members.remove(&number)));
        assert!(group.read(Some("first"), Some(&key)).is_err());
    }
}

#[test]
fn a_damaged_value_is_named_and_can_be_removed_alone() {
    let mut group = Group::new();
    group.0.get_mut("gateway.2").unwrap().push(0);
    let problem = group.read(Some("first"), Some("a")).unwrap_err();
    assert!(problem.next_step.contains("rmomapkey object gateway.2"));
    group.0.remove("gateway.2");
    group.edit(|_| {});
    assert!(group.read(None, Some("recovery")).is_ok());
}
