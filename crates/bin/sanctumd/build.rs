//! Embeds the commit and the web console, and sets the linker's options.

fn main() -> std::io::Result<()> {
    let is = |name, value| std::env::var(name).is_ok_and(|it| it == value);
    // Only this target links with LLD by default.
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") {
        // Keep one copy of identical functions. Packed relocations need glibc 2.36, as in Debian 12.
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all,-z,pack-relative-relocs");
    }
    embed::version()?;
    embed::console()
}
