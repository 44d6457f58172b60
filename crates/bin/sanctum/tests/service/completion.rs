//! Shell completion, through the script in a real bash.

use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;

use crate::harness::{Site, run, sanctum, sanctum_path};

/// What bash offers at the end of `line`. Like readline, this passes the text after the last word break as `$2`.
fn offered(socket: &Path, line: &str) -> Vec<String> {
    let script = r#"PATH=${0%/*}:$PATH; source <(sanctum completions bash)
        COMP_LINE=$1 COMP_POINT=${#1}; _sanctum sanctum "${1##*[ :=]}"; printf '%s\n' "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script, sanctum_path(), line]);
    let done = run(bash
        .env("SANCTUM_SOCKET", socket)
        .env_remove("SANCTUM_HOST"))
    .ok();
    assert_eq!(done.err, "");
    done.out
        .lines()
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect()
}

#[test]
fn bash_completes_names_from_the_service() {
    let site = Site::new();
    let service = site.start();
    service
        .run("target create iqn.2026-11.com.example:mail --alias post")
        .ok();
    run(service.command("chap create --generate").arg("in$(x)")).ok();
    std::fs::write(site.scratch("a b.toml"), "").unwrap();
    let scratch = site.scratch("a").display().to_string();
    let socket = service.socket.display();
    for (line, expected) in [
        ("tar", "target"),
        ("target show po", "post"),
        ("targets rm ma", "mail"),
        (
            "target show iqn.2026-11.com",
            "iqn.2026-11.com.example:mail",
        ),
        ("target show iqn.2026-11.com.example:m", "mail"),
        ("lun add iqn.2026-11.com.example:mail ", "disk0"),
        ("target set post --portal=p", "portal0"),
        ("target set post --chap in", "initiator"),
        ("device set disk0 --queue", "--queue-depth"),
        (
            &format!("settings apply {scratch}"),
            &format!("{scratch}\\ b.toml"),
        ),
    ] {
        assert_eq!(
            offered(&service.socket, &format!("sanctum {line}")),
            [expected],
            "{line}"
        );
    }
    let line = format!("sanctum --socket {socket} portal show ");
    assert_eq!(offered(&site.scratch("none.sock"), &line), ["portal0"]);
}

#[test]
fn completion_is_silent_without_an_answer() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("api.sock");
    assert!(offered(&socket, "sanctum device show ").is_empty());
    assert_eq!(offered(&socket, "sanctum device res"), ["resize"]);
    let _silent = UnixListener::bind(&socket).unwrap();
    assert!(offered(&socket, "sanctum device show ").is_empty());
}

#[test]
fn every_shell_has_a_script() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        assert!(
            run(&mut sanctum(&format!("completions {shell}")))
                .ok()
                .out
                .contains("sanctum")
        );
    }
}
