//! Documents as Windows tools save them.

use std::sync::Arc;

use super::disk::Disk;
use super::{BASE, anything, noon, store_on};
use crate::record::{self, Generation};
use crate::*;

#[test]
fn a_document_in_any_encoding_is_stored_clean_and_loads_again() {
    let windows = format!("\u{feff}{}", BASE.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let mac = BASE.replace('\n', "\r").into_bytes();
    for file in [utf16, windows.into_bytes(), mac] {
        let disk = Arc::new(Disk::new());
        let store = store_on(&disk);
        let plan = store.propose_text(&file, &anything).unwrap();
        store.commit(plan, "root", "import").unwrap();
        assert_eq!(store_on(&disk).load().unwrap().text, BASE);
        assert_eq!(import(&file, None).unwrap().text, BASE);
    }
}

#[test]
fn settings_that_the_released_version_stored_with_a_mark_load() {
    let disk = Arc::new(Disk::new());
    let store = store_on(&disk);
    let plan = store.propose_text(BASE.as_bytes(), &anything).unwrap();
    store.commit(plan, "root", "first").unwrap();
    let generation = Generation::new(1, None, noon(), ("root", "first"));
    let text = format!("\u{feff}{}", BASE.replace('\n', "\r\n"));
    let file = record::encode(&generation, &text).unwrap();
    disk.overwrite("/data/settings/current.toml", &file);
    assert_eq!(store_on(&disk).load().unwrap().text, BASE);
}

#[test]
fn a_text_that_would_not_load_is_not_stored() {
    let disk = Arc::new(Disk::new());
    let store = store_on(&disk);
    let mut plan = store.propose_text(BASE.as_bytes(), &anything).unwrap();
    plan.text.push_str("not TOML");
    let staged = store.stage(plan, "root", "broken");
    assert!(matches!(staged, Err(StageError::Refused(_))), "{staged:?}");
    assert!(matches!(store.load(), Err(LoadError::Absent { .. })));
}
