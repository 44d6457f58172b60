//! What QEMU says, and what a definition of a machine has it told.

use std::collections::BTreeMap;

use cluster::machine::{Drive, Machine};
use qmp::agent::{Answers, QueryInterfaces};
use qmp::command::{QueryProcessors, QueryStatus};
use qmp::migration::QueryProgress;
use qmp::{Command, Lines, Message};
use vm::{Accelerator, Passed, Served, Setup};

/// The first byte says whether it is a definition, the stream of a guest's agent, or that of QEMU.
pub fn machine(data: &[u8]) {
    understood(data);
}

/// Whether anything comes of it.
pub(crate) fn understood(data: &[u8]) -> bool {
    match data.split_first() {
        Some((b'D', definition)) => started(definition),
        Some((b'A', stream)) => answers(stream) > 0,
        Some((_, stream)) => messages(stream) > 0,
        None => false,
    }
}

fn messages(data: &[u8]) -> usize {
    let (mut lines, mut count) = (Lines::default(), 0);
    for piece in data.chunks(7) {
        if lines.push(piece).is_err() {
            break;
        }
        while let Ok(Some(message)) = lines.next() {
            count += 1;
            if let Message::Answer {
                result: Ok(value), ..
            } = message
            {
                let _ = QueryStatus::answer(value.clone());
                let _ = QueryProgress::answer(value.clone());
                let _ = QueryProcessors::answer(value);
            }
        }
    }
    count
}

fn answers(data: &[u8]) -> usize {
    let (mut answers, mut count) = (Answers::default(), 0);
    for piece in data.chunks(7) {
        if answers.push(piece).is_err() {
            break;
        }
        while let Some(answer) = answers.next() {
            count += 1;
            let _ = answer.map(QueryInterfaces::answer);
        }
    }
    count
}

/// No word of a definition that is accepted says more than it stands for.
fn started(definition: &[u8]) -> bool {
    let Ok(machine) = serde_json::from_slice::<Machine>(definition) else {
        return false;
    };
    if machine.check().is_err() {
        return false;
    }
    let served = |drive: &Drive| {
        let (socket, export) = (format!("disk{}.sock", drive.number), String::new());
        (drive.number, Served { socket, export })
    };
    let login = |drive: &Drive| {
        let login = Passed {
            portal: ([192, 0, 2, 1], 3260).into(),
            target: "iqn.2026-11.example:disks".to_owned(),
            lun: 1,
            initiator: "iqn.2026-11.example:node".to_owned(),
            user: Some("nodes".to_owned()),
        };
        (drive.number, login)
    };
    let (kept, served_to_it): (Vec<&Drive>, Vec<&Drive>) =
        machine.drives.iter().partition(|drive| drive.reservations);
    let disks: BTreeMap<u8, Served> = served_to_it.into_iter().map(served).collect();
    let passed: BTreeMap<u8, Passed> = kept.into_iter().map(login).collect();
    let taps = machine
        .cards
        .iter()
        .map(|card| (card.number, format!("tap{}", card.number)));
    let setup = Setup {
        name: "name",
        machine: &machine,
        disks: &disks,
        passed: &passed,
        taps: &taps.collect(),
        uefi: None,
        accelerator: Accelerator::Tcg,
        arrives: false,
        speedup: vm::disk_path::Speedup::SharedMemory,
        vhost_net: true,
    };
    let arguments = setup.arguments();
    let after = |name: &str| {
        let place = arguments.iter().position(|argument| argument == name);
        place
            .and_then(|place| arguments.get(place + 1))
            .map_or("", String::as_str)
    };
    assert_eq!(after("-machine").matches(',').count(), 1);
    assert_eq!(
        after("-cpu").matches(',').count(),
        machine.features.len() + 1
    );
    let devices = arguments
        .iter()
        .filter(|argument| *argument == "-device")
        .count();
    let own = 3 + if machine.screen { 3 } else { 0 };
    let controllers = arguments
        .iter()
        .filter(|word| word.contains("\"ich9-ahci\""));
    let drives = disks.len() + 2 * passed.len() + controllers.count();
    assert_eq!(devices, own + drives + machine.cards.len());
    assert!(
        arguments
            .iter()
            .all(|argument| !argument.contains(char::is_control))
    );
    true
}
