//! Embeds the commit and the web console.

fn main() -> std::io::Result<()> {
    embed::version()?;
    embed::console()
}
