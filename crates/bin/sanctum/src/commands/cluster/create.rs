//! `sanctum cluster create`.

use api::Secret;
use api::cluster::{HostView, NewCluster, Sensitivity};
use clap::Args;
use ipnet::IpNet;

use super::{Pace, address, process};
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::listed;
use crate::failure::Failure;
use crate::prompt::Consent;
use crate::{output, progress};

/// What to make.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// The cluster's name
    #[arg(long)]
    name: String,
    /// Address that the cluster answers at, whichever node leads, such as 10.0.0.100/24; repeat for
    /// several
    #[arg(long = "address", value_name = "ADDRESS/PREFIX", value_parser = address)]
    addresses: Vec<IpNet>,
    /// Join token of another host (made there: sanctum host token --for join); `-` reads a line of
    /// standard input; repeat for each
    #[arg(long = "node", value_name = "TOKEN", value_parser = host::token)]
    nodes: Vec<Secret>,
    /// Witness token of a host that is no node, normally the SAN (made there: sanctum host token
    /// --for witness); `-` reads a line of standard input
    #[arg(long, value_name = "TOKEN", value_parser = host::token)]
    witness: Option<Secret>,
    /// How soon a silent node is given up
    #[arg(long, value_enum, default_value_t)]
    sensitivity: Pace,
    #[command(flatten)]
    consent: Consent,
}

impl Create {
    pub(super) async fn run(self, context: &Context) -> Result<(), Failure> {
        let read = |token| host::read_token(token, &[Purpose::Join]);
        let nodes = self.nodes.iter().map(read).collect::<Result<_, _>>()?;
        let witness = self.witness.as_ref();
        let witness = witness.map(|token| host::read_token(token, &[Purpose::Witness]));
        let new = NewCluster {
            name: self.name,
            addresses: self.addresses.iter().map(ToString::to_string).collect(),
            sensitivity: self.sensitivity.into(),
            nodes,
            witness: witness.transpose()?,
        };
        let host = context.client.host().await?;
        if !self.consent.given(&summary(&new, &host), "Create it?")? {
            return super::nothing_done(context);
        }
        let making = context.client.create_cluster(&new);
        let report = progress::waiting("creating the cluster", making).await?;
        let sentence = format!("the cluster {} is there", new.name);
        process::tell(context.output, &report, &sentence)
    }
}

/// What would be made.
fn summary(new: &NewCluster, this: &HostView) -> String {
    let mut nodes = vec![format!("{} (this host)", this.name)];
    nodes.extend(new.nodes.iter().map(host::place));
    let witness = match (&new.witness, new.nodes.len()) {
        (Some(token), _) => host::place(token),
        (None, 0) => "none; a single node needs none".to_owned(),
        (None, 1) => {
            "none: one node decides, and its loss stops the cluster; --witness prevents that"
                .to_owned()
        }
        (None, _) => {
            "none; with one, the cluster outlives the loss of half of its nodes".to_owned()
        }
    };
    let silent = match new.sensitivity {
        Sensitivity::Fast => "fast: for hosts in one rack",
        Sensitivity::Normal => "normal",
        Sensitivity::Wide => "wide: for hosts at different sites",
    };
    output::block(vec![
        ("cluster", new.name.clone()),
        ("addresses", listed(&new.addresses, "none of its own")),
        ("nodes", nodes.join(", ")),
        ("witness", witness),
        ("sensitivity", silent.to_owned()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_a_missing_witness_means() {
        let host = HostView {
            name: "a".to_owned(),
            fingerprint: String::new(),
            listen: Vec::new(),
            console: Vec::new(),
            console_fingerprint: None,
            cluster: None,
            serves: Vec::new(),
        };
        let mut new = NewCluster {
            name: "web".to_owned(),
            addresses: vec!["10.0.0.100/24".to_owned()],
            sensitivity: Sensitivity::Fast,
            nodes: vec![Secret::new(
                "sanctum-join-PiPoFgA5WUoziU9lZOGxNIu9egCI1CxKy3PurtWcAJ2S61_-5q4v7DrXHHd1MVePBAoA\
                 AQwcXAtdVLI",
            )],
            witness: None,
        };
        insta::assert_snapshot!(summary(&new, &host), @r"
        cluster      web
        addresses    10.0.0.100/24
        nodes        a (this host), 10.0.1.12
        witness      none: one node decides, and its loss stops the cluster; --witness prevents that
        sensitivity  fast: for hosts in one rack
        ");
        new.nodes.clear();
        assert!(summary(&new, &host).contains("a (this host)\n"));
    }
}
