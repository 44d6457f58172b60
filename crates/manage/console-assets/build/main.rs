//! Has the files taken anew when the console was built anew. Without optimization they are read when they are asked
//! for: who works on the console sees it at once.

#![forbid(unsafe_code)]

fn main() {
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        println!("cargo::rerun-if-changed=../../../console/dist");
    } else {
        println!("cargo::rerun-if-changed=build.rs");
    }
}
