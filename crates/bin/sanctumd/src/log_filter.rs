//! Keeps `--log` filters valid when code moves between crates.
//!
//! A filter selects messages by module path. A filter that uses the paths of an earlier release is extended with
//! directives for the present paths, so that it selects the same messages.

use tracing::level_filters::LevelFilter;

/// Modules that log and have moved: the released path and the present path. Submodules are included.
const MOVED: &[(&str, &str)] = &[
    ("pool_ops", "vm_ops"),
    ("resource::post_copy", "vm::post_copy"),
    ("sanctumd::admin", "changes::admin"),
    ("sanctumd::admin::keys", "changes::admin::keys"),
    ("sanctumd::alerts", "monitoring::alerts"),
    ("sanctumd::alerts::marks", "monitoring::alerts::checkpoints"),
    ("sanctumd::branched", "services::branch_cache"),
    ("sanctumd::cluster", "cluster_ops"),
    ("sanctumd::cluster::machine", "server::peer_api"),
    ("sanctumd::cluster::tests", "host_ops::validator"),
    ("sanctumd::door", "auth::socket_access"),
    ("sanctumd::listen", "server::https"),
    ("sanctumd::server", "server"),
    ("server::accounts", "host_ops::accounts"),
    ("server::creation", "host_ops::creation"),
    ("server::pools", "san_ops::pools"),
    ("server::schedule_state", "san_ops::schedule_state"),
    ("server::snapshot_exports", "san_ops::snapshot_exports"),
    ("server::validator", "host_ops::validator"),
    ("server::vm_backups", "vm_ops::backups"),
    ("target", "iscsi_target"),
    ("target", "lun"),
    ("target::control", "lun::commit"),
    ("target::control", "lun::persist"),
    ("target::devices", "lun::assemble"),
];

/// One directive of a filter, such as `target::shard[span]=debug`.
struct Directive<'a> {
    /// The prefix of the module paths that it selects. Empty: all.
    path: &'a str,
    /// The span and the level.
    rest: &'a str,
}

/// Returns `filter` with additional directives for modules that have moved.
pub(crate) fn translate(filter: &str) -> String {
    let mut default = LevelFilter::OFF;
    let mut directives = Vec::new();
    for text in filter
        .split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty())
    {
        let (path, rest) = text.split_at(text.find(['[', '=']).unwrap_or(text.len()));
        match text.parse() {
            Ok(level) => default = level,
            Err(_) if path.is_empty() => {}
            Err(_) => directives.push(Directive { path, rest }),
        }
    }
    // Of two directives for one path the later one wins, so the more specific one goes last.
    directives.sort_by_key(|directive| directive.path.len());
    let mut all = Vec::new();
    for (old, new) in MOVED {
        all.extend(for_moved_module(old, new, &directives, default));
    }
    all.push(filter.to_owned());
    all.join(",")
}

/// The directives that make the module `new` log what it would log as `old`.
fn for_moved_module(
    old: &str,
    new: &str,
    directives: &[Directive<'_>],
    default: LevelFilter,
) -> Vec<String> {
    let crate_name = new.split("::").next().unwrap_or(new);
    let matching = || directives.iter().filter(|one| new.starts_with(one.path));
    if matching().any(|one| one.path.starts_with(crate_name)) {
        // The filter names the present path.
        return Vec::new();
    }
    let mut added = Vec::new();
    // Paths match by prefix: `iscsi=debug` must not start to select `iscsi_target`. Nor may the module inherit a
    // level that is meant for the former path of its parent.
    let inherits = MOVED.iter().any(|(other_old, other_new)| {
        let is_named = directives.iter().any(|one| other_old.starts_with(one.path));
        is_named && new != *other_new && new.starts_with(other_new)
    });
    if inherits || matching().next().is_some() {
        added.push(format!("{new}={default}"));
    }
    for Directive { path, rest } in directives {
        if old.starts_with(path) {
            added.push(format!("{new}{rest}"));
        } else if let Some(submodule) = path.strip_prefix(old).filter(|tail| tail.starts_with("::"))
        {
            added.push(format!("{new}{submodule}{rest}"));
        }
    }
    added
}

#[cfg(test)]
mod tests {
    use tracing::Level;
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    /// Asserts the most verbose level at which a filter selects each module.
    macro_rules! assert_levels {
        ($filter:expr, $($module:literal => $level:ident),+) => {
            let filter = EnvFilter::try_new(translate($filter)).unwrap();
            let _default = tracing::subscriber::set_default(tracing_subscriber::registry().with(filter));
            $(
                let levels = [
                    (tracing::enabled!(target: $module, Level::TRACE), LevelFilter::TRACE),
                    (tracing::enabled!(target: $module, Level::DEBUG), LevelFilter::DEBUG),
                    (tracing::enabled!(target: $module, Level::INFO), LevelFilter::INFO),
                    (tracing::enabled!(target: $module, Level::WARN), LevelFilter::WARN),
                    (tracing::enabled!(target: $module, Level::ERROR), LevelFilter::ERROR),
                ];
                let found = levels.into_iter().find_map(|(on, level)| on.then_some(level));
                assert_eq!(found.unwrap_or(LevelFilter::OFF), LevelFilter::$level, "{}: {}", $filter, $module);
            )+
        };
    }

    #[test]
    fn a_released_crate_name_selects_the_crates_that_replaced_it() {
        assert_levels!("warn,target=debug", "iscsi_target::shard" => DEBUG, "lun::commit" => DEBUG, "server::unix" => WARN);
        assert_levels!("target", "iscsi_target::stop" => TRACE, "node::node" => OFF);
        assert_levels!("sanctumd=debug",
            "sanctumd::run" => DEBUG, "server::unix" => DEBUG, "server::https" => DEBUG, "cluster_ops::host" => DEBUG,
            "changes::admin::transaction" => DEBUG, "auth::socket_access" => DEBUG, "services::branch_cache" => DEBUG,
            "monitoring::alerts::checkpoints" => DEBUG, "iscsi_target::stop" => OFF);
    }

    #[test]
    fn a_released_module_path_selects_only_that_module() {
        assert_levels!("target::control=debug", "lun::commit" => DEBUG, "lun::assemble" => OFF);
        assert_levels!("resource=debug", "vm::post_copy" => DEBUG, "vm::other" => OFF);
        assert_levels!("target::shard::login=debug", "iscsi_target::shard::login" => DEBUG, "iscsi_target::stop" => OFF);
        assert_levels!("sanctumd::cluster=debug,sanctumd=error",
            "cluster_ops::host" => DEBUG, "server::peer_api" => DEBUG, "server::unix" => ERROR);
        assert_levels!("warn,sanctumd::server=debug", "server::unix" => DEBUG, "server::https" => WARN);
    }

    #[test]
    fn a_released_name_does_not_select_a_new_crate_that_starts_with_it() {
        assert_levels!("info,iscsi=trace,cluster=off", "iscsi_target::stop" => INFO, "cluster_ops::host" => INFO);
    }

    #[test]
    fn present_names_take_precedence() {
        assert_levels!("server=debug,sanctumd=warn", "server::https" => DEBUG, "auth::socket_access" => WARN);
        assert_levels!("lun=trace,target=warn", "lun::commit" => TRACE, "iscsi_target::stop" => WARN);
    }

    #[test]
    fn the_default_filter_needs_no_translation() {
        assert_eq!(translate(crate::cli::LOG), crate::cli::LOG);
        assert_levels!(crate::cli::LOG, "iscsi_target::stop" => INFO, "server::https" => INFO, "openraft::core" => WARN);
    }
}
