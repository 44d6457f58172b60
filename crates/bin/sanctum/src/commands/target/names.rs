//! Short names of targets: finding a target by alias or suffix, and generating an IQN from a word.

use api::config::Target;
use api::view::TargetView;
use api::{Code, Problem};

use crate::cli::Context;
use crate::failure::Failure;
use crate::limits;

/// The start of a generated IQN if the SAN has no target to take it from. The web console uses the same.
const DEFAULT_PREFIX: &str = "iqn.2026-11.local.sanctum";

/// Returns the IQN of the target that a user means. A name that matches no target is returned unchanged, for the
/// service to report.
pub(crate) async fn resolve(context: &Context, name: &str) -> Result<String, Failure> {
    if Target::is_iscsi_name(name) {
        return Ok(name.to_owned());
    }
    match matching(name, &context.client.targets().await?).as_slice() {
        [] => Ok(name.to_owned()),
        [only] => Ok((*only).to_owned()),
        several => Err(Failure::usage(
            format!(
                "the target name {name} is ambiguous: it matches {}",
                several.join(", ")
            ),
            "use the full IQN",
        )),
    }
}

/// The targets with this alias or suffix. Neither takes precedence, because a wrong guess could delete a target.
fn matching<'a>(name: &str, targets: &'a [TargetView]) -> Vec<&'a str> {
    let targets = targets.iter().map(|view| &view.target);
    let targets = targets.filter(|target| target.has_short_name(name));
    targets.map(|target| target.name.as_str()).collect()
}

/// Whether a name for a new target is a plain word. Text with a space, `.` or `:` is taken for an iSCSI name, so that a
/// mistyped IQN is refused.
pub(crate) fn is_short(name: &str) -> bool {
    !name.contains(['.', ':', ' '])
}

/// Lowercase letters and digits of a text, with `-` for each run of other characters.
pub(crate) fn slug(text: &str) -> String {
    let text = text.to_lowercase();
    let parts = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|part| !part.is_empty());
    let mut slug = parts.collect::<Vec<_>>().join("-");
    slug.truncate(limits::SLUG_CHARS_MAX);
    slug
}

/// Generates the IQN of a new target from a short name. It starts like the IQN of the first existing target.
pub(crate) fn generate(name: &str, targets: &[TargetView]) -> Result<String, Failure> {
    let suffix = slug(name);
    if suffix.is_empty() {
        return Err(Failure::usage(
            format!("cannot generate an IQN from {name:?}: it has no ASCII letters or digits"),
            "choose another name, or give a full IQN",
        ));
    }
    if let Some(other) = [name, &suffix]
        .iter()
        .find_map(|name| matching(name, targets).pop())
    {
        let problem = Problem::new(
            Code::AlreadyExists,
            format!("target {name} already exists: {other}"),
        );
        return Err(problem.next("choose another name").into());
    }
    let first = targets
        .iter()
        .find(|view| view.target.name.starts_with("iqn."));
    let prefix = first.and_then(|view| view.target.name.split(':').next());
    Ok(format!("{}:{suffix}", prefix.unwrap_or(DEFAULT_PREFIX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_target_gets_the_default_prefix() {
        let iqn = generate(" Mail store (2)", &[]).unwrap();
        assert_eq!(iqn, "iqn.2026-11.local.sanctum:mail-store-2");
        assert!(generate("東京", &[]).is_err());
    }
}
