//! Refuses the logins of former cluster nodes, whose names still match their cluster's access rule.

use std::time::Duration;

use crate::message::Farewell;
use crate::service::Service;

pub(crate) const REASON: &str = "the initiator belongs to a former node of its cluster";

/// Decides by an initiator's name whether it belongs to a former node. It must not block.
type IsFormer = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// The current rule. Without one, no initiator is refused.
#[derive(Default)]
pub(crate) struct FormerNodes(arc_swap::ArcSwapOption<IsFormer>);

impl FormerNodes {
    pub(crate) fn contains(&self, initiator: &str) -> bool {
        self.0
            .load()
            .as_ref()
            .is_some_and(|is_former| is_former(initiator))
    }
}

impl std::fmt::Debug for FormerNodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FormerNodes").finish_non_exhaustive()
    }
}

impl Service {
    /// Replaces the rule, and ends the sessions that it matches.
    #[boxed::future]
    pub async fn refuse_former_nodes(&self, is_former: IsFormer) {
        let registry = &self.shared().registry;
        registry.former.0.store(Some(is_former.into()));
        for session in registry.all() {
            if registry.former.contains(&session.nexus.initiator) {
                let farewell = Farewell {
                    reason: REASON,
                    within: Duration::ZERO,
                    whole: true,
                };
                // The next call tries again. Meanwhile, the epoch gate refuses the session's writes.
                let _ = self.inner.control.see_off(&session, farewell).await;
            }
        }
    }
}
