//! Workflows that add and remove pools.

use cluster::pool::PoolCommand;
use cluster::{Command, State};
use node::admit;
use node::trust::Purpose;

use crate::members::contact;
use crate::outcome::Part;
use crate::{ClusterHost, Error, Progress};

/// Adds the pool `remote` of the SAN that created the token.
#[boxed::future]
pub async fn add(
    host: &ClusterHost,
    name: &str,
    remote: &str,
    token: &str,
    progress: &mut Progress,
) -> Result<(), Error> {
    let node = host.needed()?;
    let san = contact(host, token, Purpose::Pool).await?;
    let work = async {
        admit::pool(&node, &san, name, remote).await?;
        Ok(String::new())
    };
    let san = &san.introduction.name;
    progress.ends_with_new(Part::Pool(name.to_owned()), format!("{san}/{remote}"));
    match progress.step(format!("add pool {remote} of {san}"), work).await {
        Ok(()) => progress.advise("create a VM with `sanctum vm create NAME --disk 40G --iso FILE`, or with `sanctum vm import`"),
        Err(_) => progress.advise(format!("check the pool with `sanctum pool list` on {san}")),
    }
    // The next command may name the pool at once.
    let _ = node.member().voter().read().await;
    Ok(())
}

/// The command that removes a pool, and the SAN entries that nothing else uses.
#[must_use]
pub fn removal(state: &State, name: &str) -> Command {
    let mut commands = vec![Command::from(PoolCommand::Remove(name.to_owned()))];
    let mut after = state.clone();
    for san in after
        .pools
        .remove(name)
        .map(|pool| pool.sans)
        .unwrap_or_default()
    {
        let votes = state
            .helpers
            .get(&san)
            .is_some_and(|helper| helper.voter.is_some());
        if !votes && !after.uses_san(&san) {
            commands.push(Command::RemoveHelper { name: san });
        }
    }
    Command::Each { commands }
}
