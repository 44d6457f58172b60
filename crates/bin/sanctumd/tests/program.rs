//! The program as it is started. Because this is here, Cargo builds it together with all tests: those of the client
//! start it, and the first of them would otherwise wait for its compiler.

use std::process::{Command, Output};

fn sanctumd(words: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sanctumd"));
    command.args(words).output().unwrap()
}

#[test]
fn it_says_which_one_it_is_and_does_nothing_that_it_does_not_know() {
    let version = sanctumd(&["--version"]);
    let said = String::from_utf8(version.stdout).unwrap();
    assert_eq!(said.trim(), concat!("sanctumd ", env!("SANCTUM_VERSION")));
    let unknown = sanctumd(&["nonsense"]);
    assert_eq!(unknown.status.code(), Some(2));
    assert!(unknown.stdout.is_empty());
}
