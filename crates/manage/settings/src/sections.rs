//! Schemas of the settings tables whose own types have none. A test compares their keys with those of the types.

#![expect(dead_code, reason = "only the schemas of these types are used")]

use std::net::SocketAddr;

use attach_config::config::{Attachment, Proof};
use san_config::{Authentication, ChapAccount, Device, Isns, Portal, Target};
use schemars::JsonSchema;

#[derive(JsonSchema)]
pub(crate) struct Iscsi {
    /// Portals: the addresses that accept iSCSI connections.
    portal: Vec<Portal>,
    /// Devices: the storage behind LUNs. Each `kind` has further keys.
    device: Vec<Device>,
    /// CHAP accounts that initiators and targets authenticate with.
    chap: Vec<ChapAccount>,
    /// Targets with their LUNs and access rules.
    target: Vec<Target>,
    /// CHAP authentication for discovery sessions.
    discovery: Option<Authentication>,
    /// iSNS server to register portals and targets with.
    isns: Option<Isns>,
}

#[derive(JsonSchema)]
pub(crate) struct Initiator {
    /// Initiator name (IQN) of this host. If not set, it is generated on first use.
    name: Option<String>,
    /// Discovery portals.
    portal: Vec<DiscoveryPortal>,
    /// CHAP accounts with which this host and its targets authenticate.
    chap: Vec<Account>,
    /// Attachments: LUNs connected to this host as disks.
    attachment: Vec<Attachment>,
}

#[derive(JsonSchema)]
struct DiscoveryPortal {
    /// IP address and port of the portal. The default port is 3260.
    address: SocketAddr,
    /// CHAP authentication for discovery.
    proof: Option<Proof>,
}

#[derive(JsonSchema)]
struct Account {
    /// Name by which portals and attachments refer to the account: 1 to 64 letters, digits or `-_.:@`.
    name: String,
    /// CHAP user name (CHAP_N), 1 to 255 bytes.
    user: String,
    /// Name of the secret in the secrets store.
    secret: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of the schema of `T`.
    fn keys<T: JsonSchema>() -> Vec<String> {
        let schema = schemars::schema_for!(T).to_value();
        schema["properties"]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect()
    }

    #[test]
    fn the_keys_are_those_that_a_document_accepts() {
        for (header, documented) in [
            ("[iscsi]", keys::<Iscsi>()),
            ("[initiator]", keys::<Initiator>()),
            ("[[initiator.portal]]", keys::<DiscoveryPortal>()),
            ("[[initiator.chap]]", keys::<Account>()),
        ] {
            let text = format!("version = 1\n{header}\nunknown_key = 1");
            let error = crate::parse(text.as_bytes()).unwrap_err().to_string();
            let mut accepted = Vec::from_iter(error.split('`').skip(1).step_by(2));
            let place = header.trim_matches(['[', ']']);
            let standard = |key| crate::names::standard(place, key);
            let mut documented =
                Vec::from_iter(documented.iter().map(String::as_str).map(standard));
            accepted.sort_unstable();
            documented.sort_unstable();
            assert_eq!(documented, accepted, "{header}");
        }
    }
}
