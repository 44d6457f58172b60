//! Embeds the commit.

fn main() -> std::io::Result<()> {
    embed::version()
}
