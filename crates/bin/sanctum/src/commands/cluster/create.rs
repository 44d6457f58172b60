//! `sanctum cluster create`.

use api::Secret;
use api::cluster::{HostView, NewCluster};
use clap::Args;
use ipnet::IpNet;

use super::{Pace, address, process, settings};
use crate::cli::Context;
use crate::commands::host::{self, Purpose};
use crate::commands::listed;
use crate::failure::Failure;
use crate::prompt::Consent;
use crate::{output, progress};

/// What to make.
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Cluster name
    #[arg(long)]
    name: String,
    /// Floating address of the cluster, such as 10.0.0.100/24; repeatable
    #[arg(long = "address", value_name = "ADDRESS/PREFIX", value_parser = address)]
    addresses: Vec<IpNet>,
    /// Token from `sanctum host token --for join` on another host; `-` reads it from standard input; repeatable
    #[arg(long = "node", value_name = "TOKEN", value_parser = host::token)]
    nodes: Vec<Secret>,
    /// Token from `sanctum host token --for witness` on a host that is not a node, usually the SAN; `-` reads it from
    /// standard input
    #[arg(long, value_name = "TOKEN", value_parser = host::token)]
    witness: Option<Secret>,
    /// Time without a heartbeat after which a node is declared down
    #[arg(
        long = "heartbeat-timeout",
        alias = "sensitivity",
        value_enum,
        value_name = "PRESET",
        default_value_t
    )]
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
        if !self
            .consent
            .given(&summary(&new, &host), "Create the cluster?")?
        {
            return super::nothing_done(context);
        }
        let making = context.client.create_cluster(&new);
        let report = progress::waiting("creating the cluster", making).await?;
        let sentence = format!("cluster {} created", new.name);
        process::tell(context.output, &report, &sentence)
    }
}

/// What would be made.
fn summary(new: &NewCluster, this: &HostView) -> String {
    let mut nodes = vec![format!("{} (this host)", this.name)];
    nodes.extend(new.nodes.iter().map(host::place));
    let witness = match (&new.witness, new.nodes.len()) {
        (Some(token), _) => host::place(token),
        (None, 0) => "none (not needed for a single node)".to_owned(),
        (None, 1) => {
            "none: only one node votes, and the cluster stops if that node fails; add --witness"
                .to_owned()
        }
        (None, _) => {
            "none; with a witness, the cluster survives the loss of half of its nodes".to_owned()
        }
    };
    output::block(vec![
        ("cluster", new.name.clone()),
        ("addresses", listed(&new.addresses, "none")),
        ("nodes", nodes.join(", ")),
        ("witness", witness),
        settings::heartbeat_timeout(new.sensitivity),
    ])
}

#[cfg(test)]
mod tests {
    use api::cluster::Sensitivity;

    use super::*;

    #[test]
    fn the_summary_says_what_a_missing_witness_means() {
        let host = HostView {
            name: "a".to_owned(),
            fingerprint: String::new(),
            listen: Vec::new(),
            console: Vec::new(),
            listening: None,
            unassigned: [].into(),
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
        cluster            web
        addresses          10.0.0.100/24
        nodes              a (this host), 10.0.1.12
        witness            none: only one node votes, and the cluster stops if that node fails; add --witness
        heartbeat timeout  fast (1 s)
        ");
        new.nodes.clear();
        assert!(summary(&new, &host).contains("a (this host)\n"));
    }
}
