//! Files that are changed, and the firewall's rules that are kept for the next boot.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::collect::{Roots, run};
use crate::fix::{Fix, Plan, PlanError};

/// Where rules of the firewall that we add are kept.
const NFT_FILE: &str = "/etc/nftables.d/60-sanctum.nft";

/// A pattern, though of one file: one that is gone is then no error, and the firewall comes up.
const NFT_INCLUDE: &str = "include \"/etc/nftables.d/60-sanctum.nf[t]\"";

const NFT_HEAD: &str = "# Rules added by `sanctum doctor --fix`; loaded by the file that includes \
                        this one.\n";

/// What the system loads at boot: Debian's, Fedora's.
const NFT_MAIN: [&str; 2] = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf"];

/// The regular file that a path leads to, and its text, where there is one.
///
/// # Errors
/// It cannot be read, or leads to something else. A link to `/dev/null` is the usual way to switch a
/// file off, and that device must never be replaced.
pub(super) fn held(path: &Path) -> Result<(PathBuf, Option<String>), PlanError> {
    let failed = |error: io::Error| PlanError::File {
        path: path.to_owned(),
        why: error.to_string(),
    };
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok((path.to_owned(), None));
        }
        found => found.map_err(failed)?,
    };
    let real = fs::canonicalize(path).map_err(failed)?;
    if !fs::metadata(&real).map_err(failed)?.is_file() {
        return Err(PlanError::Kind {
            path: path.to_owned(),
            real,
        });
    }
    let text = fs::read_to_string(&real).map_err(failed)?;
    Ok((real, Some(text)))
}

fn has_line(text: &str, line: &str) -> bool {
    text.lines().any(|one| one.trim() == line)
}

impl Plan {
    /// Rules that came in by `nft` are lost at the next boot unless a file loads them.
    pub(super) fn keep_rules(&mut self, fixes: &[Fix], roots: &Roots) -> Result<(), PlanError> {
        let rules: Vec<String> = fixes.iter().flat_map(kept_rules).collect();
        if rules.is_empty() {
            return Ok(());
        }
        if let Err(why) = self.keep(fixes, &rules, roots)? {
            self.remarks.push(format!(
                "the new firewall rules will be lost at the next firewall reload, because {why}. Add them to your \
                 firewall configuration:\n  {}",
                rules.join("\n  ")
            ));
        }
        Ok(())
    }

    /// Writes them down; the inner error says why that cannot be.
    fn keep(
        &mut self,
        fixes: &[Fix],
        rules: &[String],
        roots: &Roots,
    ) -> Result<Result<(), String>, PlanError> {
        let there = NFT_MAIN.map(|path| roots.path(path));
        let [usual, _] = &there;
        let conf = there.iter().find(|path| path.exists()).unwrap_or(usual);
        let files = (held(conf), held(&roots.path(NFT_FILE)));
        let ((conf, main), (file, was)) = match files {
            (Err(kind @ PlanError::Kind { .. }), _) | (_, Err(kind @ PlanError::Kind { .. })) => {
                return Ok(Err(kind.to_string()));
            }
            (main, file) => (main?, file?),
        };
        let Some(main) = main else {
            return Ok(Err(format!("{} does not exist", conf.display())));
        };
        if main.contains("include \"/etc/nftables.d/*\"") {
            // It would load the old texts that are kept there, too.
            let conf = conf.display();
            return Ok(Err(format!(
                "{conf} includes every file in /etc/nftables.d, which would also load backups"
            )));
        }
        if let Err(why) = loads(&main, rules) {
            let conf = conf.display();
            return Ok(Err(format!("{conf} does not load with them ({why})")));
        }
        let mut text = was.clone().unwrap_or_else(|| NFT_HEAD.to_owned());
        for line in fixes.iter().flat_map(places).chain(rules.iter().cloned()) {
            if !has_line(&text, &line) {
                let _ = writeln!(text, "{line}");
            }
        }
        let mut whole = main.clone();
        if !has_line(&main, NFT_INCLUDE) && !main.contains("\"/etc/nftables.d/*.nft\"") {
            if !whole.ends_with('\n') {
                whole.push('\n');
            }
            let _ = writeln!(whole, "{NFT_INCLUDE}");
        }
        self.write(file, was, text)?;
        self.write(conf, Some(main), whole)?;
        Ok(Ok(()))
    }
}

/// The rules as a file of `nft` has them.
fn kept_rules(fix: &Fix) -> Vec<String> {
    let Fix::Nftables {
        family,
        table,
        chain,
        ..
    } = fix
    else {
        return Vec::new();
    };
    let line = |rule: String| format!("insert rule {family} {table} {chain} {rule}");
    fix.nft_rules().into_iter().map(line).collect()
}

/// What the rules stand in. It is there now; should somebody give it another name, these lines keep the
/// rest of the firewall loading.
fn places(fix: &Fix) -> Vec<String> {
    let Fix::Nftables {
        family,
        table,
        chain,
        ..
    } = fix
    else {
        return Vec::new();
    };
    vec![
        format!("add table {family} {table}"),
        format!("add chain {family} {table} {chain}"),
    ]
}

/// A new file: one that is there already, or a link that somebody put there, is not written to.
fn draft(path: &Path, text: &str) -> io::Result<()> {
    let mut options = fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())
}

/// Whether the main file makes the chains that the rules are for, where there are no rules yet, as it
/// is at boot.
fn loads(main: &str, rules: &[String]) -> Result<(), String> {
    let without: Vec<&str> = main
        .lines()
        .filter(|line| line.trim() != NFT_INCLUDE)
        .collect();
    let whole = format!("{}\n{}\n", without.join("\n"), rules.join("\n"));
    let place = std::env::temp_dir().join(format!("sanctum-doctor-{}.nft", std::process::id()));
    let tried = draft(&place, &whole)
        .map_err(|error| error.to_string())
        .and_then(|()| {
            let path = place.display().to_string();
            run(&["unshare", "--net", "nft", "--check", "--file", &path])?.wanted()
        });
    // It is only a draft; a leftover in the temporary directory harms nobody.
    let _ = fs::remove_file(&place);
    tried.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_are_taken() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        fs::write(at("real"), "text\n").unwrap();
        for (link, target) in [("good", "real"), ("masked", "/dev/null"), ("lost", "gone")] {
            std::os::unix::fs::symlink(target, at(link)).unwrap();
        }
        let real = fs::canonicalize(at("real")).unwrap();
        assert_eq!(
            held(&at("good")).unwrap(),
            (real, Some("text\n".to_owned()))
        );
        assert_eq!(held(&at("none")).unwrap(), (at("none"), None));
        let masked = held(&at("masked"));
        assert!(matches!(masked, Err(PlanError::Kind { .. })), "{masked:?}");
        let lost = held(&at("lost"));
        assert!(matches!(lost, Err(PlanError::File { .. })), "{lost:?}");
    }
}
