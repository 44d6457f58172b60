//! Records which user changed the cluster.

use changes::By;
use cluster::Command;
use cluster::events::Note;
use events::Draft;

use crate::app::App;
use crate::limits;

/// Records who did what: in this host's events, and in the cluster's, which every node shows.
pub(crate) async fn tell(app: &App, by: &By, about: &str, what: &str, difference: &str) {
    let who = &by.caller.name;
    let draft = Draft::info("cluster-changed", about, &format!("{who} {what}")).by(who);
    let draft = match difference {
        "" => draft,
        lines => draft.difference(lines),
    };
    let why = by.why.as_deref();
    app.events().record(match why {
        Some(why) => draft.cause(why),
        None => draft,
    });
    if let Some(node) = app.cluster().node() {
        let note = Note::new(
            cluster::events::Code::Changed,
            about,
            &format!("{who} {what}"),
        );
        // The change is made. Without quorum, only this host's event names the user.
        let _ = tokio::time::timeout(
            limits::AUDIT_TIME,
            node.member().ask(Command::Note { note }),
        )
        .await;
    }
}
