//! Files and secrets as Windows tools save them.

use std::fs;

use crate::harness::{Site, run_with};

#[test]
fn settings_from_windows_are_applied_and_survive_a_restart() {
    let site = Site::new();
    let service = site.start();
    let file = site.scratch("settings.toml");
    let apply = format!("settings apply {}", file.display());
    let shown = service.run("settings show").ok().out;
    let with_depth = |depth: u16| {
        let text = shown.replace("queue_depth = 128", &format!("queue_depth = {depth}"));
        format!("\u{feff}{}", text.replace('\n', "\r\n"))
    };
    let powershell = with_depth(32);
    let powershell = powershell.encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(&file, powershell.collect::<Vec<_>>()).unwrap();
    service.run(&apply).ok();
    assert_eq!(service.json("device show disk0")["queue_depth"], 32);

    fs::write(&file, b"version = 1\r\n# B\xfcro\r\n").unwrap();
    service.run(&apply).fails(1, &["line 2, column 4", "UTF-8"]);

    fs::write(&file, with_depth(64)).unwrap();
    service.run(&apply).ok();
    service.stop();
    assert_eq!(site.start().json("device show disk0")["queue_depth"], 64);
}

#[test]
fn a_byte_order_mark_is_not_part_of_a_secret() {
    let site = Site::new();
    let service = site.start();
    let mut add = service.command("chap add bob --secret-stdin");
    run_with(&mut add, "\u{feff}correct-horse\r\n").ok();
    let stored = fs::read_to_string(site.dir().join("secrets/secrets.toml")).unwrap();
    assert!(stored.contains("\"bob\" = \"correct-horse\""));
}
